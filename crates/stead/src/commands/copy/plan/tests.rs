//! Plans for a database with one claim, and what refuses them.

use stead_control::names::{CRON_JOB, DAEMON_SET, STATEFUL_SET};

use super::*;

fn add(objects: &mut Objects, kind: &'static str, name: &str, mut object: Value) {
    object["apiVersion"] = json!("v1");
    object["metadata"]["name"] = json!(name);
    object["metadata"]["uid"] = json!(name);
    let namespace = if [NAMESPACE, STORAGE_CLASS].contains(&kind) { "" } else { "shop" };
    objects.insert(Key::new(kind, namespace, name), object);
}

fn at<'a>(objects: &'a mut Objects, kind: &'static str, name: &str) -> &'a mut Value {
    objects.get_mut(&Key::new(kind, "shop", name)).unwrap()
}

fn pod() -> Value {
    json!({"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "data-db-0"}}]}})
}

fn claim() -> Value {
    json!({"spec": {"volumeName": "old", "storageClassName": "gp3"}, "status": {"capacity": {"storage": "2Gi"}}})
}

fn database() -> Facts {
    let mut source = Objects::new();
    add(&mut source, NAMESPACE, "shop", json!({}));
    let templates =
        json!([{"metadata": {"name": "data"}, "spec": {"storageClassName": "gp3"}}, {"metadata": {"name": "wal"}}]);
    add(&mut source, STATEFUL_SET, "db", json!({"spec": {"replicas": 3, "volumeClaimTemplates": templates}}));
    add(&mut source, CLAIM, "data-db-0", claim());
    add(&mut source, SECRET, "password", json!({"data": {"a": "b"}}));
    add(&mut source, POD, "db-0", pod());
    at(&mut source, POD, "db-0")["metadata"]["ownerReferences"] = json!([{"uid": "db", "controller": true}]);
    let mut target = Objects::new();
    let default = json!({"metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}});
    add(&mut target, STORAGE_CLASS, "standard", default);
    Facts {
        namespace: "shop".into(),
        labels: LabelSelector::parse("").unwrap(),
        classes: BTreeMap::new(),
        stops: true,
        source,
        target,
        served: ["v1", STATEFUL_SET, SECRET, POD].map(String::from).into(),
    }
}

#[track_caller]
fn refused(why: &str, change: impl FnOnce(&mut Facts)) {
    let mut facts = database();
    change(&mut facts);
    let error = Plan::new(&facts).err().expect("it is refused").to_string();
    assert!(error.contains(why), "{error}");
}

#[test]
fn claims_and_templates_get_a_class_of_the_target() {
    let mut plan = Plan::new(&database()).unwrap();
    let spec = json!({"storageClassName": "standard", "resources": {"requests": {"storage": "2Gi"}}});
    assert_eq!(at(&mut plan.claims, CLAIM, "data-db-0")["spec"], spec);
    let set = at(&mut plan.objects, STATEFUL_SET, "db");
    assert_eq!(set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"], "standard");
    refused("--storage-class gp3=NEW", |facts| facts.target.clear());
    refused("does not have it", |facts| facts.classes = [("gp3".into(), "typo".into())].into());
}

#[test]
fn nothing_at_the_target_is_put_at_risk() {
    refused("same cluster", |facts| facts.target = facts.source.clone());
    refused("no copy of this one", |facts| add(&mut facts.target, CLAIM, "data-db-0", claim()));
    refused("incomplete data", |facts| add(&mut facts.target, POD, "early", pod()));
    refused("another object", |facts| add(&mut facts.target, SECRET, "password", json!({"data": {"a": "c"}})));
    refused("does not serve", |facts| facts.served.clear());
    let finished = json!({"metadata": {"annotations": {COPIED_FROM: "data-db-0", VERIFIED: "sum"}}});
    refused("source runs again", |facts| add(&mut facts.target, CLAIM, "data-db-0", finished));
}

#[test]
fn new_data_never_meets_the_password_of_an_earlier_copy() {
    let earlier = || json!({"metadata": {"annotations": {COPIED_FROM: "password"}}, "data": {"a": "old"}});
    refused("an earlier copy at the target", |facts| add(&mut facts.target, SECRET, "password", earlier()));

    let mut facts = database();
    facts.source.remove(&Key::new(POD, "shop", "db-0"));
    add(&mut facts.target, SECRET, "password", earlier());
    let finished = json!({"metadata": {"annotations": {COPIED_FROM: "data-db-0", VERIFIED: "sum"}}});
    add(&mut facts.target, CLAIM, "data-db-0", finished);
    assert!(Plan::new(&facts).unwrap().notes.concat().contains("password stays at the target"));
}

#[test]
fn the_plan_names_a_workload_that_will_not_start() {
    let mut facts = database();
    at(&mut facts.source, STATEFUL_SET, "db")["spec"]["replicas"] = json!(0);
    assert!(Plan::new(&facts).unwrap().notes.concat().contains("db was stopped before the copy"));
}

#[test]
fn nothing_at_the_source_is_put_at_risk() {
    refused("would delete its claims", |facts| {
        at(&mut facts.source, STATEFUL_SET, "db")["spec"]["persistentVolumeClaimRetentionPolicy"] =
            json!({"whenScaled": "Delete"});
    });
    refused("being deleted", |facts| {
        at(&mut facts.source, CLAIM, "data-db-0")["metadata"]["deletionTimestamp"] = json!("now")
    });
    refused("stop it yourself", |facts| add(&mut facts.source, POD, "bare", pod()));
    refused("block claims", |facts| at(&mut facts.source, CLAIM, "data-db-0")["spec"]["volumeMode"] = json!("Block"));
}

#[test]
fn a_stopped_workload_is_copied_as_it_was_before() {
    for (kind, spec) in [
        (STATEFUL_SET, json!({"replicas": 3})),
        (CRON_JOB, json!({"suspend": false})),
        (DAEMON_SET, json!({"template": {"spec": {"nodeSelector": {}}}})),
    ] {
        let switch = Switch::of(kind).unwrap();
        let stopped = switch.stop(&json!({"spec": spec}));
        assert!(switch.is_off(&stopped));
        assert!(!switch.is_off(&switch.start(&stopped).unwrap()));
        assert_eq!(portable(&Key::new(kind, "shop", "one"), &stopped)["spec"], spec);
    }
}

#[test]
fn the_claims_of_one_pod_are_mounted_together() {
    let mut facts = database();
    for name in ["wal-db-0", "data-db-1", "wal-db-1", "spare-0"] {
        add(&mut facts.source, CLAIM, name, claim());
    }
    let plan = Plan::new(&facts).unwrap();
    let groups: Vec<String> =
        workloads::groups(&plan.claims, &plan.objects).iter().map(|group| group.claims.join(" ")).collect();
    assert_eq!(groups, ["spare-0", "data-db-0 wal-db-0", "data-db-1 wal-db-1"]);
}

#[test]
fn a_selector_takes_the_helm_release_along() {
    let mut facts = database();
    facts.labels = LabelSelector::parse("app=db").unwrap();
    let metadata = &mut at(&mut facts.source, STATEFUL_SET, "db")["metadata"];
    metadata["labels"] = json!({"app": "db"});
    metadata["annotations"] = json!({"meta.helm.sh/release-name": "orders"});
    for name in ["orders", "wiki"] {
        add(&mut facts.source, SECRET, name, json!({"metadata": {"labels": {"owner": "helm", "name": name}}}));
    }
    let names: Vec<String> = Plan::new(&facts).unwrap().objects.keys().map(shown).collect();
    assert_eq!(names, ["secrets/orders", "statefulsets.apps/db"]);
}

#[test]
fn only_a_custom_resource_keeps_its_status() {
    const KIND: &str = "brokers.example.com";
    let mut facts = database();
    facts.served.insert(KIND.into());
    facts.source.insert(Key::new(CUSTOM_RESOURCE, "", KIND), json!({}));
    let status = |top: u64, inner: u64| json!({"id": "x", "observedGeneration": top, "conditions": [{"observedGeneration": inner}]});
    add(&mut facts.source, KIND, "one", json!({"metadata": {"generation": 7}, "status": status(7, 6)}));
    let mut plan = Plan::new(&facts).unwrap();
    assert_eq!(at(&mut plan.objects, KIND, "one")["status"], status(1, 0));
    assert!(at(&mut plan.claims, CLAIM, "data-db-0").get("status").is_none());
}
