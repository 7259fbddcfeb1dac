//! Volumes follow their pods to other nodes and machines, whatever fails on the way.

use serde_json::json;

use crate::cluster::Cluster;
use crate::sets::{self, files, fill};
use crate::site::Site;

/// One pod with two claims on this node. It writes a last line when it stops, and waits with that while `log/hold`
/// exists.
fn start_on(cluster: &Cluster, node: &str) {
    let mut set = sets::manifest(cluster, "db", &[]);
    let (spec, script) = (
        &mut set["spec"],
        "trap 'while [ -e /log/hold ]; do sleep 0.1; done; echo stop >> /wal/lives; exit' TERM; echo start >> /wal/lives; touch /dev/up; sleep 3600 & wait",
    );
    (spec["replicas"], spec["volumeClaimTemplates"]) = (json!(1), json!([sets::claim("data"), sets::claim("wal")]));
    let pod = &mut spec["template"]["spec"];
    (pod["containers"][0]["command"][2], pod["terminationGracePeriodSeconds"]) = (json!(script), json!(120));
    pod["containers"][0]["volumeMounts"].as_array_mut().unwrap().push(json!({"name": "wal", "mountPath": "/wal"}));
    pod["affinity"] = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
        [{"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "db"}}}]}});
    cluster.kubectl(&format!("cordon -l kubernetes.io/hostname!={node}")).ok();
    sets::roll_out(cluster, &set);
    cluster.kubectl("uncordon -l kubernetes.io/hostname").ok();
}

/// The pod runs on this node with all its data, and no other node has a copy.
#[track_caller]
fn is_on(cluster: &Cluster, node: &str, written: &str, stops: usize) {
    cluster.eventually(&format!("kubectl get pod db-0 -o wide | grep '1/1 *Running .* {node} '"));
    assert_eq!(files(cluster, "db-0"), written);
    assert_eq!(cluster.kubectl("exec db-0 -- cat /wal/lives").ok(), "start\nstop\n".repeat(stops) + "start\n");
    cluster.eventually(&format!(
        "[ \"$(find */nodes/*/volumes -mindepth 1 -maxdepth 1 ! -name .identities | cut -d/ -f3 | xargs)\" = '{node} {node}' ]"
    ));
}

#[test]
fn within_a_machine_a_move_is_a_rename() {
    let cluster = &sets::cluster("rename", 2);
    start_on(cluster, "node-0");
    let (written, inode) =
        (fill(cluster, "db-0", 1), || cluster.kubectl("exec db-0 -- stat -c %i /data/files/large").ok());
    let before = inode();
    cluster.kubectl("drain node-0").says("drained");
    is_on(cluster, "node-1", &written, 1);
    assert_eq!(inode(), before);
    cluster.stead("volume list").says("| default/data-db-0 | node-1 | 1Gi | 2Mi | - | follows its pod |");
    for (words, why) in [
        ("data-db-0 --to node-0", "does not fit on node node-0: node(s) were unschedulable"),
        ("data-db-0 --to node-1", "is on node node-1 already"),
        ("data-db-0 --to moon", "node moon does not exist"),
        ("none --to node-0", "\"none\" not found"),
    ] {
        let said = cluster.stead(&format!("volume move {words}")).fails();
        assert!(said.contains(why), "{said}");
    }

    // As the volumes of earlier releases are.
    cluster
        .sh("kubectl annotate pv --all stead.local/follow-pod- && kubectl uncordon node-0 && kubectl drain node-1")
        .ok();
    cluster.wait("pod/db-0", "condition=PodScheduled=false");
    cluster
        .stead("status")
        .says("2 would stay on a drained node; to have one follow its pod: kubectl -n default annotate pvc data-db-0");
    cluster.kubectl("annotate pvc --all stead.local/follow-pod=yes").fails();
    cluster.kubectl("annotate pvc --all stead.local/follow-pod=true").ok();
    is_on(cluster, "node-0", &written, 2);
    cluster.stead("volume rebalance").says("db-0 stays: no other node spreads its set better");
}

#[test]
fn a_move_between_machines_leaves_the_volume_whole_on_one() {
    let site = Site::up("moves");
    let cluster = &site.cluster;
    start_on(cluster, "near");
    let written = fill(cluster, "db-0", 24);
    let reaches = |phase: &str| cluster.eventually(&format!("kubectl get volumemoves | grep -w {phase}"));
    let forget = || drop(cluster.kubectl("delete volumemoves --all").ok());

    cluster.sh("mount -t tmpfs -o size=20M none far/nodes/far/volumes").ok();
    let full = cluster.stead("volume move data-db-0 --to far");
    forget();
    cluster.sh("umount --lazy far/nodes/far/volumes && rm far/nodes/far/volumes.mounted").ok();
    assert!(full.err.contains("node far: no room for the copy"), "{full}");
    is_on(cluster, "near", &written, 0);

    // After the pod has stopped: the target dies, the server dies, the link is cut. The volumes leave all the same.
    cluster.kubectl("cordon node-0").ok();
    let traffic = || -> u64 {
        let count = "on router ip -s -j link show far | jq '.[0].stats64 | .rx.bytes + .tx.bytes'";
        cluster.sh(count).ok().trim().parse().unwrap()
    };
    let faults: [(&dyn Fn(), &str); 3] = [
        (&|| site.signal("far", "KILL"), "on far stead up --data-dir far"),
        (
            &|| {
                site.signal("data", "KILL");
                site.start_server()
            },
            "true",
        ),
        (&|| drop(cluster.sh("on router ip link set far nomaster").ok()), "on router ip link set far master lan2"),
    ];
    for (stops, (strike, heal)) in (1..).zip(faults) {
        let [from, to] = if stops % 2 == 1 { ["near", "far"] } else { ["far", "near"] };
        cluster.sh(&format!("touch log/hold; kubectl uncordon {to}; kubectl cordon {from}")).ok();
        cluster.eventually("echo '{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\"}' | kubectl create --raw /api/v1/namespaces/default/pods/db-0/eviction -f -");
        reaches("Stopping");
        let before = traffic();
        strike();
        cluster.stead("status").says("is cordoned, and has the only copy of 2");
        cluster.sh("rm log/hold").ok();
        cluster.eventually("! kubectl get volumemoves | grep -w Stopping");
        cluster.sh(heal).ok();
        is_on(cluster, to, &written, stops);
        assert!(traffic() - before < 12 << 20, "the copy has begun anew");
        forget();
    }

    let drain = cluster.sh("kubectl uncordon near && kubectl drain far");
    assert!(
        drain.code == 0 && drain.err.contains("annotate --overwrite pvc data-db-0 stead.local/follow-pod=false"),
        "{drain}"
    );
    cluster.kubectl("get volumemoves").says("far near Moved");
    is_on(cluster, "near", &written, 4);
    cluster.sh("kubectl uncordon node-0").ok();
    cluster.stead("volume move default/wal-db-0 --to node-0").says("has moved from near to node-0");
    is_on(cluster, "node-0", &written, 5);
}

#[test]
fn a_replicated_claim_says_what_it_needs() {
    let cluster = &sets::cluster("no-drbd", 1);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = json!("replicated");
    cluster.apply(&set.to_string());
    cluster.event("needs two machines with the kernel module drbd and the package drbd-utils");
    assert_eq!(cluster.value("pvc data-db-0", "{.status.phase}"), "Pending");
}

#[test]
fn the_record_of_replicas_is_validated_and_changed_by_a_command() {
    let cluster = &sets::cluster("promote", 2);
    let record = json!({"id": "x", "number": 0, "version": 0, "term": 1, "primary": "lost", "peer": "node-1",
        "peerState": "Outdated", "isFormatted": true, "isMounted": true, "retired": [], "troubles": {}});
    // Only the first node of a machine keeps replicas, so nothing acts on this record.
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": "v", "annotations": {"stead.local/replicas": record.to_string()}},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/none"}}});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "c"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "resources": {"requests": {"storage": "1Gi"}}}});
    cluster.apply(&format!("{volume}{claim}"));
    cluster.wait("pvc/c", "jsonpath={.status.phase}=Bound");
    assert!(cluster.kubectl("annotate --overwrite pv v stead.local/replicas={}").fails().contains("missing field"));
    assert!(cluster.kubectl("annotate pv v stead.local/replicas-").fails().contains("may not be removed"));
    assert!(cluster.stead("volume promote c --node node-1").fails().contains("add --yes"));
    cluster.apply(
        "---\n{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: frozen}, spec: {\
         validations: [{expression: 'false'}], matchConstraints: {resourceRules: \
         [{apiGroups: [''], apiVersions: [v1], operations: [UPDATE], resources: [persistentvolumes]}]}}}\n---\n\
         {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: frozen}, \
         spec: {policyName: frozen, validationActions: [Deny]}}",
    );
    assert!(cluster.stead("volume promote c --node node-1 --yes").fails().contains("denied"));
    assert!(!cluster.kubectl("get pvc c -o yaml").ok().contains("restored-data"));
    cluster.kubectl("delete validatingadmissionpolicybinding frozen").ok();
    cluster.stead("volume promote c --node node-1 --yes").says("goes on with the replica on node-1");
    cluster.kubectl("get pvc c -o yaml").says("stead.local/restored-data: 1970-01-01T00:00:00Z at ");
    assert!(cluster.stead("volume promote c --node node-1 --yes").fails().contains("has the primary already"));
}

#[test]
fn a_volume_whose_pod_may_run_nowhere_else_stays_and_is_named() {
    let site = Site::up("confined");
    let cluster = &site.cluster;
    start_on(cluster, "far");
    cluster.kubectl("scale sts db --replicas 3").ok();
    cluster.wait("sts/db", "jsonpath={.status.readyReplicas}=3");
    cluster.stead("status -o json").says("no other node takes its pod");
    let drain = cluster.kubectl("drain far --timeout 60s");
    assert!(drain.code == 0 && drain.err.contains("claim default/data-db-0"), "{drain}");
    cluster.stead("status").says("on the cordoned node far: default/data-db-0, default/wal-db-0");
    let leave = cluster.sh("on far stead leave --data-dir far");
    assert!(leave.code == 0 && leave.err.contains("of claim default/data-db-0"), "{leave}");
}
