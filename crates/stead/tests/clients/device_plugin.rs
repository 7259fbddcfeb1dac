//! A device plugin on gRPC's own library gives devices to pods.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::{debian, install};

const IMAGE: &str = "test/plugin:1";

#[test]
fn a_device_plugin_gives_each_device_to_one_pod() {
    let cluster = Cluster::up("device-plugin");
    debian::load(&cluster, IMAGE, &["python3-grpcio"], json!({"Env": ["PATH=/usr/bin"]}));
    cluster.sh(&format!("cp -r {} pool && echo a > pool/broken", install::sources("csi").display())).ok();
    let sockets = "/var/lib/kubelet/device-plugins";
    let plugin = json!({"name": "main", "image": IMAGE, "command": ["python3", "/pool/devices.py"],
        "volumeMounts": [{"name": "sockets", "mountPath": sockets}, {"name": "pool", "mountPath": "/pool"}]});
    let volumes = json!([{"name": "sockets", "hostPath": {"path": sockets, "type": "Directory"}},
        {"name": "pool", "hostPath": {"path": cluster.dir.join("pool")}}]);
    pod(&cluster, "plugin", json!({"containers": [plugin], "volumes": volumes}));
    has_devices(&cluster, "3 2");
    cluster.kubectl("logs plugin").says("xxx\" is invalid");

    let main = container("main", "exec 3<> /dev/given && test -s /library && sleep 900");
    pod(&cluster, "first", json!({"initContainers": [container("init", "true")], "containers": [main]}));
    gets(&cluster, "first", "c");
    cluster.kubectl("logs plugin").says("prepared b'c'");

    cluster.sh(&format!("kill -9 {}", cluster.pid())).ok();
    cluster.sh("echo > pool/broken").ok();
    cluster.start("").ok();
    has_devices(&cluster, "3 3");
    for (name, device) in [("second", "b"), ("third", "a")] {
        pod(&cluster, name, json!({"containers": [main]}));
        gets(&cluster, name, device);
    }
    pod(&cluster, "surplus", json!({"containers": [main]}));
    cluster.event("Insufficient example.com/tun");
    cluster.kubectl("delete pod second").ok();
    gets(&cluster, "surplus", "b");

    // The plugin would prefer another device for this pod.
    cluster.kubectl("delete pod first surplus").ok();
    cluster.stead("down").ok();
    cluster.start("").ok();
    cluster.eventually("kubectl exec third -- true");
    cluster.kubectl("delete pod plugin").ok();
    has_devices(&cluster, "0 0");
    gets(&cluster, "third", "a");
}

fn container(name: &str, script: &str) -> Value {
    json!({"name": name, "image": IMAGE, "command": ["bash", "-c", script],
        "securityContext": {"runAsUser": 999}, "resources": {"limits": {"example.com/tun": 1}}})
}

fn pod(cluster: &Cluster, name: &str, mut spec: Value) {
    spec["terminationGracePeriodSeconds"] = json!(1);
    cluster.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string());
}

fn has_devices(cluster: &Cluster, counts: &str) {
    let paths = r"{..capacity.example\.com/tun} {..allocatable.example\.com/tun}";
    cluster.eventually(&format!("kubectl get nodes -o jsonpath='{paths}' | grep -x '{counts}'"));
}

fn gets(cluster: &Cluster, pod: &str, device: &str) {
    cluster.wait(&format!("pod/{pod}"), "condition=Ready");
    assert_eq!(cluster.kubectl(&format!("exec {pod} -c main -- printenv DEVICES")).ok().trim(), device);
}
