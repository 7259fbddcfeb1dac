//! Classes that name a disk. Each disk is a file system of its own, so a rename from or to another disk fails.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::sets::{self, files, fill};
use crate::site::Site;
use crate::volume_identity::advice;

const CLASS: &str = "---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fast}, provisioner: stead.local/directory,
 parameters: {disk: ssd, speed: high}, volumeBindingMode: WaitForFirstConsumer, allowVolumeExpansion: true}";

pub struct Mounted<'a>(pub &'a Cluster);

impl Drop for Mounted<'_> {
    fn drop(&mut self) {
        self.0.sh("umount --lazy mnt-*");
    }
}

fn add_disk(cluster: &Cluster, machine: &str, size: &str) {
    cluster.sh(&format!("mkdir mnt-{machine} && mount -t tmpfs -o size={size} disk mnt-{machine}")).ok();
    cluster.sh(&format!("stead disk add ssd mnt-{machine} --data-dir {machine}")).says(&format!("offers {size}i"));
}

/// A volume that outlives its machine is used only if its pod has no other that has to come from the backup.
pub fn database_with_one_claim(cluster: &Cluster) -> Value {
    let mut set = database(cluster);
    set["spec"]["volumeClaimTemplates"].as_array_mut().unwrap().pop();
    set
}

/// One pod with its data on the named disk, and a second claim beside the other volumes.
fn database(cluster: &Cluster) -> Value {
    cluster.apply(CLASS);
    let mut set = sets::manifest(cluster, "db", &[]);
    set["spec"]["replicas"] = json!(1);
    set["spec"]["volumeClaimTemplates"] = json!([sets::claim("data"), sets::claim("wal")]);
    set["spec"]["volumeClaimTemplates"][0]["spec"]["storageClassName"] = json!("fast");
    // A restore into another namespace leaves out a set that shares a hostPath.
    set["spec"]["template"]["spec"]["volumes"] = json!([{"name": "log", "emptyDir": {}}]);
    set
}

#[track_caller]
fn has_data_on_disk(cluster: &Cluster, pod: &str, written: &str) {
    cluster.eventually(&format!("kubectl exec {pod} -- grep '/data tmpfs' /proc/mounts"));
    assert_eq!(files(cluster, pod), written);
}

/// Waits until the object of the volume on the named disk shows an open copy of this generation.
#[track_caller]
fn has_generation(cluster: &Cluster, generation: u64) {
    cluster.eventually(&format!(r#"kubectl get pv -o yaml | grep 'data-db-0","generation":{generation},.*"Open"'"#));
}

pub struct Frozen<'a>(pub &'a Cluster);

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.sh("fsfreeze --unfreeze mnt-data");
    }
}

#[test]
fn a_frozen_disk_holds_up_only_its_own_volumes() {
    let cluster = &sets::cluster("frozen-disk", 1);
    let _mounted = Mounted(cluster);
    cluster.sh("mkdir mnt-data && truncate -s 3G image && mkfs.ext4 -q image && mount image mnt-data").ok();
    cluster.stead("disk add ssd mnt-data").ok();
    sets::roll_out(cluster, &database_with_one_claim(cluster));
    has_generation(cluster, 1);
    cluster.kubectl("delete sts db --cascade=foreground").ok();
    let frozen = Frozen(cluster);
    cluster.sh("fsfreeze --freeze mnt-data").ok();
    // The deletion hangs with the lock of the disk, for which the next inspection waits.
    cluster.kubectl("delete pvc data-db-0").ok();
    cluster
        .eventually("kubectl annotate pv --all --overwrite at=$SECONDS && kubectl get events -A | grep 'not respond'");
    let mut other = sets::manifest(cluster, "other", &[]);
    other["spec"]["replicas"] = json!(1);
    other["spec"]["volumeClaimTemplates"] = json!([sets::claim("data")]);
    sets::roll_out(cluster, &other);
    cluster.eventually(r#"kubectl get pv -o yaml | grep 'data-other-0","generation":1,.*"Open"'"#);
    cluster.kubectl("get pv").says("on-ssd");
    drop(frozen);
    cluster.eventually("! kubectl get pv | grep on-ssd");
}

#[test]
fn every_copy_of_a_volume_stays_on_its_disk() {
    let cluster = &sets::cluster("named-disk", 2);
    let _mounted = Mounted(cluster);
    add_disk(cluster, "data", "3G");
    sets::roll_out(cluster, &database_with_one_claim(cluster));
    let written = &fill(cluster, "db-0", 1);
    cluster.sh("ls $(kubectl get pv -o jsonpath='{..hostPath.path}' | grep -o '[^ ]*-on-ssd')").says("owners");
    cluster.sh("stead checkpoint then --data-dir data && stead backup --volumes all.tar --data-dir data").ok();
    cluster.apply(
        "---\n{apiVersion: stead.local/v1, kind: SetBackup, metadata: {name: b}, spec: {statefulSet: db}}\n\
         ---\n{apiVersion: stead.local/v1, kind: SetRestore, metadata: {name: twin}, spec: {backup: b}}",
    );
    has_data_on_disk(cluster, "twin-0", written);
    cluster.sh("ls mnt-data/*/*/volumes").says("snapcontent-");
    cluster.stead("restore all.tar -n default --into-namespace other").ok();
    has_data_on_disk(cluster, "-n other db-0", written);
    cluster.stead("disk list").says("| 3Gi | 3Gi |");

    cluster.kubectl("exec db-0 -- rm -r /data/files").ok();
    cluster.stead("reset then").ok();
    has_data_on_disk(cluster, "db-0", written);
    cluster.sh("ls mnt-data/*/*/volumes | grep -c on-ssd").says("1");
    assert!(cluster.stead("disk remove ssd").fails().contains("still has data"));
    restore_whole(cluster, written);
}

fn restore_whole(cluster: &Cluster, written: &str) {
    assert!(cluster.stead("delete").fails().contains("disk ssd has volumes"));
    cluster.stead("delete --yes").ok();
    assert_eq!(cluster.sh("ls -A mnt-data").ok(), "");
    assert!(cluster.stead("restore all.tar").fails().contains("stead disk add ssd"));
    cluster.sh("touch data/disk.img").ok();
    assert!(cluster.stead("restore all.tar").fails().contains("is not empty"));
    cluster.sh("rm data/disk.img").ok();
    let restore = || {
        cluster.stead("disk add ssd mnt-data").ok();
        cluster.stead("restore all.tar").ok();
    };
    restore();
    // The system disk is lost, and the other one has later writes than the backup, but no identity to prove it.
    cluster.sh("rm -r mnt-data/*/*/volumes/.identities").ok();
    cluster.sh("echo later > $(echo mnt-data/*/*/volumes/pvc-*)/row && rm -r data").ok();
    cluster.sh("mv $(dirname mnt-data/*/*/volumes/pvc-* | xargs dirname) mnt-data/stead-volumes/other-name").ok();
    restore();
    cluster.start("").ok();
    crate::images::load(cluster, &crate::images::busybox("box:1"));
    let adopt = advice(cluster, "adopt");
    cluster.kubectl("exec db-0 -- true").fails();
    cluster.stead("recover --dry-run").says("Left to you: the pods of claim default/data-db-0 wait");
    cluster.stead(&adopt).ok();
    has_data_on_disk(cluster, "db-0", written);
    cluster.kubectl("exec db-0 -- cat /data/row").says("later");

    // The disk is one that was replaced before the backup.
    cluster
        .sh("cp -a mnt-data replaced && kubectl scale sts db --replicas 0 && kubectl wait --for delete pod/db-0")
        .ok();
    cluster.stead("restore all.tar -n default --claim data-db-0 --overwrite").ok();
    cluster.kubectl("scale sts db --replicas 1").ok();
    has_data_on_disk(cluster, "db-0", written);
    cluster.stead("backup --volumes newer.tar").ok();
    cluster.sh("stead delete --yes --data-dir data && cp -a replaced/* mnt-data").ok();
    assert!(cluster.stead("disk add ssd mnt-data").fails().contains("is not there to compare"));
    cluster.sh("rm mnt-data/stead-volumes/.disk.json && stead disk add ssd mnt-data --data-dir data").ok();
    cluster.stead("restore newer.tar 2>&1").says("may be outdated");
    cluster.sh("ls mnt-data/*/*/volumes/*-on-ssd/owners mnt-data/*/*/volumes/*.old-*/row").ok();
    cluster.sh("ls mnt-data/*/*/volumes/*-on-ssd/row").fails();

    // No cluster has started on this copy.
    cluster.sh("rm -r data && stead disk add ssd mnt-data --data-dir data").ok();
    cluster.stead("restore newer.tar 2>&1").says("may be outdated");
}

#[test]
fn a_copy_takes_the_place_of_a_disk_only_on_purpose() {
    let cluster = &sets::cluster("disk-copy", 1);
    let _mounted = Mounted(cluster);
    add_disk(cluster, "data", "2G");
    sets::roll_out(cluster, &database(cluster));
    let refuses = |command: &str, why: &str| {
        let said = cluster.stead(command).fails();
        assert!(said.contains(why), "{said}");
    };
    cluster.sh("mkdir mnt-large && mount -t tmpfs large mnt-large && cp -a mnt-data/* mnt-large").ok();
    let written = &fill(cluster, "db-0", 1);
    refuses("disk remove ssd --keep-data", "pod default/db-0 still writes");
    cluster.sh("mount -t tmpfs empty mnt-data").ok();
    cluster.eventually("stead volume list --data-dir data | grep 'disk ssd is not mounted'");
    refuses("disk add ssd mnt-large", "has a copy of disk ssd");
    cluster.stead("disk remove ssd").ok();
    cluster.eventually("stead volume list --data-dir data | grep 'has no disk ssd'");
    refuses("disk add ssd mnt-large", "pod default/db-0 still writes");

    cluster.stead("down").ok();
    refuses("disk add ssd mnt-large", "is not there to compare");
    cluster.sh("umount mnt-data").ok();
    refuses("disk add ssd mnt-large", "differs from its original");
    refuses("disk add other mnt-data", "keep that name");
    cluster.stead("disk add ssd mnt-data").ok();
    cluster.sh("rm -r mnt-large/* && cp -a mnt-data/* mnt-large").ok();
    for command in ["disk remove ssd --keep-data", "disk add ssd mnt-large", "up"] {
        cluster.stead(command).ok();
    }
    has_data_on_disk(cluster, "db-0", written);
    has_generation(cluster, 2);
    cluster.stead("backup --volumes all.tar").ok();
    for command in ["down", "disk remove ssd --keep-data", "delete"] {
        cluster.stead(command).ok();
    }
    cluster.sh("ls mnt-large/*/*/volumes/pvc-*").says("owners");
    cluster.stead("disk add ssd mnt-data").ok();
    cluster.stead("restore all.tar 2>&1").says("may be outdated");
}

#[test]
fn no_pod_starts_on_an_old_image_of_its_disk() {
    let cluster = &sets::cluster("disk-image", 1);
    let _mounted = Mounted(cluster);
    cluster.sh("mkdir mnt-data && truncate -s 3G image && mkfs.ext4 -q image && mount image mnt-data").ok();
    cluster.stead("disk add ssd mnt-data").ok();
    sets::roll_out(cluster, &database_with_one_claim(cluster));
    cluster.sh("fsfreeze --freeze mnt-data; cp image old; fsfreeze --unfreeze mnt-data").ok();
    cluster.sh("kubectl exec db-0 -- touch /data/late && stead down --data-dir data").ok();
    cluster.sh("mount old mnt-data && stead up --data-dir data").ok();
    cluster.eventually("stead status --data-dir data | grep 'has an old image of disk ssd'");
    cluster.kubectl("exec db-0 -- true").fails();
    cluster.sh("umount --lazy mnt-data").ok();
    cluster.eventually("kubectl exec db-0 -- test -e /data/late");
}

#[test]
fn a_reinstalled_node_tells_an_old_image_from_its_disk() {
    let site = Site::up("disk-reinstalled");
    let cluster = &site.cluster;
    let _mounted = Mounted(cluster);
    add_disk(cluster, "near", "1G");
    sets::roll_out(cluster, &database_with_one_claim(cluster));
    let written = &fill(cluster, "db-0", 1);
    let image = crate::images::archive(&cluster.dir, &crate::images::busybox("box:1"));
    let reinstall = |meanwhile: &str| {
        cluster.eventually("grep -f near/disk.ssd.id mnt-near/*/.stamp.json");
        for command in ["down", "disk remove ssd --keep-data", "delete"] {
            cluster.sh(&format!("on near stead {command} --data-dir near")).ok();
        }
        cluster.kubectl("delete node near").ok();
        cluster.eventually("kubectl get pv -o yaml | grep inUseUntil");
        cluster.sh(&format!("{meanwhile} && stead disk add ssd mnt-near --data-dir near")).ok();
        cluster.sh(&format!("{} && stead image load {} --data-dir near", site.join("near"), image.display())).ok();
    };
    reinstall("true");
    has_data_on_disk(cluster, "db-0", written);
    cluster.eventually("! kubectl get pv -o yaml | grep inUseUntil");

    reinstall(r#"sed -i 's/"time":"[0-9]*/"time":"2020/' mnt-near/*/.stamp.json"#);
    let adopt = advice(cluster, "adopt");
    cluster.kubectl("exec db-0 -- true").fails();
    cluster.stead(&adopt).ok();
    has_data_on_disk(cluster, "db-0", written);
}

/// Leaves an old copy of the volume in `mnt-data`, a newer one in `all.tar`, and the running cluster without its disk.
fn lose_second_disk(cluster: &Cluster) -> String {
    add_disk(cluster, "data", "3G");
    sets::roll_out(cluster, &database(cluster));
    has_generation(cluster, 1);
    cluster.sh("kubectl exec db-0 -- touch /data/old && stead down --data-dir data").ok();
    cluster.sh("mkdir mnt-next && mount -t tmpfs next mnt-next && cp -a mnt-data/* mnt-next").ok();
    for command in ["disk remove ssd --keep-data", "disk add ssd mnt-next", "up"] {
        cluster.stead(command).ok();
    }
    cluster.eventually("kubectl exec db-0 -- rm /data/old");
    has_generation(cluster, 2);
    let written = fill(cluster, "db-0", 1);
    for command in ["backup --volumes all.tar", "down", "disk remove ssd --keep-data", "up"] {
        cluster.stead(command).ok();
    }
    written
}

#[test]
fn a_machine_that_has_forgotten_its_disks_starts_no_pod_on_an_earlier_one() {
    let cluster = &sets::cluster("disk-forgotten", 1);
    let _mounted = Mounted(cluster);
    let written = &lose_second_disk(cluster);
    cluster.sh("rm data/disk.ssd.id && stead disk add ssd mnt-data --data-dir data").ok();
    cluster.eventually("stead why pvc/data-db-0 --data-dir data | grep 'has only orphans'");
    cluster.stead("recover --from all.tar --yes").ok();
    has_data_on_disk(cluster, "db-0", written);
    cluster.sh("ls mnt-data/*/*/volumes/*.old-*/old").ok();
    has_generation(cluster, 3);

    for command in ["down", "disk remove ssd --keep-data", "disk add ssd mnt-next --volumes use", "up"] {
        cluster.stead(command).ok();
    }
    has_data_on_disk(cluster, "db-0", written);
    has_generation(cluster, 4);

    // Nothing shows the age of this copy, and the time of a file does not count.
    cluster.sh("stead down --data-dir data && stead disk remove ssd --keep-data --data-dir data").ok();
    cluster.sh("cd mnt-next/*/*/volumes && rm -r .identities && touch -d tomorrow $(echo pvc-*)/doubt").ok();
    cluster.sh("stead disk add ssd mnt-next --data-dir data && stead up --data-dir data").ok();
    cluster.stead(&advice(cluster, "dismiss")).ok();
    cluster.stead("recover --from all.tar --yes").ok();
    has_data_on_disk(cluster, "db-0", written);
    cluster.sh("ls mnt-next/*/*/volumes/*.old-*/doubt && ! kubectl exec db-0 -- ls /data/doubt").ok();

    for command in ["down", "disk remove ssd --keep-data", "delete"] {
        cluster.stead(command).ok();
    }
    cluster.start("").ok();
    for command in ["checkpoint empty", "disk add ssd mnt-next", "reset empty"] {
        cluster.stead(command).ok();
    }
    cluster.sh("ls mnt-next/*/*/volumes/pvc-*").says("owners");
}

#[test]
fn an_earlier_disk_gives_way_to_a_backup() {
    let cluster = &sets::cluster("disk-earlier", 1);
    let _mounted = Mounted(cluster);
    let written = &lose_second_disk(cluster);
    assert!(cluster.stead("disk add ssd mnt-data").fails().contains("its volumes may be old"));
    cluster.stead("disk add ssd mnt-data --volumes set-aside").ok();
    cluster.eventually("stead recover --from all.tar --data-dir data | grep data-db-0");
    cluster.stead("recover --from all.tar --yes").ok();
    has_data_on_disk(cluster, "db-0", written);
    cluster.stead("volume list").says("| orphan | node-0 | default/data-db-0 |");
    cluster.stead("status").says(".old-");
    cluster.stead("volume adopt $(ls mnt-data/*/*/volumes | grep -F .old-) --claim earlier").ok();
    assert_eq!(cluster.value("pvc earlier", "{.spec.storageClassName}"), "fast");
    cluster.sh("ls mnt-data/*/*/volumes/$(kubectl get pvc earlier -o jsonpath={.spec.volumeName})/old").ok();
}

#[test]
fn a_surviving_disk_keeps_the_writes_after_a_reset() {
    let cluster = &sets::cluster("disk-reset", 1);
    let _mounted = Mounted(cluster);
    add_disk(cluster, "data", "3G");
    sets::roll_out(cluster, &database_with_one_claim(cluster));
    has_generation(cluster, 1);
    for command in ["checkpoint then", "reset then", "backup objects.tar", "backup --volumes all.tar", "reset then"] {
        cluster.stead(command).ok();
        cluster.eventually(r#"! kubectl get pv -o yaml | grep '"Restored"' && kubectl exec db-0 -- true"#);
    }
    let written = &fill(cluster, "db-0", 1);
    cluster.sh("cp -a mnt-data/*/*/volumes/.identities identities").ok();
    for archive in ["all.tar", "objects.tar"] {
        for command in ["down", "disk remove ssd --keep-data", "delete", "disk add ssd mnt-data"] {
            cluster.stead(command).ok();
        }
        cluster.sh("cp identities/* mnt-data/*/*/volumes/.identities").ok();
        cluster.stead(&format!("restore {archive}")).ok();
        cluster.start("").ok();
        has_generation(cluster, 3);
        cluster.sh("ls mnt-data/*/*/volumes/*-on-ssd/owners && ! ls -d mnt-data/*/*/volumes/*.old-*").ok();
        if archive == "all.tar" {
            crate::images::load(cluster, &crate::images::busybox("box:1"));
            has_data_on_disk(cluster, "db-0", written);
        }
    }
}

#[test]
fn pods_and_moves_go_where_the_disk_has_room() {
    let site = Site::up("disk-room");
    let cluster = &site.cluster;
    let _mounted = Mounted(cluster);
    cluster.apply(&database(cluster).to_string());
    cluster.event("3 node(s) did not have the disk of the storage class");
    add_disk(cluster, "near", "1G");
    add_disk(cluster, "far", "900M");
    sets::complete(cluster, "db");
    let written = &fill(cluster, "db-0", 1);
    cluster.event("The parameter speed of its class has no effect");
    cluster.kubectl("scale sts db --replicas 2").ok();
    cluster.event("2 node(s) did not have enough free storage");
    cluster.kubectl("scale sts db --replicas 1").ok();
    cluster.kubectl(r#"patch pvc data-db-0 -p '{"spec": {"resources": {"requests": {"storage": "2Gi"}}}}'"#).ok();
    cluster.event("disk ssd of node near has 0 unclaimed, and it needs 1Gi more");
    cluster.stead("status").says("data-db-0 cannot grow");
    for (node, why) in [("node-0", "has no disk ssd"), ("far", "has 900Mi unclaimed")] {
        let said = cluster.stead(&format!("volume move wal-db-0 --to {node}")).fails();
        assert!(said.contains(why), "{said}");
    }
    cluster
        .sh("mount -o remount,size=2G mnt-far && kubectl drain near --delete-emptydir-data && kubectl uncordon near")
        .ok();
    has_data_on_disk(cluster, "db-0", written);
    cluster.eventually("kubectl get pvc data-db-0 | grep 2Gi");
    cluster.kubectl("scale sts db --replicas 2").ok();
    sets::complete(cluster, "db");
    assert_eq!(sets::of_pods(cluster, "db", "spec.nodeName"), "far near");
    cluster.eventually("[ $(ls -A mnt-*/*/*/volumes | grep -c 'on-ssd\\|move') = 2 ]");

    // Another mount hides the disk, as if it were not mounted.
    cluster.sh("mount -t tmpfs empty mnt-far && kubectl delete pod db-0").ok();
    cluster.eventually("stead why pod/db-0 --data-dir data | grep 'disk ssd is not mounted'");
    assert_eq!(cluster.sh("ls -A mnt-far && umount mnt-far").ok(), "");
    has_data_on_disk(cluster, "db-0", written);

    // The disk outlives its machine, and is put into another.
    cluster.sh("on far stead down --data-dir far && rm far/disk.ssd && kubectl delete node far").ok();
    cluster.stead("disk add ssd mnt-far").ok();
    let volume = cluster.value("pvc data-db-0", "{.spec.volumeName}");
    cluster.stead(&format!("volume adopt {volume} --node node-0")).ok();
    cluster.eventually("stead volume list --data-dir data | grep 'data-db-0 *| node-0 .* 2Mi'");
}

#[test]
fn a_disk_that_is_nine_tenths_full_is_backed_up() {
    let cluster = &sets::cluster("nearly-full", 1);
    let _mounted = Mounted(cluster);
    cluster.sh("mkdir mnt-data; truncate -s 300M image; mkfs.ext4 -q -m 0 image && mount image mnt-data").ok();
    cluster.stead("disk add ssd mnt-data").ok();
    let mut set = database_with_one_claim(cluster);
    set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = json!("100Mi");
    // This write comes after the upload of the live files.
    set["metadata"]["annotations"]["stead.local/before-snapshot"] =
        json!("date | dd of=/data/table bs=1M seek=30 conv=notrunc");
    sets::roll_out(cluster, &set);
    cluster.kubectl("exec db-0 -- dd if=/dev/zero of=/data/table bs=1M count=60").ok();
    cluster
        .sh("sync -f mnt-data; fallocate -l $(($(df --output=avail mnt-data | tail -1) - 26000))K mnt-data/filler")
        .ok();
    cluster.stead("repository add disk local:$PWD/repository").ok();
    for what in ["sts/db", ""] {
        let said = cluster.stead(&format!("backup {what} --to disk")).says("wrote ");
        let name = said.split("wrote ").nth(1).unwrap().split(' ').next().unwrap();
        cluster.stead(&format!("backup --extract disk --backup {name} --claim default/data-db-0 --to {name}")).ok();
        cluster.sh(&format!("cmp {name}/data-db-0/table mnt-data/*/*/volumes/pvc-*/table")).ok();
    }
    cluster.eventually("! ls -d mnt-data/*/*/volumes/.thin-*");
}
