//! `stead copy` takes a PostgreSQL from a real Kubernetes into Stead, and back.

use serde_json::json;

use super::pods;
use super::sides::Side;
use crate::cluster::Outcome;
use crate::images;

const INWARDS: &str = "--from peer --to stead";

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn a_database_is_copied_into_stead_and_back() {
    let images = [
        pods::images().swap_remove(0),
        images::postgres("docker.io/library/postgres:15"),
        images::busybox("docker.io/library/busybox:1.37"),
    ];
    let stead = Side::stead("migration", &images);
    let peer = Side::kubernetes("migration-peer", &images);
    connect(&stead, &peer);
    install(&peer);
    sql(&peer, "create table orders as select generate_series(1, 50000) as id; create table gone as select 1");

    refused(copy(&stead, "--from peer --to peer", ""), "same cluster");
    copy(&stead, &format!("{INWARDS} --stop --dry-run"), "").says("copy into 1Gi of class standard");
    assert_eq!(stead.sh("kubectl get namespace shop --ignore-not-found"), "");

    let cut = r#"*"copy-worker send"*) real "$@" | head -c 3000000; exit 1;;"#;
    refused(copy(&stead, INWARDS, cut), "a retry can continue");
    let rival = format!(r#"*"copy-worker size"*) FAULT= stead copy -n shop {INWARDS} > rival 2>&1;;"#);
    copy(&stead, INWARDS, &rival).says("NOT consistent");
    stead.sh("grep 'another command' rival");
    sql(&peer, "insert into orders select generate_series(1, 1000); drop table gone");

    let operator =
        r#"*peer*"checksum /claims/wal"*) for n in 1 0; do real -n shop scale deploy/web --replicas $n >&2; done;;"#;
    refused(copy(&stead, &format!("{INWARDS} --stop"), operator), "was started or changed");
    assert_eq!(stead.sh("kubectl -n shop get statefulsets,deployments,cronjobs,databases -o name"), "");
    copy(&stead, &format!("{INWARDS} --stop"), "").says("copied and verified");
    assert_eq!(sql(&stead, "select count(*) from orders"), "51000");
    assert_running(&stead);

    // A repeat leaves the new rows alone.
    sql(&stead, "insert into orders select generate_series(1, 200)");
    copy(&stead, &format!("{INWARDS} --stop"), "").says("keep the finished copy");
    copy(&stead, "--from peer --start-source", "").says("statefulsets.apps/db started");
    assert_eq!(sql(&peer, "select count(*) from orders"), "51000");
    assert_running(&peer);
    refused(copy(&stead, &format!("{INWARDS} --stop"), ""), "source runs again");

    let outwards = "--from stead --to peer --storage-class standard=disks --stop";
    refused(copy(&stead, outwards, ""), "no copy of this one");
    peer.sh("kubectl -n shop delete statefulset,deployment,daemonset,cronjob,service,secret,database,pvc --all");
    copy(&stead, outwards, "").says("copied and verified");
    assert_eq!(sql(&peer, "select count(*) from orders"), "51200");
    assert_running(&peer);
}

/// The sides have separate networks, so a kubectl in front of the real one enters that of the context. It also injects
/// the faults.
fn connect(stead: &Side, peer: &Side) {
    let script = format!(
        r#"#!/bin/bash
case $1 in --context=peer) enter="nsenter --net={network} env KUBECONFIG={config}";; esac
real() {{ $enter {kubectl} "$@"; }}
eval "case \"\$*\" in $FAULT esac"
exec $enter {kubectl} "$@"
"#,
        network = peer.place.network(),
        config = peer.place.scratch.kubeconfig().display(),
        kubectl = stead.sh("command -v kubectl").trim(),
    );
    std::fs::write(stead.dir().join("bridge.sh"), script).unwrap();
    stead.sh("install -D bridge.sh bridge/kubectl
        context=$(kubectl config current-context); [ $context = stead ] || kubectl config rename-context $context stead");
}

fn install(peer: &Side) {
    let create = |manifest: &str| peer.sh(&format!("kubectl create -f - <<'END'\n{manifest}\nEND"));
    for index in 0..4 {
        let path = peer.dir().join(format!("disk-{index}"));
        std::fs::create_dir(&path).unwrap();
        let node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["node-0"]});
        let spec = json!({
            "storageClassName": "disks",
            "capacity": {"storage": "1Gi"},
            "accessModes": [if index < 2 { "ReadWriteOnce" } else { "ReadWriteOncePod" }],
            "local": {"path": path},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}}
        });
        let metadata = json!({"name": format!("disk-{index}")});
        create(
            &json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec}).to_string(),
        );
    }
    create(include_str!("migration.yaml"));
    peer.sh("kubectl wait crd/databases.example.com --for=condition=Established");
    create("apiVersion: example.com/v1\nkind: Database\nmetadata: {name: db, namespace: shop}");
    let uid = &peer.get("-n shop database/db -o json")["metadata"]["uid"];
    let owner =
        json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": uid, "controller": true});
    let patch = json!({"metadata": {"ownerReferences": [owner]}});
    peer.sh(&format!("kubectl -n shop patch secret/password statefulset/db --type merge -p '{patch}'"));
}

/// `fault` is a branch of a shell's `case` over the arguments of kubectl.
fn copy(stead: &Side, flags: &str, fault: &str) -> Outcome {
    stead.place.sh(&format!("FAULT='{fault}' PATH=$PWD/bridge:$PATH stead copy -n shop --pod-timeout 60 {flags}"))
}

#[track_caller]
fn refused(outcome: Outcome, why: &str) {
    let complaint = outcome.fails();
    assert!(complaint.contains(why), "{complaint}");
}

fn sql(side: &Side, statement: &str) -> String {
    side.sh("kubectl -n shop rollout status statefulset/db --timeout=90s");
    side.sh(&format!("kubectl -n shop exec db-0 -- psql -Atc '{statement}'")).trim().to_owned()
}

fn assert_running(side: &Side) {
    let get = |object: &str| side.get(&format!("-n shop {object} -o json"));
    assert_eq!(get("deployment/web")["spec"]["replicas"], 1);
    assert_eq!(get("cronjob/report")["spec"]["suspend"], false);
    side.sh("kubectl -n shop wait daemonset/agent --for=jsonpath={.status.numberReady}=1");
    for owned in ["secret/password", "statefulset/db"] {
        assert_eq!(get(owned)["metadata"]["ownerReferences"][0]["uid"], get("database/db")["metadata"]["uid"]);
    }
}
