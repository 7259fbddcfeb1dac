//! When a drill begins, what it makes, and how it ends.

use stead_json::{Value, json};

use super::*;
use crate::facts::names::QUOTA;
use crate::fixture::{World, merge, show};
use crate::plan::Action;

fn key() -> Key {
    Key::new(SET_BACKUP, "default", "b")
}

fn saved(pod: Value) -> Value {
    json!({"phase": "Ready", "size": "1Gi", "ordinals": [0], "volumes": [{"claim": "own"}],
        "statefulSet": {"spec": {"template": {"spec": pod}}}})
}

fn world(lines: &str) -> World {
    let mut world = World::of(&format!("ns default label=level:restricted\n node a ready\n {lines}"));
    let backup = json!({"metadata": {"name": "b", "namespace": "default", "uid": "u"}, "status": saved(json!({})),
        "spec": {"statefulSet": "db", "drill": {}}});
    world.put(SET_BACKUP, backup);
    world
}

fn change(world: &mut World, key: &Key, patch: Value) {
    let mut value = world.view().at(key).unwrap().value();
    merge(&mut value, &patch);
    world.put(key.kind, value);
}

/// Applies one plan, and returns the status.
fn step(world: &mut World) -> Value {
    for action in reconcile(&world.view(), &key()).actions {
        let (Action::Create { kind, value, .. } | Action::UpdateStatus { kind, value }) = action else { panic!() };
        world.put(kind, value);
    }
    world.view().at(&key()).unwrap().value()["status"].clone()
}

/// Begins a drill, and has its sandbox report.
fn report(world: &mut World, report: Value) -> Value {
    let status = step(world);
    if status["drill"]["phase"] == "Failed" {
        return status;
    }
    change(world, &key(), json!({"status": {"drill": {"report": report}}}));
    step(world)
}

fn begin_in_namespace(world: &mut World) -> Value {
    report(world, json!({"error": "no room"}))
}

#[test]
fn only_a_check_proves_and_a_backup_has_that_of_its_schedule() {
    for command in [json!(null), json!(["true"])] {
        let mut world = world("");
        let spec = json!({"statefulSet": "db", "schedule": "@daily", "drill": {"command": command}});
        world.put(SET_BACKUP, json!({"metadata": {"name": "nightly", "namespace": "default"}, "spec": spec}));
        let status = report(&mut world, json!({"result": "Passed"}));
        assert_eq!(status["check"]["command"], command);
        assert_eq!(status["wasChecked"], command.is_array());
        assert_eq!(status["drillResult"], "Passed");
        assert_eq!(world.store.snapshot().count(SET_RESTORE), 0);
    }
}

#[test]
fn a_mistyped_check_says_nothing_about_the_backup() {
    for (output, result) in [("sh: 1: pqsl: not found", json!(null)), ("table not found", json!("Failed"))] {
        let error = format!("check failed in pod db-0: {output}");
        let status = report(&mut world(""), json!({"result": "Failed", "error": error}));
        assert_eq!(status["drill"]["phase"], "Failed");
        assert_eq!(status["drillResult"], result);
    }
}

#[test]
fn in_a_namespace_a_check_counts_only_against_a_set_without_peers() {
    for (status, result) in [
        (json!({"ordinals": [0]}), DrillResult::Failed),
        (json!({"ordinals": [0, 1]}), DrillResult::Inconclusive),
        (json!({"ordinals": [0, 1], "drillResult": "Failed"}), DrillResult::Failed),
    ] {
        let mut world = world("");
        begin_in_namespace(&mut world);
        change(&mut world, &key(), json!({"status": status}));
        let view = world.view();
        let owner = view.at(&key()).unwrap();
        let SetBackup { spec, status } = SetBackup::of(owner).unwrap();
        let mut drill = Drill { view, owner, spec, status, plan: Plan::none() };
        drill.blame("check failed in pod db-0: CLUSTERDOWN".into());
        assert_eq!(drill.status.drill_result, Some(result));
    }
}

#[test]
fn a_backup_keeps_the_check_that_it_has_failed() {
    let mut world = world("");
    let mut status = saved(json!({}));
    status["check"] = json!({"command": ["weak"]});
    world.put(
        SET_BACKUP,
        json!({"metadata": {"name": "first", "namespace": "default", "uid": "f"},
        "spec": {"statefulSet": "db"}, "status": status}),
    );
    let schedule = json!({"metadata": {"annotations": {DRILL_REQUEST: "1"}}, "status": {"phase": null},
        "spec": {"schedule": "@daily", "drill": {"command": ["strict"]}}});
    change(&mut world, &key(), schedule);
    report(&mut world, json!({"result": "Failed", "error": "no table"}));
    let tried = SetBackup::of(world.view().get(SET_BACKUP, "default", "first").unwrap()).unwrap();
    assert_eq!(tried.drill_spec().command.unwrap(), ["strict"]);
}

fn is_removed(world: &World) -> bool {
    show(world, &reconcile(&world.view(), &Key::new(NAMESPACE, "", "drill-u"))).starts_with("delete")
}

#[test]
fn a_drill_has_the_rules_of_its_home_and_runs_once() {
    let mut world = world(r#"quota q {"spec": {"hard": {"cpu": "2"}}, "status": {"used": {"cpu": "500m"}}}"#);
    assert_eq!(begin_in_namespace(&mut world)["drill"]["phase"], "Restoring");
    assert_eq!(world.view().get(NAMESPACE, "", "drill-u").unwrap().meta.label("level"), Some("restricted"));
    assert_eq!(world.view().get(QUOTA, "drill-u", "q").unwrap().value()["spec"]["hard"]["cpu"], "1500m");
    assert!(!is_removed(&world));
    world.now = facts::after(world.now, 7);
    change(&mut world, &Key::new(SET_RESTORE, "drill-u", "db"), json!({"status": {"phase": "Ready"}}));
    let status = step(&mut world);
    assert_eq!(status["drill"]["seconds"], 7);
    assert_eq!(status["lastProvenRestoreTime"], facts::time(world.now));
    assert!(is_removed(&world));
    assert_eq!(show(&world, &reconcile(&world.view(), &key())), "");
}

#[test]
fn a_drill_without_room_or_a_namespace_of_its_own_touches_nothing() {
    for (lines, why) in [
        (r#"quota q {"spec": {"hard": {"requests.storage": "1G"}}}"#, "no room: quota q"),
        ("node a running", "no room: no node"),
        ("ns drill-u", "namespace drill-u belongs to somebody else"),
    ] {
        let mut world = world(lines);
        let status = begin_in_namespace(&mut world);
        assert!(status["drillError"].as_str().unwrap().starts_with(why), "{status}");
        assert_eq!(world.store.snapshot().count(SET_RESTORE), 0);
        assert!(!is_removed(&world));
    }
}

#[test]
fn the_namespace_goes_whatever_ends_the_drill() {
    for (changed, patch) in [
        (key(), json!({"status": {"drill": {"startTime": "1970-01-01T00:00:00Z"}}})),
        (key(), json!({"status": {"conditions": [{"type": PREPARED, "message": "denied"}]}})),
        (key(), json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}})),
        (key(), json!({"metadata": {"uid": "new"}, "status": null})),
        (cluster::key(), json!({"metadata": {"annotations": {cluster::SUSPENDED_SINCE: "1971-01-01T00:00:00Z"}}})),
    ] {
        let mut world = world("ns kube-system");
        begin_in_namespace(&mut world);
        change(&mut world, &changed, patch.clone());
        assert!(step(&mut world)["lastProvenRestoreTime"].is_null());
        assert!(is_removed(&world), "{patch}");
    }
}

#[test]
fn a_drill_waits_for_its_time_unless_it_is_requested() {
    let mut world = world("");
    change(&mut world, &key(), json!({"spec": {"drill": {"schedule": "@every 1h"}}}));
    assert_eq!(show(&world, &reconcile(&world.view(), &key())), "wake in 3600 s\n");
    change(&mut world, &key(), json!({"metadata": {"annotations": {DRILL_REQUEST: "1"}}}));
    assert_eq!(step(&mut world)["drill"]["request"], "1");
}

#[test]
fn a_requested_drill_takes_a_backup_that_was_taken_by_hand() {
    for last_success in [None, Some("1970-01-01T00:00:00Z")] {
        let mut world = world("");
        let first = json!({"metadata": {"name": "first", "namespace": "default", "uid": "f"},
            "spec": {"statefulSet": "db"}, "status": saved(json!({}))});
        world.put(SET_BACKUP, first);
        let schedule = json!({"metadata": {"annotations": {DRILL_REQUEST: "1"}}, "spec": {"schedule": "@daily"},
            "status": {"phase": null, "lastSuccessfulTime": last_success}});
        change(&mut world, &key(), schedule);
        assert_eq!(step(&mut world)["drill"]["phase"], "Restoring");
    }
}

#[test]
fn a_requested_drill_passes_over_data_that_was_given_up() {
    let mut world = world("pvc own");
    for (name, time) in [("kept", "1960-01-01T00:00:00Z"), ("given-up", "1962-01-01T00:00:00Z")] {
        let mut status = saved(json!({}));
        status["startTime"] = json!(time);
        let metadata = json!({"name": name, "namespace": "default", "uid": name});
        world.put(SET_BACKUP, json!({"metadata": metadata, "spec": {"statefulSet": "db"}, "status": status}));
    }
    let history = json!({stead_planner::history::RESTORED: "1961-01-01T00:00:00Z at 1963-01-01T00:00:00Z"});
    change(&mut world, &Key::new(CLAIM, "default", "own"), json!({"metadata": {"annotations": history}}));
    let schedule = json!({"metadata": {"annotations": {DRILL_REQUEST: "1"}}, "spec": {"schedule": "@daily"},
        "status": {"phase": null}});
    change(&mut world, &key(), schedule);
    assert_eq!(step(&mut world)["drill"]["backup"], "kept");
}

#[test]
fn a_confined_set_has_nothing_of_the_node_or_the_original() {
    let saved = |pod| BackupStatus::of_value(&json!({"status": saved(pod)}));
    let claim = |name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}});
    let volumes = json!([{"name": "a", "hostPath": {}}, {"name": "b", "nfs": {}}, claim("shared"), claim("own")]);
    let mut status =
        saved(json!({"hostNetwork": true, "volumes": volumes, "containers": [{"ports": [{"hostPort": 80}]}]}));
    assert_eq!(confinement::confine(&mut status).unwrap(), ["a", "b", "shared"]);
    assert!(!json!(status).to_string().contains("host"), "{status:?}");
    for security in [json!({"privileged": true}), json!({"capabilities": {"add": ["SYS_ADMIN"]}})] {
        assert!(confinement::confine(&mut saved(json!({"initContainers": [{"securityContext": security}]}))).is_err());
    }
}
