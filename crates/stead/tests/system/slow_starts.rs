//! A container that starts slowly holds up only the copies of its own volumes.

use std::io::Write;

use serde_json::json;

use crate::sets;

#[test]
fn a_slow_start_delays_its_own_snapshots_and_no_others() {
    let cluster = &sets::cluster("slow-start", 1);
    let single = |name: &str| {
        let mut set = sets::manifest(cluster, name, &[]);
        set["spec"]["replicas"] = json!(1);
        set
    };
    sets::roll_out(cluster, &single("quick"));
    // The start reads its seccomp profile from a pipe, so it lasts until the test writes that.
    cluster.sh("mkdir -p data/nodes/node-0/seccomp && mkfifo data/nodes/node-0/seccomp/pipe").ok();
    let mut slow = single("slow");
    slow["spec"]["template"]["spec"]["containers"][0]["securityContext"] =
        json!({"seccompProfile": {"type": "Localhost", "localhostProfile": "pipe"}});
    cluster.apply(&slow.to_string());
    let mut pipe = std::fs::File::create(cluster.dir.join("data/nodes/node-0/seccomp/pipe")).unwrap();

    for name in ["slow", "quick"] {
        let single = json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
            "metadata": {"name": name}, "spec": {"source": {"persistentVolumeClaimName": format!("data-{name}-0")}}});
        let group = json!({"apiVersion": "groupsnapshot.storage.k8s.io/v1", "kind": "VolumeGroupSnapshot",
            "metadata": {"name": name}, "spec": {"source": {"selector": {"matchLabels": {"app": name}}}}});
        cluster.apply(&format!("{single}{group}"));
    }
    let both = |name: &str| format!("volumesnapshot/{name} volumegroupsnapshot/{name}");
    cluster.wait(&both("quick"), "jsonpath={.status.readyToUse}=true");
    assert_eq!(cluster.value(&both("slow"), "{.items[*].status.readyToUse}{.items[*].status.error}"), "false false");
    pipe.write_all(br#"{"defaultAction": "SCMP_ACT_ALLOW"}"#).unwrap();
    drop(pipe);
    cluster.wait(&both("slow"), "jsonpath={.status.readyToUse}=true");
}
