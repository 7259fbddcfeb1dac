//! What other distributions and containers have in place of this machine's files and rights.

use crate::cluster::Cluster;
use crate::place::Place;

#[test]
fn the_static_binary_loads_no_module_for_names() {
    let place = Place::new("name-modules");
    let script = r#"set -e
        echo 'int raise(int); __attribute__((constructor)) void loaded(void) { raise(9); }' | cc -shared -fPIC -o libnss_other.so.2 -xc -
        echo 'hosts: other files' > order; echo '127.0.0.1 registry.test' > hosts
        unshare --mount sh -c 'mount --bind order /etc/nsswitch.conf && mount --bind hosts /etc/hosts &&
            LD_LIBRARY_PATH=$PWD no_proxy=registry.test stead image pull --data-dir one registry.test/web:1'"#;
    place.up("one", 6443, "--no-node").ok();
    let pull = place.sh(script);
    assert!(pull.code == 1 && pull.err.contains("refused"), "{pull}");
}

#[test]
fn authorities_are_found_where_distributions_keep_them() {
    let place = Place::new("authorities");
    place.up("one", 6443, "--no-node").ok();
    // The API stands in for a registry: only a client that trusts it gets an answer.
    let pull = |file: &str| {
        place.sh(&format!(
            "unshare --mount env -u SSL_CERT_FILE -u SSL_CERT_DIR sh -c 'mount -t tmpfs etc /etc && \
             install -D one/pki/ca.crt {file} && echo 127.0.0.1 kubernetes > /etc/hosts && \
             no_proxy=kubernetes stead image pull --data-dir one kubernetes:6443/web:1'"
        ))
    };
    assert!(pull("/etc/elsewhere.pem").fails().contains("install the package ca-certificates"));
    let as_on_debian = pull("/etc/ssl/certs/ca-certificates.crt").fails();
    assert!(!as_on_debian.contains("certificate"), "{as_on_debian}");
    assert_eq!(pull("/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem").fails(), as_on_debian);
    assert_eq!(pull("/etc/pki/tls/certs/0a1b2c3d.0").fails(), as_on_debian);
}

#[test]
fn the_example_is_simulated_where_containers_cannot_run() {
    let cluster = Cluster::new("simulated");
    let as_in_docker = format!("setpriv --bounding-set -sys_admin,-net_admin stead try {}", cluster.flags());
    let first = cluster.sh(&as_in_docker);
    assert!(first.err.contains("root lacks CAP_SYS_ADMIN and CAP_NET_ADMIN"), "{first}");
    assert!(!first.says("Three simulated pods are ready").contains("All three are ready"));
    cluster.stead("down").ok();
    cluster.sh(&as_in_docker).says("SIMULATED nodes");
    cluster.stead("delete").ok();
    cluster.sh(&format!("stead try --no-node {}", cluster.flags())).says("Three simulated pods are ready");
}

#[test]
fn a_cluster_that_exists_gets_no_simulated_nodes() {
    let cluster = Cluster::new("not-simulated");
    cluster.start("--no-node").ok();
    cluster.stead("down").ok();
    assert!(cluster.sh(&format!("stead try --no-node {}", cluster.flags())).fails().contains("has no node"));
    assert_eq!(cluster.kubectl("get nodes,statefulsets -o name").ok(), "");
}
