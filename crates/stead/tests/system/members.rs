//! One member of a clustered database crashes or loses its volume, while the others serve.

use serde_json::json;

use crate::plans::{agree, refused};
use crate::sets;

#[test]
fn a_crashing_member_shows_its_last_log_and_stops_no_backup() {
    let cluster = &sets::cluster("crashing-member", 1);
    let hooks = [("before-snapshot", "touch /data/frozen"), ("after-snapshot", "rm /data/frozen")];
    let mut set = sets::manifest(cluster, "db", &hooks);
    set["spec"]["replicas"] = json!(2);
    let main = &mut set["spec"]["template"]["spec"]["containers"][0];
    let crash = "until [ -e /data/broken ]; do touch /dev/up; sleep 1; done; echo >> /data/broken";
    main["command"][2] = json!(format!("{crash}; runs=$(wc -l < /data/broken); echo run $runs; exit $runs"));
    sets::roll_out(cluster, &set);
    cluster.kubectl("exec db-1 -- touch /data/broken").ok();
    let state = "{..state.waiting.reason} {..lastState.terminated.exitCode}";
    cluster.eventually(&format!(
        "run=$(kubectl get pod db-1 -o jsonpath='{state}' | grep -oP 'CrashLoopBackOff \\K[2-9]') \
         && kubectl logs db-1 --previous | grep \"run $run\""
    ));
    cluster.stead("backup sts/db 2>&1").says("before-snapshot could not run in pod db-1");
    cluster.kubectl("exec db-0 -- test ! -e /data/frozen").ok();
}

#[test]
fn nothing_is_promised_for_a_running_member_whose_hook_has_failed() {
    let cluster = &sets::cluster("unready-members", 1);
    let mut set = sets::manifest(cluster, "db", &[("before-snapshot", "test -e /dev/up")]);
    set["spec"]["replicas"] = json!(2);
    set["spec"]["template"]["spec"]["containers"][0]["command"][2] = json!("touch /dev/up; sleep 3600");
    sets::roll_out(cluster, &set);
    let make_unready = |pod: &str| {
        cluster.kubectl(&format!("exec {pod} -- rm /dev/up")).ok();
        cluster.kubectl(&format!("wait pod/{pod} --for=condition=Ready=false --timeout=60s")).ok();
    };
    make_unready("db-1");
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("backup --to disk").ok();
    cluster.eventually("kubectl get pv -o yaml | grep last-backup-without-hook");
    cluster.stead("backup sts/db --to disk").ok();
    let doubt = "whose hook before-snapshot has failed";
    assert!(cluster.stead("status").out.contains(doubt));
    let plan = cluster.stead("restore sts/db --dry-run").says("claim default/data-db-1 comes from backup");
    assert_eq!(plan.matches(doubt).count(), 1, "{plan}");

    make_unready("db-0");
    assert!(cluster.stead("backup sts/db").fails().contains("before-snapshot failed in pod db-0"));
}

#[test]
fn one_member_is_restored_and_emptied_while_the_others_serve() {
    let cluster = &sets::cluster("one-member", 1);
    sets::roll_out(cluster, &sets::manifest(cluster, "db", &[]));
    let others = || cluster.value("pods db-0 db-1", "{..containerID}");
    let before = others();
    cluster.stead("backup sts/db").ok();
    cluster.kubectl("exec db-2 -- touch /data/damage").ok();
    assert!(agree(cluster, "restore pvc/data-db-2 --yes").contains("can damage the others"));
    cluster.eventually("kubectl exec db-2 -- test ! -e /data/damage");
    assert!(!cluster.stead("status").out.contains("made anew"));

    cluster.sh("kubectl delete pvc data-db-2 --wait=false && kubectl delete pod db-2").ok();
    cluster.event("Pod db-2 starts on an empty volume");
    cluster.eventually("stead status --data-dir data | grep 'data-db-2 was made anew'");
    assert_eq!(others(), before);
    cluster.kubectl("scale sts db --replicas 5").ok();
    cluster.eventually("kubectl get pod db-4");
    cluster.sh("! kubectl get events | grep 'db-[34] starts on an empty'").ok();
    cluster.kubectl("scale sts db --replicas 0").ok();
    assert!(cluster.stead("backup sts/db").fails().contains("is scaled to 0"));
}

#[test]
fn a_replica_goes_back_alone_only_by_the_id_of_the_plan() {
    let cluster = &sets::cluster("old-primary", 1);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(2);
    sets::roll_out(cluster, &set);
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("backup sts/db --to disk").ok();
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.sh("kubectl scale sts db --replicas 0 && kubectl wait pod/db-0 pod/db-1 --for delete").ok();
    let why = "because a replica that is restored alone can damage";
    assert!(refused(cluster, "restore pvc/data-db-0 --yes").contains(why));

    cluster.sh(&format!("rm -r data/nodes/node-0/volumes/{volume} && kubectl scale sts db --replicas 2")).ok();
    cluster.eventually("stead recover --dry-run --data-dir data | grep 'restore claim'");
    assert!(agree(cluster, "recover --yes").contains(why));
}

#[test]
fn a_recovery_restores_nothing_into_a_claim_that_is_being_deleted() {
    let cluster = &sets::cluster("deleted-and-lost", 1);
    sets::roll_out(cluster, &sets::manifest(cluster, "db", &[]));
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("backup sts/db --to disk").ok();
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.sh("kubectl scale sts db --replicas 0 && kubectl wait pod/db-0 --for delete").ok();
    cluster.sh(&format!("rm -r data/nodes/node-0/volumes/{volume} && kubectl scale sts db --replicas 1")).ok();
    cluster.eventually("stead recover --dry-run --data-dir data | grep 'restore claim'");

    cluster.sh("kubectl delete pvc data-db-0 --wait=false").ok();
    let plan = cluster.stead("recover --dry-run").says("claim default/data-db-0 is being deleted");
    assert!(!plan.contains("restore claim"), "{plan}");

    cluster.sh("stead node add --data-dir data && kubectl wait node/node-1 --for condition=Ready").ok();
    let copy = format!("data/nodes/node-1/volumes/{volume}");
    cluster.sh(&format!("mkdir -p {copy} && echo rows > {copy}/table")).ok();
    let plan = cluster.stead("recover --dry-run");
    assert!(plan.to_string().contains(&format!("stead volume adopt {volume} --node node-1")), "{plan}");
}

#[test]
fn a_restore_that_forgets_the_leader_needs_its_plan_named() {
    let cluster = &sets::cluster("forgotten-leader", 1);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(2);
    sets::roll_out(cluster, &set);
    cluster.stead("backup sts/db").ok();
    let labels = &set["spec"]["selector"]["matchLabels"];
    let metadata = json!({"name": "lock", "labels": labels, "annotations": {"leader": "db-1"}});
    cluster.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}).to_string());
    let leader = || cluster.value("configmap lock", "{.metadata.annotations.leader}");

    let plan = cluster.sh("! stead restore sts/db --yes --data-dir data").says("does not say which member led");
    assert_eq!(leader(), "db-1");
    cluster.sh(plan.lines().last().unwrap()).says("has its data back");
    assert_eq!(leader(), "");
}

#[test]
fn a_copy_of_one_claim_does_not_hide_the_danger_of_restoring_another() {
    let cluster = &sets::cluster("copy-of-one-claim", 1);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(2);
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data"), sets::claim("wal")]);
    let mounts = &mut set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"];
    mounts.as_array_mut().unwrap().push(json!({"name": "wal", "mountPath": "/wal"}));
    sets::roll_out(cluster, &set);
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("backup sts/db --to disk").ok();
    let volumes = cluster.value("pvc data-db-0 wal-db-0", "{..volumeName}");
    // A recovery looks at the volumes in the order of their names.
    let first = volumes.split(' ').min().unwrap();
    cluster.sh("kubectl scale sts db --replicas 0 && kubectl wait pod/db-0 pod/db-1 --for delete").ok();
    cluster.sh("stead node add --data-dir data && kubectl wait node/node-1 --for condition=Ready").ok();
    let copy = format!("data/nodes/node-1/volumes/{first}");
    cluster.sh(&format!("mkdir -p {copy} && echo rows > {copy}/table")).ok();
    cluster.sh(&format!("(cd data/nodes/node-0/volumes && rm -r {volumes}) && kubectl scale sts db --replicas 2")).ok();

    let plan = cluster.stead("recover --dry-run").says("restore claim");
    assert!(plan.contains("a copy of unknown age") && plan.contains("DAMAGE their data"), "{plan}");
}
