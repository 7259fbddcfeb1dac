//! Three machines as network namespaces with no way out: `server` and `near` share a link, and `far` is behind a
//! router.
//!
//! `on MACHINE COMMAND` runs a command on one. Each machine that joins has its name as its data directory.

use crate::cluster::{Cluster, Outcome};
use crate::images;

const NETWORK: &str = r#"set -e
printf '#!/bin/sh\nnet=$HOME/net-$1; shift; exec nsenter --net=$net "$@"' > bin/on
printf '#!/bin/sh\nexec on server %s "$@"' $(command -v kubectl) > bin/kubectl
chmod +x bin/on bin/kubectl
for machine in router server near far; do touch net-$machine; unshare --net=net-$machine ip link set lo up; done
on router sh -c 'echo 1 > /proc/sys/net/ipv4/ip_forward'
# Otherwise a port that has left its bridge answers ARP for the router, and the cut lets packets through one way.
on router sh -c 'echo 1 > /proc/sys/net/ipv4/conf/all/arp_ignore'
for link in 1 2; do on router ip link add lan$link up type bridge; on router ip address add 192.168.$link.254/24 dev lan$link; done
plug() {
  on router ip link add $1 up master lan$2 type veth peer name eth0 netns $PWD/net-$1
  on $1 sh -c "ip address add 192.168.$2.$3/24 dev eth0 && ip link set eth0 up && ip route add default via 192.168.$2.254"
}
plug server 1 1; plug near 1 2; plug far 2 2"#;

pub struct Site {
    pub cluster: Cluster,
    join_command: String,
}

impl Site {
    pub fn without_cluster(name: &str) -> Site {
        let site = Site { cluster: Cluster::new(name), join_command: String::new() };
        site.cluster.sh(NETWORK).ok();
        site
    }

    /// All machines are nodes and have the image `box:1`.
    pub fn up(name: &str) -> Site {
        let mut site = Site::without_cluster(name);
        site.start_server();
        site.join_command =
            site.cluster.sh("on server stead token create --print-join-command --data-dir data").ok().trim().into();
        for machine in ["near", "far"] {
            site.cluster.sh(&site.join(machine)).says(&format!("stead is up: node {machine} of"));
        }
        let image = images::archive(&site.cluster.dir, &images::busybox("box:1"));
        site.cluster
            .sh(&format!("for dir in data near far; do stead image load {} --data-dir $dir; done", image.display()))
            .ok();
        site.cluster.wait("nodes --all", "condition=Ready");
        site
    }

    pub fn start_server(&self) {
        self.cluster.sh(&format!("on server stead up {}", self.cluster.flags())).ok();
    }

    /// With `STEAD_NODE_BINARY`, machines join with another release than the server's.
    pub fn join(&self, machine: &str) -> String {
        let binary = std::env::var("STEAD_NODE_BINARY").unwrap_or_else(|_| "stead".into());
        let command = self.join_command.replacen("stead", &binary, 1);
        format!("on {machine} {command} --node-name {machine} --data-dir {machine}")
    }

    pub fn delete_machines(&self) -> Outcome {
        self.cluster.sh("for machine in near far; do on $machine stead delete --data-dir $machine; done; on server stead delete --data-dir data")
    }

    /// Sends a signal to the process of a data directory.
    pub fn signal(&self, dir: &str, signal: &str) {
        self.cluster.sh(&format!("kill -{signal} $(stead status --data-dir {dir} | grep -oP 'pid \\K\\d+')")).ok();
    }

    /// Grows a set to one pod on each machine: `node-0`, `near`, `far`.
    pub fn spread(&self, mut set: serde_json::Value) {
        for (replicas, node) in (1..).zip(["node-0", "near", "far"]) {
            self.cluster.sh(&format!("kubectl cordon node-0 near far && kubectl uncordon {node}")).ok();
            set["spec"]["replicas"] = replicas.into();
            crate::sets::roll_out(&self.cluster, &set);
        }
        self.cluster.kubectl("uncordon node-0 near").ok();
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "{}",
                self.cluster
                    .sh("kubectl get nodes,pods,pvc,volumemoves,backuprepositories -o wide; kubectl events | tail -40; tail -n 20 */stead.log")
            );
        }
        self.delete_machines();
        self.cluster.sh("umount net-*");
    }
}
