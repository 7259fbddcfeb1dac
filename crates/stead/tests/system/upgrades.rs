//! `stead upgrade`, `stead logs --node` and `stead support` on three servers and a node, each with its own binary.

use serde_json::json;

use crate::cluster::Cluster;
use crate::rack::Rack;
use crate::servers::load_image;
use crate::sets::{manifest, of_pods, roll_out};

const RELEASES: &str = r#"set -e
cat > broken.c; mkdir release
cc -o release/exits broken.c; cc -DHANGS -o release/hangs broken.c
cp bin/stead old; cp old release/new; echo newer >> release/new
for m in a b c d; do mkdir bin-$m; ln old bin-$m/stead; done
cd release; openssl sha256 -r * > SHA256SUMS"#;

/// The machines whose installed binary is still the first one.
fn unchanged(cluster: &Cluster) -> String {
    cluster.sh("for m in a b c d; do [ ! old -ef bin-$m/stead ] || printf $m; done").ok()
}

#[test]
fn a_release_reaches_all_machines_and_a_broken_one_none() {
    let rack = Rack::bare("upgrades");
    let cluster = &rack.cluster;
    cluster.feed(RELEASES, include_str!("upgrades/broken.c")).ok();
    let with_own_binary =
        |machine: &str, command: &str| command.replacen("stead ", &format!("bin-{machine}/stead "), 1);
    cluster.sh(&with_own_binary("a", &rack.up("a", "--ha --node-name a"))).ok();
    for (machine, flag) in [("b", "--server"), ("c", "--server"), ("d", "")] {
        let command = cluster.sh(&format!("on a stead token create --print-join-command {flag} --data-dir a")).ok();
        rack.join(machine, &with_own_binary(machine, &command));
    }
    load_image(cluster, "a b c d");
    let mut set = manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(4);
    set["spec"]["podManagementPolicy"] = json!("Parallel");
    set["spec"]["template"]["metadata"]["annotations"] = json!({"stead.local/fence": "true"});
    set["spec"]["template"]["spec"]["containers"][0]["env"] = json!([{"name": "DSN", "value": "planted-variable"}]);
    roll_out(cluster, &set);
    let containers = || of_pods(cluster, "db", "status.containerStatuses[0].containerID");
    let before = containers();

    only_the_socket_of_a_server_gives_a_session(cluster);
    broken_releases_are_rolled_back(cluster);
    an_interrupted_upgrade_is_continued(cluster);
    assert_eq!(containers(), before);
    support_needs_no_quorum_and_shows_no_credential(&rack);
}

fn only_the_socket_of_a_server_gives_a_session(cluster: &Cluster) {
    cluster.kubectl("create clusterrolebinding all --clusterrole cluster-admin --serviceaccount default:default").ok();
    let token = format!("--oauth2-bearer {}", cluster.kubectl("create token default").ok().trim());
    for credentials in ["--cert d/node.pem", &token] {
        for url in ["1:6443/stead/v1/maintenance", "1:6443/-/machines/d", "4:10250/stead/v1/maintenance"] {
            let headers = "-H 'Connection: Upgrade' -H 'Upgrade: stead'";
            let curl = format!("on d curl -sk --http1.1 -m 20 -X POST {headers} -o /dev/null -w '%{{http_code}}'");
            let code = cluster.sh(&format!("{curl} {credentials} https://192.168.1.{url}")).out;
            // A node's port ends the handshake with a certificate that is not a server's.
            assert!(code.starts_with("40") || (code == "000" && url.starts_with('4')), "{url}: {code}");
        }
    }
    assert!(cluster.sh("stead logs --node a --data-dir d").fails().contains("this machine is a node"));
    assert!(cluster.sh("stead logs --node x --data-dir a").fails().contains("no machine has a node x"));
    cluster.sh("stead logs --node d --data-dir b").says("this machine is a node of");
    cluster.sh("stead logs --node d -f --data-dir a | { read; echo later >> d/stead.log; grep -m1 later; }").ok();
}

fn broken_releases_are_rolled_back(cluster: &Cluster) {
    let why = cluster.sh("stead upgrade release/exits --data-dir a").fails();
    assert!(why.contains("has exited, so the previous binary runs again"), "{why}");
    let why = cluster.sh("on d stead upgrade --local release/hangs --start-timeout 1 --data-dir d").fails();
    assert!(why.contains("(it does not answer), so the previous binary runs again"), "{why}");
    assert_eq!(unchanged(cluster), "abcd");
}

fn an_interrupted_upgrade_is_continued(cluster: &Cluster) {
    let upgrade = "stead upgrade release/new --start-timeout 60 --data-dir a";
    let is_on_trial = "pgrep -f \"^stead upgrade-trial $PWD/\"";
    cluster
        .sh(&format!("touch d/no-remote-upgrade; {upgrade} & until {is_on_trial}; do sleep 0.2; done; kill -9 $!"))
        .ok();
    let outcome = cluster.sh(upgrade);
    assert!(outcome.out.contains("run `stead upgrade --local release/new"), "{outcome}");
    assert!(outcome.fails().contains("upgrade d as said above"));
    assert_eq!(unchanged(cluster), "d");
    cluster.sh(&format!("rm d/no-remote-upgrade; {upgrade}")).says("all machines run the release");
    cluster.sh("for m in a b c d; do cmp release/new bin-$m/stead && [ $(ls -A bin-$m) = stead ] || exit; done").ok();
}

fn support_needs_no_quorum_and_shows_no_credential(rack: &Rack) {
    let cluster = &rack.cluster;
    let plant = "set -e
        kubectl create secret generic s --from-literal k=planted-secret
        kubectl create configmap c --from-literal k=planted-configuration
        kubectl run p --image box:1 --annotations note=planted-note -- sh -c 'sleep 999' --login=planted-flag
        on d stead down --keep-containers --data-dir d
        on d stead up --data-dir d --registry-mirror https://127.0.0.1/planted-mirror
        kubectl get pod p
        echo planted-secret planted-variable --login=planted-flag $(kubectl create token default) >> d/stead.log
        cat a/pki/ca.key >> d/stead.log";
    cluster.sh(plant).ok();
    cluster.sh("for m in b c; do kill -9 $(stead status --data-dir $m | grep -oP 'pid \\K\\d+'); done").ok();
    cluster.sh("stead support all.tgz --data-dir a && tar -xf all.tgz").ok();
    assert_eq!(cluster.sh("cut -d: -f1 stead-support/missing.txt").ok(), "machines/b\nmachines/c\n");
    let leaks = cluster
        .sh("grep -rE -e 'planted|cGxhbnRlZ|PRIVATE KEY|eyJhb' stead-support; grep -rFf a/pki/ca.key stead-support");
    assert_eq!(leaks.out, "");
    cluster.sh("cd stead-support; grep db-0 objects/pods.json && grep 'is a node of' machines/d/stead.log").ok();
    cluster.sh("stead support b.tgz --data-dir b && tar -tf b.tgz").says("this_machine/etcd.log");
}
