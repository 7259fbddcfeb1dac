//! Sandboxes: clustered databases run in them, nothing gets out, and nothing stays.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::{images, sets};

const COPY: &str = "kubectl --context sandbox-copy";

/// Three members, each on a node of its own.
fn members(cluster: &Cluster, name: &str, script: &str, port: u16) {
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"clusterIP": "None", "publishNotReadyAddresses": true, "selector": {"app": name}}});
    cluster.apply(&service.to_string());
    let mut set = sets::manifest(cluster, name, &[]);
    set["spec"]["podManagementPolicy"] = json!("Parallel");
    let pod = &mut set["spec"]["template"]["spec"];
    pod["affinity"] = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
        [{"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": name}}}]}});
    pod["containers"][0]["image"] = json!("quorums:1");
    pod["containers"][0]["command"] = json!(["sh", "-c", script]);
    pod["containers"][0]["readinessProbe"] = json!({"tcpSocket": {"port": port}, "periodSeconds": 1});
    sets::roll_out(cluster, &set);
}

#[test]
fn redis_cluster_and_etcd_run_beside_their_originals() {
    let cluster = &sets::cluster("sandbox-quorums", 3);
    images::load(cluster, &images::busybox_with("quorums:1", &["redis-server", "redis-cli", "etcd", "etcdctl"]));
    members(
        cluster,
        "redis",
        "exec redis-server --dir /data --appendonly yes --protected-mode no --cluster-enabled yes",
        6379,
    );
    let url = |member: &str| format!("http://{member}.etcd.default.svc.cluster.local:2380");
    let peers = ["etcd-0", "etcd-1", "etcd-2"].map(|member| format!("{member}={}", url(member))).join(",");
    let etcd = format!(
        "exec etcd --name $HOSTNAME --data-dir /data/etcd --listen-peer-urls http://0.0.0.0:2380 --election-timeout 5000 \
         --initial-advertise-peer-urls {} --initial-cluster {peers}",
        url("$HOSTNAME")
    );
    members(cluster, "etcd", &etcd, 2380);
    let addresses = cluster.value("pods -l app=redis", "{range .items[*]}{.status.podIP}:6379 {end}");
    cluster.kubectl(&format!("exec redis-0 -- redis-cli --cluster create {addresses} --cluster-yes")).ok();
    cluster.stead("repository add disk local:$PWD/repository").ok();
    for (name, put, get, place) in [
        ("redis", "redis-cli -c set", "redis-cli -c get", "--to disk"),
        ("etcd", "etcdctl --command-timeout 30s put", "etcdctl get", ""),
    ] {
        let exec = format!("exec {name}-0 -- sh -c");
        cluster
            .eventually(&format!("kubectl {exec} 'for key in a b c; do {put} $key old; done' | grep -c OK | grep 3"));
        cluster
            .kubectl(&format!("{exec} 'while sleep 0.3; do {put} n$RANDOM 1; done >/log/writes-{name} 2>&1 &'"))
            .ok();
        let read = format!("for key in a b c; do {get} $key; done | grep -c old | grep 3");
        cluster.stead(&format!("protect sts/{name} {place} --schedule @yearly --check '{read}'")).ok();
        cluster.eventually(&format!("kubectl get events | grep 'Backup {name}.* was proven'"));
        cluster.stead(&format!("sandbox create copy sts/{name}")).ok();
        cluster.eventually(&format!("{COPY} {exec} '{read}'"));
        cluster.sh(&format!("{COPY} {exec} '{put} a new'")).says("OK");
        cluster.stead("sandbox delete copy").ok();
        cluster.kubectl(&format!("{exec} '{read}'")).ok();
        assert_eq!(cluster.sh(&format!("sort -u log/writes-{name}")).ok(), "OK\n");
    }
}

fn create(cluster: &Cluster, words: &str, rows: &str) {
    cluster.sh(&format!("stead sandbox create copy {words}")).ok();
    cluster.eventually(&format!("{COPY} exec db-0 -- grep {rows} /data/rows"));
}

#[track_caller]
fn is_refused(cluster: &Cluster, object: Value, why: &str) {
    let said = cluster.feed(&format!("{COPY} create -f -"), &object.to_string()).fails();
    assert!(said.contains(why), "{said}");
}

#[test]
fn nothing_gets_out_and_nothing_stays() {
    let cluster = &sets::cluster("sandbox", 2);
    // That of BusyBox falls back on writes.
    let with_fallocate = images::busybox_with("box:1", &["fallocate"]);
    images::load(cluster, &with_fallocate);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    sets::roll_out(cluster, &set);
    cluster.kubectl("run web --image box:1 -- httpd -f -h /etc").ok();
    cluster.kubectl("exec db-0 -- sh -c 'echo morning > /data/rows'").ok();
    cluster.sh("stead repository add disk local:$PWD/repository --data-dir data | grep RESTIC_PASSWORD= > keys").ok();
    cluster.stead("backup sts/db --to disk").ok();
    cluster.kubectl("exec db-0 -- sh -c 'echo noon > /data/rows'").ok();
    let identity = "get pod db-0 -o jsonpath='{.spec.nodeName} {.status.podIP}'";

    create(cluster, "sts/db --data-dir data", "noon");
    let inside = "--data-dir data/sandbox/copy";
    cluster.sh(&format!("stead status {inside} | grep 'next: STEAD_DATA_DIR=.*/copy stead '")).ok();
    cluster.sh(&format!("stead backup --to local:$PWD/repository {inside} 2>&1 | grep 'is refused'")).ok();
    assert!(cluster.stead("sandbox create copy sts/db").fails().contains("exists already"));
    cluster.stead("sandbox list").says("the running application");
    cluster.wait("pod/web", "condition=Ready");
    let fetch = format!("exec db-0 -- timeout 3 wget -qO- {}/hostname", cluster.value("pod web", "{.status.podIP}"));
    cluster.kubectl(&fetch).says("web");
    cluster.sh(&format!("{COPY} {fetch}")).fails();
    cluster
        .sh(&format!("{COPY} exec db-0 -- sh -c 'touch /log/copy; cat /proc/1/oom_score_adj' && ! ls log/copy"))
        .says("1000");
    assert!(cluster.sh(&format!("{COPY} run root --image box:1 --privileged")).fails().contains("is privileged"));
    let spec =
        json!({"hostPath": {"path": cluster.dir}, "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"]});
    is_refused(
        cluster,
        json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "a"}, "spec": spec}),
        "provisions itself",
    );
    is_refused(
        cluster,
        serde_json::from_str(&cluster.kubectl("get backuprepository disk -o json").ok()).unwrap(),
        "no backup leaves",
    );
    cluster
        .sh(&format!("{COPY} create quota q && {COPY} create rolebinding all --clusterrole cluster-admin --user pod"))
        .ok();
    assert!(cluster.sh(&format!("{COPY} --as pod delete quota q")).fails().contains("only its owner"));

    let id = cluster.sh("jq -j .id data/sandbox/copy/cluster.json").ok();
    cluster.sh("kill -9 $(pgrep -fx \"stead keep-sandbox $PWD/data/sandbox/copy\")").ok();
    cluster.eventually("! ls data/sandbox/* && ! kubectl get setbackups,volumesnapshots | grep sandbox");
    cluster
        .sh(&format!(
            "! kubectl config view | grep sandbox-copy && ! ls /sys/fs/cgroup /sys/fs/cgroup/*/ | grep stead-{id}"
        ))
        .ok();

    // A laptop has no cluster, no image and a small disk.
    let _disk = crate::named_disks::Mounted(cluster);
    cluster.sh("mkdir mnt-laptop && mount -t tmpfs -o size=100m disk mnt-laptop").ok();
    let from = "stead sandbox create copy sts/db --from local:$PWD/repository --credentials keys --data-dir mnt-laptop";
    cluster.sh(from).says("image box:1 is missing");
    let image = images::archive(&cluster.dir, &with_fallocate);
    cluster.sh(&format!("stead image load {} --data-dir mnt-laptop/sandbox/copy", image.display())).ok();
    cluster.eventually(&format!("{COPY} exec db-0 -- grep morning /data/rows"));
    assert_eq!(cluster.sh(&format!("{COPY} {identity}")).ok(), cluster.kubectl(identity).ok());
    let allocate = "for n in 1 2 3 4 5; do /usr/bin/fallocate -l 45M /data/large-$n & done; wait";
    cluster.sh(&format!("{COPY} exec db-0 -- sh -c '{allocate}' 2>&1 | grep -c 'No space left'")).says("4");
    cluster
        .sh(&format!("[ $(stat -f -c %a mnt-laptop) -gt 3840 ] && {COPY} exec db-0 -- sh -c 'rm /data/large-*'"))
        .ok();
    cluster.sh("fallocate -l 86M mnt-laptop/film").ok();
    cluster.eventually("stead sandbox list --data-dir mnt-laptop 2>&1 | grep 'it gave way'");
    assert!(cluster.sh(from).fails().contains("no room"));

    create(cluster, &format!("ns/default --before {} --data-dir data", jiff::Timestamp::now()), "morning");
    cluster.stead("down --grace-period 0 2>&1").says("sandbox copy is deleted");
}

#[test]
fn an_operator_comes_along_if_it_is_allowed() {
    let cluster = &sets::cluster("sandbox-operator", 1);
    let version =
        json!({"name": "v2", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "stores.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced", "names": {"kind": "Store", "plural": "stores"}, "versions": [version]}});
    cluster.apply(&definition.to_string());
    cluster.apply(r#"{"apiVersion": "example.com/v2", "kind": "Store", "metadata": {"name": "s"}}"#);
    for words in [
        "namespace operators",
        "deployment stores -n operators --image box:1 -- sleep 999",
        "clusterrole stores --verb get --resource stores",
        "clusterrolebinding stores --clusterrole stores --serviceaccount operators:default",
    ] {
        cluster.kubectl(&format!("create {words}")).ok();
    }
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    set["metadata"]["ownerReferences"] = json!([{"apiVersion": "example.com/v2", "kind": "Store", "name": "s",
        "uid": cluster.value("store s", "{.metadata.uid}"), "controller": true}]);
    sets::roll_out(cluster, &set);
    cluster.kubectl("exec db-0 -- sh -c 'echo all > /data/rows'").ok();
    let said = cluster.stead("sandbox create bare store/s").says("is without its operator");
    cluster.kubectl("--context sandbox-bare get namespace operators").fails();
    cluster.sh(&said.split('`').nth(1).unwrap().replace("NAMESPACE/DEPLOYMENT", "operators/stores")).ok();
    create(cluster, "store/s --data-dir data", "all");
    cluster.eventually(&format!("{COPY} -n operators exec deploy/stores -- true"));
    cluster.sh(&format!("{COPY} get store s --as system:serviceaccount:operators:default")).ok();
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("protect store/s --to disk --schedule @yearly --check 'grep all /data/rows'").ok();
    cluster.eventually("kubectl get events | grep 'was proven'");
}
