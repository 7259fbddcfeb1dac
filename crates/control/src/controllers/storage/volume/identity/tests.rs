//! A volume whose object names node a, and what the nodes a and b report.

use stead_kinds::machine::{JOINED, LAST_ROLL_CALL};
use stead_kinds::persistentvolume::directory::volume_of_existing;

use super::*;
use crate::fixture::World;

fn first(state: State) -> Identity {
    Identity { uid: "v1".into(), generation: 1, token: "first".into(), state, ..Identity::default() }
}

fn handed_over() -> Identity {
    first(State::HandedOver { to: "b".into() })
}

fn second() -> Identity {
    handed_over().successor().opened("second".into())
}

fn report(world: &mut World, node: &str, epoch: &str, copy: Option<Identity>) {
    let copies = copy.into_iter().map(|copy| ("v".to_owned(), copy)).collect();
    let report = Report { epoch: Some(epoch.into()), copies, ..Report::default() };
    let meta = json!({"name": node, "namespace": NODE_LEASES, "uid": node, "annotations": {HELD: report.text()}});
    world.put(LEASE, json!({"metadata": meta}));
}

fn put_node(world: &mut World, name: &str, ready: &str) {
    let mut meta = json!({"name": name, "uid": name, "labels": {JOINED: "true", "kubernetes.io/hostname": name}});
    meta["annotations"][moves::TRANSFERS] = json!("true");
    world.put(NODE, json!({"metadata": meta, "status": {"conditions": [{"type": "Ready", "status": ready}]}}));
}

fn cluster(on_a: Identity, on_b: Option<Identity>) -> World {
    let mut world = World::of(&format!("ns {NODE_LEASES} annotation={LAST_ROLL_CALL}:today"));
    put_node(&mut world, "a", "True");
    put_node(&mut world, "b", "True");
    let mut volume = volume_of_existing("/v".as_ref(), "a", json!({}));
    volume["metadata"]["uid"] = json!("v1");
    annotate(&mut volume, RECORD, Some(Record::new("a", on_a).text()));
    annotate(&mut volume, NEWEST, Some("yesterday/first".into()));
    world.put(VOLUME, volume);
    report(&mut world, "a", "today", None);
    report(&mut world, "b", "today", on_b);
    world
}

fn decision(world: &World) -> String {
    let view = world.view();
    match decide(&view, view.get(VOLUME, "", "v").unwrap()) {
        Decision::Nothing => "nothing".into(),
        Decision::Notice(text) => text,
        Decision::Confirm(token) => format!("open {token}"),
        Decision::Follow(node, _) => format!("follow {}", node.key.name),
    }
}

fn answer_to_b(world: &World) -> Report {
    let actions = reconcile(&world.view(), &Key::new(LEASE, NODE_LEASES, "b")).actions;
    let [crate::plan::Action::Update { value, .. }] = &actions[..] else { return Report::default() };
    serde_json::from_str(value["metadata"]["annotations"][SUPERSEDED].as_str().unwrap()).unwrap()
}

fn deletes_on_b(world: &World) -> bool {
    !answer_to_b(world).copies.is_empty()
}

#[test]
fn the_object_follows_the_newest_copy() {
    let unrecorded = Identity { uid: "v1".into(), ..Identity::unknown(State::Restored) };
    for on_a in [first(State::Restored), first(State::Gone), handed_over(), unrecorded] {
        assert_eq!(decision(&cluster(on_a, Some(second()))), "follow b");
    }
    let mut world = cluster(first(State::Open), Some(second()));
    report(&mut world, "a", "yesterday", None);
    assert_eq!(decision(&world), "nothing");
    put_node(&mut world, "a", "Unknown");
    assert!(decision(&world).contains("start a, or `stead volume adopt v --node b`"));
    let mut node = world.view().get(NODE, "", "a").unwrap().value();
    node["spec"]["taints"] = json!([{"key": "node.kubernetes.io/out-of-service", "effect": "NoExecute"}]);
    world.put(NODE, node);
    assert_eq!(decision(&world), "follow b");
}

#[test]
fn a_closed_copy_waits_for_every_machine() {
    for on_a in [first(State::Restored), first(State::Received), handed_over()] {
        let mut world = cluster(on_a, None);
        assert_eq!(decision(&world), "open first");
        report(&mut world, "b", "yesterday", None);
        assert!(decision(&world).starts_with("node b may have newer data"));
    }
    let unknown = cluster(first(State::HandedOver { to: "c".into() }), None);
    assert!(decision(&unknown).starts_with("node c may have newer data"));
}

#[test]
fn a_move_does_not_depend_on_other_machines() {
    let mut world = cluster(first(State::Open), None);
    report(&mut world, "b", "yesterday", None);
    let status = json!({"phase": "Copying", "volumes": ["v"]});
    world.put(VOLUME_MOVE, json!({"metadata": {"name": "m", "uid": "m"}, "status": status}));
    assert_eq!(decision(&world), "open first");
    report(&mut world, "a", "yesterday", None);
    assert_eq!(decision(&world), "nothing");
}

#[test]
fn no_report_takes_an_open_volume_or_one_whose_token_it_lacks() {
    let guess = Identity { generation: 99, ancestors: vec!["guess".into()], ..second() };
    let missing = Identity { state: State::Gone, ..second() };
    for (on_a, on_b) in [(first(State::Open), second()), (first(State::Restored), guess), (missing, handed_over())] {
        let world = cluster(on_a, Some(on_b));
        assert!(decision(&world).starts_with("node b has another copy"));
        assert!(!deletes_on_b(&world));
    }
}

#[test]
fn only_a_current_record_has_a_copy_deleted() {
    let mut world = cluster(second(), Some(handed_over()));
    assert!(deletes_on_b(&world));
    report(&mut world, "a", "yesterday", None);
    assert!(!deletes_on_b(&world));
    assert!(!deletes_on_b(&cluster(second(), Some(first(State::Open)))));
}

#[test]
fn a_copy_is_deleted_only_on_the_word_of_the_node_that_it_was_sent_to() {
    let sent_to = |node: &str| State::HandedOver { to: node.into() };
    for (state, is_kept) in
        [(sent_to("a"), false), (State::Restored, false), (sent_to("c"), true), (State::Received, true)]
    {
        let world = cluster(second(), Some(first(state)));
        let answer = answer_to_b(&world);
        assert!(answer.copies.contains_key("v"));
        assert_eq!(answer.kept.contains("v"), is_kept);
    }
}

#[test]
fn a_copy_is_named_until_that_very_one_is_dismissed() {
    let restored = first(State::Restored).opened("restored".into());
    let mut world = cluster(restored, Some(first(State::Open)));
    assert!(decision(&world).contains("`stead volume dismiss v --node b`"));
    let mut volume = world.view().get(VOLUME, "", "v").unwrap().value();
    annotate(&mut volume, DISMISSED, Some(json!({"b": "first"}).to_string()));
    world.put(VOLUME, volume);
    assert_eq!(decision(&world), "nothing");
    assert!(!deletes_on_b(&world));
    report(&mut world, "b", "today", Some(second()));
    assert!(decision(&world).starts_with("node b has another copy"));
}

#[test]
fn a_dismissal_ends_when_its_copy_is_set_aside() {
    let mut world = cluster(first(State::Gone), None);
    let mut volume = world.view().get(VOLUME, "", "v").unwrap().value();
    annotate(&mut volume, DISMISSED, Some(json!({"a": "first", "b": "other"}).to_string()));
    world.put(VOLUME, volume);
    let actions = reconcile(&world.view(), &Key::new(VOLUME, "", "v")).actions;
    let [crate::plan::Action::Update { value, .. }] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!(value["metadata"]["annotations"][DISMISSED], r#"{"b":"other"}"#);
}

#[test]
fn an_undecided_copy_asks_for_a_choice_and_has_no_other_deleted() {
    let mut world = cluster(second(), Some(handed_over()));
    let report = Report { epoch: Some("today".into()), undecided: ["v".into()].into(), ..Report::default() };
    let mut lease = world.view().get(LEASE, NODE_LEASES, "a").unwrap().value();
    annotate(&mut lease, HELD, Some(report.text()));
    world.put(LEASE, lease);
    assert!(decision(&world).contains("`stead volume adopt v --node a`"));
    assert!(!deletes_on_b(&world));
}

#[test]
fn a_copy_that_the_cluster_has_left_is_marked_and_never_followed() {
    let restored = first(State::Restored).opened("restored".into());
    let world = cluster(restored, Some(first(State::Open)));
    let answer = answer_to_b(&world);
    assert_eq!((answer.copies.len(), &*answer.given_up["v"]), (0, "first"));

    let world = cluster(first(State::Gone), Some(Identity { is_given_up: true, ..second() }));
    assert!(decision(&world).starts_with("node b has another copy"));

    // Its node was away, so only the restore knows.
    let mut world = cluster(first(State::Restored), Some(second()));
    let mut volume = world.view().get(VOLUME, "", "v").unwrap().value();
    let record = Record { given_up: vec!["second".into()], ..Record::new("a", first(State::Restored)) };
    annotate(&mut volume, RECORD, Some(record.text()));
    world.put(VOLUME, volume);
    assert!(decision(&world).starts_with("node b has another copy"));
}

/// What the claim's history becomes, and whether the volume still has a note then.
fn history_after(mut world: World, claim_uid: &str, known: &str, annotations: &[(&str, &str)]) -> (String, bool) {
    let meta = json!({"namespace": "shop", "name": "data", "uid": "c1", "annotations": {RESTORED: known}});
    world.put(CLAIM, json!({"metadata": meta}));
    let mut volume = world.view().get(VOLUME, "", "v").unwrap().value();
    volume["spec"]["claimRef"] = json!({"namespace": "shop", "name": "data", "uid": claim_uid});
    for (name, text) in annotations {
        annotate(&mut volume, name, Some(text.to_string()));
    }
    world.put(VOLUME, volume);
    for action in reconcile(&world.view(), &Key::new(VOLUME, "", "v")).actions {
        let crate::plan::Action::Update { value, .. } = action else { panic!("{action:?}") };
        let kind = if value["metadata"]["name"] == "v" { VOLUME } else { CLAIM };
        world.put(kind, value);
    }
    let view = world.view();
    let history = view.get(CLAIM, "shop", "data").unwrap().meta.annotation(RESTORED).unwrap();
    (history.to_owned(), view.get(VOLUME, "", "v").unwrap().meta.annotation(RESTORED).is_some())
}

const LEAVING_FIRST: &str = "1970-01-01T00:00:00Z at 1970-01-02T00:00:00Z leaving first";

#[test]
fn the_note_of_an_adoption_reaches_its_claim_without_the_command() {
    let world = || cluster(first(State::Open), Some(second()));
    let choice = [(ADOPT, "b"), (RESTORED, LEAVING_FIRST)];
    assert_eq!(history_after(world(), "c1", "", &choice), (LEAVING_FIRST.into(), false));
    // The claim that an adopted volume is to replace has the same name.
    assert_eq!(history_after(world(), "", "", &choice), (String::new(), true));
}

#[test]
fn a_copy_in_use_does_not_stay_noted_as_left() {
    let left = |world: World| History::parse(&history_after(world, "c1", LEAVING_FIRST, &[]).0).left();
    assert_eq!(left(cluster(first(State::Open), None)), [""; 0]);
    assert_eq!(left(cluster(first(State::Gone), None)), ["first"]);
    let mut restored = cluster(first(State::Open), None);
    report(&mut restored, "a", "yesterday", None);
    assert_eq!(left(restored), ["first"]);
}

#[test]
fn a_released_volume_with_an_identity_learns_that_its_claim_was_made_anew() {
    let left_by = |phase: &str, has_record: bool, successor: Value| {
        let mut world = cluster(first(State::Open), None);
        world.put(CLAIM, json!({"metadata": {"namespace": "shop", "name": "data", "uid": "new"}, "spec": successor}));
        let mut volume = world.view().get(VOLUME, "", "v").unwrap().value();
        volume["spec"]["claimRef"] = json!({"namespace": "shop", "name": "data", "uid": "old"});
        volume["status"] = json!({"phase": phase});
        if !has_record {
            annotate(&mut volume, RECORD, None);
        }
        world.put(VOLUME, volume);
        replaced_claim(&world.view(), world.view().get(VOLUME, "", "v").unwrap())
    };
    let bound = || json!({"volumeName": "w"});
    assert_eq!(left_by("Released", true, bound()).as_deref(), Some("old"));
    assert_eq!(left_by("Released", true, json!({})), None);
    assert_eq!(left_by("Released", false, bound()), None);
    assert_eq!(left_by("Bound", true, bound()), None);
}
