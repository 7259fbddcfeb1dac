//! The dashboard in headless Chromium, and the same picture on the terminal. The browser's stories are in
//! `dashboard/tests`.

use serde_json::json;

use crate::cluster::{Cluster, repository};
use crate::sets::{cluster, manifest, roll_out};

/// One browser for all stories, which together may take longer than the limit for one command.
fn browse(cluster: &Cluster, file: &str) {
    let shell = cluster.shell("");
    let mut node = std::process::Command::new("timeout");
    node.args(["900", "node"]).arg(repository().join("dashboard/tests").join(file)).current_dir(&cluster.dir);
    let output = node.envs(shell.get_envs().filter_map(|(name, value)| Some((name, value?)))).output().unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn people_look_after_their_sets_in_a_browser() {
    let cluster = cluster("dashboard", 2);
    cluster.kubectl("create service clusterip db --clusterip=None --tcp=80").ok();
    ["db", "queue"].iter().for_each(|name| roll_out(&cluster, &manifest(&cluster, name, &[])));
    browse(&cluster, "stories.js");
}

#[test]
fn a_large_set_is_shown_live() {
    let cluster = Cluster::new("dashboard-large");
    cluster.start("--no-node --fake-nodes 60").ok();
    let mut set = manifest(&cluster, "many", &[]);
    set["spec"]["podManagementPolicy"] = json!("Parallel");
    set["spec"]["volumeClaimTemplates"] = json!([]);
    set["spec"]["template"]["spec"] = json!({"containers": [{"name": "main", "image": "box:1"}]});
    roll_out(&cluster, &set);

    let mut watch = cluster.shell("exec stead status --watch -o json --data-dir data > seen").spawn().unwrap();
    cluster.eventually("grep many-2 seen");
    cluster.kubectl("scale sts many --replicas=25").ok();
    cluster.eventually(r#"tail -1 seen | grep '"name":"many-24","state":"Ready"'"#);
    cluster.sh(&format!("kill {}", watch.id())).ok();
    watch.wait().unwrap();
    cluster.stead("status").says("and 5 more");

    browse(&cluster, "large.js");
    cluster.stead("down").ok();
    assert!(cluster.stead("dashboard").fails().contains("`stead up` starts"));
}
