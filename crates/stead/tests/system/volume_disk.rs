//! `--volume-disk`, with a file and with a device.

use crate::cluster::Cluster;
use crate::sets::{self, files, fill};

const ON_DEVICE: &str = "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: d}, spec: {storageClassName: d, accessModes: [ReadWriteOnce],
 capacity: {storage: 1Mi}, local: {path: DEVICE},
 nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: d},
 spec: {storageClassName: d, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {volumes: [{name: d, persistentVolumeClaim: {claimName: d}}],
 containers: [{name: c, image: 'box:1', volumeMounts: [{name: d, mountPath: /d}]}]}}
";

#[track_caller]
fn refused(cluster: &Cluster, disk: &str, why: &str) {
    let said = cluster.start(&format!("--volume-disk {disk}")).fails();
    assert!(said.contains(why), "{said}");
}

#[test]
fn existing_volumes_move_into_a_file_that_grows() {
    let cluster = &sets::cluster("xfs-file", 2);
    sets::roll_out(cluster, &sets::manifest(cluster, "db", &[]));
    let written = fill(cluster, "db-0", 1);
    cluster.stead("down --keep-containers").ok();
    refused(cluster, "400Mi", "`stead down` stops them");
    cluster.stead("down").ok();
    refused(cluster, "900Ti", "no room for");
    cluster.sh("head -c 260M /dev/zero > data/nodes/node-1/volumes/large").ok();
    refused(cluster, "300Mi", "no room for the copy");
    cluster
        .sh("rm data/nodes/node-1/volumes/large && [ ! -e data/volume-disk.img -a ! -L data/nodes/node-0/volumes ]")
        .ok();

    cluster.start("--volume-disk 400Mi").ok();
    assert_eq!(files(cluster, "db-0"), written);
    cluster.kubectl("exec db-0 -- grep /data /proc/mounts").says(" xfs ");
    cluster.stead("backup --volumes all.tar").ok();
    cluster.sh("echo unsynced > data/volume-disk/node-0/last && stead down --data-dir data").ok();
    cluster.sh("! mountpoint data/volume-disk && grep -q unsynced data/volume-disk.img").ok();
    refused(cluster, "350Mi", "only grow");
    cluster.start("").ok();
    assert_eq!(files(cluster, "db-0"), written);
    cluster.stead("down --keep-containers").ok();
    cluster.start("--volume-disk 600Mi").ok();
    cluster.sh("[ $(df -m --output=size data/volume-disk | tail -1) -gt 500 ] && [ $(du -m data/volume-disk.img | cut -f1) -ge 600 ]").ok();
    cluster.stead("down").ok();
    cluster.stead("delete 2>&1").says("of claim default/data-db-0");
    cluster.eventually("[ ! -e data ] && ! losetup -a | grep $PWD");
}

#[test]
fn only_an_empty_device_is_formatted() {
    struct Detach<'a>(&'a Cluster, String);
    impl Drop for Detach<'_> {
        fn drop(&mut self) {
            self.0.sh(&format!("losetup -d {}", self.1));
        }
    }
    let cluster = &Cluster::new("xfs-device");
    let Detach(_, device) = &Detach(
        cluster,
        cluster.sh("truncate -s 400M disk && mkfs.ext4 -q disk && losetup -f --show disk").ok().trim().into(),
    );
    refused(cluster, device, "is not empty: it has ext4");
    refused(cluster, "$PWD/disk", "is no block device");
    cluster.sh(&format!("wipefs -a {device}")).ok();
    refused(cluster, device, "is not empty: it has data of an unknown kind");
    cluster.sh(&format!("truncate -s 100M disk && losetup -c {device}")).ok();
    refused(cluster, device, "has 100Mi, and XFS needs 300Mi");
    cluster.sh(&format!("truncate -s 400M disk && losetup -c {device}")).ok();
    cluster.sh(&format!("dd if=/dev/zero of={device} bs=1M count=64 conv=fsync")).ok();
    cluster.start(&format!("--volume-disk {device}")).ok();
    cluster.sh("df data/nodes/node-0/volumes").says(device);
    crate::servers::load_image(cluster, "data");
    cluster.feed("kubectl apply -f -", &ON_DEVICE.replace("DEVICE", device)).ok();
    cluster.event("own volumes or data");
    cluster.sh("stead down --data-dir data && cp -a data copy && stead delete --yes --data-dir copy").ok();
    cluster.sh(&format!("wipefs {device}")).says("xfs");
    cluster.stead("delete").ok();
    assert_eq!(cluster.sh(&format!("wipefs {device}")).ok(), "");
    cluster.sh(&format!("cmp -n 64M /dev/zero {device}")).ok();
}

#[test]
fn the_file_on_btrfs_is_overwritten_in_place() {
    let cluster = &Cluster::new("xfs-on-btrfs");
    cluster
        .sh("truncate -s 700M disk.img && mkfs.btrfs -q disk.img && mkdir -p data && mount -o loop disk.img data")
        .ok();
    let started = cluster.start("--volume-disk 300Mi");
    let attributes = cluster.sh("lsattr -l data/volume-disk.img");
    cluster.sh("stead delete --yes --data-dir data; umount --lazy data").ok();
    started.ok();
    attributes.says("No_COW");
}
