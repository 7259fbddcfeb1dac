//! containerd is the oracle: both sides pull the same images from a registry, and their containers see the same.
//!
//! `STEAD_IMAGES` sets the number of images, and `STEAD_IMAGE_SEED` the seed of the first.

mod archive;
mod config;
mod dice;
mod layers;
mod publish;
mod shapes;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::cluster::{Cluster, repository};
use crate::registry_process::Registry;
use crate::runtime_packages;
use publish::Publisher;

const IMAGES_AT_ONCE: usize = 10;

/// Values by name, such as `file /tmp`. The report of a container that has run to its end has the name `end`.
type Facts = BTreeMap<String, String>;

#[test]
fn containers_see_what_they_see_under_containerd() {
    let setting = |name, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first: usize = setting("STEAD_IMAGE_SEED", 0);
    let seeds: Vec<usize> = (first..first + setting("STEAD_IMAGES", 6)).collect();
    let cluster = Cluster::up("containerd");
    let runtime = runtime_packages::unpack(&cluster);
    let sources = repository().join("crates/stead/tests/system/containerd").display().to_string();
    cluster.sh(&format!("gcc -static -s -O1 -Wall -Wextra -Werror -o look '{sources}/look.c'")).ok();
    let program = std::fs::read(cluster.dir.join("look")).unwrap();
    let registry = Registry::start(&cluster, false, false);
    let image = format!("127.0.0.1:{}/box", registry.port);
    let mut publisher = Publisher::new(&cluster, &registry);

    let mut failed = Vec::new();
    for batch in seeds.chunks(IMAGES_AT_ONCE) {
        let tags: Vec<String> = batch.iter().map(|seed| publisher.publish(*seed, &program)).collect();
        let pods: Vec<Value> = tags.iter().map(|tag| pod(&image, tag)).collect();
        cluster.apply(&json!({"apiVersion": "v1", "kind": "List", "items": pods}).to_string());
        let peer = format!("unshare --pid --kill-child --mount-proc bash '{sources}/peer.sh' '{runtime}'");
        cluster.sh(&format!("{peer} {image} {}", tags.join(" "))).ok();
        cluster.eventually("kubectl get pods > pods && ! grep -E 'Pending|ContainerCreating|Running' pods");
        for tag in tags {
            let differences = differences(&cluster, &tag);
            for difference in &differences {
                println!("{tag}: {difference}");
            }
            if !differences.is_empty() {
                failed.push(tag);
            }
        }
        cluster.kubectl("delete pods --all").ok();
    }
    assert!(failed.is_empty(), "these images differ, each named with its seed: {failed:?}");
}

fn pod(image: &str, tag: &str) -> Value {
    let spec = json!({"restartPolicy": "Never", "automountServiceAccountToken": false,
        "containers": [{"name": "look", "image": format!("{image}:{tag}")}]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": tag}, "spec": spec})
}

fn facts(report: &str) -> Facts {
    let pairs = report.lines().filter_map(|line| line.split_once('\t'));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn differences(cluster: &Cluster, tag: &str) -> Vec<String> {
    let report = std::fs::read_to_string(cluster.dir.join(format!("{tag}.report"))).unwrap();
    let containerd = facts(&report);
    if !containerd.contains_key("end") {
        return vec![format!("containerd does not run it: {report}")];
    }
    let stead = facts(&cluster.kubectl(&format!("logs {tag}")).out);
    if !stead.contains_key("end") {
        return vec![format!("Stead does not run it: {}", cluster.value(&format!("pod {tag}"), "{..state}"))];
    }
    let mut found = Vec::new();
    for fact in stead.keys().chain(containerd.keys()).collect::<BTreeSet<_>>() {
        let ours = stead.get(fact).map_or("absent", String::as_str);
        let theirs = containerd.get(fact).map_or("absent", String::as_str);
        if ours != theirs && !is_meant(fact, ours, theirs) {
            found.push(format!("{fact}: Stead {ours:?}, containerd {theirs:?}"));
        }
    }
    found
}

fn is_meant(fact: &str, stead: &str, containerd: &str) -> bool {
    // A directory that a layer only implies has the time of the pull there, and here that of the layer below.
    if fact.starts_with("time ") {
        return containerd == "recent" && stead != "absent";
    }
    // The kubelet and the CRI plugin add these, and `ctr` does not.
    let is_of_pods = fact.starts_with("env KUBERNETES_") || fact == "env HOSTNAME" || fact == "env PATH";
    is_of_pods && containerd == "absent"
}
