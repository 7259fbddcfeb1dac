//! Tests that the checks find faults in single events. `sabotage.rs` does so for whole runs, which take too long
//! without optimisation.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use stead_api::{Key, Object, intern};
use stead_control::Plan;
use stead_control::names::{CLAIM, CONFIG_MAP, NAMESPACE, POD, SERVICE};
use stead_json::{Value, json};
use stead_store::{Event, Record, Snapshot};

use crate::checks::{self, Violation, disk};
use crate::ledger::Ledger;
use crate::{Options, run};

/// Only this build has debug assertions and overflow checks.
#[test]
fn invariants_hold_without_optimisation() {
    for seed in 0..2 {
        let outcome = run(seed, &Options::default()).unwrap_or_else(|failure| panic!("{failure}"));
        assert!(outcome.revisions > 50, "seed {seed} is too tame: {outcome:?}");
    }
}

#[test]
fn the_architecture_has_every_check_word_for_word() {
    let text = include_str!("../../../docs/invariants.md");
    for check in checks::ALL {
        let row = format!("| {} | {} |", check.name, check.statement);
        assert!(text.contains(&row), "docs/invariants.md lacks {row}");
    }
}

/// An object of a kind, in namespace `default` unless the kind is a namespace.
fn object(kind: &'static str, revision: u64, mut value: Value) -> Arc<Object> {
    value["metadata"]["resourceVersion"] = json!(revision.to_string());
    let name = value["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    let key = Key::new(intern(kind), if kind == NAMESPACE { "" } else { "default" }, &name);
    let fields = stead_kinds::Registry::with([]).fields(kind);
    Arc::new(Object::of_value(key, &value, &fields).expect("an object"))
}

/// A ledger of these objects.
fn ledger(objects: &[Arc<Object>]) -> Ledger {
    let mut ledger = Ledger::default();
    for object in objects {
        ledger.write(&Event::new(None, Arc::clone(object), false));
    }
    ledger
}

fn judged(ledger: &Ledger, event: &Event) -> Option<&'static str> {
    ledger.judge(event, jiff::Timestamp::UNIX_EPOCH).err().map(|violation: Violation| violation.check.name)
}

fn living_namespace() -> Arc<Object> {
    object(NAMESPACE, 1, json!({"metadata": {"name": "default", "uid": "n"}}))
}

fn ending_namespace() -> Arc<Object> {
    object(
        NAMESPACE,
        1,
        json!({"metadata": {"name": "default", "uid": "n", "deletionTimestamp": "2026-01-01T00:00:00Z"}}),
    )
}

#[test]
fn closed_finds_what_is_made_in_a_namespace_that_goes_and_what_it_leaves() {
    let config = object(CONFIG_MAP, 2, json!({"metadata": {"name": "c", "uid": "c"}}));
    let made = Event::new(None, Arc::clone(&config), false);
    assert_eq!(judged(&ledger(&[living_namespace()]), &made), None);
    assert_eq!(judged(&ledger(&[ending_namespace()]), &made), Some("Closed"));
    assert_eq!(judged(&ledger(&[]), &made), Some("Closed"));
    let gone = Event::new(Some(ending_namespace()), ending_namespace(), true);
    assert_eq!(judged(&ledger(&[ending_namespace()]), &gone), None);
    assert_eq!(judged(&ledger(&[ending_namespace(), config]), &gone), Some("Closed"));
}

#[test]
fn final_finds_deletions_taken_back_put_off_or_done_too_soon() {
    let at = |second: u32| json!(format!("2026-01-01T00:00:{second:02}Z"));
    let pod = |uid: &str, deletion: Value| {
        object(POD, 2, json!({"metadata": {"name": "p", "uid": uid, "deletionTimestamp": deletion}}))
    };
    let ledger = ledger(&[living_namespace()]);
    let change = |old, new| judged(&ledger, &Event::new(Some(old), new, false));
    assert_eq!(change(pod("p", at(20)), pod("p", at(10))), None);
    assert_eq!(change(pod("p", at(10)), pod("p", at(20))), Some("Final"));
    assert_eq!(change(pod("p", at(10)), pod("p", Value::Null)), Some("Final"));
    assert_eq!(change(pod("p", Value::Null), pod("q", Value::Null)), Some("Final"));
    let held = object(
        POD,
        2,
        json!({"metadata": {"name": "p", "uid": "p", "deletionTimestamp": at(10), "finalizers": ["a/b"]}}),
    );
    assert_eq!(judged(&ledger, &Event::new(Some(Arc::clone(&held)), held, true)), Some("Final"));
}

#[test]
fn owned_finds_owners_that_do_not_wait() {
    let set = |finalizers: Value| {
        object(
            "statefulsets.apps",
            2,
            json!({"metadata": {"name": "web", "uid": "s", "finalizers": finalizers,
            "deletionTimestamp": "2026-01-01T00:00:00Z"}}),
        )
    };
    let owner = json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "s", "blockOwnerDeletion": true}]);
    let pod = object(POD, 3, json!({"metadata": {"name": "web-0", "uid": "p", "ownerReferences": owner}}));
    for finalizer in ["foregroundDeletion", "orphan"] {
        let ends = Event::new(Some(set(json!([finalizer]))), set(json!([])), true);
        assert_eq!(judged(&ledger(&[living_namespace(), Arc::clone(&pod)]), &ends), Some("Owned"));
        assert_eq!(judged(&ledger(&[living_namespace()]), &ends), None);
    }
}

#[test]
fn kept_finds_a_volume_of_two_claims_and_a_claim_that_changes_its_volume() {
    let claim = |name: &str, volume: &str| {
        object(CLAIM, 2, json!({"metadata": {"name": name, "uid": name}, "spec": {"volumeName": volume}}))
    };
    let ledger = ledger(&[living_namespace(), claim("a", "v")]);
    assert_eq!(judged(&ledger, &Event::new(None, claim("b", "w"), false)), None);
    assert_eq!(judged(&ledger, &Event::new(None, claim("b", "v"), false)), Some("Kept"));
    assert_eq!(judged(&ledger, &Event::new(Some(claim("a", "v")), claim("a", "w"), false)), Some("Kept"));
}

#[test]
fn address_finds_two_services_with_one() {
    let service = |name: &str| {
        object(SERVICE, 2, json!({"metadata": {"name": name, "uid": name}, "spec": {"clusterIP": "10.96.0.7"}}))
    };
    assert_eq!(judged(&ledger(&[living_namespace()]), &Event::new(None, service("a"), false)), None);
    let ledger = ledger(&[living_namespace(), service("a")]);
    assert_eq!(judged(&ledger, &Event::new(None, service("b"), false)), Some("Address"));
}

#[test]
fn rollout_finds_a_pod_taken_below_the_partition_or_while_others_are_down_or_made_at_the_wrong_revision() {
    let set = |rolling: Value| {
        let spec = json!({"replicas": 3, "serviceName": "web", "selector": {}, "template": {},
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": rolling}});
        object(
            "statefulsets.apps",
            2,
            json!({"metadata": {"name": "web", "uid": "s"}, "spec": spec,
            "status": {"replicas": 3, "currentRevision": "old", "updateRevision": "new"}}),
        )
    };
    let pod = |ordinal: u32, revision: &str, is_ready: bool, is_going: bool| {
        let owner =
            json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "s", "controller": true}]);
        let mut metadata = json!({"name": format!("web-{ordinal}"), "uid": format!("p{ordinal}"), "ownerReferences": owner,
            "labels": {"controller-revision-hash": revision}});
        if is_going {
            metadata["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        let ready = json!([{"type": "Ready", "status": if is_ready { "True" } else { "False" }}]);
        object(POD, 3, json!({"metadata": metadata, "status": {"phase": "Running", "conditions": ready}}))
    };
    let takes = |rolling: Value, others: [Arc<Object>; 2], ordinal: u32, revision: &str| {
        let old = pod(ordinal, revision, true, false);
        let mut objects = vec![living_namespace(), set(rolling), Arc::clone(&old)];
        objects.extend(others);
        judged(&ledger(&objects), &Event::new(Some(old), pod(ordinal, revision, true, true), false))
    };
    let fine = || [pod(0, "old", true, false), pod(1, "old", true, false)];
    assert_eq!(takes(json!({"partition": 0}), fine(), 2, "old"), None);
    assert_eq!(takes(json!({"partition": 0}), fine(), 2, "new"), Some("Rollout"));
    assert_eq!(takes(json!({"partition": 3}), fine(), 2, "old"), Some("Rollout"));
    let one_down = || [pod(0, "old", true, false), pod(1, "new", false, false)];
    assert_eq!(takes(json!({"partition": 0}), one_down(), 2, "old"), Some("Rollout"));
    assert_eq!(takes(json!({"partition": 0, "maxUnavailable": "67%"}), one_down(), 2, "old"), None);
    let makes = |rolling: Value, revision: &str| {
        let lower = [living_namespace(), set(rolling), pod(0, "old", true, false), pod(1, "old", true, false)];
        judged(&ledger(&lower), &Event::new(None, pod(2, revision, false, false), false))
    };
    assert_eq!(makes(json!({"partition": 3}), "old"), None);
    assert_eq!(makes(json!({"partition": 3}), "new"), Some("Rollout"));
    assert_eq!(makes(json!({"partition": 0}), "old"), Some("Rollout"));
}

#[test]
fn order_finds_a_parallel_set_that_waits() {
    let set = object(
        "statefulsets.apps",
        2,
        json!({"metadata": {"name": "web", "uid": "s"},
        "spec": {"replicas": 2, "podManagementPolicy": "Parallel", "serviceName": "", "selector": {}, "template": {}}}),
    );
    let waits = checks::order::of_parallel(&ledger(&[living_namespace(), set]));
    assert_eq!(waits.err().map(|violation| violation.check.name), Some("Order"));
}

#[test]
fn named_finds_a_plan_that_names_no_uid() {
    let mut plan = Plan::none();
    plan.update(CONFIG_MAP, json!({"metadata": {"name": "c", "resourceVersion": "7"}}));
    let plans = [("some-controller", Key::new(CONFIG_MAP, "default", "c"), plan)];
    assert_eq!(disk::named(&plans).err().map(|violation| violation.check.name), Some("Named"));
}

#[test]
fn fold_and_durable_find_a_disk_that_says_something_else() {
    let config = object(CONFIG_MAP, 7, json!({"metadata": {"name": "c", "uid": "c"}}));
    let record = Record { key: config.key.clone(), json: config.json.bytes() };
    let registry = stead_kinds::Registry::with([]);
    let copy = Object::of_json(config.key.clone(), config.json.bytes(), &registry.fields(CONFIG_MAP));
    let published = Snapshot::restored(7, copy.into_iter());
    let name = |verdict: checks::Verdict| verdict.err().map(|violation| violation.check.name);
    assert_eq!(name(disk::fold(&published, &registry, vec![record], 7)), None);
    assert_eq!(name(disk::fold(&published, &registry, Vec::new(), 7)), Some("Fold"));
    let stored = BTreeMap::from([(config.key.clone(), config.json.bytes())]);
    assert_eq!(name(disk::durable(&published, &stored, 7)), None);
    assert_eq!(name(disk::durable(&published, &stored, 6)), Some("Durable"));
    let other = BTreeMap::from([(config.key.clone(), Bytes::from_static(b"{}"))]);
    assert_eq!(name(disk::durable(&published, &other, 7)), Some("Durable"));
    assert_eq!(name(disk::answered(br#"{"metadata":{"resourceVersion":"8"}}"#, 7)), Some("Durable"));
}

#[test]
fn the_checks_find_a_controller_that_ignores_the_options_of_a_set() {
    let set = |options: Value| {
        object(
            "statefulsets.apps",
            2,
            json!({"metadata": {"name": "web", "uid": "s", "annotations": options},
        "spec": {"replicas": 2, "selector": {}, "template": {}}, "status": {"replicas": 2, "updateRevision": "new"}}),
        )
    };
    let pod = |ordinal: u32, revision: &str, mut metadata: Value| {
        metadata["name"] = json!(format!("web-{ordinal}"));
        metadata["uid"] = json!(format!("p{ordinal}"));
        metadata["labels"] = json!({"controller-revision-hash": revision, "leads": (ordinal == 1).to_string()});
        metadata["ownerReferences"] =
            json!([{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "web", "uid": "s", "controller": true}]);
        let status =
            json!({"phase": "Running", "podIP": "10.0.0.1", "conditions": [{"type": "Ready", "status": "True"}]});
        object(POD, 3, json!({"metadata": metadata, "status": status}))
    };
    let (leader, deleted) =
        (pod(1, "old", json!({})), pod(1, "old", json!({"deletionTimestamp": "2026-01-01T00:00:00Z"})));
    let takes = |options: Value, follower: &str, new: &Arc<Object>| {
        let before = ledger(&[living_namespace(), set(options), pod(0, follower, json!({})), Arc::clone(&leader)]);
        judged(&before, &Event::new(Some(Arc::clone(&leader)), Arc::clone(new), false))
    };
    let led = || json!({"stead.local/leader-label": "leads=true"});
    assert_eq!(takes(led(), "new", &deleted), None);
    assert_eq!(takes(led(), "old", &deleted), Some("Leader"));
    assert_eq!(takes(led(), "old", &pod(1, "new", json!({}))), Some("Leader"), "in place");
    assert_eq!(
        takes(json!({"stead.local/leader-label": "leads=true", "stead.local/switchover": "x"}), "new", &deleted),
        Some("Leader")
    );
    assert_eq!(takes(json!({"stead.local/paused": "true"}), "new", &deleted), Some("Leader"));

    let makes = |options: Value, metadata: Value| {
        judged(&ledger(&[living_namespace(), set(options)]), &Event::new(None, pod(0, "new", metadata), false))
    };
    assert_eq!(makes(json!({}), json!({})), None);
    assert_eq!(makes(json!({"stead.local/depends-on": "statefulset/db"}), json!({})), Some("Depends"));
    assert_eq!(makes(json!({"stead.local/reserve-ordinals": "0"}), json!({})), Some("Order"));
    assert_eq!(makes(json!({}), json!({"annotations": {"stead.local/stable-address": "true"}})), Some("Address"));
}
