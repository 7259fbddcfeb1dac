//! The volume of a claim loses all its files while the claim stays.

use crate::cluster::Cluster;
use crate::plans::refused;
use crate::reinstallations::{follow, has_orders_and_no_problem, on_static_volumes, rotate, unprotected};
use crate::replaced_claims::advice;

fn wait_until_files_are_seen(cluster: &Cluster) {
    cluster.eventually("kubectl -n shop get pvc data-db-0 -o yaml | grep -F stead.local/seen-files:");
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
        cluster.stead("status").says("had lost all their files at");
        rotate(cluster);
        assert!(rotate(cluster).contains(&format!("{full} stays: claim shop/data-db-")));
    }
    cluster.eventually("kubectl -n shop get events | grep -F 'claim data-db-0 has lost all its files'");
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
    cluster.eventually("stead status --data-dir data | grep 'claim data-db-0 had lost all its files'");
    cluster.eventually("kubectl -n shop exec db-0 -- test ! -e /data/orders");
    assert_ne!(cluster.value("pod db-0 -n shop", "{.status.containerStatuses[0].containerID}"), id);

    cluster.stead("backup sts/db -n shop --to disk").ok();
    assert!(refused(cluster, "restore sts/db -n shop --yes").contains("claim shop/data-db-0 may be EMPTY"));
    follow(cluster, &advice(cluster, "stead restore"));
    has_orders_and_no_problem(cluster);
}

#[test]
fn the_files_of_a_disk_that_was_not_mounted_come_back() {
    let cluster = &on_static_volumes("static-unmounted");
    rotate(cluster);
    wait_until_files_are_seen(cluster);
    while_stopped(cluster, "mkdir disk && mv first second disk");
    cluster.stead("status").says("put the old files back");
    let accept = advice(cluster, "kubectl -n");
    while_stopped(cluster, "rm -r first second && mv disk/* .");
    cluster.sh(&accept).ok();
    has_orders_and_no_problem(cluster);

    // The answer was about that accident.
    rotate(cluster);
    wait_until_files_are_seen(cluster);
    while_stopped(cluster, "rm -r first second");
    advice(cluster, "kubectl -n");
}
