//! A disk that hangs is reported, holds up only the work that needs it, and that work resumes with the disk.

use serde_json::json;

use crate::cluster::Cluster;
use crate::named_disks::{Frozen, Mounted, database_with_one_claim};
use crate::sets;
use crate::silence::within;

/// The process that serves a FUSE disk. While it is stopped, reads hang too.
struct Stopped<'a>(&'a Cluster);

impl Stopped<'_> {
    fn send(&self, signal: &str) {
        self.0.sh(&format!("pkill -{signal} -fx \"bindfs $PWD/files $PWD/mnt-data\"")).ok();
    }
}

impl Drop for Stopped<'_> {
    fn drop(&mut self) {
        self.send("CONT");
    }
}

fn start_other_set(cluster: &Cluster) {
    let mut other = sets::manifest(cluster, "other", &[]);
    other["spec"]["replicas"] = json!(1);
    sets::roll_out(cluster, &other);
}

#[test]
fn a_cluster_starts_beside_a_disk_that_hangs() {
    let cluster = &sets::cluster("hung-start", 1);
    let _mounted = Mounted(cluster);
    cluster.sh("mkdir files mnt-data && bindfs $PWD/files $PWD/mnt-data").ok();
    cluster.stead("disk add ssd mnt-data").ok();
    sets::roll_out(cluster, &database_with_one_claim(cluster));
    cluster.kubectl("exec db-0 -- touch /data/row").ok();
    cluster.stead("down").ok();
    let stopped = Stopped(cluster);
    stopped.send("STOP");
    cluster.start("").ok();
    start_other_set(cluster);
    drop(stopped);
    cluster.eventually("kubectl exec db-0 -- ls /data/row");
}

/// A server whose store is on the disk. It has to end before that is unmounted.
struct OnDisk<'a>(&'a Cluster);

impl Drop for OnDisk<'_> {
    fn drop(&mut self) {
        self.0.sh("stead delete --yes --data-dir mnt-data/store");
    }
}

#[test]
fn a_write_to_a_frozen_store_times_out() {
    let cluster = &Cluster::new("hung-store");
    let _mounted = Mounted(cluster);
    cluster.sh("mkdir mnt-data && truncate -s 1G image && mkfs.ext4 -q image && mount image mnt-data").ok();
    let _server = OnDisk(cluster);
    cluster.sh("stead up --no-node --api-port 0 --data-dir mnt-data/store && kubectl create configmap before").ok();
    let frozen = Frozen(cluster);
    cluster.sh("fsfreeze --freeze mnt-data").ok();
    assert!(cluster.kubectl("create configmap during").fails().contains("did not complete within requested timeout"));
    cluster.kubectl("get configmap before").ok();
    drop(frozen);
    cluster.kubectl("create configmap after").ok();
}

#[test]
#[ignore = "waits ten minutes for the deadlines"]
fn mounts_clones_and_downloads_have_deadlines() {
    let cluster = &sets::cluster("hung-work", 1);
    let _mounted = Mounted(cluster);
    cluster.sh("mkdir mnt-data && truncate -s 4G image && mkfs.ext4 -q image && mount image mnt-data").ok();
    cluster.stead("disk add ssd mnt-data").ok();
    sets::roll_out(cluster, &database_with_one_claim(cluster));
    cluster.kubectl("exec db-0 -- dd if=/dev/urandom of=/data/rows bs=1M count=300").ok();
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("backup sts/db --to disk").ok();

    let extract = "stead backup --extract disk --claim default/data-db-0 --data-dir data --to";
    let frozen = Frozen(cluster);
    let mut download = cluster.shell_within("900", &format!("{extract} mnt-data/found > said 2>&1")).spawn().unwrap();
    cluster.sh("until find mnt-data/found.* -name rows | grep .; do :; done; fsfreeze --freeze mnt-data").ok();
    let snapshot = json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot", "metadata": {"name": "now"},
        "spec": {"source": {"persistentVolumeClaimName": "data-db-0"}}});
    cluster.apply(&snapshot.to_string());
    let mut set = sets::manifest(cluster, "mounting", &[]);
    set["spec"]["replicas"] = json!(1);
    set["spec"]["template"]["spec"]["volumes"][0]["hostPath"] =
        json!({"path": cluster.dir.join("mnt-data/new"), "type": "DirectoryOrCreate"});
    cluster.apply(&set.to_string());

    within(cluster, 200, "the mount", "kubectl get events | grep 'FailedMount.*mounting-0.*does not respond'");
    start_other_set(cluster);
    cluster.sh(&format!("{extract} elsewhere")).ok();
    within(cluster, 600, "the clone", "kubectl get events | grep 'ProvisioningFailed.*now.*does not respond'");
    within(cluster, 200, "the download", "grep 'repository .*mnt-data/found.* does not respond' said");

    drop(frozen);
    assert!(!download.wait().unwrap().success());
    sets::complete(cluster, "mounting");
    cluster.wait("volumesnapshot/now", "jsonpath={.status.readyToUse}=true");
}
