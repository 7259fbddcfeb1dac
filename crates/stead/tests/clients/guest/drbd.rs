//! The PostgreSQL of the example `survivor` on the class `replicated`, with the real DRBD.
//!
//! DRBD has its sockets in the kernel's first network namespace, so each replica needs a machine. Three are emulated on
//! a bridge, in a network namespace that also has the server and the client. The client's ticks show each acknowledged
//! write that is lost.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use super::{Guest, QEMU};
use crate::cluster::{Cluster, repository};
use crate::processor::Processor;
use crate::{images, install};

const MACHINES: [&str; 3] = ["m1", "m2", "m3"];
const PATIENCE: Duration = Duration::from_secs(300);
const NETWORK: &str = r#"set -e
printf '#!/bin/sh\nexec nsenter --net=$HOME/net "$@"' > bin/lan
printf '#!/bin/sh\nexec lan %s "$@"' $(command -v kubectl) > bin/kubectl
chmod +x bin/lan bin/kubectl; touch net; unshare --net=net ip link set lo up
lan sh -ec 'ip link add lan up address 02:00:00:00:00:01 type bridge; ip address add 192.168.1.100/24 dev lan; ip route add default via 192.168.1.254'
# Otherwise a port that has left the bridge answers ARP for the server, and the cut lets packets through one way.
lan sysctl -q net.ipv4.conf.all.arp_ignore=1
for m in m1 m2 m3; do lan sh -ec "ip tuntap add $m mode tap; ip link set $m up master lan"; truncate -s 3G $m.disk; mkfs.ext4 -q $m.disk; done"#;

struct Lan {
    guests: BTreeMap<String, Guest>,
    cluster: Cluster,
    begin: Instant,
}

impl Lan {
    fn boot(cluster: &Cluster, name: &str, then: &str) -> (String, Guest) {
        let (dir, number, mut qemu) = (cluster.dir.display(), &name[1..], Command::new("nsenter"));
        qemu.args([
            &format!("--net={dir}/net"),
            QEMU,
            "-drive",
            &format!("file={dir}/{name}.disk,format=raw,if=virtio"),
            "-nic",
        ]);
        qemu.arg(format!(
            "tap,ifname={name},script=no,downscript=no,model=virtio-net-pci,mac=52:54:00:00:00:0{number}"
        ));
        let guest = Guest::start(Cluster::new(&format!("drbd-{name}")), qemu, None, "");
        let script = format!(
            "set -e; hostname {name}; nft delete table ip host; ip address flush eth0; ip address add 192.168.1.{number}/24 dev eth0
            ip route add default via 192.168.1.254; modprobe virtio_blk; mkdir data; mount /dev/vda data; {then}"
        );
        guest.sh(&script).ok();
        (name.into(), guest)
    }

    #[track_caller]
    fn until(&self, command: &str) {
        let begin = Instant::now();
        while self.cluster.sh(command).code != 0 {
            assert!(begin.elapsed() < PATIENCE, "{command}");
            std::thread::sleep(Duration::from_secs(2));
        }
        println!("{:.0?}: {command}", self.begin.elapsed());
    }

    /// Waits for a state of the claim, and returns its primary, its peer and the third machine.
    #[track_caller]
    fn reaches(&self, state: &str) -> [String; 3] {
        self.until(&format!("stead status --data-dir data | grep 'data-orders-0 {state}' > state"));
        let mut names = MACHINES.map(str::to_owned);
        let line = self.cluster.sh("cat state").ok();
        names.sort_by_key(|name| line.find(&format!("on {name}")).unwrap_or(usize::MAX));
        names
    }

    #[track_caller]
    fn has_all_writes_on(&self, node: &str) {
        self.until(&format!("kubectl get pod orders-0 -o wide | grep '1/1 *Running .* {node} '"));
        let count = self.cluster.kubectl("exec orders-0 -- sh /scripts/count.sh").ok();
        assert!(count.starts_with("1000 orders, ") && count.ends_with(" 0 lost\n"), "{count}");
        print!("{count}");
    }

    #[track_caller]
    fn writes_through_only_on(&self, peer: &str, primary: &str) {
        let attributes = "lsattr -l data/nodes/*/volumes/.replicas/*/data";
        self.guests[peer].sh(attributes).says("Synchronous_Updates");
        self.guests[primary].eventually(&format!("{attributes} | grep -v Synchronous_Updates"));
    }

    fn connect(&self, name: &str, is_connected: bool) {
        self.cluster
            .sh(&format!("lan ip link set {name} {}", if is_connected { "master lan" } else { "nomaster" }))
            .ok();
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.cluster.sh("kubectl get nodes,pods -o wide; kubectl get pv -o yaml | grep -A3 replicas; kubectl events | tail -40"));
        }
        self.guests.clear();
        self.cluster.sh("lan stead delete --data-dir data; umount net");
    }
}

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn a_replicated_database_loses_no_write() {
    let (_processor, mut lan) =
        (Processor::take(), Lan { guests: BTreeMap::new(), cluster: Cluster::new("drbd"), begin: Instant::now() });
    let (cluster, image) = (&lan.cluster, images::archive(&lan.cluster.dir, &images::postgres("postgres:15")));
    let load = format!("stead image load {} --data-dir data", image.display());
    cluster.sh(&format!("{NETWORK}\nlan stead up {}; {load}; kubectl cordon node-0", cluster.flags())).ok();
    let join = format!(
        "{} --data-dir data; {load}; sync",
        cluster.sh("lan stead token create --print-join-command --data-dir data").ok().trim()
    );
    lan.guests = std::thread::scope(|scope| {
        MACHINES.map(|name| scope.spawn(|| Lan::boot(cluster, name, &join))).map(|one| one.join().unwrap())
    })
    .into();
    let manifest = fs::read_to_string(repository().join("examples/survivor/survivor.yaml")).unwrap();
    cluster.apply(
        &manifest
            .replace("standard", "replicated")
            .replace("stead.local/fence", "unused")
            .replace("sleep 0.2", "sleep 0.5"),
    );

    lan.until(r#"kubectl get --raw /-/safety | grep '"syncs":{"default/data-orders-0":[0-9]'"#);
    let [first, second, third] = &lan.reaches("InSync");
    cluster.stead("status").says("orders survives a restart, a drain, a lost machine");
    lan.until("kubectl exec orders-0 -- psql -qc 'create table orders as select generate_series(1, 1000)'");
    lan.has_all_writes_on(first);
    cluster.kubectl(r#"patch pvc data-orders-0 -p '{"spec": {"resources": {"requests": {"storage": "300Mi"}}}}'"#).ok();
    lan.until("[ $(kubectl exec orders-0 -- df -m /data | awk 'END {print $2}') -gt 240 ]");

    lan.writes_through_only_on(second, first);

    // The primary writes on without its peer, also under another host name.
    lan.guests[first].sh("hostname renamed").ok();
    lan.connect(second, false);
    lan.reaches("Degraded");
    cluster.stead("status").says("does not survive a lost machine");
    lan.has_all_writes_on(first);
    lan.connect(second, true);
    lan.reaches("InSync");

    lan.guests[first].sh(&format!("hostname {first}")).ok();
    cluster.kubectl(&format!("drain {first}")).ok();
    lan.has_all_writes_on(second);
    cluster.kubectl(&format!("uncordon {first}")).ok();
    lan.reaches("InSync");
    lan.writes_through_only_on(first, second);

    // The primary is cut off, stays frozen, and returns as the peer.
    lan.connect(second, false);
    lan.has_all_writes_on(first);
    lan.guests[second].sh("grep 'ro:Primary/Unknown .* s-' /proc/drbd").ok();
    lan.connect(second, true);
    lan.reaches("InSync");

    // The primary loses power, and boots again.
    lan.guests.remove(first);
    lan.has_all_writes_on(second);
    lan.guests.extend([Lan::boot(cluster, first, "stead up --data-dir data")]);
    lan.reaches("InSync");

    // A lost replica is rebuilt, and serves.
    lan.guests.remove(first);
    cluster.kubectl(&format!("delete node {first}")).ok();
    lan.reaches(&format!("InSync.* {third}"));
    cluster.kubectl(&format!("drain {second}")).ok();
    lan.has_all_writes_on(third);

    cluster.apply(
        "---\n{apiVersion: stead.local/v1, kind: SetBackup, metadata: {name: b}, spec: {statefulSet: orders}}\n---\n\
         {apiVersion: stead.local/v1, kind: SetRestore, metadata: {name: copy}, spec: {backup: b}}",
    );
    // Each of the three copies takes minutes on a busy machine.
    lan.until("kubectl get pvc data-copy-0 | grep Bound");
    lan.until("kubectl get pod copy-0 | grep Running");
    lan.until("kubectl exec copy-0 -- psql -Atc 'select count(*) from orders' | grep -x 1000");
    cluster.kubectl("delete sts,setbackups,pvc --all --wait=false").ok();
    lan.until("! kubectl get pv | grep pvc-");
    for guest in lan.guests.values() {
        assert_eq!(
            guest.eventually("! { find data/nodes/*/volumes -name .identities -prune -o -type f -print; losetup -a; grep cs: /proc/drbd; } | grep ."),
            ""
        );
    }
}

/// Checks the kernel's part without Stead, and prints what it costs.
#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn a_peer_that_writes_through_has_each_commit_on_its_disk() {
    let guest = Guest::boot("write-through");
    let report = guest.sh(&format!("bash {}", install::sources("guest").join("write_through.sh").display())).ok();
    print!("{report}");
    assert!(report.contains("+S: the peer's disk has 5 of 5 commits"));
    assert!(!report.contains("-S: the peer's disk has 5"), "the disk has no cache");
}
