//! The rules for volume data in the cases that the model test does not draw.

mod archives;
mod copies;

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::sets::{manifest, roll_out};

/// Starts a set of one replica whose volume has a file `rows`.
fn database(cluster: &Cluster, name: &str, options: &[(&str, &str)], change: impl FnOnce(&mut Value)) {
    let mut set = manifest(cluster, name, options);
    set["spec"]["replicas"] = json!(1);
    change(&mut set);
    roll_out(cluster, &set);
    write(cluster, name, "first");
}

fn write(cluster: &Cluster, set: &str, text: &str) {
    cluster.kubectl(&format!("exec {set}-0 -- sh -c 'echo {text} > /data/rows'")).ok();
}

#[track_caller]
fn has_rows(cluster: &Cluster, set: &str, text: &str) {
    cluster.eventually(&format!("kubectl exec {set}-0 -- true"));
    assert_eq!(cluster.kubectl(&format!("exec {set}-0 -- cat /data/rows")).ok().trim(), text);
}

fn enter(cluster: &Cluster, namespace: &str) {
    cluster
        .sh(&format!(
            "kubectl create namespace {namespace} && kubectl config set-context --current --namespace {namespace}"
        ))
        .ok();
}

/// `cargo install --git` does not read the repository's settings, so it links libseccomp dynamically, like the C
/// library.
#[test]
fn the_example_runs_with_a_dynamically_linked_binary_and_keeps_its_counts_through_a_backup() {
    let cluster = Cluster::new("dynamic");
    cluster
        .sh(&format!(
            "rm bin/stead && strip -o bin/stead {} && patchelf --add-needed libseccomp.so.2 bin/stead",
            env!("CARGO_BIN_EXE_stead")
        ))
        .ok();
    cluster.sh(&format!("stead try {}", cluster.flags())).ok();
    let visit = "kubectl exec counter-1 -- /stead demo get http://localhost:8080/";
    cluster.sh(&format!("{visit}; stead backup --volumes --data-dir data all.tar")).ok();
    let second = cluster.sh(visit).ok();
    cluster.sh("stead delete --data-dir data && stead restore --data-dir data all.tar").ok();
    cluster.start("").ok();
    cluster.eventually(&format!("{visit} > count"));
    assert_eq!(cluster.sh("cat count").ok(), second);
    cluster.wait("pods --all", "condition=Ready");
}
