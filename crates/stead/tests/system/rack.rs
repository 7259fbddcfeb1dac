//! Machines as network namespaces on one link with no way out, each with a member of etcd and a server.
//!
//! `on MACHINE COMMAND` runs a command on one, and `via MACHINE ARGUMENTS` is kubectl there. Plain `kubectl` asks the
//! server that [`Rack::ask`] has named. A machine's data directory and its node have the machine's name. etcd asks for
//! client certificates.

use std::process::Child;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::cluster::Cluster;

pub const SERVERS: [&str; 3] = ["a", "b", "c"];

const SETUP: &str = r#"set -e
printf '#!/bin/sh\nnet=$HOME/net-$1; shift; exec nsenter --net=$net "$@"' > bin/on
printf '#!/bin/sh\nm=$1; shift; exec on $m %s --kubeconfig $HOME/$m/kubeconfig --cache-dir $HOME/cache "$@"' $(command -v kubectl) > bin/via
printf '#!/bin/sh\nexec via $(cat $HOME/asked) "$@"' > bin/kubectl
chmod +x bin/on bin/via bin/kubectl
for machine in switch a b c d; do touch net-$machine; unshare --net=net-$machine ip link set lo up; done
on switch ip link add lan up type bridge
number=0
for machine in a b c d; do
  number=$((number + 1))
  on switch ip link add to-$machine up master lan type veth peer name eth0 netns $PWD/net-$machine
  on $machine sh -c "ip address add 192.168.1.$number/24 dev eth0 && ip link set eth0 up && ip route add default via 192.168.1.254"
done
new="openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
$new -subj /CN=etcd-ca -keyout ca.key -out ca.crt
for name in etcd stead; do
  $new -subj /CN=$name -keyout $name.key -out $name.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE \
    -addext subjectAltName=IP:192.168.1.1,IP:192.168.1.2,IP:192.168.1.3
done"#;

pub struct Rack {
    pub cluster: Cluster,
    /// The machines with a member of etcd, and their processes.
    members: &'static [&'static str],
    processes: Mutex<Vec<Child>>,
}

pub fn address(machine: &str) -> String {
    format!("192.168.1.{}", machine.as_bytes()[0] - b'a' + 1)
}

impl Rack {
    /// Machines on which nothing runs.
    pub fn bare(name: &str) -> Rack {
        let rack = Rack { cluster: Cluster::new(name), members: &[], processes: Mutex::default() };
        rack.cluster.sh(SETUP).ok();
        rack.ask("a");
        rack
    }

    /// Runs the command that `stead up --ha` has printed on another machine.
    pub fn join(&self, machine: &str, invitation: &str) -> String {
        let command = invitation.lines().last().unwrap_or_default();
        self.cluster.sh(&format!("on {machine} {command} --node-name {machine} --data-dir {machine}")).ok()
    }

    /// Cuts a machine off, and kills its server and its member of etcd.
    pub fn power_off(&self, machine: &str) {
        self.cluster.sh(&format!("pid=$(stead status --data-dir {machine} | grep -oP 'pid \\K\\d+') && on switch ip link set to-{machine} nomaster && kill -9 $pid")).ok();
    }

    /// The server that has a floating address, once exactly one has.
    pub fn holder(&self, address: &str) -> &'static str {
        self.cluster.eventually(&format!("[ $(for m in a b c; do on $m ip address | grep -qF {address}/32 && echo $m; done | tee holder | wc -l) = 1 ]"));
        let holder = self.cluster.sh("cat holder").ok();
        SERVERS.into_iter().find(|machine| *machine == holder.trim()).expect("it is one of them")
    }

    /// Starts etcd with this many members and more flags, and no server.
    pub fn new(name: &str, members: usize, flags: &str) -> Rack {
        let mut rack = Rack::bare(name);
        rack.members = &SERVERS[..members];
        rack.start_etcd(flags);
        rack.cluster.eventually(&rack.etcdctl("endpoint health"));
        rack
    }

    /// Starts the members, after killing those that run.
    ///
    /// etcd 3.4 needs `--pre-vote`, or a member that was cut off deposes the leader when it comes back.
    pub fn start_etcd(&self, flags: &str) {
        self.kill_etcd();
        let (cluster, machines) = (&self.cluster, self.members);
        let peers: Vec<String> =
            machines.iter().map(|machine| format!("{machine}=http://{}:2380", address(machine))).collect();
        let start = |machine: &&str| {
            let (own, peers, dir) = (address(machine), peers.join(","), cluster.dir.display());
            let command = format!(
                "exec nsenter --net=net-{machine} etcd --name {machine} --data-dir {dir}/etcd-{machine} --initial-cluster {peers} \
                 --pre-vote --listen-peer-urls http://{own}:2380 --initial-advertise-peer-urls http://{own}:2380 \
                 --listen-client-urls https://{own}:2379 --advertise-client-urls https://{own}:2379 \
                 --cert-file etcd.crt --key-file etcd.key --client-cert-auth --trusted-ca-file ca.crt {flags} 2> etcd-{machine}.log"
            );
            std::process::Command::new("sh")
                .args(["-c", &command])
                .current_dir(&cluster.dir)
                .spawn()
                .expect("sh starts")
        };
        self.processes.lock().unwrap().extend(machines.iter().map(start));
    }

    pub fn kill_etcd(&self) {
        self.processes
            .lock()
            .unwrap()
            .drain(..)
            .for_each(|mut member| drop(member.kill().and_then(|()| member.wait())));
    }

    fn endpoints(&self) -> String {
        let urls: Vec<String> =
            self.members.iter().map(|machine| format!("https://{}:2379", address(machine))).collect();
        urls.join(",")
    }

    pub fn etcd_flags(&self) -> String {
        format!("--etcd {} --etcd-cafile ca.crt --etcd-certfile stead.crt --etcd-keyfile stead.key", self.endpoints())
    }

    pub fn etcdctl(&self, words: &str) -> String {
        format!("on d etcdctl --endpoints {} --cacert ca.crt --cert etcd.crt --key etcd.key {words}", self.endpoints())
    }

    /// `stead up` on a machine, with the flags that keep this test apart from others.
    pub fn up(&self, machine: &str, flags: &str) -> String {
        let n = self.cluster.network;
        format!(
            "on {machine} stead up --data-dir {machine} --service-cidr 10.{n}.0.0/17 --pod-cidr 10.{n}.128.0/17 \
             --eviction-hard nodefs.available\\<10Mi {flags}"
        )
    }

    /// Starts three servers at the same moment, on an empty etcd. They have nodes unless the flags say otherwise.
    pub fn start_servers(&self, flags: &str) {
        let start = |machine: &str| {
            let name = if flags.contains("--no-node") { String::new() } else { format!("--node-name {machine}") };
            self.cluster.sh(&self.up(machine, &format!("{} {name} {flags}", self.etcd_flags()))).says("stead is up");
        };
        std::thread::scope(|scope| SERVERS.iter().for_each(|machine| drop(scope.spawn(|| start(machine)))));
    }

    pub fn ask(&self, machine: &str) {
        std::fs::write(self.cluster.dir.join("asked"), machine).expect("the test's directory is writable");
    }

    /// The machine that leads, as another one sees it.
    pub fn leader(&self, seen_by: &str) -> &'static str {
        self.cluster.eventually(&format!("stead status --data-dir {seen_by} | grep -q ': leads'"));
        let status = self.cluster.sh(&format!("stead status --data-dir {seen_by}")).ok();
        let leads = |machine: &&str| status.contains(&format!("{}:6443: leads", address(machine)));
        SERVERS.into_iter().find(leads).unwrap_or_else(|| self.leader(seen_by))
    }

    /// Cuts a machine off after its member has become the leader of etcd. Returns the time until another server
    /// acknowledges a write.
    pub fn lose(&self, machine: &str, other: &str) -> Duration {
        let member = self.etcdctl(&format!("member list | grep ', {machine},' | cut -d, -f1"));
        self.cluster.eventually(&self.etcdctl(&format!("move-leader $({member})")));
        let write = format!(
            "curl -sf --unix-socket {other}/run/api.sock http://stead/api/v1/namespaces/default/configmaps \
             -H 'Content-Type: application/json' -d '{{\"metadata\": {{\"generateName\": \"after-\"}}}}'"
        );
        let begun = Instant::now();
        self.connect(machine, false);
        self.cluster.eventually(&write);
        begun.elapsed()
    }

    /// Cuts a machine off, with its member of etcd, or connects it again. Its own link stays up, as when a switch
    /// fails.
    pub fn connect(&self, machine: &str, is_connected: bool) {
        let port = if is_connected { "master lan" } else { "nomaster" };
        self.cluster.sh(&format!("on switch ip link set to-{machine} {port}")).ok();
        if is_connected {
            // An address lookup whose last ARP request was lost would still fail, and new connections with it.
            self.cluster
                .sh("for machine in a b c d; do on $machine ip neighbour flush dev eth0 nud incomplete; done")
                .ok();
        }
    }
}

impl Drop for Rack {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "{}",
                self.cluster.sh(
                    "kubectl get nodes,pods -o wide --request-timeout 5s; tail -n 25 ?/stead.log; tail -n 5 etcd-?.log ?/etcd/etcd.log; for m in a b c d; do stead status --data-dir $m; done"
                )
            );
        }
        self.cluster.sh("for m in a b c d; do on switch ip link set to-$m master lan; done; for m in d c b a; do on $m stead down --grace-period 1 --data-dir $m; on $m stead delete --data-dir $m; done");
        self.kill_etcd();
        self.cluster.sh("umount net-*");
    }
}
