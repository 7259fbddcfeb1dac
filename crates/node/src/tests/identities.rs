//! The identities of volumes, and the copies that the agent reports and deletes.

use stead_json::json;
use stead_kinds::machine::{NODE_LEASES, ROLL_CALL};
use stead_kinds::persistentvolume::identity::{NEWEST, Record, Report, SUPERSEDED};
use stead_kinds::persistentvolume::moves;

use super::directories::provisioned;
use super::world::World;
use crate::feed::{LEASES, identity_patch, is_report_of_identity};
use crate::volume_store::{FakeVolumes, VolumeStore};

const VOLUMES: &str = "persistentvolumes";

/// The volume `v` and these other directories come from a release without identities.
fn upgraded(others: &[&str]) -> World {
    let mut world = World::new();
    let volumes = world.machine.volumes.insert(FakeVolumes::new(1));
    volumes.directories = others.iter().chain(&["v"]).map(|name| (name.to_string(), vec![1])).collect();
    world.put(VOLUMES, provisioned("v", |_| {}));
    world.boot();
    world.run(1);
    world
}

fn disk(world: &mut World) -> &mut FakeVolumes {
    world.machine.volumes.as_mut().unwrap()
}

fn report(world: &World) -> Report {
    serde_json::from_str(world.agent.heartbeat.copies.as_ref().unwrap()).unwrap()
}

fn begin_epoch(world: &mut World) {
    world.put("namespaces", json!({"metadata": {"name": NODE_LEASES, "uid": "n", "annotations": {ROLL_CALL: "new"}}}));
}

#[test]
fn an_existing_volume_gets_its_identity_which_only_its_node_may_record() {
    let mut world = upgraded(&[]);
    let identity = disk(&mut world).identity("v").unwrap().unwrap();
    assert_eq!((&*identity.uid, &*identity.claim, identity.generation), ("v", "default/data", 1));
    let volume = world.store.snapshot().find(VOLUMES, "", "v").unwrap();
    let record = Record::of(volume).unwrap();
    assert_eq!(record.identity, identity);
    let mut patch = identity_patch(volume, &record);
    assert!(is_report_of_identity(volume, "n1", &patch));
    patch["metadata"]["annotations"][NEWEST] = json!("/mine");
    assert!(!is_report_of_identity(volume, "n1", &patch));
    assert!(!is_report_of_identity(volume, "n2", &identity_patch(volume, &Record { node: "n2".into(), ..record })));
}

#[test]
fn restored_objects_are_corrected_before_the_report_and_open_nothing() {
    let mut world = upgraded(&[]);
    let token = disk(&mut world).hand_over("v", "n2").unwrap().token;
    let confirmed_in =
        |epoch: &str| provisioned("v", |meta| meta["annotations"][NEWEST] = json!(format!("{epoch}/{token}")));
    world.is_api_down = true;
    begin_epoch(&mut world);
    world.put(VOLUMES, confirmed_in("old"));
    world.run(5);
    assert_eq!(report(&world).epoch, None);
    world.is_api_down = false;
    world.run(5);
    assert_eq!(report(&world).epoch.as_deref(), Some("new"));
    assert!(disk(&mut world).require_open("v").is_err());
    world.put(VOLUMES, confirmed_in("new"));
    world.run(1);
    disk(&mut world).require_open("v").unwrap();
}

#[test]
fn only_abandoned_and_superseded_copies_are_deleted() {
    let mut world = upgraded(&[".move-gone/x", ".move-running/x", "left", "orphan"]);
    world.put(moves::KIND, json!({"metadata": {"name": "m", "uid": "running"}, "status": {"phase": "Copying"}}));
    disk(&mut world).hand_over("left", "n2").unwrap();
    begin_epoch(&mut world);
    world.run(15);
    for (epoch, kept) in [("old", ".move-running left orphan v"), ("new", ".move-running orphan v")] {
        let mut lease = world.store.snapshot().list(LEASES, "").next().unwrap().value();
        lease["metadata"]["annotations"][SUPERSEDED] =
            json!(Report { epoch: Some(epoch.into()), ..report(&world) }.text());
        world.put(LEASES, lease);
        world.run(1);
        assert_eq!(disk(&mut world).names().unwrap().join(" "), kept);
    }
    assert!(report(&world).copies.is_empty());
}

#[test]
fn a_deleted_volume_takes_only_its_own_data() {
    for (uid, is_kept) in [("another", true), ("v", false)] {
        let mut world = upgraded(&[]);
        let mut volume = provisioned("v", |meta| meta["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
        volume["metadata"]["uid"] = json!(uid);
        world.put(VOLUMES, volume);
        world.run(1);
        assert_eq!(disk(&mut world).has_directory("v").unwrap(), is_kept);
    }
}

#[test]
fn the_first_copy_of_a_volume_that_is_elsewhere_now_is_reported() {
    let mut world = upgraded(&["away"]);
    let identity = disk(&mut world).identity("v").unwrap().unwrap();
    disk(&mut world).write("away", &identity).unwrap();
    begin_epoch(&mut world);
    world.run(5);
    assert_eq!(report(&world).copies, [("away".to_owned(), identity)].into());
}
