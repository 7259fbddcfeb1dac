//! Problems reach a webhook through the loss of the leader and of the quorum, and the shipped rules fit `/metrics`.

use crate::cluster::{Cluster, repository};
use crate::rack::Rack;
use crate::servers::others;

struct Receiver(std::process::Child);

impl Drop for Receiver {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// conda-forge lacks the program, and installing Debian 12's package of it would start a server.
fn promtool(cluster: &Cluster) -> &'static str {
    let path = concat!(env!("CARGO_TARGET_TMPDIR"), "/promtool");
    if !std::path::Path::new(path).exists() {
        let download = "apt-get download promtool || apt-get download prometheus";
        cluster.sh(&format!("{download} || {{ apt-get update; {download}; }}")).ok();
        cluster.sh(&format!("dpkg -x prom*.deb package && mv package/usr/bin/promtool {path}")).ok();
    }
    path
}

#[test]
fn each_rule_passes_its_test_in_promtool() {
    let dir = repository().join("crates/stead/src/commands/alerts");
    let cluster = Cluster::new("alert-rules");
    let promtool = promtool(&cluster);
    cluster.sh(&format!("cp {}/rules_test.yaml . && stead alerts rules > rules.yaml", dir.display())).ok();
    cluster.sh(&format!("{promtool} check rules rules.yaml && {promtool} test rules rules_test.yaml")).ok();
    for name in cluster.sh("grep -oP 'alert: \\K.*' rules.yaml").ok().lines() {
        cluster.sh(&format!("grep -x '  - alertname: {name}' rules_test.yaml")).ok();
    }
}

fn serves_what_the_rules_name(cluster: &Cluster) {
    let page = cluster.kubectl("get --raw /metrics").ok();
    for name in cluster.sh("stead alerts rules | grep -o 'stead_[a-z_]*'").ok().lines() {
        assert!(page.contains(&format!("# TYPE {name} gauge\n")), "{name} is not served");
    }
    for sample in [
        "stead_server_up{server=\"c\"} 1",
        "stead_server_has_quorum 1",
        "stead_etcd_members{state=\"voting\"} 3",
        "stead_etcd_members{state=\"unreachable\"} 0",
        "stead_certificate_expiration_timestamp_seconds{certificate=\"etcd\"}",
        "stead_node_condition{node=\"b\",condition=\"Ready\"} 1",
        "stead_volume_moves{phase=\"Failed\"} 0",
        "stead_disk_size_bytes{disk=\"data\"}",
    ] {
        assert!(page.contains(sample), "{sample} is not served");
    }
    assert!(!page.contains("stead_etcd_size_bytes 0"));
}

#[test]
fn problems_and_their_end_are_told_once_whichever_servers_are_left() {
    let rack = Rack::bare("alerts");
    let cluster = &rack.cluster;
    let script = repository().join("crates/stead/tests/system/alerts.py");
    let mut receive = std::process::Command::new("nsenter");
    receive.args(["--net=net-d", "python3"]).arg(script).current_dir(&cluster.dir).stderr(std::process::Stdio::null());
    let _receiver = Receiver(receive.spawn().unwrap());
    let receives = |text: &str| cluster.eventually(&format!("grep -q '{text}' received"));
    let invitation = cluster.sh(&rack.up("a", "--ha --node-name a")).ok();
    rack.join("b", &invitation);
    rack.join("c", &invitation);
    cluster.eventually("stead status --check --data-dir a");
    serves_what_the_rules_name(cluster);

    let targets = "--webhook http://me:hidden@192.168.1.4/hidden --heartbeat http://192.168.1.4/beat";
    let as_restored = "annotate namespace kube-system stead.local/schedules-suspended-since";
    cluster.kubectl(&format!("{as_restored}=2020-01-01T00:00:00Z")).ok();
    cluster.sh(&format!("stead alerts set {targets} --after 1h --name shop --data-dir b")).ok();
    cluster.eventually("for server in a b c; do stead status --data-dir $server; done | grep 'sends no heartbeat'");
    cluster.kubectl(&format!("{as_restored}-")).ok();
    receives("GET /beat");
    cluster.sh(&format!("stead alerts set {targets} --after 2s --name shop --data-dir b")).ok();
    cluster.sh("stead alerts test --data-dir c").says("has taken a test message");
    receives("POST /hidden Basic bWU6aGlkZGVu");
    assert!(cluster.feed("kubectl --as tenant create --raw /-/alerts -f -", "{}").fails().contains("Forbidden"));

    let leader = rack.leader("a");
    cluster.sh("touch refuse && kubectl run lost --image missing:1 --image-pull-policy Never").ok();
    cluster.eventually(&format!("stead status --data-dir {leader} | grep 'not delivered.*503'"));
    cluster.sh(&format!("stead status --data-dir {leader} -o json | grep hidden - ?/stead.log")).fails();
    for flags in ["--check", "--check -o json"] {
        assert!(cluster.sh(&format!("stead status {flags} --data-dir b")).fails().contains("attention"));
    }
    cluster.sh("rm refuse").ok();
    cluster.eventually(
        "kubectl -n kube-system get secret stead-alerts-sent -o jsonpath={.data.ledger} | base64 -d | grep lost.*Told",
    );

    let second = others(leader)[0];
    let last = others(leader)[1];
    rack.ask(last);
    rack.power_off(leader);
    receives(&format!("PROBLEM {leader}: this server is down"));
    cluster.eventually("kubectl delete pod lost --force --ignore-not-found");
    receives("RESOLVED default/lost");
    assert_eq!(cluster.sh("grep -c 'shop. PROBLEM default/lost' received").ok(), "1\n");

    rack.power_off(second);
    receives(&format!("PROBLEM {last}: no quorum"));

    // This server starts alone, so it has no objects at all.
    rack.power_off(last);
    rack.connect(leader, true);
    cluster.sh(&format!("on {leader} stead up --data-dir {leader}"));
    receives(&format!("PROBLEM {leader}: this server does not get through its start"));
    cluster.sh(&format!("stead status --check --data-dir {leader}")).fails();
}
