//! Objects that do not decode.

use stead_api::KindName;

use super::*;
use crate::controllers::storage::volume::moves;
use crate::facts::backup::SCHEDULE;
use crate::facts::names::{SET_RESTORE, VOLUME_MOVE};
use crate::fixture::World;
use crate::plan::Action;

fn add(world: &mut World, kind: KindName, name: &str, spec: Value, status: Value) -> Key {
    let namespace = if [REPOSITORY, VOLUME_MOVE].contains(&kind) { "" } else { "default" };
    let mut metadata = json!({"name": name, "namespace": namespace, "uid": name});
    if let Some((schedule, _)) = name.split_once('-') {
        metadata["annotations"] = json!({SCHEDULE: schedule});
    }
    world.put(kind, json!({"metadata": metadata, "spec": spec, "status": status}));
    Key::new(kind, namespace, name)
}

/// Applies a plan that has to write only the status, and only once. Returns that status.
fn only_status(world: &mut World, controller: &Controller, key: &Key) -> Value {
    let actions = (controller.reconcile)(&world.view(), key).actions;
    let [Action::UpdateStatus { value, .. }] = &actions[..] else { panic!("{actions:?}") };
    world.put(key.kind, value.clone());
    world.now = facts::after(world.now, 5);
    assert!((controller.reconcile)(&world.view(), key).is_empty());
    value["status"].clone()
}

#[test]
fn an_unreadable_object_is_left_alone_and_says_why() {
    let secret = json!({"namespace": "a", "name": "b"});
    for (controller, kind, spec) in [
        (CONTROLLER, SET_BACKUP, json!({"statefulSet": "db", "whenNamespaceDeleted": "Archive"})),
        (restore::CONTROLLER, SET_RESTORE, json!({"backup": "b", "sharedClaims": "all"})),
        (repository::CONTROLLER, REPOSITORY, json!({"url": "local:/a", "secretRef": secret, "access": "Sealed"})),
        (moves::CONTROLLER, VOLUME_MOVE, json!({"namespace": "a", "claim": "b", "to": ["c"]})),
    ] {
        let mut world = World::of("sts db");
        let key = add(&mut world, kind, "odd", spec, json!({"later": 1}));
        let status = only_status(&mut world, &controller, &key);
        assert!(status.to_string().contains("its spec cannot be read: "), "{status}");
        assert_eq!(status["later"], 1);
    }
}

#[test]
fn a_corrected_backup_goes_on_from_its_phase() {
    let mut world = World::of("sts db");
    let key =
        add(&mut world, SET_BACKUP, "b", json!({"statefulSet": 5}), json!({"phase": "Failed", "message": "no room"}));
    let status = only_status(&mut world, &CONTROLLER, &key);
    add(&mut world, SET_BACKUP, "b", json!({"statefulSet": "db"}), status);
    let status = only_status(&mut world, &CONTROLLER, &key);
    assert_eq!(status["conditions"][0]["reason"], "Failed");
    assert_eq!(status["message"], "no room");
}

#[test]
fn a_move_in_an_unknown_phase_keeps_it() {
    let mut world = World::of("node a");
    let status = json!({"phase": "Verifying", "to": "a", "endTime": "1970-01-01T00:00:00Z"});
    let key = add(&mut world, VOLUME_MOVE, "m", json!({"namespace": "a", "claim": "b"}), status);
    assert_eq!(only_status(&mut world, &moves::CONTROLLER, &key)["phase"], "Verifying");
}

#[test]
fn backups_expire_only_by_rules_and_backups_that_can_be_read() {
    let mut world = World::of("sts db");
    let ready = json!({"phase": "Ready"});
    for number in 0..9 {
        add(&mut world, SET_BACKUP, &format!("daily-{number}"), json!({"statefulSet": "db"}), ready.clone());
    }
    add(&mut world, SET_BACKUP, "daily-9", json!({"statefulSet": "db", "ordinal": "leader"}), ready);
    for (keep, expired) in [(json!(8), 1), (json!(30.0), 0), (json!("30"), 0)] {
        let spec = json!({"statefulSet": "db", "schedule": "@daily", "keep": keep});
        let key = add(&mut world, SET_BACKUP, "daily", spec, json!({}));
        let actions = reconcile(&world.view(), &key).actions;
        assert_eq!(actions.iter().filter(|one| matches!(one, Action::Delete { .. })).count(), expired, "{keep}");
    }
}

#[test]
fn an_unreadable_backup_is_not_restored() {
    let mut world = World::of("sts db");
    add(&mut world, SET_BACKUP, "b", json!({"statefulSet": "db", "ordinal": "leader"}), json!({"phase": "Ready"}));
    let key = add(&mut world, SET_RESTORE, "copy", json!({"backup": "b"}), json!({}));
    let status = only_status(&mut world, &restore::CONTROLLER, &key);
    assert!(status["message"].to_string().contains("the backup is unusable"), "{status}");
}

#[test]
fn an_upload_waits_for_an_unreadable_repository() {
    let mut world = World::of("sts db");
    add(&mut world, REPOSITORY, "far", json!({"url": 3}), json!({"id": "r"}));
    let spec = json!({"statefulSet": "db", "repository": "far"});
    let key = add(&mut world, SET_BACKUP, "b", spec, json!({"phase": "Uploading"}));
    let protected = finalizers::with(world.view().at(&key).unwrap(), "stead.local/source-protection");
    world.put(SET_BACKUP, protected);
    let status = only_status(&mut world, &CONTROLLER, &key);
    assert_eq!(status["phase"], "Uploading");
    assert!(status["message"].to_string().contains("cannot be read"), "{status}");
}

#[test]
fn a_copy_in_the_network_of_its_machine_waits_for_its_owner() {
    let mut world = World::of("sts db");
    let mut set = world.view().get(STATEFUL_SET, "default", "db").unwrap().value();
    set["spec"]["template"]["spec"]["hostNetwork"] = json!(true);
    add(&mut world, SET_BACKUP, "b", json!({"statefulSet": "db"}), json!({"phase": "Ready", "statefulSet": set}));
    let key = add(&mut world, SET_RESTORE, "copy", json!({"backup": "b"}), json!({}));
    let status = only_status(&mut world, &restore::CONTROLLER, &key);
    assert!(status["message"].to_string().contains("stead sandbox create NAME sts/db -n default"), "{status}");
    add(&mut world, SET_RESTORE, "copy", json!({"backup": "b", "reachOriginal": true}), status);
    let actions = (restore::CONTROLLER.reconcile)(&world.view(), &key).actions;
    assert!(matches!(actions[..], [Action::Update { .. }]), "{actions:?}");
}

/// The pod of the set that a SetRestore under a new name creates.
fn copy_of(world: &mut World, pod: Value, spec: Value) -> Value {
    let mut set = world.view().get(STATEFUL_SET, "default", "db").unwrap().value();
    set["spec"]["template"]["spec"] = pod;
    let status = json!({"phase": "Ready", "statefulSet": set, "ordinals": [0]});
    add(world, SET_BACKUP, "b", json!({"statefulSet": "db"}), status);
    let key = add(world, SET_RESTORE, "copy", spec, json!({}));
    let guarded = finalizers::with(world.view().at(&key).unwrap(), "stead.local/unfinished-restore");
    world.put(SET_RESTORE, guarded);
    match (restore::CONTROLLER.reconcile)(&world.view(), &key).actions.pop().unwrap() {
        Action::Create { kind: STATEFUL_SET, value, .. } => value["spec"]["template"]["spec"].clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_copy_writes_to_the_files_of_its_original_only_if_its_author_says_so() {
    let mounts = json!([{"name": "wal"}, {"name": "log"}, {"name": "tmp"}]);
    let pod = json!({"initContainers": [{"volumeMounts": mounts}], "containers": [{"volumeMounts": mounts}],
        "volumes": [{"name": "wal", "nfs": {"server": "nas", "path": "/wal"}},
            {"name": "log", "hostPath": {"path": "/log"}}, {"name": "tmp", "emptyDir": {}}]});
    let protected = json!([{"name": "wal", "readOnly": true}, {"name": "log", "readOnly": true}, {"name": "tmp"}]);
    for (may_reach, expected) in [(false, &protected), (true, &mounts)] {
        let spec = json!({"backup": "b", "reachOriginal": may_reach});
        let copy = copy_of(&mut World::of("sts db"), pod.clone(), spec);
        for field in ["initContainers", "containers"] {
            assert_eq!(copy[field][0]["volumeMounts"], *expected);
        }
    }
}
