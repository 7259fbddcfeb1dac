//! The data directory is lost, and the backups are both in a repository and in archives.

use crate::cluster::Cluster;
use crate::reinstallations::{follow, has_orders_and_no_problem, rotate, unprotected};
use crate::replaced_claims::{advice, install};
use crate::{images, sets};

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
    rotate(cluster);
    restore_has(cluster, "later");
}
