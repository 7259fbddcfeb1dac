//! Plans for sites of three servers and a node.

use super::*;
use crate::findings::WorkingServer;
use Reach::{Answers, Idle, Silent};

fn saved(second: i64) -> Option<Saved> {
    Some(Saved { place: "s3://b".into(), id: Some("1".into()), time: jiff::Timestamp::from_second(second).ok()? })
}

/// This is server a. Each machine has a volume of its name.
fn site(here: Here, [b, c, node]: [Reach; 3]) -> Findings {
    let mut found = Findings { here, is_ha: true, backup: saved(5), ..Findings::default() };
    for (name, reach) in [("a", Answers), ("b", b), ("c", c), ("d", node)] {
        let is_server = name != "d";
        found.machines.push(Machine { name: name.into(), is_server, is_own: name == "a", reach, ..Machine::default() });
        let claim = format!("shop/{name}");
        found.volumes.push(Volume { claim, node: name.into(), backup: saved(5), ..Volume::default() });
    }
    found
}

fn outline(found: &Findings, lost: &[&str]) -> String {
    let lost = (!lost.is_empty()).then(|| lost.iter().map(|name| name.to_string()).collect());
    let plan = plan(found, &Wishes { lost, ..Wishes::default() });
    let short = |step: &Step| match step {
        Step::GiveUp { node, .. } => format!("-{node}"),
        Step::RestoreVolume(restore) => format!("{}>{}", restore.from, restore.onto),
        other => format!("{other:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
    };
    plan.steps.iter().map(short).chain(plan.obstacles).collect::<Vec<_>>().join(" ")
}

#[test]
fn nobody_is_told_to_start_empty_while_a_repository_cannot_be_read() {
    let mut found = site(Here::Works, [Answers, Answers, Silent]);
    found.volumes[3].backup = None;
    assert!(outline(&found, &[]).contains("EMPTY"));
    found.unreadable.push("local:/mnt/backups".into());
    let said = outline(&found, &[]);
    assert!(said.contains("mount or repair local:/mnt/backups") && !said.contains("EMPTY"), "{said}");
}

#[test]
fn only_silent_or_named_machines_are_given_up() {
    let found = site(Here::Works, [Answers, Idle, Silent]);
    assert_eq!(outline(&found, &[]), "-d d>a");
    assert_eq!(outline(&found, &["c"]), "-c c>a");
    assert_eq!(outline(&found, &["c", "d"]), "-c -d c>a d>b");
    assert!(outline(&found, &["b", "d"]).starts_with("node b answers"));
}

#[test]
fn a_server_goes_on_alone_only_if_the_others_cannot_give_it_a_quorum() {
    assert_eq!(outline(&site(Here::NoQuorum, [Silent, Silent, Answers]), &[]), "GoOnAlone -b -c b>a c>d");
    assert!(outline(&site(Here::NoQuorum, [Idle, Silent, Answers]), &[]).contains("run `stead up` on b,"));
    assert_eq!(outline(&site(Here::Stopped, [Idle, Silent, Answers]), &[]), "Start");
}

#[test]
fn no_timeline_begins_beside_a_working_server() {
    let broken = [Here::DamagedStore(vec![]), Here::NoObjects(String::new()), Here::Split];
    for here in [Here::Empty, Here::Stopped, Here::NoQuorum].into_iter().chain(broken) {
        let mut found = site(here, [Silent; 3]);
        found.working_server = Some(WorkingServer { address: "10.0.0.2:1".parse().unwrap(), can_be_joined: true });
        for snapshot in [None, saved(1)] {
            let steps = plan(&found, &Wishes { snapshot, ..Wishes::default() }).steps;
            assert!(matches!(steps[..], [] | [Step::Start | Step::Rejoin(_)]), "{steps:?}");
        }
    }
}

#[test]
fn the_newest_objects_win() {
    let mut found = site(Here::NoObjects(String::new()), [Idle, Silent, Answers]);
    assert!(outline(&found, &[]).starts_with("server b is on"));
    found.snapshot = saved(4);
    assert_eq!(outline(&found, &["b", "c"]), "RestoreObjects");
    found.snapshot = saved(6);
    assert_eq!(outline(&found, &["b", "c"]), "RestoreSnapshot");
}

#[test]
fn a_backup_is_the_last_source_of_a_volume() {
    let with = |change: fn(&mut Volume)| {
        let mut found = site(Here::Works, [Answers, Answers, Silent]);
        change(&mut found.volumes[3]);
        outline(&found, &[])
    };
    assert_eq!(with(|one| one.kind = VolumeKind::Replicated { peer: Some("b".into()), is_in_sync: true }), "-d");
    assert_eq!(with(|one| one.kind = VolumeKind::Replaced("CloneFromPeer".into())), "-d");
    assert!(with(|one| one.copy_on = Some("b".into())).starts_with("-d claim shop/d has a copy"));
    let orphan = |one: &mut Volume| one.orphan = Some(Orphan { node: "b".into(), directory: "pvc-2".into() });
    assert!(with(orphan).starts_with("-d claim shop/d has other data on node b"));
    assert_eq!(with(|one| one.moved_to = Some("b".into())), "-d");
    assert!(with(|one| one.backup = None).starts_with("-d claim shop/d is in no backup"));
}

#[test]
fn a_claim_that_is_being_deleted_gets_no_backup_but_its_copies_are_named() {
    let with = |change: fn(&mut Volume)| {
        let mut found = site(Here::Works, [Answers, Answers, Silent]);
        found.volumes[3].is_claim_deleted = true;
        change(&mut found.volumes[3]);
        let said = format!("{} {}", outline(&found, &[]), plan(&found, &Wishes::default()).remarks.join(" "));
        assert!(said.contains("claim shop/d is being deleted") && !said.contains("to get the backup"), "{said}");
        said
    };
    assert!(with(|_| {}).starts_with("-d claim shop/d is being deleted"));
    assert!(with(|one| one.node = "a".into()).contains("how to keep its data"));
    assert!(with(|one| one.copy_on = Some("b".into())).contains("has a copy of unknown age on node b"));
    assert!(with(|one| one.moved_to = Some("b".into())).contains("has moved to node b"));
    let orphan = |one: &mut Volume| one.orphan = Some(Orphan { node: "b".into(), directory: "pvc-2".into() });
    assert!(with(orphan).contains("has other data on node b"));
    let replica = |one: &mut Volume| one.kind = VolumeKind::Replicated { peer: Some("b".into()), is_in_sync: false };
    assert!(with(replica).contains("stead volume promote"));
}

#[test]
fn a_machine_that_has_joined_with_a_new_disk_gets_its_volumes_back() {
    let mut found = site(Here::Works, [Answers; 3]);
    found.volumes[3].is_missing = true;
    assert_eq!(outline(&found, &[]), "d>d");
    found.volumes[3].backup = None;
    assert!(outline(&found, &[]).contains("put its directory back on node d"));
}

#[test]
fn a_printed_command_can_be_repeated_after_its_last_step() {
    let found = site(Here::Works, [Answers; 3]);
    let again = plan(&found, &Wishes { lost: Some(vec!["e".into()]), are_from_plan: true, ..Wishes::default() });
    assert!(again.steps.is_empty() && again.obstacles.is_empty(), "{again:?}");
}

#[test]
fn a_mistyped_name_changes_nothing() {
    let found = site(Here::Works, [Answers, Answers, Silent]);
    assert!(outline(&found, &["d", "dd"]).starts_with("--lost names dd"));
    assert!(plan(&found, &Wishes { onto: Some("zz".into()), ..Wishes::default() }).steps.is_empty());
}

#[test]
fn the_plan_names_a_disk_that_the_heir_lacks() {
    let mut found = site(Here::Works, [Answers, Answers, Silent]);
    found.volumes[3].disk = Some("ssd".into());
    assert!(plan(&found, &Wishes::default()).remarks[0].starts_with("node a has no usable disk ssd"));
    found.machines[2].disks.push("ssd".into());
    assert_eq!(outline(&found, &[]), "-d d>c");
    assert!(plan(&found, &Wishes::default()).remarks.is_empty());
}
