//! Loaded images from their first pod to their removal, with and without root.

use std::fs;

use serde_json::json;

use crate::cluster::Cluster;
use crate::images::{self, Layer};
use crate::rootless::shared_machine::SharedMachine;

/// What builders write for a step that changes no file.
const EMPTY_LAYER: &[u8] = &[0; 1024];

#[test]
fn images_of_root() {
    let cluster = Cluster::up("image-store");
    repeated_layers_run(&cluster);
    only_unused_images_are_removed(&cluster);
    rm_takes_what_ls_prints(&cluster);
}

#[test]
fn images_of_an_ordinary_user() {
    let machine = SharedMachine::new("image-machine");
    let owner = machine.user("image-owner", 4101);
    owner.start("").ok();
    repeated_layers_run(&owner);
    only_unused_images_are_removed(&owner);
}

/// Returns the ID that `stead image ls` prints.
fn load(cluster: &Cluster, name: &str, version: &str, layers: &[&[u8]]) -> String {
    let ids: Vec<String> = layers.iter().map(|layer| images::sha256(layer)).collect();
    let config = json!({"config": {"Env": [format!("VERSION={version}")]}, "rootfs": {"diff_ids": ids}});
    let manifest = json!([{"Config": "config.json", "RepoTags": [name], "Layers": ids}]);
    let mut archive = Layer::default();
    archive.file("config.json", config.to_string().as_bytes(), 0o644);
    archive.file("manifest.json", manifest.to_string().as_bytes(), 0o644);
    for (id, layer) in ids.iter().zip(layers) {
        archive.file(id, layer, 0o644);
    }
    fs::write(cluster.dir.join("image.tar"), archive.done()).unwrap();
    cluster.stead("image load image.tar").ok();
    let listed = cluster.stead("image ls").ok();
    let row = listed.lines().find(|row| row.contains(name)).unwrap();
    row.split_whitespace().nth(1).unwrap().to_owned()
}

fn layer_with(text: &str) -> Vec<u8> {
    let mut layer = Layer::default();
    layer.file("file", text.as_bytes(), 0o644);
    layer.done()
}

/// Starts a pod that has the image `volume` at `/volume`.
fn run(cluster: &Cluster, name: &str, image: &str, volume: &str) {
    let container = json!({"name": "main", "image": image, "command": ["sleep", "900"],
        "volumeMounts": [{"name": "image", "mountPath": "/volume"}]});
    let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [container],
        "volumes": [{"name": "image", "image": {"reference": volume}}]});
    cluster.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string());
    cluster.wait(&format!("pod/{name}"), "condition=Ready");
}

fn repeated_layers_run(cluster: &Cluster) {
    let base = images::busybox("base:1").layer;
    let repeated = layer_with("a");
    load(cluster, "repeats:1", "1", &[&base, EMPTY_LAYER, &repeated, &layer_with("b"), &repeated, EMPTY_LAYER]);
    run(cluster, "repeats", "repeats:1", "repeats:1");
    assert_eq!(cluster.kubectl("exec repeats -- cat /file /volume/file").ok(), "aa");

    load(cluster, "no-layers:1", "1", &[]);
    run(cluster, "no-layers", "repeats:1", "no-layers:1");
    assert_eq!(cluster.kubectl("exec no-layers -- ls -A /volume").ok(), "");
}

fn only_unused_images_are_removed(cluster: &Cluster) {
    let base = images::busybox("base:1").layer;
    for name in ["running:1", "mounted:1", "idle:1"] {
        load(cluster, name, name, &[&base, EMPTY_LAYER]);
    }
    run(cluster, "user", "running:1", "mounted:1");
    for name in ["running:1", "mounted:1"] {
        assert!(cluster.stead(&format!("image rm {name}")).fails().contains("is in use by a container"));
    }
    cluster.stead("image rm idle:1").says("removed");
    cluster.kubectl("delete pod user").ok();
    for name in ["running:1", "mounted:1"] {
        cluster.eventually(&format!("stead image rm {name} --data-dir data"));
    }
}

#[test]
fn replaced_builds_are_collected_unless_a_pod_uses_them() {
    let cluster = Cluster::up("image-collection");
    let base = images::busybox("base:1").layer;
    let build = |version: &str| load(&cluster, "web:1", version, &[&base, &layer_with(version), EMPTY_LAYER]);
    let running = build("running");
    let mounted = load(&cluster, "files:1", "1", &[&layer_with("mounted")]);
    run(&cluster, "web", "web:1", "files:1");
    load(&cluster, "files:1", "2", &[]);
    let replaced = build("replaced");
    let newest = build("newest");

    // With these thresholds the disk is too full at the first look.
    let settings = json!({"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
        "imageGCHighThresholdPercent": 1, "imageGCLowThresholdPercent": 0});
    fs::write(cluster.dir.join("kubelet.json"), settings.to_string()).unwrap();
    cluster.stead("down --keep-containers").ok();
    cluster.start("--kubelet-config kubelet.json").ok();
    cluster.eventually(&format!("! stead image ls --data-dir data | grep {replaced}"));
    cluster.eventually("! grep replaced data/images/layers/*/file");
    for id in [running, mounted, newest] {
        cluster.stead("image ls").says(&id);
    }
    assert_eq!(cluster.kubectl("exec web -- cat /file /volume/file").ok(), "runningmounted");
}

fn rm_takes_what_ls_prints(cluster: &Cluster) {
    let before = cluster.stead("image ls").ok();
    let [first, second, third] = ["first", "second", "third"].map(|version| load(cluster, "web:1", version, &[]));
    let with_digest = format!("localhost/web@{}", images::sha256(b"manifest"));
    load(cluster, &with_digest, "fourth", &[]);
    assert!(cluster.stead("image rm '<none>'").fails().contains(&second));
    assert!(cluster.stead(&format!("image rm {}", &first[..4])).fails().contains("there is no image"));
    for word in [first.as_str(), "<none>", &third, &with_digest] {
        cluster.stead(&format!("image rm '{word}'")).says("removed");
    }
    assert_eq!(cluster.stead("image ls").ok(), before);
}
