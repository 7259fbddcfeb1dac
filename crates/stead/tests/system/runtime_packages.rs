//! The distribution's containerd, runc and CNI plugins.

use crate::cluster::Cluster;

/// Returns their root. The packages are not installed, because that would remove a developer's Docker.
pub fn unpack(scratch: &Cluster) -> &'static str {
    let runtime = concat!(env!("CARGO_TARGET_TMPDIR"), "/containerd");
    let script = format!(
        "set -e; mkdir -p {runtime}; cd {runtime}; exec 9> lock; flock 9; [ ! -e done ] || exit 0
        download() {{ apt-get download containerd runc containernetworking-plugins; }}
        download || {{ apt-get update; download; }}
        for package in *.deb; do dpkg -x $package .; done; touch done"
    );
    scratch.sh(&script).ok();
    runtime
}
