//! One member of a clustered database crashes or loses its volume, while the others serve.

use serde_json::json;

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
