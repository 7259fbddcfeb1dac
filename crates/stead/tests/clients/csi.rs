//! A CSI driver on gRPC's own library mounts volumes on two nodes. The test writes what the driver's sidecars would
//! write.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::{debian, install};

#[test]
fn a_csi_driver_attaches_mounts_grows_and_releases_volumes() {
    let cluster = Cluster::new("csi");
    cluster.start("--nodes 2").ok();
    debian::load(&cluster, "test/csi:1", &["python3-grpcio"], json!({"Env": ["PATH=/usr/bin"]}));
    cluster
        .sh(&format!(
            "cp -r {} pool && sed \"s|POOL|$PWD/pool|\" pool/driver.yaml | kubectl apply -f -",
            install::sources("csi").display()
        ))
        .ok();
    cluster.eventually("kubectl get csinodes -o jsonpath='{..nodeID}' | grep 'id-node-0 id-node-1'");
    assert_eq!(cluster.kubectl("exec ds/driver -- stat -c %d /dev").ok(), cluster.sh("stat -c %d /dev").ok());
    assert_ne!(cluster.kubectl("exec ds/driver -- stat -c %d /dev/shm").ok(), cluster.sh("stat -c %d /dev/shm").ok());
    a_volume_is_made_where_there_is_room(&cluster);
    it_grows_and_has_a_snapshot(&cluster);
    it_moves_only_when_it_is_unmounted(&cluster);

    pod(&cluster, "inline", "node-0", &json!({"name": "v", "csi": {"driver": "test.example.com"}}));
    cluster.wait("pod/inline", "condition=Ready");
    cluster.kubectl("delete pod inline").ok();
    assert_eq!(calls(&cluster), "node-0 publish inline true,node-0 unpublish");

    cluster.stead("down").ok();
    assert_eq!(calls(&cluster), "node-0 unpublish,node-0 unstage", "drivers stop last");
    cluster.start("").ok();
    cluster.eventually("kubectl exec moved -- cat /v/row");
    cluster.sh(&format!("kill -9 {}", cluster.pid())).ok();
    cluster.stead("delete").ok();
    cluster.sh("cat pool/one/row").says("kept");
}

fn a_volume_is_made_where_there_is_room(cluster: &Cluster) {
    user(cluster, "first", "", "data");
    cluster.event("did not have enough free storage");
    cluster.apply("apiVersion: storage.k8s.io/v1\nkind: CSIStorageCapacity\nmetadata: {name: room}\nstorageClassName: test\ncapacity: 5Gi\n\
                   nodeTopology: {matchLabels: {example.com/rack: node-1}}");
    cluster.eventually("kubectl describe pvc data | grep 'selected-node: node-1'");
    cluster.kubectl("cordon node-0").ok();
    let csi = json!({"driver": "test.example.com", "volumeHandle": "one", "nodeStageSecretRef": {"name": "stage", "namespace": "kube-system"}});
    let spec = json!({"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "another", "csi": csi,
        "claimRef": {"namespace": "default", "name": "data"}});
    cluster.apply(
        &json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "one"}, "spec": spec}).to_string(),
    );
    attach(cluster, "node-1", "first");
    cluster.kubectl("uncordon node-0").ok();
    cluster.kubectl("exec first -- sh -c 'echo kept > /v/row'").ok();
    user(cluster, "second", "node-1", "data");
    cluster.wait("pod/second", "condition=Ready");
    user(cluster, "surplus", "", "other");
    cluster.event("exceed max volume count");
    cluster.kubectl("delete pod second surplus").ok();
    assert_eq!(
        calls(cluster),
        "node-1 stage sdb sesame,node-1 publish first false,node-1 publish second false,node-1 unpublish"
    );
}

fn it_grows_and_has_a_snapshot(cluster: &Cluster) {
    cluster.sh("touch pool/fail-NodeExpandVolume").ok();
    patch(cluster, "pvc data", &json!({"spec": {"resources": {"requests": {"storage": "2Gi"}}}}));
    patch(cluster, "pv one", &json!({"spec": {"capacity": {"storage": "2Gi"}}}));
    patch(
        cluster,
        "pvc data --subresource=status",
        &json!({"status": {"allocatedResourceStatuses": {"storage": "NodeResizePending"}}}),
    );
    cluster.wait("pvc/data", "condition=NodeResizeError");
    assert_eq!(cluster.value("pvc data", "{.status.capacity.storage}"), "1Gi");
    cluster.sh("rm pool/fail-*").ok();
    cluster.wait("pvc/data", "jsonpath={.status.capacity.storage}=2Gi");
    assert_eq!(cluster.value("pvc data", "{.status.conditions[*]}{.status.allocatedResourceStatuses}"), "");
    assert!(calls(cluster).starts_with("node-1 expand 2147483648"));

    // A driver that expands only unused volumes keeps no pod from starting.
    cluster.sh("touch pool/busy-NodeExpandVolume").ok();
    patch(cluster, "pvc data", &json!({"spec": {"resources": {"requests": {"storage": "3Gi"}}}}));
    patch(cluster, "pv one", &json!({"spec": {"capacity": {"storage": "3Gi"}}}));
    patch(
        cluster,
        "pvc data --subresource=status",
        &json!({"status": {"allocatedResourceStatuses": {"storage": "NodeResizePending"}}}),
    );
    user(cluster, "later", "node-1", "data");
    cluster.wait("pod/later", "condition=Ready");
    cluster.event("it is in use");
    assert_eq!(cluster.value("pvc data", "{.status.capacity.storage}"), "2Gi");
    cluster.kubectl("delete pod later").ok();
    assert_eq!(calls(cluster), "node-1 publish later false,node-1 unpublish");

    cluster.apply("apiVersion: snapshot.storage.k8s.io/v1\nkind: VolumeSnapshot\nmetadata: {name: now}\nspec: {source: {persistentVolumeClaimName: data}}");
    cluster.eventually("kubectl get vsc -o jsonpath='{..volumeHandle}' | grep -x one");
    patch(
        cluster,
        "$(kubectl get vsc -o name) --subresource=status",
        &json!({"status": {"readyToUse": true, "snapshotHandle": "s"}}),
    );
    cluster.wait("vs/now", "jsonpath={.status.readyToUse}=true");
    cluster.kubectl("delete vs now --wait=false").ok();
    cluster.eventually("kubectl get vsc -o yaml | grep volumesnapshot-being-deleted");
}

fn it_moves_only_when_it_is_unmounted(cluster: &Cluster) {
    cluster.sh(&format!("kill -9 {}", cluster.pid())).ok();
    cluster.start("").ok();
    cluster.event("Volume one: a sector is bad");
    cluster.sh("touch pool/fail-NodeUnpublishVolume && kubectl delete pod first --wait=false").ok();
    cluster.event("code = Internal desc = 100% broken");
    cluster.kubectl("delete pod first --force").ok();
    user(cluster, "moved", "node-0", "data");
    cluster.event("Multi-Attach error");
    assert_eq!(cluster.value("node node-1", "{.status.volumesInUse[0]}"), "kubernetes.io/csi/test.example.com^one");
    cluster.sh("rm pool/fail-*").ok();
    attach(cluster, "node-0", "moved");
    cluster.kubectl("exec moved -- cat /v/row").says("kept");
    assert_eq!(calls(cluster), "node-1 unpublish,node-1 unstage,node-0 stage sdb sesame,node-0 publish moved false");
}

fn attach(cluster: &Cluster, node: &str, pod: &str) {
    cluster.eventually(&format!("kubectl get volumeattachments | grep {node}"));
    patch(
        cluster,
        "$(kubectl get volumeattachments -o name) --subresource=status",
        &json!({"status": {"attached": true, "attachmentMetadata": {"device": "sdb"}}}),
    );
    cluster.wait(&format!("pod/{pod}"), "condition=Ready");
}

/// A pod with a claim, which is created if it is missing.
fn user(cluster: &Cluster, name: &str, node: &str, claim: &str) {
    let spec = json!({"storageClassName": "test", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let manifest =
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": claim}, "spec": spec});
    cluster.feed(&format!("kubectl get pvc {claim} || kubectl create -f -"), &manifest.to_string()).ok();
    pod(cluster, name, node, &json!({"name": "v", "persistentVolumeClaim": {"claimName": claim}}));
}

fn pod(cluster: &Cluster, name: &str, node: &str, volume: &Value) {
    let container = json!({"name": "c", "image": "test/csi:1", "command": ["sleep", "3600"], "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let spec = json!({"nodeName": node, "terminationGracePeriodSeconds": 1, "securityContext": {"runAsUser": 999, "fsGroup": 999},
        "containers": [container], "volumes": [volume]});
    cluster.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string());
}

fn patch(cluster: &Cluster, object: &str, patch: &Value) {
    cluster.kubectl(&format!("patch {object} --type=merge -p '{patch}'")).ok();
}

/// What the drivers have done since the last call.
fn calls(cluster: &Cluster) -> String {
    cluster.sh("paste -sd, pool/calls; : > pool/calls").ok().trim().to_owned()
}
