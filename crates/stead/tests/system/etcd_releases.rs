//! A release of etcd that does not start leaves the cluster on the one that ran before.

use crate::rack::Rack;

/// It claims the minor release after that of the installed etcd, and notes its environment.
const NEXT_RELEASE: &str = r#"minor=$(etcd --version | grep -oP 'etcd Version: 3\.\K\d+')
printf '#!/bin/sh\necho etcd Version: 3.%s.0; env > %s/environment; exit 1' $((minor + 1)) $PWD > bin/etcd
chmod +x bin/etcd"#;

#[test]
fn a_release_that_does_not_start_is_neither_kept_nor_recorded() {
    let rack = Rack::bare("etcd-releases");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "--ha")).ok();
    cluster.sh("kubectl create configmap kept && on a stead down --data-dir a && cp a/etcd/member.json before").ok();
    cluster.sh(NEXT_RELEASE).ok();
    cluster.sh("on a stead up --data-dir a && kubectl get configmap kept && cmp before a/etcd/member.json").ok();
    cluster.sh("cat environment").says("GODEBUG=multipathtcp=0");
}
