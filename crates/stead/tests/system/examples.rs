//! The examples' READMEs, run as they are written: each command, and what it prints.

use std::fs;

use crate::bucket::Bucket;
use crate::cluster::{Cluster, repository};
use crate::images;
use crate::rootless::shared_machine::SharedMachine;
use crate::site::Site;
use crate::text::{difference, steps};

/// Runs the README of an example; where no output is shown, the command just has to work.
fn follow(cluster: &Cluster, example: &str) {
    follow_with(cluster, example, "command", |_| {});
}

/// `runner` comes before each `stead`. `by_hand` gets each block first, to do what its comments ask of the reader.
fn follow_with(cluster: &Cluster, example: &str, runner: &str, by_hand: impl Fn(&str)) {
    let readme = repository().join("examples").join(example).join("README.md");
    let text = fs::read_to_string(&readme).unwrap_or_else(|error| panic!("{}: {error}", readme.display()));
    let steps = steps(&text);
    assert!(steps.len() > 2, "{example} shows no commands");
    // Each block stands for itself, as for a reader who comes back later.
    for step in steps {
        by_hand(&step.command);
        // A reader's cluster is in the default data directory.
        let stead = format!("stead() {{ {runner} stead \"$@\" --data-dir {}; }}", cluster.data().display());
        let script = format!("cd {}\n{stead}\n{}", repository().display(), step.command);
        let outcome = if !cluster.runner.is_empty() && text.contains("`stead ssh`") {
            fs::write(cluster.dir.join("step"), script).unwrap();
            cluster.sh("stead ssh --data-dir data bash step")
        } else {
            cluster.sh(&script)
        };
        match &step.output {
            Some(expected) => {
                // Newer releases of kubectl name the namespace.
                let printed = outcome.out.replace(" deleted from default namespace", " deleted");
                if let Some(difference) = difference(expected, &printed) {
                    panic!("{example}: {}{difference}\n{}", step.command, outcome.err);
                }
            }
            None => {
                outcome.ok();
            }
        }
    }
}

#[test]
fn the_examples_do_what_their_readmes_say() {
    follow_all_of_one_machine(&Cluster::up("examples"));
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn lessons_without_root() {
    let machine = SharedMachine::new("school");
    machine.root.sh("rm -f /tmp/cookie-jar.txt").ok();
    let cluster = machine.user("student", 4101);
    cluster.start("").ok();
    follow_all_of_one_machine(&cluster);
    cluster.sh("rm -f /tmp/cookie-jar.txt").ok();
}

fn follow_all_of_one_machine(cluster: &Cluster) {
    // Each in the state that a reader starts with.
    cluster.tells(&[
        ("counter", |cluster| follow(cluster, "counter")),
        ("logger", |cluster| follow(cluster, "logger")),
        ("random-generator", |cluster| follow(cluster, "random-generator")),
        ("cache", |cluster| follow(cluster, "cache")),
        ("ordered", |cluster| follow(cluster, "ordered")),
        ("deployment", |cluster| follow(cluster, "deployment")),
        ("session", |cluster| follow(cluster, "session")),
        ("quorum", |cluster| {
            images::load(cluster, &images::etcd("gcr.io/etcd-development/etcd:v3.4.23"));
            follow(cluster, "quorum");
        }),
        ("replicas", |cluster| {
            images::load(cluster, &images::postgres("postgres:15"));
            follow(cluster, "replicas");
        }),
    ]);
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn one_database_outlives_its_machines() {
    let site = Site::up("survivor");
    let cluster = &site.cluster;
    let _bucket = Bucket::start(&site);
    let image = images::archive(&cluster.dir, &images::postgres("postgres:15"));
    let load = |dir: &str| drop(cluster.sh(&format!("stead image load {} --data-dir {dir}", image.display())).ok());
    ["data", "near", "far"].into_iter().for_each(load);
    follow_with(cluster, "survivor", "on server", |block| {
        if block.starts_with("# Switch off the machine") {
            let node = cluster.value("pod orders-0", "{.spec.nodeName}");
            cluster.sh(&format!("on router ip link set {node} nomaster")).ok();
        } else if block.starts_with("# Switch off all") {
            site.delete_machines().ok();
        } else if block.starts_with("kubectl wait pod") {
            // No registry is within reach.
            load("data");
        }
    });
}

/// No example without a README that is tested, and none that their table does not name.
#[test]
fn every_example_is_named_and_tested() {
    let front = fs::read_to_string(repository().join("examples/README.md")).unwrap();
    let own = fs::read_to_string(repository().join("crates/stead/tests/system/examples.rs")).unwrap();
    for entry in fs::read_dir(repository().join("examples")).unwrap().map(Result::unwrap) {
        if !entry.path().is_dir() {
            continue;
        }
        let name = entry.file_name().into_string().unwrap();
        assert!(front.contains(&format!("({name})")), "examples/README.md does not name {name}");
        assert!(name == "databases" || own.contains(&format!("(cluster, \"{name}\"")), "{name} is not tested");
    }
    let trials = fs::read_to_string(repository().join("crates/stead/tests/system/databases.rs")).unwrap();
    for recipe in fs::read_dir(repository().join("examples/databases")).unwrap().map(Result::unwrap) {
        let name = recipe.file_name().into_string().unwrap();
        assert!(!recipe.path().is_dir() || trials.contains(&format!("name: \"{name}\"")), "{name} is not tested");
    }
}
