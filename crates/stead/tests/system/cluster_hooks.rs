//! The snapshot hooks of sets in backups of the whole cluster.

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
        let backup = cluster.sh(&format!("RESTIC_PASSWORD=x stead backup {target} --data-dir data 2>&1"));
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
