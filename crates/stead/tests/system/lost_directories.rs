//! The data directory is lost, and the backups are both in a repository and in archives.

use crate::cluster::Cluster;
use crate::images;
use crate::reinstallations::{follow, has_orders_and_no_problem, rotate, unprotected};
use crate::replaced_claims::{advice, install};

fn add_repository(cluster: &Cluster) {
    cluster.sh("echo RESTIC_PASSWORD=secret > keys").ok();
    cluster.stead("repository add disk local:$PWD/repository --credentials keys").ok();
}

fn write(cluster: &Cluster, file: &str) {
    cluster.eventually(&format!("kubectl -n shop exec db-0 -- touch /data/{file}"));
}

fn restore_has(cluster: &Cluster, file: &str) {
    cluster.kubectl("delete namespace shop").ok();
    let said = cluster.stead("restore ns/shop --yes").ok();
    cluster.wait("sts/db -n shop", "condition=RolloutComplete");
    assert_eq!(cluster.kubectl(&format!("-n shop exec db-0 -- test -e /data/{file}")).code, 0, "{said}");
}

#[test]
fn a_recovered_cluster_takes_its_archives_although_only_its_predecessor_has_used_the_repository() {
    let cluster = &unprotected("recovered-archives");
    add_repository(cluster);
    cluster.stead("backup --to disk").ok();
    write(cluster, "archived");
    rotate(cluster);
    cluster.stead("delete --yes").ok();
    cluster.stead("recover --from ./kept --yes").ok();
    images::load(cluster, &images::busybox("box:1"));
    restore_has(cluster, "archived");
    write(cluster, "later");
    assert!(!rotate(cluster).contains("NEWER"));
    restore_has(cluster, "later");
}

#[test]
fn a_plan_names_the_newer_archive_that_the_cluster_was_restored_from() {
    let cluster = &unprotected("restored-by-hand");
    add_repository(cluster);
    cluster.stead("backup --to disk").ok();
    cluster.stead("backup --volumes one.tar.gz").ok();
    let names_it = || cluster.stead("restore sts/db -n shop --dry-run").says("one.tar.gz` takes a NEWER backup");
    names_it();
    cluster.stead("delete --yes").ok();
    cluster.stead("restore one.tar.gz").ok();
    cluster.stead("up").ok();
    names_it();
}

#[test]
fn a_cluster_that_is_set_up_anew_is_told_of_the_backups_of_the_old_one() {
    let cluster = &unprotected("set-up-anew");
    add_repository(cluster);
    rotate(cluster);
    write(cluster, "last");
    cluster.stead("backup --to disk").ok();
    cluster.stead("delete --yes").ok();
    cluster.stead("up").ok();
    images::load(cluster, &images::busybox("box:1"));
    install(cluster);
    add_repository(cluster);
    cluster.stead("backup --to disk").ok();
    cluster.stead("restore sts/db -n shop --dry-run").says("has started EMPTY after the last backup of cluster");

    rotate(cluster);
    cluster.eventually("stead status --data-dir data | grep -e '--from disk --cluster'");
    follow(cluster, &advice(cluster, "stead restore"));
    has_orders_and_no_problem(cluster);
    cluster.kubectl("-n shop exec db-0 -- test -e /data/last").ok();
}

#[test]
fn a_backup_while_the_cluster_is_down_does_not_hide_the_repository() {
    let cluster = &Cluster::up("down-backup");
    add_repository(cluster);
    cluster.stead("down").ok();
    assert!(cluster.stead("backup --to disk").fails().contains("no cluster runs"));
    assert!(!cluster.dir.join("disk").exists());
}

#[test]
fn a_recovery_takes_the_newest_backup_whichever_place_it_is_given() {
    let cluster = &unprotected("recovered-twice");
    let recover_has = |from: &str, file: &str| {
        cluster.stead("delete --yes").ok();
        let said = cluster.stead(&format!("recover --from {from} --yes")).ok();
        images::load(cluster, &images::busybox("box:1"));
        write(cluster, "running");
        assert_eq!(cluster.kubectl(&format!("-n shop exec db-0 -- test -e /data/{file}")).code, 0, "{said}");
        cluster.eventually("kubectl -n shop exec db-1 -- true");
    };
    add_repository(cluster);
    rotate(cluster);
    cluster.stead("backup --to disk").ok();
    write(cluster, "archived");
    rotate(cluster);
    recover_has("local:$PWD/repository --credentials keys", "archived");
    write(cluster, "of-successor");
    cluster.stead("backup sts/db -n shop --to disk").ok();
    recover_has("./kept", "of-successor");
}

#[test]
fn an_archive_that_a_recovery_has_not_known_stays_and_is_named() {
    for (name, backup) in [("unknown-archive", "backup"), ("unknown-archive-rebuilt", "backup sts/db -n shop")] {
        let cluster = &unprotected(name);
        add_repository(cluster);
        cluster.stead(&format!("{backup} --to disk")).ok();
        write(cluster, "archived");
        rotate(cluster);
        let newer = cluster.sh("ls kept").ok().trim().to_owned();
        cluster.stead("delete --yes").ok();
        cluster.stead("recover --from local:$PWD/repository --credentials keys --yes").ok();
        images::load(cluster, &images::busybox("box:1"));
        write(cluster, "running");
        cluster.kubectl("-n shop exec db-0 -- test ! -e /data/archived").ok();

        rotate(cluster);
        let said = rotate(cluster);
        assert!(said.contains(&format!("{newer} stays: it is NEWER than")), "{said}");
        follow(cluster, &said.split('`').nth(1).unwrap().replace("NAMESPACE", "shop"));
        cluster.eventually("kubectl -n shop exec db-0 -- test -e /data/archived");
    }
}
