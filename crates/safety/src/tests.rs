//! The answers for a set of two replicas, as its backups and its claims change.

mod replacements;

use jiff::Timestamp;
use stead_control::fixture::{World, merge};
use stead_control::names::{CLAIM, REPOSITORY, SET_BACKUP, STATEFUL_SET, VOLUME};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::identity::{Identity, Record, State};
use stead_kinds::persistentvolume::replicas::{PeerState, RECORD, Replicas};

use crate::Outcome::{Depends, FromCopy, Lost, Waits, Whole};
use crate::fill::{Fill, GROW_UP_TO, History, Response, respond};
use crate::{Outcome, Sighting, Sightings, Subject, assess};

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn change(world: &mut World, kind: &'static str, name: &str, patch: Value) {
    let namespace = if [VOLUME, REPOSITORY, "nodes"].contains(&kind) { "" } else { "default" };
    let old = world.store.snapshot().find(kind, namespace, name).map(|old| old.value());
    let mut value = old.unwrap_or(json!({"metadata": {"namespace": namespace, "name": name, "uid": name}}));
    if kind == REPOSITORY {
        value["spec"]["secretRef"] = json!({"namespace": "default", "name": "key"});
    }
    merge(&mut value, &patch);
    world.put(kind, value);
}

fn world() -> World {
    let mut world = World::of("node a\nnode b\nsts db\npvc data-db-0\npvc data-db-1\npv data-db-0\npv data-db-1");
    let templates = json!([{"metadata": {"name": "data"}}]);
    change(&mut world, STATEFUL_SET, "db", json!({"spec": {"replicas": 2, "volumeClaimTemplates": templates}}));
    for name in ["data-db-0", "data-db-1"] {
        let size = json!({"storage": "100Mi"});
        let claim =
            json!({"spec": {"volumeName": name, "resources": {"requests": size}}, "status": {"capacity": size}});
        change(&mut world, CLAIM, name, claim);
        let volume = json!({"metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": "stead.local/directory"}},
            "spec": {"persistentVolumeReclaimPolicy": "Delete",
                "claimRef": {"namespace": "default", "name": name, "uid": format!("pvc-{name}")}}});
        change(&mut world, VOLUME, name, volume);
    }
    world
}

fn set(world: &World) -> Subject {
    assess(world.store.snapshot(), "", &Sightings::default(), jiff::Timestamp::MAX, &|_| None).remove(0)
}

fn outcomes(world: &World) -> Vec<Outcome> {
    set(world).verdicts.iter().map(|verdict| verdict.outcome).collect()
}

fn back_up(world: &mut World, name: &str, second: i64, repository: Option<&str>) {
    let status =
        json!({"phase": "Ready", "startTime": at(second), "volumes": [{"claim": "data-db-0"}, {"claim": "data-db-1"}]});
    change(world, SET_BACKUP, name, json!({"spec": {"statefulSet": "db", "repository": repository}, "status": status}));
}

#[test]
fn only_a_usable_copy_of_every_claim_counts() {
    let world = &mut world();
    assert_eq!(outcomes(world), [Whole, Waits, Lost, Lost, Lost]);
    back_up(world, "near", 300, None);
    assert_eq!(outcomes(world)[2..], [Lost, Lost, Depends]);
    change(world, REPOSITORY, "disk", json!({"spec": {"url": "local:/backups"}}));
    back_up(world, "on-disk", 200, Some("disk"));
    assert_eq!(outcomes(world)[2..], [Depends, Depends, FromCopy]);
    change(world, REPOSITORY, "far", json!({"spec": {"url": "s3://backups"}}));
    back_up(world, "far", 100, Some("far"));
    assert_eq!(outcomes(world)[2..], [FromCopy; 3]);
    assert_eq!(set(world).verdicts[3].as_of, Some(at(100)));
    change(world, SET_BACKUP, "far", json!({"status": {"leftOut": [{"claim": "data-db-1"}]}}));
    assert_eq!(outcomes(world)[2..], [Depends, Depends, FromCopy]);

    change(world, SET_BACKUP, "far", json!({"status": {"phase": "Unavailable"}}));
    change(world, REPOSITORY, "disk", json!({"status": {"openError": "missing"}}));
    assert_eq!(outcomes(world)[2..], [Lost, Lost, Depends]);
    change(world, CLAIM, "data-db-1", json!({"metadata": {"creationTimestamp": at(400)}}));
    assert_eq!(outcomes(world)[4], Lost);
    change(world, STATEFUL_SET, "db", json!({"spec": {"replicas": 1}}));
    assert_eq!(outcomes(world)[4], Depends);
}

#[test]
fn a_set_loses_as_much_as_the_claim_that_goes_back_furthest() {
    let world = &mut world();
    change(world, REPOSITORY, "far", json!({"spec": {"url": "s3://backups"}}));
    back_up(world, "older", 100, Some("far"));
    back_up(world, "newer", 200, Some("far"));
    let history = format!("{} at {}", at(100), at(300));
    change(
        world,
        CLAIM,
        "data-db-0",
        json!({"metadata": {"annotations": {stead_planner::history::RESTORED: history}}}),
    );
    let verdict = &set(world).verdicts[4];
    assert_eq!((verdict.outcome, verdict.as_of), (Depends, Some(at(100))));
}

#[test]
fn a_backup_that_lacks_volumes_is_no_promise() {
    let of_one = json!({"spec": {"ordinal": 0}, "status": {"volumes": [{"claim": "data-db-0"}]}});
    let without = |claim: &str| json!({"status": {"volumes": [{"claim": "data-db-0"}], "leftOut": [{"claim": claim}]}});
    let after_lost_site = |world: &World| set(world).claims[0].verdicts[3].clone();
    let of_claim = json!({"spec": {"statefulSet": null, "application": "pvc/data-db-0"}, "status": of_one["status"]});
    for gap in [of_one, of_claim, without("data-db-1"), without("deleted-since")] {
        let world = &mut world();
        change(world, REPOSITORY, "far", json!({"spec": {"url": "s3://backups"}}));
        back_up(world, "part", 400, Some("far"));
        change(world, SET_BACKUP, "part", gap);
        let verdict = after_lost_site(world);
        assert_eq!((verdict.outcome, verdict.as_of), (Depends, None));
        assert!(verdict.why.ends_with("so a restore may take an older backup"), "{}", verdict.why);

        back_up(world, "whole", 200, Some("far"));
        let verdict = after_lost_site(world);
        assert_eq!((verdict.outcome, verdict.as_of), (FromCopy, Some(at(200))));

        let history = json!({stead_planner::history::RESTORED: format!("{} at {}", at(100), at(300))});
        change(world, CLAIM, "data-db-0", json!({"metadata": {"annotations": history}}));
        assert_eq!(after_lost_site(world).outcome, Depends);
    }
}

#[test]
fn the_backup_of_a_claim_is_a_promise_only_without_a_workload() {
    let world = &mut world();
    change(world, REPOSITORY, "far", json!({"spec": {"url": "s3://backups"}}));
    change(world, STATEFUL_SET, "db", json!({"spec": {"volumeClaimTemplates": []}}));
    let status = json!({"phase": "Ready", "startTime": at(400), "volumes": [{"claim": "data-db-0"}]});
    let spec = json!({"application": "pvc/data-db-0", "repository": "far"});
    change(world, SET_BACKUP, "alone", json!({"spec": spec, "status": status}));
    assert_eq!(set(world).verdicts[3].as_of, Some(at(400)));
    back_up(world, "of-former-set", 200, Some("far"));
    assert_eq!(set(world).verdicts[3].as_of, Some(at(200)));
}

#[test]
fn a_claim_that_no_backup_can_have_speaks_against_none() {
    let world = &mut world();
    change(world, REPOSITORY, "far", json!({"spec": {"url": "s3://backups"}}));
    back_up(world, "part", 400, Some("far"));
    let gap = json!({"volumes": [{"claim": "data-db-0"}], "leftOut": [{"claim": "data-db-1"}]});
    change(world, SET_BACKUP, "part", json!({"status": gap}));
    change(world, VOLUME, "data-db-1", json!({"metadata": {"annotations": {stead_control::PROVISIONED_BY: "nfs"}}}));
    assert_eq!(set(world).claims[0].verdicts[3].outcome, FromCopy);
}

#[test]
fn a_deleted_claim_does_not_survive_its_pod() {
    let world = &mut world();
    change(world, CLAIM, "data-db-1", json!({"metadata": {"deletionTimestamp": at(1), "finalizers": ["in-use"]}}));
    assert_eq!(outcomes(world)[..2], [Lost, Lost]);
    change(world, VOLUME, "data-db-1", json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}));
    assert_eq!(outcomes(world)[..2], [Depends, Depends]);
}

#[test]
fn a_replica_counts_while_its_machine_is_ready() {
    let world = &mut world();
    let record = Replicas {
        id: "x".into(),
        primary: "a".into(),
        peer: Some("b".into()),
        peer_state: PeerState::UpToDate,
        ..Replicas::default()
    };
    for name in ["data-db-0", "data-db-1"] {
        change(world, VOLUME, name, json!({"metadata": {"annotations": {RECORD: record.text()}}}));
    }
    assert_eq!(outcomes(world), [Whole, Whole, Whole, Lost, Lost]);
    change(world, "nodes", "b", json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}));
    assert_eq!(outcomes(world), [Whole, Waits, Lost, Lost, Lost]);
}

#[test]
fn the_advice_for_a_new_repository_has_a_free_name() {
    let world = &mut world();
    change(world, REPOSITORY, "offsite", json!({"spec": {"url": "s3://a", "namespaces": ["other"]}}));
    assert_eq!(set(world).steps[1].command, "stead repository add offsite-2 s3://BUCKET/PATH");
}

#[test]
fn the_steps_lead_to_a_proven_backup() {
    let world = &mut world();
    change(world, REPOSITORY, "foreign", json!({"spec": {"url": "s3://a", "namespaces": ["other"]}}));
    assert_eq!(set(world).steps[0].command, "stead protect sts/db -n default");
    change(world, REPOSITORY, "own", json!({"spec": {"url": "s3://b"}}));
    let schedule = set(world).steps[0].writes[0].body.clone();
    change(world, SET_BACKUP, "db-own", schedule);
    assert_eq!(set(world).steps[0].verb, "Back up");
    back_up(world, "first", 100, Some("own"));
    assert_eq!(set(world).steps[0].command, "stead drill setbackup/first -n default");
    let passed = json!({"lastProvenRestoreTime": at(200), "drill": {"phase": "Passed", "restoreSeconds": 7}});
    change(world, SET_BACKUP, "first", json!({"status": passed}));
    assert_eq!(set(world).proof.unwrap().restore_seconds, Some(7));
    assert_eq!(set(world).steps[0].verb, "Follow");
    change(world, SET_BACKUP, "db-own", json!({"status": {"drillError": "no", "drill": {"startTime": at(300)}}}));
    assert_eq!(set(world).drill_failure.unwrap(), "no");
    change(world, SET_BACKUP, "db-own", json!({"status": {"drill": {"backup": "first"}}}));
    assert_eq!(outcomes(world)[2..], [FromCopy; 3], "the error of a schedule may be that of an earlier backup");
    for result in ["Inconclusive", "Failed"] {
        change(world, SET_BACKUP, "first", json!({"status": {"drillResult": result}}));
        assert_eq!(outcomes(world)[2..], [Depends; 3]);
    }
}

#[test]
fn no_step_drills_a_backup_that_was_given_up() {
    let world = &mut world();
    change(world, REPOSITORY, "own", json!({"spec": {"url": "s3://b"}}));
    let schedule = set(world).steps[0].writes[0].body.clone();
    change(world, SET_BACKUP, "db-own", schedule);
    back_up(world, "empty", 100, None);
    let history = json!({stead_planner::history::RESTORED: format!("{} at {}", at(50), at(150))});
    for name in ["data-db-0", "data-db-1"] {
        change(world, CLAIM, name, json!({"metadata": {"annotations": history}}));
        change(world, VOLUME, name, json!({"metadata": {"annotations": {"stead.local/last-backup": at(200)}}}));
    }
    assert_eq!(set(world).steps[0].verb, "Back up");
}

#[test]
fn a_failed_drill_of_an_earlier_release_lowers_the_answer() {
    let world = &mut world();
    change(world, REPOSITORY, "own", json!({"spec": {"url": "s3://b"}}));
    back_up(world, "first", 100, Some("own"));
    let failed = json!({"drillError": "no", "drill": {"phase": "Failed", "backup": "first"}});
    change(world, SET_BACKUP, "first", json!({"status": failed}));
    assert_eq!(outcomes(world)[2..], [Depends; 3]);
}

#[test]
fn known_trouble_lowers_the_answer() {
    let world = &mut world();
    let annotate = |world: &mut World, name: &str, value: Value| {
        for volume in ["data-db-0", "data-db-1"] {
            change(world, VOLUME, volume, json!({"metadata": {"annotations": {name: value}}}));
        }
    };
    annotate(world, "stead.local/follow-pod", json!("true"));
    annotate(world, "stead.local/last-backup", json!(at(100)));
    assert_eq!(outcomes(world), [Whole, Whole, Depends, Depends, Depends]);
    change(world, REPOSITORY, "disk", json!({"spec": {"url": "local:/a"}, "status": {"openError": "missing"}}));
    change(world, STATEFUL_SET, "db", json!({"spec": {"template": {"spec": {"nodeSelector": {"disk": "fast"}}}}}));
    assert_eq!(outcomes(world), [Whole, Waits, Lost, Lost, Lost]);
    annotate(world, "stead.local/directory-error", json!("missing"));
    assert_eq!(outcomes(world)[..2], [Depends; 2]);
    annotate(world, "stead.local/directory-error", Value::Null);
    assert_eq!(outcomes(world)[0], Whole);
    let identity = Identity { uid: "pv-data-db-0".into(), ..Identity::unknown(State::Gone) };
    annotate(world, "stead.local/identity", json!(Record::new("a", identity).text()));
    assert_eq!(outcomes(world)[..2], [Depends; 2]);
}

fn fill(used: u64, available: u64) -> Fill {
    Fill { used_bytes: used << 20, available_bytes: available << 20, capacity_bytes: 100 << 20, ..Fill::default() }
}

#[test]
fn a_claim_grows_only_where_that_helps() {
    let share = Fill { capacity_bytes: 1 << 40, ..fill(900, 100) };
    for (bound, fill, disk, expected) in [
        ("1Gi", fill(70, 30), Some(1000), ""),
        ("1Gi", fill(90, 10), Some(1000), "150Mi"),
        ("1Gi", fill(200, 0), Some(1000), "300Mi"),
        ("120Mi", fill(90, 10), None, "120Mi"),
        ("1Gi", fill(90, 10), Some(110), "110Mi"),
        ("100Mi", fill(90, 10), None, "VolumeFilling"),
        ("1Gi", fill(90, 1), Some(1000), "VolumeFilling"),
        ("1Gi", share, None, "VolumeFilling"),
        ("1 GB", fill(1, 99), None, "CannotGrow"),
        ("1Gi", fill(1, 40), Some(50), "LargerThanDisk"),
    ] {
        let world = &mut world();
        change(world, CLAIM, "data-db-0", json!({"metadata": {"annotations": {GROW_UP_TO: bound}}}));
        let claim = world.store.snapshot().find(CLAIM, "default", "data-db-0").unwrap();
        let said = respond(claim, &fill, disk.map(|disk: u64| disk << 20)).into_iter().map(|response| match response {
            Response::Warn { reason, .. } => reason.into(),
            Response::Grow { to } => to,
        });
        assert_eq!(said.collect::<String>(), expected, "{bound} {fill:?} {disk:?}");
    }
}

#[test]
fn the_forecast_needs_lasting_growth() {
    let mut history = History::default();
    for (second, used, end) in [(0, 0, None), (30, 5, None), (300, 10, Some(3000)), (600, 10, None), (100, 50, None)] {
        history.add(Fill { time: at(second), ..fill(used, 100 - used) });
        assert_eq!(history.latest.full_at, end.map(at), "{second}");
    }
}

#[test]
fn a_failed_drill_is_a_problem_until_another_passes() {
    let world = &mut world();
    back_up(world, "first", 100, None);
    change(world, SET_BACKUP, "first", json!({"status": {"drillError": "no", "drill": {"startTime": at(200)}}}));
    assert_eq!(crate::failed_single_drills(world.store.snapshot())[0].1, "no");
    back_up(world, "next", 300, None);
    change(world, SET_BACKUP, "next", json!({"status": {"lastProvenRestoreTime": at(400), "drill": {}}}));
    assert_eq!(crate::failed_single_drills(world.store.snapshot()), []);
}

#[test]
fn a_claim_outside_of_a_set_is_protected_with_the_cluster() {
    let world = &mut world();
    change(world, STATEFUL_SET, "db", json!({"spec": {"replicas": 0}}));
    change(world, REPOSITORY, "tenant", json!({"spec": {"url": "s3://a", "namespaces": ["default"]}}));
    assert_eq!(set(world).steps[1].verb, "Snapshot");
    change(world, REPOSITORY, "far", json!({"spec": {"url": "s3://b"}}));
    let schedule = set(world).steps[1].writes[0].body.clone();
    change(world, REPOSITORY, "far", schedule);
    assert_eq!(set(world).steps[1].command, "kubectl describe backuprepository far");
    change(world, REPOSITORY, "far", json!({"status": {"lastSuccessfulTime": at(100)}}));
    change(world, VOLUME, "data-db-0", json!({"metadata": {"annotations": {"stead.local/last-backup": at(100)}}}));
    assert_eq!(outcomes(world)[2..], [FromCopy; 3]);
    for (time, outcome) in [(json!(at(100)), Depends), (Value::Null, FromCopy)] {
        change(
            world,
            VOLUME,
            "data-db-0",
            json!({"metadata": {"annotations": {stead_planner::point::HOOK_FAILED_AT: time}}}),
        );
        assert_eq!(outcomes(world)[2..], [outcome; 3]);
    }
    let excluded = json!({"stead.local/exclude-paths-from-backup": "cache"});
    change(world, CLAIM, "data-db-0", json!({"metadata": {"annotations": excluded}}));
    assert_eq!(outcomes(world)[2..], [Depends; 3]);
}

#[test]
fn a_volume_does_not_follow_a_pod_that_may_run_nowhere_else() {
    use stead_kinds::persistentvolume::moves::{FOLLOW_POD, TRANSFERS};
    let world = &mut world();
    let term = json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": ["a"]}]});
    let on_a = json!({"nodeSelectorTerms": [term]});
    change(world, "nodes", "b", json!({"metadata": {"annotations": {TRANSFERS: "true"}}}));
    for name in ["data-db-0", "data-db-1"] {
        change(world, VOLUME, name, json!({"spec": {"nodeAffinity": {"required": on_a}}}));
        change(world, CLAIM, name, json!({"metadata": {"annotations": {FOLLOW_POD: "true"}}}));
    }
    assert_eq!(outcomes(world)[1], Whole);
    let affinity = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": on_a}});
    change(world, STATEFUL_SET, "db", json!({"spec": {"template": {"spec": {"affinity": affinity}}}}));
    assert_eq!(outcomes(world)[1], Waits);
}

#[test]
fn an_unreadable_backup_or_repository_promises_nothing() {
    for (kind, odd) in [(SET_BACKUP, json!({"ordinal": "leader"})), (REPOSITORY, json!({"access": "Sealed"}))] {
        let world = &mut world();
        let unprotected = outcomes(world);
        change(world, REPOSITORY, "far", json!({"spec": {"url": "s3://backups"}}));
        back_up(world, "far", 100, Some("far"));
        assert_ne!(outcomes(world), unprotected);
        change(world, kind, "far", json!({"spec": odd}));
        assert_eq!(outcomes(world), unprotected);
    }
}

#[test]
fn a_bucket_within_the_cluster_is_no_promise() {
    let world = &mut world();
    // The endpoint is http://localhost.
    let settings = json!({"RESTIC_PASSWORD": "eA==", "AWS_ACCESS_KEY_ID": "eA==", "AWS_SECRET_ACCESS_KEY": "eA==",
        "AWS_ENDPOINT_URL": "aHR0cDovL2xvY2FsaG9zdA=="});
    change(world, "secrets", "key", json!({"data": settings}));
    change(world, "services", "minio", json!({"spec": {"clusterIPs": ["10.96.0.7"]}}));
    change(world, "nodes", "a", json!({"status": {"addresses": [{"type": "ExternalIP", "address": "192.0.2.1"}]}}));
    back_up(world, "nightly", 100, Some("bucket"));
    for (url, outcome) in [
        ("s3:http://192.0.2.9:9000/backups", FromCopy),
        ("s3:https://s3.svc.example/backups", FromCopy),
        ("s3://backups", Depends),
        ("s3:http://127.0.0.1:9000/backups", Depends),
        ("s3:http://[::1]:9000/backups", Depends),
        ("s3:http://192.0.2.1:9000/backups", Depends),
        ("s3:http://10.96.0.7/backups", Depends),
        ("s3:minio.default.svc.cluster.local/backups", Depends),
    ] {
        change(world, REPOSITORY, "bucket", json!({"spec": {"url": url}}));
        assert_eq!(outcomes(world)[2..4], [outcome; 2], "{url}");
    }
}

#[test]
fn nothing_is_promised_of_a_claim_that_its_pod_passes_by() {
    let world = &mut world();
    let bypassed = assess(world.store.snapshot(), "", &Sightings::default(), jiff::Timestamp::MAX, &|_| {
        Some(Fill { is_bypassed: true, ..fill(0, 100) })
    });
    assert_eq!(bypassed[0].verdicts[0].outcome, Depends);
    let main = json!({"name": "c", "env": [{"name": "PGDATA", "value": "/a"}], "volumeMounts": [{"name": "data", "mountPath": "/b"}]});
    change(world, STATEFUL_SET, "db", json!({"spec": {"template": {"spec": {"containers": [main]}}}}));
    assert_eq!(set(world).verdicts[0].why, "PGDATA is on no volume");
}

#[test]
fn an_operators_claims_show_the_drills_of_their_resource() {
    let world = &mut world();
    change(world, STATEFUL_SET, "db", json!({"spec": {"volumeClaimTemplates": []}}));
    let owner = json!({"apiVersion": "a.b/v1", "kind": "Cluster", "name": "pg", "uid": "pg"});
    for name in ["data-db-0", "data-db-1"] {
        change(world, CLAIM, name, json!({"metadata": {"ownerReferences": [owner]}}));
    }
    change(world, REPOSITORY, "own", json!({"spec": {"url": "s3://b"}}));
    let whole = |world: &World| {
        crate::by_application(assess(world.store.snapshot(), "", &Sightings::default(), at(900), &|_| None)).remove(0)
    };
    let step = |world: &World| whole(world).steps.into_iter().find(|step| step.verb != "Follow").unwrap();
    assert_eq!(whole(world).claims.len(), 2);
    assert_eq!(step(world).command, "stead protect cluster/pg -n default --to own");
    let schedule = step(world).writes[0].body.clone();
    change(world, SET_BACKUP, "cluster-pg-own", schedule);
    assert_eq!(step(world).command, "stead backup cluster/pg -n default");
    change(world, SET_BACKUP, "cluster-pg-own", json!({"status": {"lastProvenRestoreTime": at(200)}}));
    assert_eq!(whole(world).proof.unwrap().time, at(200));
    change(
        world,
        SET_BACKUP,
        "cluster-pg-own",
        json!({"status": {"drillError": "no", "drill": {"startTime": at(300)}}}),
    );
    assert_eq!(set(world).drill_failure.unwrap(), "no");
}

#[test]
fn the_drill_of_a_namespace_proves_the_claims_that_it_had() {
    let world = &mut world();
    let status = json!({"startTime": at(100), "lastProvenRestoreTime": at(200), "drill": {"backup": "all"}});
    change(world, SET_BACKUP, "all", json!({"spec": {"application": "ns/default"}, "status": status}));
    for (created, is_proven) in [(50, true), (150, false)] {
        change(world, CLAIM, "data-db-0", json!({"metadata": {"creationTimestamp": at(created)}}));
        assert_eq!(set(world).proof.is_some(), is_proven);
    }
}

#[test]
fn a_bucket_is_where_its_name_leads() {
    let world = &mut world();
    change(world, "nodes", "a", json!({"status": {"addresses": [{"type": "ExternalIP", "address": "10.1.1.1"}]}}));
    change(world, REPOSITORY, "nas", json!({"spec": {"url": "s3:http://nas.example/backups"}}));
    back_up(world, "nightly", 100, Some("nas"));
    let found_at = |address: &str| Sighting {
        addresses: vec![address.parse().unwrap()],
        backups: Some([].into()),
        ..Sighting::default()
    };
    for (sighting, expected) in [
        (found_at("10.2.1.1"), [FromCopy; 3]),
        (found_at("10.1.1.9"), [FromCopy, Depends, FromCopy]),
        (found_at("10.1.1.1"), [Depends, Depends, FromCopy]),
        (Sighting { is_on_server: true, ..found_at("172.17.0.1") }, [Depends, Depends, FromCopy]),
        (Sighting { backups: None, ..found_at("10.2.1.1") }, [Depends; 3]),
    ] {
        let set = assess(world.store.snapshot(), "", &Sightings::of_repository("nas", sighting), at(200), &|_| None)
            .remove(0);
        assert_eq!(Vec::from_iter(set.verdicts[2..].iter().map(|verdict| verdict.outcome)), expected);
    }
}

#[test]
fn a_backup_that_a_claim_remembers_counts_only_while_a_repository_may_have_it() {
    let world = &mut world();
    change(world, REPOSITORY, "far", json!({"spec": {"url": "s3://b"}}));
    for name in ["data-db-0", "data-db-1"] {
        let annotations = json!({"stead.local/restored-from-backup": format!("nightly {}", at(100))});
        change(world, CLAIM, name, json!({"metadata": {"annotations": annotations}}));
    }
    let whole = stead_planner::listing::Backup::new(1, "nightly", "", at(100));
    let damaged = stead_planner::listing::Backup { damage: Some("gone".into()), ..whole.clone() };
    for (backups, outcome, why) in [
        (Some(vec![whole]), Depends, "still in its repository"),
        (Some(vec![damaged]), Lost, "no backup"),
        (Some(Vec::new()), Lost, "no backup"),
        (None, Depends, "does not answer"),
    ] {
        let sightings =
            Sightings::of_repository("far", Sighting { backups: backups.map(Into::into), ..Sighting::default() });
        let verdict = assess(world.store.snapshot(), "", &sightings, at(200), &|_| None).remove(0).verdicts.remove(3);
        assert!(verdict.outcome == outcome && verdict.why.contains(why), "{verdict:?}");
    }
}
