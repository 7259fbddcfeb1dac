//! Machines probe the paths of their pods, mend what is Stead's own, and name the rest.

use crate::cluster::{Cluster, Outcome};
use crate::rack::Rack;

/// The server `a` with the pod `db`, whose Service has the node port 30432. `b` can join, and `c` is a neighbour that
/// routes the cluster's ranges through `a`.
pub fn rack(name: &str) -> Rack {
    let rack = Rack::bare(name);
    rack.cluster.sh("on c ip route add 10.0.0.0/8 via 192.168.1.1").ok();
    rack.cluster.sh(&rack.up("a", "")).ok();
    start_pod(&rack.cluster, "db", "node-0");
    rack.cluster.kubectl("create service nodeport db --tcp 8080 --node-port 30432").ok();
    rack
}

fn start_pod(cluster: &Cluster, name: &str, node: &str) {
    let spec = format!(r#"{{"spec": {{"nodeName": "{node}"}}}}"#);
    cluster
        .kubectl(&format!(
            "run {name} -l app={name} --image stead.local/demo:1 --overrides '{spec}' -- counter --dir /tmp"
        ))
        .ok();
    cluster.wait(&format!("pod/{name}"), "condition=Ready");
}

/// Joins `b`, and starts the pod `client` there.
pub fn join(cluster: &Cluster) -> Outcome {
    let joined =
        cluster.sh("on b $(on a stead token create --print-join-command --data-dir a) --node-name b --data-dir b");
    assert_eq!(joined.code, 0, "{joined}");
    start_pod(cluster, "client", "b");
    joined
}

#[track_caller]
pub fn works(cluster: &Cluster, client: &str) {
    cluster.eventually(&format!("kubectl exec {client} -- timeout 3 /stead demo get http://db:8080/healthz"));
    cluster.eventually("stead status --check --data-dir a");
}

/// The fault that `stead doctor` finds on `a`, and that `stead status` then has too.
#[track_caller]
pub fn fault(cluster: &Cluster) -> String {
    let doctor = cluster.sh("on a stead doctor --data-dir a");
    let fault = doctor.out.lines().find_map(|line| line.strip_prefix("fault     paths of pods: "));
    let fault = fault.unwrap_or_else(|| panic!("{doctor}")).to_owned();
    let status = cluster.sh("stead status --check --data-dir a");
    assert!(doctor.code == 1 && status.code == 1 && status.out.contains(&fault), "{status}");
    fault
}

/// The last command that a message quotes.
pub fn remedy(message: &str) -> &str {
    message.rsplit('`').nth(1).unwrap_or_else(|| panic!("no command in {message}"))
}

#[test]
fn what_other_programs_remove_is_put_back_and_a_vpn_is_named() {
    let rack = rack("paths-own");
    let cluster = &rack.cluster;
    let routes = || cluster.sh("on a ip route show root 10.0.0.0/8").ok();
    let before = routes();
    for damage in [
        "sysctl net.ipv4.ip_forward=0",
        "ip route flush root 10.0.0.0/8",
        "ip link set st-$(jq -r .id a/cluster.json) down",
        "ip link delete s$(jq -r .id a/cluster.json)probe",
        "nft flush table ip stead-$(jq -r .id a/cluster.json)",
    ] {
        cluster.sh(&format!("on a {damage}; on a stead doctor --data-dir a | grep paths")).says("ok paths of pods");
        works(cluster, "db");
        assert_eq!(routes().replace("linkdown ", ""), before.replace("linkdown ", ""), "{damage}");
    }
    let vpn = "ip link add vpn up type bridge; ip route add default dev vpn table 52; ip rule add pref 99 lookup 52";
    cluster.feed("on a sh -e", vpn).ok();
    let fault = fault(cluster);
    assert!(fault.contains("sends the cluster's addresses to vpn"), "{fault}");
    assert!(cluster.sh("stead why service/db --data-dir a").err.contains(&fault));
    cluster.feed("on a sh", remedy(&fault)).ok();
    works(cluster, "db");
}

/// The shape of Docker's rules, with its bridge but without containers.
const DOCKER: &str = "iptables -P FORWARD DROP
for chain in DOCKER DOCKER-USER DOCKER-FORWARD; do iptables -N $chain; done
iptables -A FORWARD -j DOCKER-USER
iptables -A FORWARD -j DOCKER-FORWARD
iptables -A DOCKER-USER -j RETURN
iptables -A DOCKER-FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
iptables -A DOCKER-FORWARD -o docker0 -j DOCKER
iptables -A DOCKER-FORWARD -i docker0 -j ACCEPT
iptables -A DOCKER ! -i docker0 -o docker0 -j DROP";

#[test]
fn machines_take_the_way_that_works() {
    let rack = rack("paths-docker");
    let cluster = &rack.cluster;
    let way = || cluster.sh("stead status --data-dir a | grep ^machine");
    // Connections from `b` still pass, so only a probe of both directions lets `join` see it.
    cluster.feed("on b sh -e", DOCKER).ok();
    assert!(!join(cluster).err.contains("probe"));
    way().says("VXLAN");
    works(cluster, "client");
    cluster.sh("on b stead down --keep-containers --data-dir b && on b stead up --data-dir b").ok();
    way().says("VXLAN");

    cluster.sh("on b iptables -P FORWARD ACCEPT && on a iptables -A INPUT -p udp --dport 8472 -j DROP").ok();
    works(cluster, "client");
    way().says("direct");
}

#[test]
fn lost_packets_are_a_problem_and_change_no_route() {
    let rack = rack("paths-lost");
    let cluster = &rack.cluster;
    join(cluster);
    // With netfilter, a bridge would fragment what a real switch drops.
    cluster.sh("on switch sysctl -e net.bridge.bridge-nf-call-iptables=0; on switch ip link set to-b mtu 1400").ok();
    assert!(fault(cluster).contains("those of full size are lost"));
    cluster.sh("on a ip link set eth0 mtu 1400 && on b ip link set eth0 mtu 1400").ok();
    works(cluster, "client");

    cluster.sh("on b stead down --keep-containers --data-dir b").ok();
    assert!(fault(cluster).contains("those of b do not pass"));
    let client = cluster.value("pod/client", "{.status.podIP}");
    cluster.kubectl(&format!("exec db -- /stead demo get http://{client}:8080/healthz")).ok();
    cluster.sh("on b stead up --data-dir b").ok();
    works(cluster, "client");
    cluster.eventually("! on a ip link show type vxlan | grep .");
    cluster.sh("stead status --data-dir a | grep ^machine").says("direct");
}

#[test]
fn a_server_behind_closed_ports_does_not_count_as_a_spare() {
    let rack = Rack::bare("paths-ports");
    let cluster = &rack.cluster;
    let invitation = cluster.sh(&rack.up("a", "--ha --node-name a")).ok();
    rack.join("b", &invitation);
    cluster.sh("on c iptables -A INPUT -i eth0 -p tcp -m multiport --dports 6443,12379 -j DROP").ok();
    let joined = rack.join("c", &invitation);
    assert!(joined.contains("until the network is mended"), "{joined}");
    assert!(fault(cluster).contains("a cannot connect to TCP 6443,12379 of c"));
    cluster.sh("stead status --data-dir c | grep ^problem").says("TCP 6443,12379 of c");
    cluster.sh("on c iptables -F").ok();
    cluster.eventually("stead status --check --data-dir a && stead status --check --data-dir c");
}
