//! The volume of a claim loses all its files while the claim stays.

use crate::cluster::Cluster;
use crate::images;
use crate::plans::refused;
use crate::reinstallations::{follow, has_orders_and_no_problem, on_static_volumes, rotate, unprotected};
use crate::replaced_claims::advice;

/// A note from before a restore does not count, so this has the node write a new one.
fn wait_until_files_are_seen(cluster: &Cluster) {
    cluster.kubectl("-n shop annotate pvc --all stead.local/seen-files-").ok();
    cluster.eventually("kubectl -n shop get pvc -o yaml | grep -cF stead.local/seen-files: | grep -x 2");
}

/// Runs the script while the pods are stopped.
fn while_stopped(cluster: &Cluster, script: &str) {
    cluster.sh("kubectl -n shop scale sts db --replicas 0 && kubectl -n shop wait pods --all --for delete").ok();
    cluster.sh(script).ok();
    cluster.kubectl("-n shop scale sts db --replicas 2").ok();
    cluster.eventually("kubectl -n shop wait pod/db-1 --for condition=Ready");
}

#[test]
fn a_static_directory_that_is_made_anew_does_not_push_out_the_archive_with_its_data() {
    let cluster = &on_static_volumes("static-emptied");
    rotate(cluster);
    let full = cluster.sh("ls kept").ok().trim().to_owned();
    wait_until_files_are_seen(cluster);
    while_stopped(cluster, "true");
    has_orders_and_no_problem(cluster);

    // The second time, the claim has had only the files of an empty database.
    for accident in ["rm -r first second", "rm first/* second/*"] {
        wait_until_files_are_seen(cluster);
        while_stopped(cluster, accident);
        cluster.stead("status").says("had lost their files at");
        rotate(cluster);
        assert!(rotate(cluster).contains(&format!("{full} stays: claim shop/data-db-")));
    }
    cluster.eventually("kubectl -n shop get events | grep -F 'claim data-db-0 has lost its files'");
    cluster.stead("status").says(&full);
    let restore = format!("restore kept/{full} -n shop");
    assert!(cluster.stead(&restore).fails().contains("NOT restored for claim data-db-0"));

    cluster.sh("kubectl delete namespace shop && rm first/* second/*").ok();
    cluster.stead(&restore).ok();
    has_orders_and_no_problem(cluster);
}

#[test]
fn a_container_that_restarts_on_an_emptied_volume_gets_its_backup_back() {
    let cluster = &unprotected("emptied-in-pod");
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("backup sts/db -n shop --to disk").ok();
    wait_until_files_are_seen(cluster);
    let id = cluster.value("pod db-0 -n shop", "{.status.containerStatuses[0].containerID}");
    cluster.kubectl("-n shop exec db-0 -- sh -c 'rm -r /data/*; kill 1'");
    cluster.eventually("stead status --data-dir data | grep 'claim data-db-0 had lost its files'");
    cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/orders");
    assert_ne!(cluster.value("pod db-0 -n shop", "{.status.containerStatuses[0].containerID}"), id);

    cluster.stead("backup sts/db -n shop --to disk").ok();
    assert!(refused(cluster, "restore sts/db -n shop --yes").contains("claim shop/data-db-0 may be EMPTY"));
    follow(cluster, &advice(cluster, "stead restore"));
    has_orders_and_no_problem(cluster);
}

#[test]
fn a_mount_point_does_not_pass_for_its_disk_although_it_has_files() {
    let cluster = &on_static_volumes("static-unmounted");
    let unmount = "mkdir -p disk && mv first second disk && { [ ! -d below ] || mv below/* .; }";
    let mount = "mkdir -p below && mv first second below && mv disk/* .";
    // The second time, the files of the empty database are there.
    for _ in 0..2 {
        rotate(cluster);
        wait_until_files_are_seen(cluster);
        while_stopped(cluster, unmount);
        cluster.stead("status").says("put the files back");
        let accept = advice(cluster, "kubectl -n");
        while_stopped(cluster, mount);
        cluster.sh(&accept).ok();
        has_orders_and_no_problem(cluster);
    }
}

#[test]
fn no_backup_of_an_emptied_volume_passes_for_its_data() {
    let cluster = &unprotected("emptied-before-backup");
    cluster.stead("repository add disk local:$PWD/repository").ok();
    let empty = || cluster.kubectl("-n shop exec db-0 -- sh -c 'rm -r /data/*'").ok();
    for place in ["sts/db -n shop --to disk", "--to disk --keep 1", "--volumes --to ./kept --keep 1"] {
        let back_up = || {
            // Backups are named after their second.
            cluster.sh("now=$(date +%s); while [ $(date +%s) = $now ]; do sleep 0.1; done").ok();
            cluster.stead(&format!("backup {place}")).ok();
        };
        back_up();
        wait_until_files_are_seen(cluster);
        empty();
        back_up();
        cluster.stead("status").says("claim data-db-0 had lost its files");
        assert!(refused(cluster, "restore sts/db -n shop --yes").contains("claim shop/data-db-0 may be EMPTY"));
        cluster.kubectl("-n shop exec db-0 -- touch /data/new").ok();
        back_up();
        follow(cluster, &advice(cluster, "stead restore"));
        has_orders_and_no_problem(cluster);
    }

    // The undo of a restore is no backup.
    rotate(cluster);
    wait_until_files_are_seen(cluster);
    empty();
    cluster.stead("restore sts/db -n shop --yes").ok();
    has_orders_and_no_problem(cluster);
}

#[test]
fn a_recovery_knows_that_the_newest_backup_is_of_emptied_volumes() {
    let cluster = &unprotected("emptied-recovered");
    rotate(cluster);
    wait_until_files_are_seen(cluster);
    cluster.kubectl("-n shop exec db-0 -- sh -c 'rm -r /data/*'").ok();
    rotate(cluster);
    // The repository has the name of its directory, and only the empty volume.
    cluster.sh("echo RESTIC_PASSWORD=secret > keys").ok();
    cluster.stead("repository add disk local:$PWD/disk --credentials keys").ok();
    cluster.stead("backup --to disk").ok();
    assert!(cluster.stead("backup --to ./disk").fails().contains("name a repository as local:"));
    cluster.stead("delete --yes").ok();
    cluster.stead("recover --from ./kept --dry-run").says("may be EMPTY");
    let plan = cluster.stead("recover --from local:$PWD/disk --credentials keys --dry-run").says("may be EMPTY");
    cluster.sh(plan.lines().last().unwrap()).ok();
    images::load(cluster, &images::busybox("box:1"));
    cluster.wait("sts/db -n shop", "condition=RolloutComplete");
    follow(cluster, &advice(cluster, "stead restore"));
    has_orders_and_no_problem(cluster);
}

#[test]
fn a_recovered_cluster_knows_the_directories_of_its_static_volumes() {
    let cluster = &on_static_volumes("static-recovered");
    let recover = |accident: &str| {
        wait_until_files_are_seen(cluster);
        rotate(cluster);
        cluster.stead("delete --yes").ok();
        cluster.sh(accident).ok();
        cluster.stead("recover --from ./kept --yes").ok();
        images::load(cluster, &images::busybox("box:1"));
        cluster.eventually("kubectl -n shop exec db-0 -- true && kubectl -n shop exec db-1 -- true");
    };
    cluster.stead("repository add disk local:$PWD/repository").ok();
    cluster.stead("status").says("stead protect cluster --to disk");
    cluster.kubectl("delete backuprepository disk").ok();
    cluster.sh("mkdir stale && cp -a first second stale").ok();
    recover("rm -r first second");
    has_orders_and_no_problem(cluster);
    recover("rm -r first second && mv stale/* . && touch first/* second/*");
    cluster.stead("status").says("had lost their files");
}

#[test]
fn a_recovery_keeps_no_static_files_unasked_that_do_not_fit_the_backup() {
    let cluster = &on_static_volumes("static-stale");
    rotate(cluster);
    cluster.stead("backup --volumes one.tar.gz").ok();
    rotate(cluster);
    cluster.stead("delete --yes").ok();
    let plan = cluster.stead("recover --from ./one.tar.gz --dry-run").ok();
    assert!(!plan.contains("comes from backup") && !plan.contains("DAMAGE"), "{plan}");

    cluster.sh("touch -d yesterday first/* second/*").ok();
    assert!(cluster.stead("recover --from ./kept --yes").fails().contains("has an OLDER state than the backup"));
    cluster.sh("rm first/* && touch second/*").ok();
    assert!(refused(cluster, "recover --from ./kept --yes").contains("can DAMAGE the others"));
    cluster.sh("rm second/*").ok();
    cluster.stead("recover --from ./kept --yes").ok();
    images::load(cluster, &images::busybox("box:1"));
    has_orders_and_no_problem(cluster);
}

#[test]
fn a_provisioned_directory_does_not_pass_for_the_disk_that_was_mounted_over_it() {
    let cluster = &unprotected("mounted-over");
    let path = cluster.sh("dirname data/nodes/*/volumes/*/orders").ok().trim().to_owned();
    while_stopped(cluster, &format!("cp -a {path} disk && rm {path}/orders && mount --bind disk {path}"));
    rotate(cluster);
    wait_until_files_are_seen(cluster);
    while_stopped(cluster, &format!("umount {path}"));
    cluster.stead("status").says("claim data-db-0 had lost its files");
}
