//! What Velero's node agent needs: the volumes of pods in the kubelet's directory, with the type `local`.

use serde_json::{Value, json};

use crate::cluster::Cluster;

const VELERO: &str = "---
{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
  metadata: {name: podvolumebackups.velero.io}, spec: {group: velero.io, scope: Namespaced,
  names: {kind: PodVolumeBackup, plural: podvolumebackups},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}";

#[test]
fn an_agent_reads_and_writes_the_volumes_of_other_pods() {
    let cluster = Cluster::up("backup-agent");
    cluster.apply(
        "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: data}\n\
         spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}",
    );
    let claim = json!({"name": "v", "persistentVolumeClaim": {"claimName": "data"}});
    let earlier = pod(&cluster, "earlier", &claim);
    let volume = cluster.value("pvc data", "{.spec.volumeName}");
    let path = cluster.value(&format!("pv {volume}"), "{.spec.hostPath.path}");
    cluster.apply(VELERO);
    cluster.wait(&format!("pv/{volume}"), &format!("jsonpath={{.spec.local.path}}={path}"));

    pod(&cluster, "agent", &json!({"name": "v", "hostPath": {"path": "/var/lib/kubelet/pods"}}));
    let file = format!("volumes/kubernetes.io~local-volume/{volume}/row");
    cluster.kubectl(&format!("exec agent -- sh -c 'echo restored > /v/{earlier}/{file}'")).ok();
    cluster.kubectl("exec earlier -- cat /v/row").says("restored");
    cluster.kubectl("delete pod earlier").ok();
    cluster.kubectl(&format!("exec agent -- sh -c 'test ! -e /v/{earlier}'")).ok();
    let exits = "kubelet_terminated_containers_total{container_type=\"container\",exit_code=";
    cluster.kubectl("get --raw /api/v1/nodes/node-0/proxy/metrics").says(exits);
    let later = pod(&cluster, "later", &claim);
    cluster.kubectl(&format!("exec agent -- cat /v/{later}/{file}")).says("restored");

    cluster.sh(&format!("kill -9 {}", cluster.pid())).ok();
    cluster.stead("down").ok();
    cluster.sh(&format!("! grep {volume} /proc/self/mountinfo && cat {path}/row")).says("restored");
}

#[test]
fn a_clone_shows_one_moment_of_a_restore() {
    let cluster = Cluster::up("restoring-agent");
    crate::images::load(&cluster, &crate::images::busybox("box:1"));
    let claim = |name: &str, more: &str| {
        cluster.apply(&format!(
            "apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {{name: {name}}}\n\
             spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}, {more}}}"
        ));
        json!({"name": "v", "persistentVolumeClaim": {"claimName": name}})
    };
    cluster.apply(VELERO);
    let filled = pod(&cluster, "restore-wait", &claim("data", ""));
    // Large files make the last pass long enough for a running agent to write meanwhile.
    let script = format!(
        "cd /v/{filled}/volumes/*local*/*; all=$(seq 10 49); for n in $all; do head -c 2000000 /dev/urandom > $n; done; \
         while :; do for n in $all; do echo >> $n; done; done"
    );
    let agent = json!({"name": "agent", "image": "box:1", "command": ["sh", "-ec", script],
        "volumeMounts": [{"name": "v", "mountPath": "/v", "mountPropagation": "HostToContainer"}]});
    let spec = json!({"terminationGracePeriodSeconds": 0, "containers": [agent],
        "volumes": [{"name": "v", "hostPath": {"path": "/var/lib/kubelet/pods"}}]});
    cluster.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "agent"}, "spec": spec}).to_string());
    cluster.eventually("[ $(stat -c %s data/nodes/*/volumes/pvc-*/49) -gt 2000000 ]");

    pod(&cluster, "reader", &claim("clone", "dataSource: {kind: PersistentVolumeClaim, name: data}"));
    let volume = cluster.value("pvc clone", "{.spec.volumeName}");
    let sizes = cluster.sh(&format!("stat -c %s data/nodes/*/volumes/{volume}/* | uniq")).ok();
    let sizes: Vec<u64> = sizes.lines().map(|size| size.parse().unwrap()).collect();
    assert!(sizes.len() == 1 || sizes == [sizes[0], sizes[0] - 1], "{sizes:?}");
}

/// Returns its uid.
fn pod(cluster: &Cluster, name: &str, volume: &Value) -> String {
    let main = json!({"name": name, "image": "stead.local/demo:1", "command": ["sleep", "900"],
        "volumeMounts": [{"name": "v", "mountPath": "/v", "mountPropagation": "HostToContainer"}]});
    let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [main], "volumes": [volume]});
    cluster.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string());
    cluster.wait(&format!("pod/{name}"), "condition=Ready");
    cluster.value(&format!("pod {name}"), "{.metadata.uid}")
}
