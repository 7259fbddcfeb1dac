//! `stead backup` of a running cluster, and what `stead restore` makes of it.

use crate::cluster::Cluster;
use crate::images;

#[test]
fn a_cluster_comes_back_from_its_backup() {
    let cluster = Cluster::up("backup");
    images::load(&cluster, &images::busybox("test/busybox:1"));
    cluster.apply(
        "apiVersion: apps/v1\nkind: StatefulSet\nmetadata: {name: web}\nspec:\n  replicas: 2\n  serviceName: web\n  \
         podManagementPolicy: Parallel\n  selector: {matchLabels: {app: web}}\n  template:\n    metadata: {labels: {app: web}}\n    \
         spec:\n      terminationGracePeriodSeconds: 0\n      containers:\n      - name: c\n        image: test/busybox:1\n        \
         imagePullPolicy: IfNotPresent\n        command: [sh, -c, 'test -e /data/born || hostname > /data/born; sleep 3600']\n        \
         volumeMounts: [{name: data, mountPath: /data}]\n  volumeClaimTemplates:\n  - metadata: {name: data}\n    \
         spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}\n",
    );
    cluster.wait("statefulset/web", "jsonpath={.status.readyReplicas}=2");
    cluster.kubectl("create secret generic key --from-literal=a=b").ok();
    let uids = || cluster.kubectl("get sts,pvc,secret,namespace -A -o jsonpath={.items[*].metadata.uid}").ok();
    let before = uids();
    let told = cluster.sh("stead backup all.tar.gz --volumes --data-dir data 2>&1").ok();
    assert!(told.contains("2 volumes with 1 MiB, whose pods were paused for "), "{told}");
    assert_eq!(cluster.sh("stat -c %a all.tar.gz; ls -d data/backup-* 2>/dev/null || true").ok(), "600\n");
    // What happens later is not in it.
    cluster.kubectl("delete secret key").ok();
    cluster.sh("stead restore all.tar.gz --data-dir data 2>&1").fails();
    cluster.stead("down").ok();
    cluster.sh("mv data lost; mkdir data; stead restore all.tar.gz --data-dir data 2>&1").says("has the cluster");
    // Images are not in a backup; a registry would have this one.
    cluster.sh("rm -r data/images; cp -a lost/images data/images").ok();
    cluster.start("").ok();
    cluster.wait("statefulset/web", "jsonpath={.status.readyReplicas}=2");
    assert_eq!(uids(), before);
    assert_eq!(cluster.kubectl("exec web-1 -- cat /data/born").ok(), "web-1\n");
    assert_eq!(cluster.value("secret key", "{.data.a}"), "Yg==");

    // A part of it, into the running cluster.
    cluster.kubectl("delete statefulset/web pvc/data-web-0 pvc/data-web-1 secret/key --timeout=60s").ok();
    let told = cluster.sh("stead restore all.tar.gz -n default --data-dir data 2>&1").ok();
    assert!(
        told.contains("statefulsets.apps/web created") && told.contains("configmaps/kube-root-ca.crt exists"),
        "{told}"
    );
    cluster.wait("statefulset/web", "jsonpath={.status.readyReplicas}=2");
    assert_eq!(cluster.kubectl("exec web-1 -- cat /data/born").ok(), "web-1\n");
    assert_eq!(cluster.value("secret key", "{.data.a}"), "Yg==");
    cluster.sh("stead backup small.tar --data-dir data").ok();
    // One a second, which is more than the smallest interval, by hand.
    for _ in 0..3 {
        cluster.sh("stead backup --to kept --keep 2 --data-dir data; sleep 1").ok();
    }
    assert_eq!(cluster.sh("ls kept | wc -l").ok(), "2\n");
    cluster.kubectl("delete statefulset/web pvc/data-web-0 --timeout=60s").ok();
    let told = cluster.sh("stead restore small.tar -n default -l app=web --data-dir data").fails();
    assert!(told.contains("would start empty: data-web-0"), "{told}");
    cluster.sh("head -c 3000 all.tar.gz > cut.tar.gz; stead restore cut.tar.gz --data-dir other 2>&1").fails();
    assert_eq!(cluster.sh("ls other").ok(), "");
}

#[test]
fn a_backup_restored_beside_its_cluster_gets_addresses_of_its_own() {
    let (original, copy) = (Cluster::up("backup-original"), Cluster::new("backup-copy"));
    original.kubectl("create service clusterip db --tcp 5432").ok();
    let archive = original.data().with_file_name("saved.tar");
    original.sh(&format!("stead backup {} --data-dir data", archive.display())).ok();
    copy.sh(&format!("stead restore {} --data-dir data", archive.display())).ok();
    copy.start("").ok();
    for (object, path) in [("service db", "{.spec.clusterIP}"), ("node node-0", "{.spec.podCIDR}")] {
        assert_ne!(copy.value(object, path), original.value(object, path), "{object}");
    }
}
