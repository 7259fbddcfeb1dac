//! An operator that makes its pods itself. Like Strimzi, it ties a Pool and its claims to their Fleet only by labels.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::sets;

fn define(cluster: &Cluster, kind: &str) {
    let plural = format!("{}s", kind.to_lowercase());
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural}, "versions": [version]});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.example.com")}, "spec": spec});
    cluster.apply(&definition.to_string());
    cluster.apply(
        &json!({"apiVersion": "example.com/v1", "kind": kind, "metadata": {"namespace": "shop", "name": "db"}})
            .to_string(),
    );
}

/// Creates what is missing, and waits for the pods.
fn operate(cluster: &Cluster) {
    let labels = json!({"fleet": "db"});
    let owner = |kind: &str| {
        let uid = cluster.value(&format!("{kind} db -n shop"), "{.metadata.uid}");
        json!([{"apiVersion": "example.com/v1", "kind": kind, "name": "db", "uid": uid, "controller": kind == "Pool"}])
    };
    let create = |kind: &str, name: &str, owners: Value, spec: Value| {
        let metadata = json!({"namespace": "shop", "name": name, "labels": labels, "ownerReferences": owners});
        let object = json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec});
        cluster.sh(&format!("kubectl -n shop get {kind} {name} || echo '{object}' | kubectl create -f -")).ok();
    };
    create("Service", "db", owner("Fleet"), json!({"clusterIP": "None", "selector": labels}));
    for name in ["db-1", "db-2"] {
        create("PersistentVolumeClaim", name, json!([]), sets::claim("")["spec"].take());
        let mounts = json!([{"name": "data", "mountPath": "/data"}]);
        let spec = json!({"terminationGracePeriodSeconds": 0,
            "containers": [{"name": "main", "image": "box:1", "command": ["sleep", "999"], "volumeMounts": mounts}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]});
        create("Pod", name, owner("Pool"), spec);
    }
    cluster.wait("pods --all -n shop", "condition=Ready");
}

#[test]
fn a_resource_comes_back_with_its_pools_after_its_services() {
    let cluster = &sets::cluster("operators", 1);
    cluster.kubectl("create namespace shop").ok();
    define(cluster, "Fleet");
    define(cluster, "Pool");
    operate(cluster);
    cluster.kubectl("-n shop exec db-2 -- sh -c 'echo all > /data/rows'").ok();
    cluster.kubectl("-n shop delete pod db-2").ok();
    cluster.stead("repository add disk local:$PWD/repository").ok();
    let protect = "protect fleet/db -n shop --to disk";
    cluster.eventually(&format!("stead status --data-dir data | grep '{protect}'"));
    cluster.stead(&format!("{protect} --schedule @yearly --check true")).says("fleet/db is without its operator");
    cluster.eventually("stead why fleet/db -n shop --data-dir data | grep 'has failed its last drill'");

    cluster.kubectl("delete namespace shop").ok();
    let said = cluster.stead("restore fleet/db -n shop --yes 2>&1").ok();
    let [service, pool, fleet] =
        ["services/", "pools.example.com/", "fleets.example.com/"].map(|kind| said.find(kind).expect(&said));
    assert!(service < pool && service < fleet, "{said}");
    operate(cluster);
    cluster.kubectl("-n shop exec db-2 -- cat /data/rows").says("all");
    let status = cluster.stead("status").says("if it is still in its repository");
    assert!(status.contains("stead backup fleet/db -n shop"), "{status}");
}
