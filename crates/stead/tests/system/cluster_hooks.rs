//! The snapshot hooks of sets in backups of the whole cluster, and after restores.

use serde_json::json;

use crate::sets;

#[test]
fn cluster_backups_run_the_hooks_and_always_resume_the_pods() {
    let cluster = &sets::cluster("cluster-hooks", 1);
    let lock = "touch /data/lock; echo before >> /log/db; while test -e /log/hold; do sleep 0.1; done";
    for (name, before) in [("db", lock), ("bad", "false")] {
        let after = format!("rm -f /data/lock; echo after >> /log/{name}");
        let mut set = sets::manifest(cluster, name, &[("before-snapshot", before), ("after-snapshot", &after)]);
        set["spec"]["replicas"] = json!(1);
        sets::roll_out(cluster, &set);
    }
    let is_tidy = || cluster.eventually("kubectl get setbackups 2>&1 | grep 'No resources'");
    for target in ["--to local:$PWD/restic", "--volumes all.tar"] {
        let backup = cluster.sh(&format!("RESTIC_PASSWORD=x stead backup {target} --data-dir data 2>&1; [ $? = 3 ]"));
        backup.says("statefulset default/bad: before-snapshot failed in pod bad-0");
        assert_eq!(sets::take_log(cluster, "db"), "before after");
        is_tidy();
        assert_eq!(sets::take_log(cluster, "bad"), "after");
    }
    cluster.sh("tar tf all.tar | grep 'volumes/.*/lock$'").ok();

    cluster.sh("touch log/hold; stead backup --volumes cut.tar --data-dir data >/dev/null 2>&1 &").ok();
    cluster.eventually(&format!("grep before log/db && kill -9 {} && rm log/hold", cluster.pid()));
    cluster.start("").ok();
    is_tidy();
    cluster.kubectl("exec db-0 -- test ! -e /data/lock").ok();

    cluster.stead("down").ok();
    cluster.stead("delete").ok();
    cluster.stead("restore all.tar").ok();
    cluster.start("").ok();
    crate::images::load(cluster, &crate::images::busybox("box:1"));
    is_tidy();
    cluster.kubectl("exec db-0 -- test ! -e /data/lock").ok();
}

#[test]
fn the_second_hook_runs_after_each_kind_of_restore() {
    let cluster = &sets::cluster("restored-hooks", 1);
    let hooks = [("before-snapshot", "touch /data/lock"), ("after-snapshot", "rm /data/lock")];
    let mut set = sets::manifest(cluster, "db", &hooks);
    set["spec"]["replicas"] = json!(1);
    cluster.sh("stead repository add disk local:$PWD/repository --data-dir data | grep RESTIC_PASSWORD= > keys").ok();
    cluster.stead("backup --to disk").ok();
    sets::roll_out(cluster, &set);
    cluster.stead("backup sts/db --to disk").ok();
    let is_unlocked = |kubectl: &str, pod: &str| {
        cluster.eventually(&format!(
            "{kubectl} exec {pod} -- sh -c 'test $(wc -l < /data/owners) -gt 1 && test ! -e /data/lock'"
        ));
    };
    for _ in 0..2 {
        cluster.stead("restore sts/db --yes").ok();
        is_unlocked("kubectl", "db-0");
    }

    cluster.stead("backup sts/db").ok();
    let local = cluster
        .sh("kubectl get setbackups -o json | jq -j '.items[] | select(.spec.repository == null).metadata.name'")
        .ok();
    let restore = json!({"apiVersion": "stead.local/v1", "kind": "SetRestore", "metadata": {"name": "copy"}, "spec": {"backup": local}});
    cluster.apply(&restore.to_string());
    is_unlocked("kubectl", "copy-0");
    cluster.stead("sandbox create trial sts/db").ok();
    is_unlocked("kubectl --context sandbox-trial", "db-0");
    cluster.stead("sandbox delete trial").ok();

    // The backup of the cluster is from before the set.
    cluster.stead("backup sts/db --to disk").ok();
    cluster.stead("delete --yes").ok();
    cluster.stead("restore local:$PWD/repository --credentials keys").ok();
    cluster.start("").ok();
    crate::images::load(cluster, &crate::images::busybox("box:1"));
    is_unlocked("kubectl", "db-0");
    cluster.eventually("kubectl get pvc data-db-0 -o yaml | grep 'stead.local/resumed: .20'");
}

#[test]
fn a_hook_that_fails_in_a_scheduled_backup_is_a_problem() {
    let cluster = &sets::cluster("scheduled-hooks", 1);
    let mut set = sets::manifest(cluster, "db", &[("after-snapshot", "test -e /log/mended")]);
    set["spec"]["replicas"] = json!(1);
    sets::roll_out(cluster, &set);
    cluster.kubectl("create service clusterip db --clusterip None").ok();
    cluster.stead("repository add disk local:$PWD/repository").ok();
    let patch = json!({"spec": {"clusterBackups": {"schedule": "@every 5s", "keep": 99}}});
    cluster.kubectl(&format!("patch backuprepository disk --type merge -p '{patch}'")).ok();
    cluster.eventually("stead status --data-dir data | grep 'problem.*a hook has failed.*after-snapshot'");
    cluster.stead("status --check").fails();
    cluster.eventually("touch log/mended && stead status --check --data-dir data");
}
