//! The distribution's own ufw and firewalld. They are unpacked over the files of a mount namespace, because installing
//! them could lock a developer out.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use crate::cluster::Cluster;
use crate::paths::{fault, join, rack, remedy, works};

/// Runs as process 1, so that the daemons end with its input.
const MACHINE: &str = r#"set -e
# Copies of other tests' mounts would keep their disks busy.
cut -d ' ' -f 2 /proc/mounts | grep '/stead[-/]' | sort -r | xargs -r umount --lazy --quiet || true
for top in usr etc; do
    mkdir work-$top
    mount -t overlay -o lowerdir=/$top,upperdir=tree/$top,workdir=work-$top overlay /$top
done
for top in run var/log; do mount -t tmpfs tmpfs /$top; done
eval "$1" >&2
read -r pid _ < /proc/self/stat; echo "$pid"
cat > /dev/null"#;

const UNPACK: &str = r#"set -e
mkdir -p tree/usr/{lib,bin,sbin} && ln -s usr/lib usr/bin usr/sbin tree
download() { apt-get download $1 $(apt-get install --simulate --no-install-recommends $1 | awk '/^Inst/ {print $2}'); }
download $1 || { apt-get update; download $1; }
for package in *.deb; do dpkg-deb --fsys-tarfile $package | tar -xC tree --keep-directory-symlink; done"#;

/// The firewall of the machine `a`.
struct Firewall<'a> {
    cluster: &'a Cluster,
    machine: Child,
    pid: String,
}

impl<'a> Firewall<'a> {
    fn start(cluster: &'a Cluster, package: &str, start: &str) -> Firewall<'a> {
        cluster.feed(&format!("cat > unpack.sh; bash unpack.sh {package}"), UNPACK).ok();
        std::fs::write(cluster.dir.join("machine.sh"), MACHINE).unwrap();
        let command = format!("on a unshare --mount --pid --kill-child sh machine.sh '{start}' 2> machine.log");
        let mut machine =
            cluster.shell_within("900", &command).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let pid = BufReader::new(machine.stdout.take().unwrap()).lines().map_while(Result::ok).next();
        let firewall = Firewall { cluster, machine, pid: pid.unwrap_or_default() };
        assert!(!firewall.pid.is_empty(), "{}", cluster.sh("cat machine.log"));
        firewall
    }

    #[track_caller]
    fn run(&self, script: &str) {
        self.cluster.feed(&format!("nsenter -t {} --mount --net --pid sh -e", self.pid), script).ok();
    }

    /// Waits until the neighbour reaches exactly these.
    #[track_caller]
    fn lets_in(&self, expected: &str) {
        let service = self.cluster.value("service/db", "{.spec.clusterIP}");
        let pod = self.cluster.value("pod/db", "{.status.podIP}");
        self.cluster.eventually(&format!(
            r#"try() {{ on c curl -sfm 1 -o /dev/null $2/healthz && echo $1; }}
            open=$(try NodePort 192.168.1.1:30432 & try ClusterIP {service}:8080 & try pod {pod}:8080)
            echo $open; [ "$open" = "{expected}" ]"#
        ));
    }
}

impl Drop for Firewall<'_> {
    fn drop(&mut self) {
        // This closes its input.
        let _ = self.machine.wait();
    }
}

#[test]
fn ufw_keeps_its_word() {
    let rack = rack("ufw");
    let cluster = &rack.cluster;
    let ufw = Firewall::start(cluster, "ufw", "cp /usr/share/ufw/ufw.conf /usr/share/ufw/iptables/*.rules /etc/ufw");
    ufw.run("ufw logging off; ufw allow 6443/tcp; ufw --force enable");
    works(cluster, "db");
    ufw.lets_in("NodePort");
    cluster.sh("stead status --data-dir a | grep ^firewall").says("30432/TCP");
    for rule in ["deny 30432", "reject from 192.168.1.3", "deny in on eth0"] {
        ufw.run(&format!("ufw {rule}"));
        ufw.lets_in("");
        ufw.run(&format!("ufw delete {rule}"));
        ufw.lets_in("NodePort");
    }
    ufw.run("ufw deny 30000:32767/tcp; ufw reload");
    ufw.lets_in("");
    ufw.run("ufw prepend allow from 192.168.1.3 to any port 30432");
    ufw.lets_in("NodePort");

    let joined = join(cluster);
    assert!(joined.err.contains("open UDP 8472"), "{joined}");
    cluster.eventually("stead status --data-dir a | grep '^problem.*b to pods of the server'");
    ufw.run("ufw allow from 192.168.1.2 to any port 8472 proto udp");
    works(cluster, "client");
    ufw.lets_in("NodePort");
}

#[test]
fn firewalld_keeps_its_word() {
    let rack = rack("firewalld");
    let cluster = &rack.cluster;
    let start = r#"mkdir /run/dbus; dbus-daemon --session --address unix:path=/run/dbus/system_bus_socket --fork
        sed -i "s/^IPv6_rpfilter=.*/IPv6_rpfilter=no/" /etc/firewalld/firewalld.conf
        firewalld --nofork --log-target console &
        timeout 90 sh -c "until firewall-cmd --state; do sleep 0.2; done""#;
    let firewalld = Firewall::start(cluster, "firewalld", start);
    // From 2.2 on, only firewalld can change its table.
    if cluster.sh("on a nft list table inet firewalld").ok().contains("flags owner") {
        firewalld.run(remedy(&fault(cluster)));
    }
    works(cluster, "db");
    firewalld.lets_in("NodePort");
    for rule in ["rich-rule 'rule port port=30432 protocol=tcp reject'", "source 192.168.1.3 --zone drop"] {
        firewalld.run(&format!("firewall-cmd --add-{rule}"));
        firewalld.lets_in("");
        firewalld.run(&format!("firewall-cmd --remove-{rule}"));
        firewalld.lets_in("NodePort");
    }
}

#[test]
fn a_start_names_a_firewall_that_it_cannot_open() {
    let rack = crate::rack::Rack::bare("owned-firewall");
    let table =
        "add table inet firewalld { flags owner; chain on { type filter hook forward priority 0; policy drop; }; }";
    let wait = "until on a nft list tables | grep -q firewalld; do sleep 0.1; done";
    let up = rack.cluster.sh(&format!("{{ echo '{table}'; {wait}; {} >&2; }} | on a nft -i", rack.up("a", "")));
    assert!(up.err.contains("no answer from the cluster's DNS") && up.err.contains("--zone=trusted"), "{up}");
}
