//! Rules that need a lost machine or a long wait.

mod explanations;

use stead_api::Key;
use stead_control::names::REPLICA_SET;

use super::*;

/// Each pod listens on port 8080 of TCP, and answers in plain HTTP.
#[derive(Default)]
struct Machine {
    hidden: KindName,
}

impl Observer for Machine {
    fn may_list(&self, kind: KindName, _: &str) -> bool {
        kind != self.hidden
    }

    fn listeners(&self, _: &Object) -> Option<Vec<Listener>> {
        Some(vec![Listener { address: ([0, 0, 0, 0], 8080).into(), protocol: "TCP" }])
    }

    fn connect(&self, _: &Object, _: u16, _: Greeting) -> Reply {
        Reply::Accepted(b"HTTP/1.0 200 OK".into())
    }

    fn refusals(&self, _: &Object) -> Vec<Refusal> {
        Vec::new()
    }

    fn sightings(&self) -> stead_safety::Sightings {
        Default::default()
    }
}

/// Each object is called `x`, unless it has a name.
fn snapshot(objects: &[(KindName, &str)]) -> Snapshot {
    let registry = stead_kinds::Registry::with([]);
    let object = |(kind, yaml): &(KindName, &str)| {
        let mut value = stead_api::document::parse_yaml(&yaml.replace("THEN", "'1970-01-01T00:00:00Z'")).unwrap().value;
        let name = value["metadata"]["name"].as_str().unwrap_or("x").to_owned();
        for (field, text) in [("name", &*name), ("uid", kind), ("resourceVersion", "1")] {
            value["metadata"][field] = text.into();
        }
        Object::of_value(
            Key::new(
                kind,
                if [NODE, VOLUME, INGRESS_CLASS, SNAPSHOT_CONTENT].contains(kind) { "" } else { "n" },
                &name,
            ),
            &value,
            &registry.fields(kind),
        )
        .unwrap()
    };
    Snapshot::restored(1, objects.iter().map(object))
}

/// The findings an hour after the time `THEN`.
fn findings(objects: &[(KindName, &str)]) -> String {
    let snapshot = &snapshot(objects);
    let machine = Machine::default();
    let cluster = Cluster::new(snapshot, Timestamp::from_second(3600).unwrap(), &machine);
    snapshot.all().flat_map(|one| cluster.examine(one)).map(|one| format!("{} {}. ", one.kind, one.what)).collect()
}

const READY: (KindName, &str) = (NODE, "status: {conditions: [{type: Ready, status: 'True'}]}");

#[test]
fn a_lost_machine() {
    let lost = (NODE, "status: {conditions: [{type: Ready, status: Unknown}]}");
    assert_eq!(
        findings(&[lost, (POD, "spec: {nodeName: x}")]),
        "Node has stopped reporting. Pod is on node x, which is not ready. "
    );
    let going = (POD, "{metadata: {deletionTimestamp: THEN}, spec: {nodeName: x}}");
    assert_eq!(findings(&[going]), "Pod is being deleted, and node x has not confirmed its end. ");
}

#[test]
fn a_claim_without_a_pod_outlives_its_node() {
    let spec = stead_json::json!({"claimRef": {"namespace": "n", "name": "x", "uid": CLAIM}});
    let volume = stead_kinds::persistentvolume::directory::volume_of_existing("/x".as_ref(), "x", spec).to_string();
    let claim = (CLAIM, "{spec: {volumeName: x}, status: {phase: Bound}}");
    assert_eq!(findings(&[READY, claim, (VOLUME, &volume)]), "");
    let expected = "PersistentVolumeClaim has its data on node x, which is no longer in the cluster. ";
    assert_eq!(findings(&[claim, (VOLUME, &volume)]), expected);
}

#[test]
fn a_restore_explains_why_pods_wait_and_raises_no_alert() {
    use stead_kinds::persistentvolume::directory::{RESTORE_COMMAND, RESTORING};
    let volume = stead_json::json!({
        "metadata": {"annotations": {RESTORING: "1", RESTORE_COMMAND: "stead restore sts/db -n n"}},
        "spec": {"claimRef": {"namespace": "n", "name": "x", "uid": CLAIM}},
    });
    let claim = (CLAIM, "{metadata: {creationTimestamp: THEN}, spec: {volumeName: x}, status: {phase: Bound}}");
    let objects = [READY, claim, (VOLUME, &volume.to_string())];
    assert_eq!(findings(&objects), "");
    let snapshot = &snapshot(&objects);
    let machine = Machine::default();
    let cluster = Cluster::new(snapshot, Timestamp::from_second(3600).unwrap(), &machine);
    let answer = cluster.explain(snapshot.find(CLAIM, "n", "x").unwrap());
    assert!(answer.items[0].next.contains("run `stead restore sts/db -n n` again"), "{}", answer.items[0].next);
}

#[test]
fn missing_data_explains_a_crash_and_a_second_copy_does_not() {
    use stead_kinds::persistentvolume::identity::{Identity, NOTICE, RECORD, Record, State};
    let pod = "
        metadata: {namespace: 'n'}
        spec: {nodeName: x, containers: [{name: c}], volumes: [{name: v, persistentVolumeClaim: {claimName: x}}]}
        status: {containerStatuses: [{name: c, restartCount: 9, state: {waiting: {reason: CrashLoopBackOff}},
            lastState: {terminated: {exitCode: 1, finishedAt: THEN}}}]}";
    let found = |state| {
        let record = Record::new("x", Identity { uid: VOLUME.into(), ..Identity::unknown(state) });
        let volume = stead_json::json!({
            "metadata": {"annotations": {RECORD: record.text(), NOTICE: "node y has another"}},
            "spec": {"claimRef": {"namespace": "n", "name": "x", "uid": CLAIM}},
        });
        let claim = (CLAIM, "{metadata: {creationTimestamp: THEN}, spec: {volumeName: x}, status: {phase: Bound}}");
        let snapshot = &snapshot(&[READY, claim, (VOLUME, &volume.to_string()), (POD, pod)]);
        let machine = Machine::default();
        let cluster = Cluster::new(snapshot, Timestamp::from_second(3600).unwrap(), &machine);
        let answer = cluster.explain(snapshot.find(POD, "n", "x").unwrap());
        String::from_iter(answer.items.iter().map(|one| format!("{} {}. ", one.kind, one.what)))
    };
    let gone = found(State::Gone);
    assert!(gone.contains("Pod lacks the data of claim x"), "{gone}");
    let open = found(State::Open);
    assert!(open.contains(". PersistentVolumeClaim may have data in two places: node y has another"), "{open}");
    assert!(!open.contains("lacks"), "{open}");
}

#[test]
fn a_workload_names_the_rejection_of_its_pods() {
    let below = |kind: &str, uid: &str| {
        format!(
            "metadata: {{ownerReferences: [{{apiVersion: apps/v1, kind: {kind}, name: x, uid: {uid}, controller: true}}]}}"
        )
    };
    let rejected = "spec: {nodeName: x}\nstatus: {phase: Failed, reason: OutOfcpu, message: 'Pod was rejected: full'}";
    let expected = |kind: &str| format!("{kind} has its pods rejected by node x (OutOfcpu): full. ");
    for (storage, kind) in [(STATEFUL_SET, "StatefulSet"), (DAEMON_SET, "DaemonSet"), (REPLICA_SET, "ReplicaSet")] {
        let pod = format!("{}\n{rejected}", below(kind, storage));
        let set = "{spec: {replicas: 1}, status: {desiredNumberScheduled: 1}}";
        assert_eq!(findings(&[(storage, set), (POD, &pod)]), expected(kind));
    }
    let pod = format!("{}\n{rejected}", below("ReplicaSet", REPLICA_SET));
    for (made, expected) in [(0, expected("Deployment")), (1, String::new())] {
        let set = format!("{}\nspec: {{replicas: 1}}\nstatus: {{replicas: {made}}}", below("Deployment", DEPLOYMENT));
        assert_eq!(findings(&[(DEPLOYMENT, "{}"), (REPLICA_SET, &set), (POD, &pod)]), expected);
    }
}

#[test]
fn what_never_ends() {
    let user =
        (POD, "spec: {nodeName: x, containers: [], volumes: [{name: v, persistentVolumeClaim: {claimName: x}}]}");
    let claim = (CLAIM, "metadata: {deletionTimestamp: '1970-01-01T01:00:00Z'}");
    assert_eq!(findings(&[READY, user, claim]), "PersistentVolumeClaim is being deleted, but pod x still uses it. ");
    assert_eq!(findings(&[(CRON_JOB, "status: {active: [{}, {}, {}]}")]), "CronJob has 3 Jobs at once. ");
    let init = "{spec: {nodeName: x}, status: {phase: Pending, initContainerStatuses: [{name: wait, state: {running: {}}}], \
        conditions: [{type: Ready, status: 'False', lastTransitionTime: THEN}]}}";
    assert_eq!(findings(&[READY, (POD, init)]), "Pod still waits for its init container wait. ");
    let sidecar = "{metadata: {ownerReferences: [{apiVersion: batch/v1, kind: Job, name: x, uid: jobs.batch, controller: true}]}, \
        spec: {nodeName: x}, status: {containerStatuses: [{name: work, state: {terminated: {exitCode: 0, finishedAt: THEN}}}, \
        {name: proxy, state: {running: {}}}]}}";
    let expected = "Pod keeps its Job from completing: container work has finished, and proxy runs on. ";
    assert_eq!(findings(&[READY, (JOB, "{}"), (POD, sidecar)]), expected);
}

#[test]
fn a_node_that_runs_short() {
    let short = "status: {conditions: [{type: MemoryPressure, status: 'True'}, \
        {type: VolumeDiskPressure, status: 'True', message: little}]}";
    let expected =
        "Node takes no pods, because it is short of memory. Node is running out of space for volumes: little. ";
    assert_eq!(findings(&[(NODE, short)]), expected);
}

#[test]
fn faults_that_only_events_show() {
    let check = |state: &str, event: &str, expected: &str| {
        let pod = format!(
            "spec: {{nodeName: x, containers: [{{name: c, lifecycle: {{postStart: {{}}}}}}]}}\n\
             status: {{containerStatuses: [{{name: c, state: {{{state}}}}}]}}"
        );
        let event = format!(
            "{{involvedObject: {{uid: pods, fieldPath: 'spec.containers{{c}}'}}, \
             lastTimestamp: '1970-01-01T00:59:00Z', {event}}}"
        );
        assert_eq!(findings(&[READY, (POD, &pod), (EVENT, &event)]), expected);
    };
    let creating = "waiting: {reason: ContainerCreating}";
    check(creating, "reason: Started", "Pod still waits for the postStart hook of container c. ");
    check(creating, "reason: Pulling", "");
    check("running: {}", "reason: Started", "");
    check(
        "running: {}",
        "reason: Unhealthy, message: failed to exec in container",
        "Pod has a probe that cannot run: failed to exec in container. ",
    );
    check(
        "running: {startedAt: '1970-01-01T00:59:30Z'}",
        "reason: Unhealthy, message: failed to exec in container",
        "",
    );
    let stopped = "failed to exec in container: exec: cannot exec in a stopped container";
    check("running: {}", &format!("reason: Unhealthy, message: '{stopped}'"), "");
    check(
        "terminated: {reason: OOMKilled, exitCode: 137}",
        "type: Warning, reason: MemoryVolumeFull, message: files",
        "Pod runs out of memory in container c: files. ",
    );
}

#[test]
fn evictions_are_a_fault_while_they_repeat() {
    let evicted = |minute: u32| {
        format!(
            "{{metadata: {{name: p{minute}, labels: {{a: b}}, creationTimestamp: '1970-01-01T00:{minute}:00Z',
                ownerReferences: [{{apiVersion: apps/v1, kind: ReplicaSet, name: x, uid: {REPLICA_SET}, controller: true}}]}},
              spec: {{nodeName: x}}, status: {{phase: Failed, reason: Evicted, message: full}}}}"
        )
    };
    let set = (REPLICA_SET, "spec: {replicas: 1, selector: {matchLabels: {a: b}}}");
    assert!(findings(&[READY, set, (POD, &evicted(57)), (POD, &evicted(58))]).contains("as were pods before it: full"));
    assert!(!findings(&[READY, set, (POD, &evicted(58))]).contains("evicted"));
    assert!(!findings(&[READY, set, (POD, &evicted(10)), (POD, &evicted(11))]).contains("evicted"));
}

#[test]
fn a_slow_crash_is_named_while_the_next_run_lasts() {
    let found = |restarts: u32, began: &str, again: &str| {
        let pod = format!(
            "spec: {{nodeName: x, containers: [{{name: c}}]}}\n\
             status: {{containerStatuses: [{{name: c, restartCount: {restarts}, state: {{running: {{startedAt: '1970-01-01T00:{again}Z'}}}},
               lastState: {{terminated: {{reason: Error, exitCode: 3, startedAt: '1970-01-01T00:{began}Z', finishedAt: '1970-01-01T00:50:00Z'}}}}}}]}}"
        );
        findings(&[READY, (POD, &pod)])
    };
    assert_eq!(found(2, "49:00", "59:30"), "Pod keeps crashing: container c exited with code 3. ");
    assert_eq!(found(1, "49:00", "59:30"), "", "one crash");
    assert_eq!(found(2, "10:00", "59:30"), "", "the last run had served for long");
    assert_eq!(found(2, "49:00", "51:00"), "", "this run has got further");
}

#[test]
fn a_backup_of_velero_that_counts_on_snapshots_is_empty() {
    let spec = stead_json::json!({"claimRef": {"namespace": "shop", "name": "x", "uid": "own"}});
    let volume = stead_kinds::persistentvolume::directory::volume_of_existing("/x".as_ref(), "x", spec).to_string();
    let backup = |spec: &str| format!("{{spec: {{{spec}}}, status: {{phase: Completed}}}}");
    let found = |spec: &str| findings(&[(VOLUME, &volume), (velero::BACKUP, &backup(spec))]);
    for spec in ["", "includedNamespaces: ['*']", "includedNamespaces: [shop], snapshotVolumes: true"] {
        assert!(found(spec).starts_with("Backup has no data of claims such as shop/x"), "{spec}");
    }
    for spec in ["defaultVolumesToFsBackup: true", "snapshotVolumes: false", "excludedNamespaces: [shop]"] {
        assert_eq!(found(spec), "", "{spec}");
    }
    for (claim, is_found) in [("own", false), ("other", true)] {
        let owner =
            format!("{{apiVersion: velero.io/v1, kind: Backup, name: x, uid: {}, controller: true}}", velero::BACKUP);
        let files = format!("metadata: {{labels: {{velero.io/pvc-uid: {claim}}}, ownerReferences: [{owner}]}}");
        let said =
            findings(&[(VOLUME, &volume), (velero::BACKUP, &backup("")), ("podvolumebackups.velero.io", &files)]);
        assert_eq!(said.contains("has no data"), is_found, "{said}");
    }
    let later = "{metadata: {name: later, creationTimestamp: THEN}, spec: {defaultVolumesToFsBackup: true}, status: {phase: Completed}}";
    assert_eq!(findings(&[(VOLUME, &volume), (velero::BACKUP, &backup("")), (velero::BACKUP, later)]), "");
    let of_other = later.replace("spec: {", "spec: {includedNamespaces: [wiki], ");
    assert_ne!(findings(&[(VOLUME, &volume), (velero::BACKUP, &backup("")), (velero::BACKUP, &of_other)]), "");
}

#[test]
fn a_snapshot_that_waits_for_a_silent_node_is_no_further_problem() {
    let lost = (NODE, "status: {conditions: [{type: Ready, status: Unknown}]}");
    let content = (SNAPSHOT_CONTENT, "metadata: {labels: {snapshot.storage.kubernetes.io/managed-by: x}}");
    let going = (
        SNAPSHOT,
        "{metadata: {deletionTimestamp: THEN, finalizers: [a/b]}, status: {boundVolumeSnapshotContentName: x}}",
    );
    assert_eq!(findings(&[lost, content, going]), "Node has stopped reporting. ");
    assert!(findings(&[READY, content, going]).contains("waits for the finalizers"));
}
