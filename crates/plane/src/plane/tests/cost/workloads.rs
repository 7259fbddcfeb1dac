//! Workloads whose pods all change or wait at the same time.

use stead_control::facts::in_place::UPDATING;

use super::*;

impl World {
    /// A Parallel StatefulSet whose pods are bound to the node, which never starts or stops them.
    fn with_set(replicas: usize, more: Value) -> World {
        let mut set = web(replicas as i64);
        let spec = json!({"podManagementPolicy": "Parallel", "template": {"spec": {"nodeName": "n1"}}});
        stead_control::fixture::merge(&mut set, &json!({"metadata": {"namespace": "big"}, "spec": spec}));
        stead_control::fixture::merge(&mut set, &more);
        let mut world = World::with([]);
        world.reads(vec![(Verb::Create, format!("{APPS}/statefulsets"), set)]);
        world
    }

    fn count(&self, kind: KindName, matches: impl Fn(&stead_api::Object) -> bool) -> usize {
        self.snapshot().list(kind, "big").filter(|object| matches(object)).count()
    }

    fn event_counts(&self, reason: &str) -> Vec<i64> {
        let events = self.snapshot().list(EVENT, "big").map(|event| event.value());
        events.filter(|event| event["reason"] == reason).filter_map(|event| event["count"].as_i64()).collect()
    }

    fn terminating(&self) -> usize {
        self.count(POD, |pod| pod.meta.is_deleting())
    }

    fn reads_after(&mut self, seconds: i64) -> Reads {
        self.now = facts::after(self.now, seconds);
        self.reads(Vec::new())
    }

    fn change_spec(&mut self, plural: &str, spec: Value) -> Reads {
        self.reads(vec![(PATCH, format!("{APPS}/{plural}/web"), json!({"spec": spec}))])
    }

    /// Sends a request for each object of a kind before any controller runs.
    fn change_all(&mut self, kind: KindName, (verb, subresource): (Verb, &str), body: Value) -> Reads {
        let paths = self.snapshot().list(kind, "big").map(|one| format!("{CORE}/{kind}/{}{subresource}", one.key.name));
        let requests = Vec::from_iter(paths.map(|path| (1, admin_request(verb, &path, body.clone()))));
        self.plane.set_slice(0);
        for (_, reply) in self.plane.step(self.now, requests).synced().replies {
            assert!(!matches!(reply, Reply::Failure { .. }), "{:?}", reply.status());
        }
        self.plane.set_slice(SLICE);
        self.reads(Vec::new())
    }

    fn report_all(&mut self, status: Value) -> Reads {
        self.change_all(POD, (PATCH, "/status"), json!({"status": status}))
    }

    fn run_all(&mut self, image: &str, generation: i64) -> Reads {
        let now = facts::time(self.now);
        self.report_all(json!({"phase": "Running", "observedGeneration": generation,
            "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": now}],
            "containerStatuses": [{"name": "main", "image": image, "imageID": image, "ready": true, "restartCount": 0,
                "state": {"running": {"startedAt": now}}}]}))
    }
}

fn retention(policy: Value) -> Value {
    json!({"persistentVolumeClaimRetentionPolicy": policy})
}

fn image(name: &str) -> Value {
    json!({"template": {"spec": {"containers": [{"name": "main", "image": name}]}}})
}

fn is_controlled_by(kind: &str) -> impl Fn(&stead_api::Object) -> bool {
    move |object| object.meta.controller().is_some_and(|owner| owner.kind == kind)
}

#[test]
fn a_retention_policy_reaches_the_claims_in_parts_and_before_their_pods_go() {
    is_sliced(|count| {
        let mut world = World::with_set(count, Value::Null);
        let changed =
            world.change_spec("statefulsets", retention(json!({"whenDeleted": "Delete", "whenScaled": "Delete"})));
        assert_eq!(world.count(CLAIM, is_controlled_by("StatefulSet")), count);
        let scaled = world.change_spec("statefulsets", json!({"replicas": 1}));
        assert_eq!((world.count(CLAIM, is_controlled_by("Pod")), world.terminating()), (count - 1, count - 1));
        let revision = |kind, name: String| world.snapshot().find(kind, "big", &name).unwrap().revision();
        assert!((1..count).all(|n| revision(CLAIM, format!("data-web-{n}")) < revision(POD, format!("web-{n}"))));
        [changed, scaled]
    });
}

#[test]
fn claims_of_another_controller_are_not_read_again_and_again() {
    is_sliced(|count| {
        let mut world = World::with_set(count, Value::Null);
        let owner =
            json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "db", "controller": true});
        world.change_all(CLAIM, (PATCH, ""), json!({"metadata": {"ownerReferences": [owner]}}));
        let changed = world.change_spec("statefulsets", retention(json!({"whenScaled": "Delete"})));
        let scaled = world.change_spec("statefulsets", json!({"replicas": 0}));
        assert_eq!((world.count(CLAIM, is_controlled_by("Database")), world.terminating()), (count, count));
        [changed, scaled]
    });
}

#[test]
fn replicas_that_wait_for_the_end_of_their_claims_are_passed_over() {
    is_sliced(|count| {
        let mut world = World::with_set(count, json!({"spec": retention(json!({"whenScaled": "Delete"}))}));
        world.change_all(CLAIM, (PATCH, ""), json!({"metadata": {"finalizers": ["example.com/hold"]}}));
        world.change_spec("statefulsets", json!({"replicas": 0}));
        world.change_all(POD, (Verb::Delete, ""), json!({"gracePeriodSeconds": 0}));
        let waited = world.change_spec("statefulsets", json!({"replicas": count + 1}));
        assert_eq!(world.snapshot().count(POD), 1);
        let created = world.change_all(CLAIM, (PATCH, ""), json!({"metadata": {"finalizers": null}}));
        assert_eq!(world.snapshot().count(POD), count + 1);
        [waited, created]
    });
}

#[test]
fn failed_replicas_wait_for_a_second_and_are_replaced_in_parts() {
    is_sliced(|count| {
        let mut world = World::with_set(count, json!({"spec": {"volumeClaimTemplates": null}}));
        let pending = |world: &World| world.count(POD, |pod| pod.field("status.phase") == Some("Pending"));
        let failed = world.report_all(json!({"phase": "Failed"}));
        assert_eq!(pending(&world), 0);
        let replaced = world.reads_after(1);
        assert_eq!(pending(&world), count);
        [failed, replaced]
    });
}

#[test]
fn pods_that_are_updated_in_place_are_read_only_for_their_next_step() {
    is_sliced(|count| {
        let mut world = World::with_set(
            count,
            json!({"metadata": {"annotations": {"stead.local/update-policy": "InPlaceIfPossible"}},
            "spec": {"volumeClaimTemplates": null, "minReadySeconds": 2, "updateStrategy": {"rollingUpdate": {"maxUnavailable": "100%"}}}}),
        );
        let marked = |world: &World| world.count(POD, |pod| pod.meta.annotation(UPDATING).is_some());
        world.run_all("stead.local/demo:1", 1);
        world.reads_after(2);
        let begun = world.change_spec("statefulsets", image("demo:2"));
        let restarted = world.run_all("demo:2", 2);
        assert_eq!(marked(&world), count);
        let finished = world.reads_after(2);
        assert_eq!((marked(&world), world.terminating()), (0, 0));
        [begun, restarted, finished]
    });
}

#[test]
fn a_daemon_set_surges_and_replaces_failed_pods_in_parts() {
    is_sliced(|count| {
        let mut world = World::with((1..count).map(|n| format!("node more-{n}")));
        world.plane.set_slice(SLICE / 2);
        let surging = json!({"minReadySeconds": 2, "updateStrategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": "100%"}}});
        world.reads(vec![(Verb::Create, format!("{APPS}/daemonsets"), workload(surging))]);
        world.run_all("demo:1", 1);
        world.reads_after(2);
        world.plane.set_slice(SLICE / 2);
        let surged = world.change_spec("daemonsets", image("demo:2"));
        world.reads_after(1);
        assert_eq!(world.big(DAEMON_SET, "web")["status"]["numberAvailable"], count);
        let started = world.run_all("demo:2", 1);
        assert_eq!((world.snapshot().count(POD), world.terminating()), (2 * count, 0));
        let stopped = world.reads_after(2);
        assert_eq!(world.terminating(), count);
        let failed = world.report_all(json!({"phase": "Failed"}));
        assert_eq!(world.snapshot().count(POD), 2 * count);
        let removed = world.reads_after(7);
        assert_eq!(world.snapshot().count(POD), count);
        [surged, started, stopped, failed, removed]
    });
}

const JOBS: &str = "/apis/batch/v1/namespaces/big/jobs";

fn create_job(count: usize, more: Value) -> (Verb, String, Value) {
    let mut job = workload(json!({"selector": null, "parallelism": count, "completions": count,
        "template": {"spec": {"nodeName": "n1", "restartPolicy": "Never"}}}));
    stead_control::fixture::merge(&mut job["spec"], &more);
    (Verb::Create, JOBS.into(), job)
}

fn with_job(count: usize, more: Value) -> World {
    let mut world = World::with([]);
    world.reads(vec![create_job(count, more)]);
    world
}

#[test]
fn a_job_counts_its_pods_in_parts_and_runs_none_twice() {
    for mode in ["NonIndexed", "Indexed"] {
        is_sliced(|count| {
            let mut world = with_job(count, json!({"completionMode": mode}));
            let counted = world.report_all(json!({"phase": "Succeeded"}));
            let status = &world.big(JOB, "web")["status"];
            assert!(status["succeeded"] == count && status["completionTime"].is_string(), "{status}");
            assert_eq!(world.snapshot().count(POD), count);
            [counted]
        });
    }
}

#[test]
fn a_job_does_not_read_the_pods_whose_end_it_waits_for() {
    is_sliced(|count| {
        let mut world = with_job(count, json!({"podReplacementPolicy": "Failed"}));
        world.run_all("x", 1);
        let deleted = world.change_all(POD, (Verb::Delete, ""), json!({}));
        assert_eq!(world.big(JOB, "web")["status"]["terminating"], count);
        let counted = world.report_all(json!({"phase": "Failed"}));
        assert_eq!(world.big(JOB, "web")["status"]["failed"], count);
        [deleted, counted]
    });
}

#[test]
fn the_pods_of_a_deleted_job_are_released_in_parts() {
    is_sliced(|count| {
        let mut world = with_job(count, Value::Null);
        let released =
            world.reads(vec![(Verb::Delete, format!("{JOBS}/web"), json!({"propagationPolicy": "Background"}))]);
        assert_eq!((world.count(POD, stead_control::facts::job::is_tracked), world.terminating()), (0, count));
        [released]
    });
}

#[test]
fn the_pods_of_a_deleted_job_are_released_although_a_new_job_has_its_name() {
    let mut world = with_job(SIZES[0], Value::Null);
    let delete = (Verb::Delete, format!("{JOBS}/web"), json!({"propagationPolicy": "Background"}));
    world.reads(vec![delete, create_job(3, Value::Null)]);
    assert_eq!((world.count(POD, stead_control::facts::job::is_tracked), world.terminating()), (3, SIZES[0]));
}

#[test]
fn a_deployment_is_deleted_in_the_foreground_in_parts() {
    is_sliced(|count| {
        let mut world = World::with([]);
        let deployment = workload(json!({"replicas": count, "template": {"spec": {"nodeName": "n1"}}}));
        world.reads(vec![(Verb::Create, format!("{APPS}/deployments"), deployment)]);
        let deleted = world.reads(vec![(
            Verb::Delete,
            format!("{APPS}/deployments/web"),
            json!({"propagationPolicy": "Foreground"}),
        )]);
        assert_eq!((world.snapshot().count(DEPLOYMENT), world.terminating()), (1, count));
        world.change_all(POD, (Verb::Delete, ""), json!({"gracePeriodSeconds": 0}));
        assert_eq!(world.snapshot().count(DEPLOYMENT), 0);
        [deleted]
    });
}

#[test]
fn a_budget_counts_its_pods_once_and_in_parts_while_they_change() {
    is_sliced(|count| {
        let indexed = pods(count, "").zip(0..).map(|(pod, n)| format!("{pod} label=apps.kubernetes.io/pod-index:{n}"));
        let mut world = World::with(indexed);
        let budgets = "/apis/policy/v1/namespaces/big/poddisruptionbudgets";
        let budget = |operator: &str| {
            json!({"metadata": {"name": "web"}, "spec": {"minAvailable": 1,
            "selector": {"matchExpressions": [{"key": "apps.kubernetes.io/pod-index", "operator": operator, "values": ["5"]}]}}})
        };
        let healthy = |world: &World| world.big(DISRUPTION_BUDGET, "web")["status"]["currentHealthy"].clone();
        let delete = |n: usize| (Verb::Delete, format!("{CORE}/pods/web-{n}"), json!({"gracePeriodSeconds": 0}));
        // The recount has passed the first of these pods, and has not reached the second.
        let counted = world.reads(vec![(Verb::Create, budgets.into(), budget("NotIn")), delete(0), delete(99)]);
        let changed = world.reads(vec![delete(1)]);
        assert!(changed.all < 50, "{changed:?}");
        assert_eq!(healthy(&world), count - 4);
        let recounted = world.reads(vec![(PATCH, format!("{budgets}/web"), budget("In"))]);
        assert_eq!(healthy(&world), 1);
        [counted, recounted]
    });
}

#[test]
fn each_pod_of_an_unready_node_gets_an_event_although_that_takes_several_slices() {
    let mut world = World::with(pods(100, ""));
    let unready = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    world.reads(vec![(PATCH, "/api/v1/nodes/n1/status".into(), unready)]);
    assert_eq!(world.count(EVENT, |event| event.value()["reason"] == "NodeNotReady"), 100);
}

#[test]
fn sets_do_not_read_the_orphans_that_they_cannot_adopt() {
    is_constant(|count| {
        ["statefulsets", "replicasets"].map(|plural| {
            let finished = (0..count).map(|n| {
                format!("pod big/job-{n} node=n1 label=app:web {}", json!({"status": {"phase": "Succeeded"}}))
            });
            let mut world = World::with(finished.chain(pods(1, "")));
            let reads = world.reads(vec![(Verb::Create, format!("{APPS}/{plural}"), workload(json!({})))]);
            assert!(world.big(POD, "web-0")["metadata"]["ownerReferences"].is_array());
            reads
        })
    });
}

#[test]
fn a_rollout_finds_its_leader_among_pods_with_labels_of_their_own() {
    is_constant(|count| {
        let options = json!({"stead.local/update-order": "LeaderFirst"});
        let mut world = World::with_set(
            count,
            json!({"metadata": {"annotations": options}, "spec": {"volumeClaimTemplates": null}}),
        );
        let labels = |n: usize| json!({"metadata": {"labels": {"id": n.to_string(), "role": if n == 7 { "primary" } else { "replica" }}}});
        world.reads((0..count).map(|n| (PATCH, format!("{CORE}/pods/web-{n}"), labels(n))).collect());
        world.run_all("stead.local/demo:1", 1);
        let begun = world.change_spec("statefulsets", image("demo:2"));
        assert!(world.terminating() == 1 && world.big(POD, "web-7")["metadata"]["deletionTimestamp"].is_string());
        [begun]
    });
}

/// A set of one, whose further replicas start with a backup of their predecessor.
fn with_copying_set() -> World {
    use stead_kinds::statefulset::{DATA_SOURCE, PREDECESSOR};
    let mut claim = web(1)["spec"]["volumeClaimTemplates"][0].clone();
    claim["metadata"]["annotations"][DATA_SOURCE] = json!(PREDECESSOR);
    let options = json!({"stead.local/before-snapshot": json!({"exec": {"command": ["sync"]}}).to_string(),
        "stead.local/lost-volume": "CloneFromPeer"});
    World::with_set(1, json!({"metadata": {"annotations": options}, "spec": {"volumeClaimTemplates": [claim]}}))
}

#[test]
fn a_replica_with_a_source_of_its_own_does_not_wait_for_its_predecessor() {
    let mut world = with_copying_set();
    let set = world.snapshot().find(STATEFUL_SET, "big", "web").unwrap();
    let volume = json!({"metadata": {"name": "lost", "annotations": {"stead.local/abandoned-by": set.meta.uid, "stead.local/directory-error": "missing"}},
        "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/lost"},
            "claimRef": {"namespace": "big", "name": "data-web-20", "uid": "gone"}}});
    let seed = json!({"spec": {"statefulSet": "web", "ordinal": 29},
        "metadata": {"name": "web-30-seed", "ownerReferences": [facts::controller_reference("apps/v1", "StatefulSet", set)]}});
    let backups = format!("/apis/{}/namespaces/big/setbackups", stead_kinds::stead::API_VERSION);
    world.reads(vec![
        (Verb::Create, "/api/v1/persistentvolumes".into(), volume),
        (Verb::Create, backups.clone(), seed),
        (PATCH, format!("{backups}/web-30-seed/status"), json!({"status": {"phase": "Ready"}})),
    ]);
    world.run_all("stead.local/demo:1", 1);
    world.change_spec("statefulsets", json!({"replicas": 40}));
    let names = |kind| Vec::from_iter(world.snapshot().list(kind, "big").map(|one| &*one.key.name));
    assert_eq!((names(SET_BACKUP).contains(&"web-20-seed"), names(POD)), (true, vec!["web-0", "web-30"]));
}

#[test]
fn replicas_that_wait_for_a_copy_of_their_predecessor_are_passed_over() {
    is_constant(|count| {
        let (mut world, mut claim) = (with_copying_set(), web(1)["spec"]["volumeClaimTemplates"][0].clone());
        claim["metadata"] = json!({"name": "data-web-100"});
        world.reads(vec![(Verb::Create, format!("{CORE}/persistentvolumeclaims"), claim)]);
        let scaled = world.change_spec("statefulsets", json!({"replicas": count}));
        let copied = world.run_all("stead.local/demo:1", 1);
        let seeds = Vec::from_iter(world.snapshot().list(SET_BACKUP, "big").map(|seed| &*seed.key.name));
        assert_eq!(seeds, ["web-1-seed", "web-101-seed"]);
        [scaled, copied]
    });
}

#[test]
fn indexes_are_not_read_until_their_back_off_ends() {
    is_sliced(|count| {
        let mut world = with_job(count, json!({"completionMode": "Indexed", "backoffLimitPerIndex": 1}));
        let failed = world.report_all(json!({"phase": "Failed"}));
        world.reads_after(9);
        assert_eq!(world.snapshot().count(POD), count);
        let replaced = world.reads_after(1);
        assert_eq!(world.snapshot().count(POD), 2 * count);
        [failed, replaced]
    });
}

#[test]
fn a_namespace_passes_its_terminating_objects_in_parts() {
    is_sliced(|count| {
        let mut world = World::with(pods(4 * count, "deleting").chain(["pod big/zoo node=n1 ready".into()]));
        let deleted = world.reads(vec![(Verb::Delete, CORE.into(), json!({}))]);
        assert_eq!(world.terminating(), 4 * count + 1);
        [deleted]
    });
}

#[test]
fn a_failed_pod_keeps_its_share_of_a_surge() {
    let mut world = World::with((1..4).map(|n| format!("node more-{n}")));
    let surging = json!({"updateStrategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}}});
    world.reads(vec![(Verb::Create, format!("{APPS}/daemonsets"), workload(surging))]);
    world.run_all("demo:1", 1);
    world.change_spec("daemonsets", image("demo:2"));
    let pending = |world: &World| Vec::from_iter(world.snapshot().indexed(POD, "status.phase=Pending").cloned());
    let first = pending(&world).remove(0);
    world.reads(vec![(
        PATCH,
        format!("{CORE}/pods/{}/status", first.key.name),
        json!({"status": {"phase": "Failed"}}),
    )]);
    assert!(pending(&world).is_empty());
    world.reads_after(10);
    let node = |pod: &Arc<stead_api::Object>| pod.value()["spec"]["affinity"].clone();
    assert_eq!(Vec::from_iter(pending(&world).iter().map(node)), [node(&first)]);
}

#[test]
fn plans_in_the_shortest_slices_record_the_events_of_its_writes() {
    let mut world = World::with((1..4).map(|n| format!("node more-{n}")));
    world.reads(vec![(Verb::Create, format!("{APPS}/daemonsets"), workload(json!({})))]);
    world.report_all(json!({"phase": "Failed"}));
    world.plane.set_slice(1);
    world.reads_after(10);
    assert_eq!(world.event_counts("FailedDaemonPod"), [1; 4]);
}

#[test]
fn expressions_find_their_orphans_without_reading_the_others() {
    is_constant(|count| {
        [json!({"key": "app", "operator": "In", "values": ["a", "db"]}), json!({"key": "tier", "operator": "Exists"})]
            .map(|expression| {
                let mut world = World::with(pods(count, "").chain(["pod big/db-0 node=n1 ready label=tier:1".into()]));
                let set = workload(json!({"selector": {"matchLabels": null, "matchExpressions": [expression]},
                "template": {"metadata": {"labels": {"app": "db", "tier": "1"}}}}));
                let reads = world.reads(vec![(Verb::Create, format!("{APPS}/replicasets"), set)]);
                assert!(world.big(POD, "db-0")["metadata"]["ownerReferences"].is_array());
                reads
            })
    });
}

const CRON_JOBS: &str = "/apis/batch/v1/namespaces/big/cronjobs";

#[test]
fn a_cron_job_without_history_records_a_success_in_the_shortest_slices() {
    let (mut world, (_, _, job)) = (World::with([]), create_job(1, Value::Null));
    let spec = json!({"schedule": "* * * * *", "successfulJobsHistoryLimit": 0, "jobTemplate": {"spec": job["spec"]}});
    world.reads(vec![(Verb::Create, CRON_JOBS.into(), json!({"metadata": {"name": "web"}, "spec": spec}))]);
    world.reads_after(60);
    world.plane.set_slice(1);
    world.report_all(json!({"phase": "Succeeded"}));
    world.reads_after(2);
    assert_eq!(world.snapshot().count(JOB), 0);
    assert!(world.big(CRON_JOB, "web")["status"]["lastSuccessfulTime"].is_string());
    assert_eq!(world.event_counts("SawCompletedJob"), [1]);
    assert!(world.event_counts("MissingJob").is_empty());
}

#[test]
fn a_cron_job_reads_only_the_finished_jobs_that_it_deletes() {
    is_sliced(|count| {
        let (mut world, (_, _, job)) = (World::with([]), create_job(0, Value::Null));
        let spec =
            json!({"schedule": "@yearly", "successfulJobsHistoryLimit": count, "jobTemplate": {"spec": job["spec"]}});
        world.reads(vec![(Verb::Create, CRON_JOBS.into(), json!({"metadata": {"name": "web"}, "spec": spec}))]);
        let owner =
            facts::controller_reference("batch/v1", "CronJob", world.snapshot().find(CRON_JOB, "big", "web").unwrap());
        let owned = |n: usize| json!({"metadata": {"name": format!("web-{n}"), "ownerReferences": [owner]}, "spec": job["spec"]});
        let made = world.reads((0..count / 3).map(|n| (Verb::Create, JOBS.into(), owned(n))).collect());
        let trimmed =
            world.reads(vec![(PATCH, format!("{CRON_JOBS}/web"), json!({"spec": {"successfulJobsHistoryLimit": 2}}))]);
        assert_eq!(world.snapshot().count(JOB), 2);
        [made, trimmed]
    });
}

/// Rolls out, rolls back and shortens a history that is at its limit.
fn has_indexed_history(plural: &str, kind: KindName) {
    let [small, large] = [40, 160].map(|count| {
        let mut set =
            workload(json!({"revisionHistoryLimit": count, "template": {"spec": {"nodeSelector": {"no": "node"}}}}));
        set["spec"]["selector"]["matchExpressions"] = json!([
            {"key": "app", "operator": "In", "values": ["web", "www"]},
            {"key": "app", "operator": "NotIn", "values": ["db"]},
            {"key": "app", "operator": "Exists"},
            {"key": "canary", "operator": "DoesNotExist"},
        ]);
        if plural != "daemonsets" {
            set["spec"]["replicas"] = json!(0);
        }
        let mut world = World::with([]);
        world.reads(vec![(Verb::Create, format!("{APPS}/{plural}"), set)]);
        for n in 0..count {
            world.change_spec(plural, image(&format!("v{n}")));
        }
        let changes = ["new", "v7"].map(|name| world.change_spec(plural, image(name)).all);
        assert_eq!(world.snapshot().count(kind), count + 1);
        let shortened = world.change_spec(plural, json!({"revisionHistoryLimit": 1}));
        let mut left = Vec::from_iter(world.snapshot().list(kind, "big").map(|one| {
            (stead_control::index::revision_number(one) as usize - count, one.value().to_string().contains("\"v7\""))
        }));
        left.sort_unstable();
        assert_eq!(left, [(2, false), (3, true)]);
        [changes[0], changes[1], shortened.at_once]
    });
    assert!(small.iter().zip(large).all(|(small, large)| large <= small * 3 / 2), "{small:?}, {large:?}");
}

#[test]
fn a_statefulset_does_not_read_its_whole_history() {
    has_indexed_history("statefulsets", CONTROLLER_REVISION);
}

#[test]
fn a_daemonset_does_not_read_its_whole_history() {
    has_indexed_history("daemonsets", CONTROLLER_REVISION);
}

#[test]
fn a_deployment_does_not_read_its_whole_history() {
    has_indexed_history("deployments", REPLICA_SET);
}

#[test]
fn a_deployment_recreates_its_pods_and_releases_a_replica_set_without_reading_its_history() {
    is_constant(|count| {
        let mut world = World::with([]);
        let set = workload(json!({"replicas": 0, "revisionHistoryLimit": count, "strategy": {"type": "Recreate"},
            "template": {"spec": {"nodeName": "n1"}}}));
        world.reads(vec![(Verb::Create, format!("{APPS}/deployments"), set)]);
        for n in 0..count / 5 {
            world.change_spec("deployments", image(&format!("v{n}")));
        }
        world.change_spec("deployments", json!({"replicas": 1}));
        let pods = |world: &World| Vec::from_iter(world.snapshot().list(POD, "big").map(|pod| pod.key.name.clone()));
        let old = pods(&world);
        let stopped = world.change_spec("deployments", image("new"));
        assert_eq!((pods(&world), world.terminating()), (old.clone(), 1));
        let gone = (Verb::Delete, format!("{CORE}/pods/{}", old[0]), json!({"gracePeriodSeconds": 0}));
        let started = world.reads(vec![gone]);
        assert_eq!((pods(&world).len(), world.terminating()), (1, 0));

        let idle = world.snapshot().list(REPLICA_SET, "big").find(|set| set.value()["spec"]["replicas"] == 0);
        let stray = idle.unwrap().key.name.clone();
        let unlabel = json!({"metadata": {"labels": {"app": null}}});
        let released = world.reads(vec![(PATCH, format!("{APPS}/replicasets/{stray}"), unlabel)]);
        assert!(world.big(REPLICA_SET, &stray)["metadata"]["ownerReferences"].is_null());
        [stopped, started, released]
    });
}
