//! A small StatefulSet on real containers, for the stories of what sets can do beyond Kubernetes.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::images;

/// A cluster with the images `box:1` and `box:2`.
pub fn cluster(name: &str, nodes: u32) -> Cluster {
    let cluster = Cluster::new(name);
    cluster.start(&format!("--nodes {nodes}")).ok();
    ["box:1", "box:2"].iter().for_each(|image| images::load(&cluster, &images::busybox(image)));
    cluster
}

/// Three pods with a volume each. They note in the test's file `log/NAME` when they stop. `options` are annotations
/// without their prefix.
pub fn manifest(cluster: &Cluster, name: &str, options: &[(&str, &str)]) -> Value {
    let annotations: Value = options.iter().map(|(name, value)| (format!("stead.local/{name}"), *value)).collect();
    let script = format!(
        "trap 'hostname >> /log/{name}; exit' TERM; hostname >> /data/owners; httpd -h /data; touch /dev/up; sleep 3600 & wait"
    );
    let main = json!({"name": "main", "image": "box:1", "imagePullPolicy": "Never", "command": ["sh", "-c", script],
        "readinessProbe": {"exec": {"command": ["test", "-e", "/dev/up"]}, "periodSeconds": 1},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}, {"name": "log", "mountPath": "/log"}]});
    let pod = json!({"containers": [main], "terminationGracePeriodSeconds": 5, "volumes": [{"name": "log", "hostPath": {"path": cluster.dir.join("log")}}]});
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name, "annotations": annotations},
        "spec": {"replicas": 3, "serviceName": name, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": pod}, "volumeClaimTemplates": [claim("data")]}})
}

pub fn claim(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
}

/// Applies a set and waits for its rollout.
#[track_caller]
pub fn roll_out(cluster: &Cluster, set: &Value) {
    cluster.apply(&set.to_string());
    complete(cluster, set["metadata"]["name"].as_str().unwrap());
}

#[track_caller]
pub fn complete(cluster: &Cluster, name: &str) {
    cluster.wait(&format!("sts/{name}"), "condition=RolloutComplete");
}

/// Waits until each replica has a ready pod. [`complete`] does not, after pods of a complete set were deleted.
#[track_caller]
pub fn ready(cluster: &Cluster, name: &str) {
    let replicas = cluster.value(&format!("sts {name}"), "{.spec.replicas}");
    let count = format!("kubectl get pods -l app={name} --no-headers | grep -c ' 1/1 *Running '");
    cluster.eventually(&format!("[ $({count}) = {replicas} ]"));
}

/// A field of each pod of a set.
#[track_caller]
pub fn of_pods(cluster: &Cluster, name: &str, path: &str) -> String {
    cluster.value(&format!("pods -l app={name}"), &format!("{{.items[*].{path}}}"))
}

/// The lines of the set's log since the last call.
pub fn take_log(cluster: &Cluster, name: &str) -> String {
    cluster.sh(&format!("touch log/{name}; xargs < log/{name}; : > log/{name}")).ok().trim().to_owned()
}

#[track_caller]
pub fn refused(cluster: &Cluster, manifest: &Value, why: &str) {
    let said = cluster.feed("kubectl apply -f -", &manifest.to_string()).fails();
    assert!(said.contains(why), "expected {why:?} in {said}");
}

/// Gives `/data/files` of a pod all that a copy has to keep, with random data of this size.
#[track_caller]
pub fn fill(cluster: &Cluster, pod: &str, mebibytes: u32) -> String {
    let script = format!(
        "mkdir -p /data/files/d; cd /data/files; head -c {} /dev/urandom > large; hostname > d/a; ln d/a same; ln -s /nowhere link; mkfifo fifo; \
         touch \"a \\\"b\\\" é\" empty; truncate -s 3M holes; chown -R 12:34 d; chmod 4750 d/a; chmod 2770 d",
        mebibytes << 20
    );
    cluster.kubectl(&format!("exec {pod} -- sh -ec '{script}'")).ok();
    files(cluster, pod)
}

/// A script for BusyBox that describes the working directory.
pub const DESCRIBE: &str =
    "find . -exec stat -c \"%n %F %a %u:%g %Y\" {} + | sort; stat -c %h same; find . -type f -exec md5sum {} + | sort";

/// What `fill` has made, once the pod runs.
#[track_caller]
pub fn files(cluster: &Cluster, pod: &str) -> String {
    cluster.eventually(&format!("kubectl exec {pod} -- true"));
    cluster.kubectl(&format!("exec {pod} -- sh -ec 'cd /data/files; {DESCRIBE}'")).ok()
}
