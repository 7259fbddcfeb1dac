//! `stead up --ha`: Stead's own etcd grows, guards its quorum, recovers, and goes back to a snapshot without running a
//! pod twice.

use serde_json::json;

use crate::cluster::Cluster;
use crate::images;
use crate::rack::{Rack, address};
use crate::servers::load_image;
use crate::sets::{manifest, of_pods, roll_out};

pub fn voters(cluster: &Cluster, machine: &str, count: usize) {
    cluster.eventually(&format!("stead status --data-dir {machine} | grep '^etcd .* at [0-9]' > members && [ $(grep -c votes members) = {count} ] && ! grep -v votes members"));
}

#[test]
fn a_single_server_becomes_three_and_comes_back_from_each_loss() {
    let rack = Rack::bare("own-etcd");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "")).ok();
    load_image(cluster, "a");
    roll_out(cluster, &manifest(cluster, "db", &[]));
    let containers = || of_pods(cluster, "db", "status.containerStatuses[0].containerID");
    let before = containers();
    let invitation = cluster.sh("on a stead up --ha --data-dir a").says("no pod was stopped");
    let refusal = cluster
        .sh("on b $(on a stead token create --print-join-command --data-dir a) --server --node-name b --data-dir b")
        .fails();
    assert!(refusal.contains("this token is for nodes"), "{refusal}");
    assert!(rack.join("b", &invitation).contains("needs both"));
    assert!(rack.join("c", &invitation).contains("any one of them may fail"));

    // A new address.
    cluster.sh("on c sh -c 'ip address del 192.168.1.3/24 dev eth0 && ip address add 192.168.1.33/24 dev eth0'").ok();
    cluster.eventually("stead status --data-dir a | grep 'c at 192.168.1.33: votes'");
    cluster.sh("stead status --data-dir c").says("has moved from 192.168.1.3 to 192.168.1.33");

    // A member whose data is lost.
    cluster.sh("on c stead down --data-dir c && rm -r c/etcd/data").ok();
    for command in ["kubectl delete node b", "on b stead delete --data-dir b"] {
        let refusal = cluster.sh(command).fails();
        assert!(refusal.contains("would lose its quorum: first bring back or delete node c"), "{refusal}");
    }
    cluster.sh("on a stead recover --data-dir a").says("node c is kept");
    cluster.sh("on c stead up --data-dir c").ok();
    voters(cluster, "a", 3);

    // Two machines are lost, and the third restarts.
    cluster.kubectl("create configmap last").ok();
    ["b", "c"].iter().for_each(|machine| rack.power_off(machine));
    let start = cluster.sh("stead down --keep-containers --data-dir a && on a stead up --data-dir a");
    assert!(!start.says("waiting for etcd's quorum").contains("is up"));
    cluster.sh("stead status --data-dir a").says("`stead recover`");
    cluster.sh("on a stead recover --data-dir a").says("runs the cluster alone");
    cluster.sh("kubectl get configmap last && kubectl delete node c").ok();
    rack.connect("b", true);
    cluster.sh("on b stead up --data-dir b").ok();
    voters(cluster, "a", 2);

    cluster.sh("on b stead leave --data-dir b").says("has left");
    // Neither the server that has left nor the one that was deleted in its absence comes back by itself.
    rack.connect("c", true);
    for command in ["on b stead up --data-dir b", "on c stead up --data-dir c", "stead status --data-dir c"] {
        let refusal = cluster.sh(command).fails();
        assert!(refusal.contains("`stead token create --server --print-join-command`"), "{refusal}");
    }
    cluster.sh("NOTIFY_SOCKET=$PWD/init on b stead server --data-dir b 2>&1").says("no longer has this node");
    voters(cluster, "a", 1);
    assert!(cluster.kubectl("delete node node-0").fails().contains("no server would be left"));
    cluster.sh("stead down --keep-containers --data-dir a && on a stead migrate --from-etcd --data-dir a && on a stead up --data-dir a").ok();
    assert_eq!(containers(), before);
}

#[test]
fn writes_go_on_while_a_lost_server_is_removed() {
    let rack = Rack::bare("own-etcd-removal");
    let cluster = &rack.cluster;
    let invitation = cluster.sh(&rack.up("a", "--ha --node-name a")).ok();
    ["b", "c"].iter().for_each(|machine| drop(rack.join(machine, &invitation)));
    voters(cluster, "a", 3);
    cluster.sh("head -c 700000 /dev/urandom > large").ok();
    rack.power_off("c");
    // These fill the socket from etcd's leader to the lost member.
    (0..3)
        .for_each(|nth| cluster.eventually(&format!("kubectl create configmap large-{nth}-$RANDOM --from-file large")));
    cluster.kubectl("delete node c").ok();
    voters(cluster, "a", 2);
    cluster.kubectl("create configmap after").ok();
    cluster.sh("cat a/stead.log b/stead.log > logs && ! grep 'WARN.*etcd' logs").ok();
}

#[test]
fn a_member_that_was_cut_off_does_not_depose_the_leader() {
    let rack = Rack::bare("own-etcd-terms");
    let cluster = &rack.cluster;
    let invitation = cluster.sh(&rack.up("a", "--ha --node-name a")).ok();
    for machine in ["b", "c"] {
        rack.join(machine, &invitation);
    }
    voters(cluster, "a", 3);
    let status_of = |machine: &str| {
        format!(
            "on {machine} etcdctl --endpoints https://{}:12379 --cacert {machine}/pki/etcd/ca.crt \
             --cert {machine}/etcd/member.pem --key {machine}/etcd/member.pem endpoint status -w json",
            address(machine)
        )
    };
    let term = || cluster.sh(&format!("{} | jq -e '.[0].Status.raftTerm'", status_of("a"))).ok();
    let write_through =
        |machine: &str| cluster.eventually(&format!("via {machine} create configmap at-$RANDOM --request-timeout 3s"));
    let returns_without_election = || {
        rack.connect("c", false);
        cluster.eventually(&format!("{} | grep 'no leader'", status_of("c")));
        write_through("a");
        let before = term();
        rack.connect("c", true);
        cluster.eventually(&format!("{} | jq -e '.[0].Status.leader'", status_of("c")));
        write_through("c");
        term() == before
    };
    // A busy machine has elections of its own. Without pre-vote, every return has one.
    assert!((0..3).any(|_| returns_without_election()));
}

#[test]
fn neither_a_snapshot_nor_a_copied_disk_runs_a_fenced_pod_twice() {
    let rack = Rack::bare("own-etcd-copies");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "--ha --node-name a")).ok();
    rack.join("b", &cluster.sh("on a stead token create --print-join-command --data-dir a").ok());
    load_image(cluster, "a");
    let mut set = manifest(cluster, "db", &[]);
    let (script, log) =
        ("while :; do echo $NODE >> /log/writers; sleep 0.2; done", json!([{"name": "log", "mountPath": "/log"}]));
    (set["spec"]["replicas"], set["spec"]["volumeClaimTemplates"]) = (json!(1), json!([]));
    set["spec"]["template"]["metadata"]["annotations"] = json!({"stead.local/fence": "true"});
    set["spec"]["template"]["spec"]["containers"] = json!([{"name": "main", "image": "box:1", "command": ["sh", "-c", format!("trap 'exit' TERM; {script}")],
        "volumeMounts": log, "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}]}]);
    cluster.kubectl("cordon b").ok();
    roll_out(cluster, &set);
    cluster.sh("rm -f a/etcd/snapshots/*").ok();
    cluster.eventually("cp a/etcd/snapshots/*.db snapshot.db");
    cluster.sh("kubectl uncordon b && kubectl cordon a && kubectl delete pod db-0").ok();
    roll_out(cluster, &manifest(cluster, "newer", &[]));

    // The copy needs another id only because both are on one kernel.
    cluster.sh(r#"mkdir c && cp -a b/pki b/node.pem c && sed "s/\"id\": \"../\"id\": \"zz/" b/cluster.json > c/cluster.json"#).ok();
    cluster.sh("on c stead up --data-dir c").ok();
    cluster.eventually("stead status --data-dir c | grep 'other hardware is node b'");
    cluster.event("A second machine has the disk of this node");
    cluster.sh("on c stead down --data-dir c && ! ls c/nodes/b/sandboxes/*").ok();

    cluster.sh("stead down --keep-containers --data-dir b").ok();
    cluster.sh("head -c 20000 snapshot.db > torn.db && ! on a stead recover --snapshot torn.db --data-dir a && kubectl get sts newer").ok();
    cluster.sh("on a stead recover --snapshot snapshot.db --data-dir a").ok();
    cluster.eventually("kubectl get pod db-0 | grep RollCall");
    cluster.sh("on b stead up --data-dir b").ok();
    cluster.event("without a PersistentVolume, as after a restore");
    cluster.sh("stead status --data-dir b").says("volumes 3 in");
    cluster.eventually("tail -1 log/writers | grep a");
    assert_eq!(cluster.sh("uniq log/writers | xargs").ok(), "a b a\n");
}

#[test]
fn without_a_fitting_program_etcd_comes_from_its_image() {
    let rack = Rack::bare("own-etcd-image");
    let cluster = &rack.cluster;
    cluster
        .sh(&format!(
            "echo '#!/bin/sh\necho etcd Version: 3.3.25' > bin/etcd && chmod +x bin/etcd && {}",
            rack.up("a", "")
        ))
        .ok();
    let mut layer = images::Layer::default();
    layer.file("usr/local/bin/etcd", &std::fs::read("/usr/bin/etcd").unwrap(), 0o755);
    let image = images::Image {
        names: vec!["gcr.io/etcd-development/etcd:v3.6.13".into()],
        layer: layer.done(),
        config: json!({}),
    };
    cluster.sh(&format!("stead image load {} --data-dir a", images::archive(&cluster.dir, &image).display())).ok();
    cluster
        .sh("on a stead up --ha --data-dir a && cmp a/etcd/etcd /usr/bin/etcd")
        .says("stead join --server 192.168.1.1:6443");
}

#[test]
fn a_single_server_says_that_its_node_keeps_its_name() {
    let rack = Rack::bare("own-etcd-name");
    rack.cluster.sh(&rack.up("a", "")).ok();
    rack.cluster.sh("on a stead down --data-dir a").ok();
    for state in ["stead is up:", "stead is up already"] {
        let said = rack.cluster.sh("on a stead up --ha --node-name other --data-dir a 2>&1").says(state);
        assert!(said.contains("not changed: --node-name other (it is node-0)"), "{said}");
    }
}

#[test]
fn a_server_is_deleted_only_when_its_member_has_left() {
    let rack = Rack::bare("unfinished-departure");
    let cluster = &rack.cluster;
    let invitation = cluster.sh(&rack.up("a", "--ha --node-name a")).ok();
    rack.join("b", &invitation);
    // A mount cannot be set aside, so the departure does not finish.
    let refused =
        cluster.sh("mount --bind b/etcd/data b/etcd/data; on b stead delete --data-dir b; umount -l b/etcd/data");
    assert!(refused.err.contains("etcd may still count its vote"), "{refused}");
    let again = cluster.sh("on b stead delete --data-dir b");
    assert!(again.err.contains("etcd may still count its vote"), "{again}");
    assert!(cluster.sh("on b stead up --data-dir b").fails().contains("no longer has this node"));
    rack.join("b", &invitation);
    cluster.eventually("[ $(stead status --data-dir b | grep -c '^etcd.*: votes') = 2 ]");
    let twice = "mkdir b/share; mount -t tmpfs share b/share; on b stead delete --data-dir b; umount b/share; on b stead delete --data-dir b";
    assert!(!cluster.sh(twice).says("is forgotten").contains("etcdctl"));
    cluster.eventually("kubectl create configmap written");
}
