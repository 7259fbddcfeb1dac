//! The answers while a claim has replaced a deleted one.

use stead_kinds::persistentvolumeclaim::{ACCEPTED_AT, MAY_START_EMPTY};
use stead_kinds::statefulset::EMPTIED;
use stead_planner::clusters::Identity;
use stead_planner::history::{Histories, History, Notes, RESTORED, Restore};
use stead_planner::listing::Backup;
use stead_planner::start::Start;
use stead_planner::traces::ArchivedClaim;

use super::*;
use crate::replacements::questions;

fn advice(world: &World, sightings: &Sightings) -> Vec<String> {
    questions(world.store.snapshot(), "", sightings).iter().map(|question| question.next()).collect()
}

fn provisioned() -> Value {
    json!({"annotations": {"pv.kubernetes.io/provisioned-by": "stead.local/directory"}})
}

#[test]
fn no_backup_of_an_emptied_claim_reassures_until_its_owner_answers() {
    let world = &mut world();
    let advice = |world: &World| advice(world, &Sightings::default()).concat();
    change(world, REPOSITORY, "far", json!({"spec": {"url": "s3://backups"}}));
    let metadata = json!({"creationTimestamp": at(200), "annotations": {EMPTIED: at(200)}});
    change(world, CLAIM, "data-db-1", json!({"metadata": metadata}));
    assert!(advice(world).contains("otherwise `stead backups sts/db -n default` shows"));

    back_up(world, "before", 100, Some("far"));
    back_up(world, "between", 150, Some("far"));
    change(world, SET_BACKUP, "between", json!({"status": {"volumes": [{"claim": "data-db-0"}]}}));
    back_up(world, "after", 300, Some("far"));
    assert_eq!(
        advice(world),
        "if another replica has the data, let that one lead and fill the new claim, then run `kubectl -n default \
         annotate --overwrite pvc data-db-1 stead.local/may-start-empty=true` and back up; otherwise `stead restore \
         sts/db -n default --before 1970-01-01T00:01:41Z` takes all replicas back to its last backup; `stead volume \
         list` shows all that is left, also orphans and volumes that started empty"
    );
    assert_eq!(outcomes(world)[2..], [Depends; 3]);
    assert_eq!(set(world).verdicts[3].as_of, None);
    assert_eq!(Vec::from_iter(set(world).steps.iter().map(|step| &step.command)), ["stead backups sts/db -n default"]);

    let claim = json!({"namespace": "default", "name": "data-db-1", "uid": "deleted"});
    let spec = json!({"persistentVolumeReclaimPolicy": "Retain", "claimRef": claim});
    let status = |second| json!({"phase": "Released", "lastPhaseTransitionTime": at(second)});
    change(world, VOLUME, "old", json!({"metadata": provisioned(), "spec": spec, "status": status(70)}));
    assert!(advice(world).contains("otherwise `stead restore") && advice(world).contains("01:10Z, before the backup"));
    // An earlier adoption has left the empty volume, which is the younger one.
    change(world, VOLUME, "old", json!({"status": status(199)}));
    let metadata = json!({"creationTimestamp": at(50)});
    change(world, VOLUME, "unused", json!({"metadata": metadata, "spec": spec, "status": status(60)}));
    assert!(advice(world).contains("otherwise `stead volume adopt old`"));
    let metadata = json!({"annotations": {EMPTIED: at(199)}});
    change(world, VOLUME, "between", json!({"metadata": metadata, "spec": spec, "status": status(200)}));
    assert!(advice(world).contains("otherwise `stead volume adopt old` brings back a retained volume; "));

    change(
        world,
        CLAIM,
        "data-db-1",
        json!({"metadata": {"annotations": {MAY_START_EMPTY: "true", ACCEPTED_AT: at(400)}}}),
    );
    assert_eq!(advice(world), "");
    assert_eq!(outcomes(world)[2..], [Depends; 3]);
    back_up(world, "filled", 500, Some("far"));
    assert_eq!(outcomes(world)[2..], [FromCopy; 3]);
}

#[test]
fn a_repository_shows_a_reinstallation_only_by_the_backups_of_this_cluster() {
    let world = &mut world();
    for name in ["data-db-0", "data-db-1"] {
        change(world, CLAIM, name, json!({"metadata": {"creationTimestamp": at(200)}}));
    }
    let with_backup = |cluster: &str, second| {
        let created = if second < 200 { at(1) } else { at(200) };
        let backup = Backup {
            cluster: Identity { id: cluster.into(), ..Identity::default() },
            claims: ["default/data-db-0", "default/data-db-1"].map(|name| (name.into(), created)).into(),
            ..Backup::new(1, "old", "", at(second))
        };
        let sighting = Sighting { backups: Some([backup].into()), ..Sighting::default() };
        advice(world, &Sightings::of_repository("far", sighting)).concat()
    };
    assert!(
        with_backup("", 100).contains(
            "or you meant to start over, run `kubectl -n default annotate --overwrite pvc data-db-0 data-db-1 "
        )
    );
    assert_eq!(with_backup("", 300), "");
    assert_eq!(with_backup("stranger", 100), "");
}

#[test]
fn a_claim_that_is_made_anew_in_the_second_of_its_only_backup_is_in_question() {
    let ms = |millisecond| Timestamp::from_millisecond(millisecond).unwrap();
    let advice = |uid: &str, history: &str| {
        let world = &mut world();
        let metadata = json!({"uid": uid, "creationTimestamp": at(200), "annotations": {RESTORED: history}});
        change(world, CLAIM, "data-db-1", json!({"metadata": metadata}));
        back_up(world, "only", 200, None);
        let status = json!({"dataTime": ms(200_300), "volumes": [{"claim": "data-db-1", "created": at(1)}]});
        change(world, SET_BACKUP, "only", json!({"status": status}));
        advice(world, &Sightings::default()).concat()
    };
    let dated = "00000000-0000-8600-8000-000000000000";
    assert!(advice(dated, "").contains("--before 1970-01-01T00:03:20.6Z`"), "{}", advice(dated, ""));
    assert!(advice("of-an-earlier-release", "").contains("--before 1970-01-01T00:03:21Z`"));
    assert_eq!(advice(dated, &format!("{} at {}", ms(200_300), at(300))), "");
}

#[test]
fn a_volume_that_has_replaced_another_is_not_the_only_way_back() {
    let world = &mut world();
    let advice = |world: &World| advice(world, &Sightings::default()).concat();
    let metadata = json!({"creationTimestamp": at(400), "annotations": {EMPTIED: at(400)}});
    change(world, CLAIM, "data-db-1", json!({"metadata": metadata}));
    retain(world, "pvc-second", "second", 200, 400);
    back_up(world, "of-second", 300, None);
    assert!(advice(world).contains("otherwise `stead volume adopt pvc-second` brings back a retained volume; "));

    back_up(world, "of-first", 100, None);
    let both = "at 1970-01-01T00:03:20Z. If that one had your data, `stead volume adopt pvc-second` brings back a \
                retained volume. If it had stayed empty, `stead ";
    assert!(advice(world).contains(&format!("{both}restore sts/db -n default --before 1970-01-01T00:01:41Z`")));
    let spec = |policy: &str| json!({"spec": {"persistentVolumeReclaimPolicy": policy}});
    change(world, VOLUME, "pvc-second", spec("Delete"));
    let volumes = json!([{"claim": "data-db-1", "created": at(200)}]);
    change(world, SET_BACKUP, "of-second", json!({"status": {"volumes": volumes}}));
    let text = advice(world);
    assert!(text.contains("--before 1970-01-01T00:05:01Z") && text.contains("--before 1970-01-01T00:01:41Z"), "{text}");
    change(world, VOLUME, "pvc-second", spec("Retain"));
    retain(world, "pvc-first", "first", 50, 200);
    assert!(advice(world).contains(&format!("{both}volume adopt pvc-first`")), "{}", advice(world));

    // The backup of a volume that is known to have started empty does not outdate the volume before it.
    change(world, VOLUME, "pvc-second", json!({"metadata": {"annotations": {EMPTIED: at(200)}}}));
    assert!(advice(world).contains("otherwise `stead volume adopt pvc-first`"), "{}", advice(world));
    assert!(advice(world).contains("after an earlier accident instead, run `stead volume adopt pvc-second`;"));
}

/// Both claims are made anew at 400. The backups have the creation times of both claims.
fn after_accident(backups: &[(i64, [i64; 2])], restores: &[(i64, i64)]) -> String {
    let world = &mut world();
    for name in ["data-db-0", "data-db-1"] {
        change(world, CLAIM, name, json!({"metadata": {"creationTimestamp": at(400)}}));
    }
    for &(second, [first, other]) in backups {
        back_up(world, &second.to_string(), second, None);
        let mut volumes = vec![json!({"claim": "data-db-0", "created": at(first)})];
        volumes.extend((other < second).then(|| json!({"claim": "data-db-1", "created": at(other)})));
        change(world, SET_BACKUP, &second.to_string(), json!({"status": {"volumes": volumes}}));
    }
    let mut notes = Notes::new();
    for &(to, when) in restores {
        let history = History::default().with(Restore::new(at(to), at(when)));
        notes.extend(history.clone().notes("", "default/data-db-0").chain(history.notes("", "default/data-db-1")));
    }
    let sightings = Sightings { histories: Histories::default().with_own(&notes), ..Sightings::default() };
    let text = advice(world, &sightings).concat();
    let ends = text.split("--before ").skip(1).map(|rest| rest.split('`').next().unwrap().parse::<Timestamp>());
    Vec::from_iter(ends.map(|end| (end.unwrap().as_second() - 1).to_string())).join(" ")
}

#[test]
fn the_ways_back_follow_the_restores_of_the_deleted_claims() {
    assert_eq!(after_accident(&[(100, [1, 1]), (200, [1, 1])], &[(100, 250)]), "100");
    assert_eq!(after_accident(&[(100, [1, 1]), (200, [1, 1])], &[(100, 250), (249, 260)]), "200", "it was undone");
    let reinstalled = [(100, [1, 1]), (200, [150, 151]), (300, [150, 151])];
    assert_eq!(after_accident(&reinstalled, &[]), "300 100");
    assert_eq!(after_accident(&reinstalled[..2], &[(100, 250)]), "100");
    assert_eq!(after_accident(&reinstalled, &[(100, 250)]), "300");
}

#[test]
fn the_first_claim_is_named_after_any_number_of_accidents() {
    let generations = |count: i64| Vec::from_iter((0..count).map(|index| (20 * index + 15, [20 * index + 1; 2])));
    assert_eq!(after_accident(&generations(3), &[]), "55 35 15");
    assert_eq!(after_accident(&generations(7), &[]), "135 55 35 15");
}

#[test]
fn no_way_back_leads_beyond_a_claim_that_its_owner_had_accepted() {
    let world = &mut world();
    change(world, CLAIM, "data-db-1", json!({"metadata": {"creationTimestamp": at(400)}}));
    back_up(world, "of-first", 100, None);
    back_up(world, "of-second", 300, None);
    for (answer, ways) in [("false", 2), ("true", 1)] {
        let volumes = json!([{"claim": "data-db-1", "created": at(200), "annotations": {MAY_START_EMPTY: answer}}]);
        change(world, SET_BACKUP, "of-second", json!({"status": {"volumes": volumes}}));
        assert_eq!(advice(world, &Sightings::default()).concat().matches("--before").count(), ways);
    }
}

#[test]
fn one_replaced_member_gets_a_second_way_back_and_one_that_has_joined_none() {
    assert_eq!(after_accident(&[(100, [1, 1]), (200, [150, 1])], &[]), "200 100");
    assert_eq!(after_accident(&[(100, [1, 150]), (200, [1, 150])], &[]), "200");
}

#[test]
fn volumes_are_advised_only_if_no_backup_is_newer_than_one_of_them() {
    let world = &mut world();
    let advice = |world: &World| advice(world, &Sightings::default()).concat();
    let templates = json!([{"metadata": {"name": "data"}}, {"metadata": {"name": "wal"}}]);
    change(world, STATEFUL_SET, "db", json!({"spec": {"volumeClaimTemplates": templates}}));
    let release = |world: &mut World, claim: &str, second| {
        let reference = json!({"namespace": "default", "name": claim, "uid": "deleted"});
        let volume = json!({"metadata": provisioned(), "spec": {"persistentVolumeReclaimPolicy": "Retain", "claimRef": reference},
            "status": {"phase": "Released", "lastPhaseTransitionTime": at(second)}});
        change(world, VOLUME, &format!("old-{claim}"), volume);
    };
    for (claim, second) in [("data-db-0", 301), ("wal-db-0", 300), ("data-db-1", 350), ("wal-db-1", 351)] {
        let metadata = json!({"creationTimestamp": at(400), "annotations": {EMPTIED: at(400)}});
        change(world, CLAIM, claim, json!({"metadata": metadata, "spec": {"volumeName": claim}}));
        release(world, claim, second);
    }
    back_up(world, "whole", 200, None);
    let both = "`stead volume adopt old-data-db-0` and `stead volume adopt old-data-db-1` bring back";
    assert!(advice(world).starts_with(both), "{}", advice(world));
    release(world, "wal-db-0", 250);
    assert!(advice(world).contains("old-data-db-0` and `stead volume adopt old-wal-db-0` and"), "{}", advice(world));
    release(world, "wal-db-0", 150);
    assert!(advice(world).starts_with("`stead restore") && advice(world).contains("02:30Z, before the backup"));
}

fn retain(world: &mut World, name: &str, uid: &str, from: i64, to: i64) {
    let claim = json!({"namespace": "default", "name": "data-db-1", "uid": uid});
    let mut volume = json!({"metadata": {"creationTimestamp": at(from)},
        "spec": {"persistentVolumeReclaimPolicy": "Retain", "claimRef": claim},
        "status": {"phase": "Released", "lastPhaseTransitionTime": at(to)}});
    if name != "static" {
        volume["metadata"]["annotations"] = provisioned()["annotations"].clone();
    }
    change(world, VOLUME, name, volume);
}

/// The claim is made at 400, with the data of a claim that had started empty at this time.
fn with_data_from(empty_at: i64) -> World {
    let mut world = world();
    let restore = Restore { start: Start::EmptyAt(at(empty_at)), ..Restore::new(at(350), at(410)) };
    let history = if empty_at < 400 { History::default().with(restore).to_string() } else { String::new() };
    let metadata = json!({"creationTimestamp": at(400), "annotations": {RESTORED: history}});
    change(&mut world, CLAIM, "data-db-1", json!({"metadata": metadata}));
    world
}

#[test]
fn a_retained_volume_asks_for_the_claims_whose_data_has_started_after_it() {
    let is_asked = |empty_at, name, from, to| {
        let world = &mut with_data_from(empty_at);
        retain(world, name, "old", from, to);
        advice(world, &Sightings::default()).concat().contains(if name == "static" {
            "`kubectl patch pv static "
        } else {
            "`stead volume adopt pvc-old`"
        })
    };
    assert!(is_asked(400, "pvc-old", 100, 300));
    assert!(is_asked(400, "static", 100, 400), "the release has whole seconds");
    assert!(is_asked(200, "pvc-old", 100, 420), "an adoption has gone back to the reinstallation");
    assert!(is_asked(200, "pvc-old", 100, 201), "the claim has the data of a reinstallation");
    assert!(!is_asked(100, "pvc-old", 101, 390), "the claim has a backup of that volume");
    assert!(!is_asked(100, "pvc-old", 300, 400), "an adoption has left that volume");
    assert!(!is_asked(100, "static", 1, 390) && is_asked(100, "static", 1, 90));
}

#[test]
fn no_backup_of_a_reinstallation_reassures_while_the_earlier_volume_is_retained() {
    let world = &mut with_data_from(400);
    change(world, REPOSITORY, "far", json!({"spec": {"url": "s3://backups"}}));
    back_up(world, "of-empty", 500, Some("far"));
    assert_eq!(outcomes(world)[2..], [FromCopy; 3]);
    retain(world, "pvc-old", "old", 100, 300);
    assert_eq!(outcomes(world)[2..], [Depends; 3]);
    change(world, VOLUME, "pvc-old", json!({"spec": {"claimRef": {"namespace": "other"}}}));
    assert_eq!(outcomes(world)[2..], [FromCopy; 3]);
}

#[test]
fn a_snapshot_or_an_archive_asks_for_the_claims_whose_data_has_started_after_it() {
    for (empty_at, copied_at, is_asked) in [(400, 300, true), (400, 450, false), (200, 100, true), (200, 300, false)] {
        let world = &mut with_data_from(empty_at);
        let created = at(if is_asked { 1 } else { empty_at });
        let archived = ArchivedClaim { created, time: at(copied_at), place: "/a.tar".into() };
        let archived = [("default/data-db-1".into(), vec![archived])].into();
        let text = advice(world, &Sightings { archived, ..Sightings::default() }).concat();
        assert_eq!((text.contains("--from /a.tar --before"), text.is_empty()), (is_asked, !is_asked), "{text}");
        let snapshot = json!({"spec": {"source": {"persistentVolumeClaimName": "data-db-1"}},
            "status": {"readyToUse": true, "creationTime": at(copied_at)}});
        change(world, stead_control::names::SNAPSHOT, "by-hand", snapshot);
        assert_eq!(advice(world, &Sightings::default()).len(), usize::from(is_asked));
    }
}

#[test]
fn a_claim_lacks_the_data_that_it_had_but_not_the_nothing_from_before_it_existed() {
    for (start, is_asked) in [(Start::EmptyAt(at(50)), true), (Start::Settled, false)] {
        let world = &mut world();
        let restore = Restore { start, ..Restore::new(at(100), at(500)) };
        let undo = Restore { start: Start::EmptyAt(at(400)), ..Restore::new(at(499), at(600)) };
        let history = History::default().with(restore).with(undo).to_string();
        let metadata = json!({"creationTimestamp": at(400), "annotations": {RESTORED: history}});
        change(world, CLAIM, "data-db-1", json!({"metadata": metadata}));
        assert_eq!(advice(world, &Sightings::default()).len(), usize::from(is_asked));
    }
}

#[test]
fn a_member_that_a_scale_down_had_removed_does_not_lead_to_an_older_backup() {
    assert_eq!(after_accident(&[(100, [1, 1]), (200, [1, 999])], &[]), "200");
}

#[test]
fn the_advice_takes_the_later_of_an_archive_and_a_listed_backup() {
    for (archived_at, expected) in
        [(120, "--from /a.tar --before 1970-01-01T00:02:01Z"), (80, "default --before 1970-01-01T00:01:41Z")]
    {
        let world = &mut world();
        change(world, CLAIM, "data-db-1", json!({"metadata": {"creationTimestamp": at(200)}}));
        back_up(world, "before", 100, None);
        change(world, SET_BACKUP, "before", json!({"status": {"volumes": [{"claim": "data-db-1", "created": at(1)}]}}));
        let archived = ArchivedClaim { created: at(1), time: at(archived_at), place: "/a.tar".into() };
        let archived = [("default/data-db-1".into(), vec![archived])].into();
        let text = advice(world, &Sightings { archived, ..Sightings::default() }).concat();
        assert!(text.contains(expected), "{text}");
    }
}
