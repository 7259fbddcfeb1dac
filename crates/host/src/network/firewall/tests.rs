//! Tests with firewalls of other programs, created with `nft` and `iptables`, in separate network namespaces (as root).
//! Both programs are only used to play the other side.

use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nlink::netlink::route::Ipv4Route;
use nlink::netlink::{Connection, Route};
use stead_net::proxy::{PortId, Protocol, ServicePort};

use crate::network::tests::machine::*;
use crate::network::*;

/// A machine with two pods that answer, and an API server.
struct Scene {
    machine: Machine,
    network: Network,
}

impl Scene {
    fn new() -> Scene {
        let machine = Machine::new();
        let network = machine.network();
        serve(&machine.host, "api", 6443);
        serve(&machine.host, "other", 22);
        Scene { machine, network }
    }

    /// Runs a shell command on the machine and returns its output.
    fn sh(&self, text: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-c", text]).stdin(Stdio::null()).stderr(Stdio::piped());
        let output = self.machine.host.run(|| shell.output()).unwrap().unwrap();
        assert!(output.status.success(), "{text}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn notes(&self) -> String {
        let run_dir = self.machine.config("aaaaaa", "10.244.0.0/16", "10.96.0.0/16").run_dir;
        std::fs::read_to_string(firewall::notes(&run_dir)).unwrap_or_default()
    }

    /// Waits until the machine's ruleset contains a text, or no longer does.
    fn until(&self, text: &str, is_there: bool) -> String {
        let began = Instant::now();
        loop {
            let rules = self.sh("iptables -S");
            if rules.contains(text) == is_there {
                return rules;
            }
            assert!(began.elapsed() < Duration::from_secs(20), "{text:?} {is_there} in {rules}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

#[test]
#[ignore = "needs root"]
fn pods_are_reachable_despite_drop_policies_of_iptables() {
    let scene = Scene::new();
    let outside = scene.machine.neighbour();
    let (a_ip, a) = pod(&scene.network, "node-0", "uid-a");
    let (_, b) = pod(&scene.network, "node-1", "uid-b");
    serve(&a, "a", 80);
    serve(&outside, "outside", 80);
    let mut web = service("10.96.3.4", &[(a_ip, 80)]);
    web.node_port = Some(30080);
    scene.network.apply(stead_api::IpFamily::V4, &ruleset(&[("web", &web)])).unwrap();
    scene.network.open_firewall(6443, || {}).unwrap();
    assert_eq!(scene.sh("nft list tables"), "table ip stead-aaaaaa\n", "nothing refuses, nothing is changed");

    let node = ip("10.244.0.1");
    scene.sh("iptables -P FORWARD DROP; iptables -P INPUT DROP; iptables -P OUTPUT DROP");
    scene.until("-A OUTPUT -o saaaaaa+", true);
    assert_eq!(ask(&b, a_ip, 80).unwrap(), "a 10.244.1.2");
    assert_eq!(ask(&b, ip("10.96.3.4"), 80).unwrap(), "a 10.244.1.2");
    assert_eq!(ask(&b, ip("192.0.2.9"), 80).unwrap(), "outside 192.0.2.2");
    assert_eq!(ask(&b, node, 6443).unwrap(), "api 10.244.1.2");
    assert!(is_dropped(&b, node, 22), "what else listens on the machine stays closed");
    assert_eq!(ask(&scene.machine.host, a_ip, 80).unwrap(), "a 10.244.0.1", "as probes do");
    assert_eq!(ask(&scene.machine.host, ip("127.0.0.1"), 6443).unwrap(), "api 127.0.0.1");
    assert!(ask(&outside, ip("192.0.2.2"), 30080).is_ok(), "a node port");
    with_runtime(async {
        let outside: Connection<Route> = Connection::new_in(outside.as_fd()).unwrap();
        let pods = Ipv4Route::from_addr(ip("10.244.0.0"), 16).gateway(ip("192.0.2.2"));
        outside.add_route(pods).await.unwrap();
    });
    assert!(is_dropped(&outside, a_ip, 80), "others do not come in by a route");
    assert!(scene.notes().contains("opened for this cluster in ip filter FORWARD, ip filter INPUT, ip filter OUTPUT"));

    let listed = scene.sh("iptables -S");
    for rule in [
        "-A FORWARD -i saaaaaa+ -m comment --comment \"stead-aaaaaa from pods\" -j ACCEPT",
        "-A FORWARD -o saaaaaa+ -m conntrack --ctstate RELATED,ESTABLISHED -m comment --comment \"stead-aaaaaa answers to pods\" -j ACCEPT",
        "-A FORWARD -o saaaaaa+ -m conntrack --ctstate DNAT ! --ctorigdst 10.96.0.0/16 -m comment --comment \"stead-aaaaaa to published ports, not 10.96.0.0/16\" -j ACCEPT",
        "-A INPUT -i saaaaaa+ -p tcp -m tcp --dport 6443 -m comment --comment \"stead-aaaaaa API 6443\" -j ACCEPT",
    ] {
        assert!(listed.contains(rule), "{rule} in {listed}");
    }

    // Others reload their rules: first without ours, then with a saved ruleset that contains ours.
    scene.sh("iptables -F");
    scene.until("-A OUTPUT -o saaaaaa+", true);
    assert_eq!(ask(&b, a_ip, 80).unwrap(), "a 10.244.1.2");
    scene.sh(&format!("printf '%s' '{}' | iptables-restore", scene.sh("iptables-save")));
    assert_eq!(ask(&b, a_ip, 80).unwrap(), "a 10.244.1.2");
    assert_eq!(scene.sh("iptables -S FORWARD | grep -c 'from pods'"), "1\n");

    // After a restart with another port for the API server.
    scene.network.open_firewall(7443, || {}).unwrap();
    let listed = scene.sh("iptables -S INPUT");
    assert!(listed.contains("dport 7443") && !listed.contains("6443"), "{listed}");
    scene.sh("iptables -P FORWARD ACCEPT; iptables -P INPUT ACCEPT; iptables -P OUTPUT ACCEPT");
    scene.until("saaaaaa+", false);
    scene.sh("iptables -P FORWARD DROP");
    scene.until("saaaaaa+", true);
    scene.network.remove_all().unwrap();
    assert!(!scene.sh("nft list ruleset").contains("saaaaaa"));
    assert_eq!(scene.notes(), "");
}

#[test]
#[ignore = "needs root"]
fn service_rules_are_restored_after_a_flush_or_the_reload_of_a_saved_ruleset() {
    let scene = Scene::new();
    let (a_ip, a) = pod(&scene.network, "node-0", "uid-a");
    let (_, b) = pod(&scene.network, "node-1", "uid-b");
    serve(&a, "a", 80);
    let (early, web) = (service("10.96.3.3", &[(a_ip, 80)]), service("10.96.3.4", &[(a_ip, 80)]));
    // One rule of each kind, because `nft` has to be able to load them all.
    let mut balanced = service("10.96.3.5", &[(a_ip, 80), (a_ip, 81)]);
    (balanced.node_port, balanced.external_local) = (Some(30080), true);
    let sticky = ServicePort { affinity_seconds: Some(60), ..service("10.96.3.6", &[(a_ip, 80), (a_ip, 81)]) };
    let deserted = service("10.96.3.7", &[]);
    let all = [("early", &early), ("balanced", &balanced), ("sticky", &sticky), ("deserted", &deserted)];
    scene.network.apply(stead_api::IpFamily::V4, &ruleset(&all)).unwrap();
    ask(&b, ip("10.96.3.6"), 80).unwrap_or_default();
    let (tell, told) = std::sync::mpsc::channel();
    scene.network.open_firewall(6443, move || tell.send(()).unwrap_or_default()).unwrap();
    let saved = scene.machine.dir.join("saved");
    scene.sh(&format!("nft list ruleset > {}", saved.display()));
    let wanted = ruleset(&[("web", &web)]);
    scene.network.apply(stead_api::IpFamily::V4, &wanted).unwrap();
    assert!(told.recv_timeout(Duration::from_millis(300)).is_err(), "our own changes are no news");
    for change in ["nft flush ruleset".to_owned(), format!("nft flush ruleset; nft -f {}", saved.display())] {
        scene.sh(&change);
        told.recv_timeout(Duration::from_secs(20)).expect("it is told");
        assert!(ask_for(&b, ip("10.96.3.4"), 80, Duration::from_millis(300)).is_err(), "{change}: the Service is gone");
        scene.network.apply(stead_api::IpFamily::V4, &wanted).unwrap();
        assert_eq!(ask(&b, ip("10.96.3.4"), 80).unwrap(), "a 10.244.1.2", "{change}");
        assert!(ask_for(&b, ip("10.96.3.3"), 80, Duration::from_millis(300)).is_err(), "{change}: nor an older one");
    }
}

/// Like firewalld: no drop policy, but chains that reject at the end, and one rule for specific traffic.
const ZONES: &str = "
table inet firewalld {
  chain public {
    ct state invalid drop
    reject with icmpx admin-prohibited
  }
  chain zones {
    iifname lo goto public
    goto public
  }
  chain known {
    ip saddr 198.51.100.1 return
    tcp dport 22 accept
  }
  chain forward {
    type filter hook forward priority 10; policy accept;
    ct state established,related accept
    ip daddr 192.0.2.9 tcp dport 25 drop
    jump zones
    reject with icmpx admin-prohibited
  }
  chain input {
    type filter hook input priority 10; policy accept;
    ct state established,related accept
    jump known
    counter log drop
  }
}";

#[test]
#[ignore = "needs root"]
fn rules_for_specific_traffic_take_precedence_over_those_of_the_cluster() {
    let scene = Scene::new();
    let outside = scene.machine.neighbour();
    for port in [25, 80] {
        serve(&outside, "outside", port);
    }
    let (a_ip, a) = pod(&scene.network, "node-0", "uid-a");
    let (_, b) = pod(&scene.network, "node-1", "uid-b");
    serve(&a, "a", 80);
    scene.sh(&format!("nft '{ZONES}'"));
    assert_eq!(ask(&b, a_ip, 80), Err(ErrorKind::HostUnreachable), "it refuses");
    scene.network.open_firewall(6443, || {}).unwrap();
    assert_eq!(ask(&b, a_ip, 80).unwrap(), "a 10.244.1.2");
    assert_eq!(ask(&b, ip("10.244.0.1"), 6443).unwrap(), "api 10.244.1.2");
    assert!(is_dropped(&b, ip("192.0.2.9"), 25), "what somebody forbade stays forbidden");
    assert_eq!(ask(&b, ip("192.0.2.9"), 80).unwrap(), "outside 192.0.2.2");
    let forward = scene.sh("nft list chain inet firewalld forward");
    let place = |text: &str| forward.find(text).unwrap_or_else(|| panic!("{text} in {forward}"));
    assert!(place("dport 25") < place("from pods") && place("to published ports") < place("jump zones"));
    scene.network.remove_all().unwrap();
    assert!(!scene.sh("nft list ruleset").contains("aaaaaa"));
}

/// A Service with the node ports 30080 and 30081, and a neighbour that routes everything through the machine.
struct Published {
    scene: Scene,
    outside: nlink::netlink::namespace::Netns,
    rules: stead_net::proxy::Ruleset,
}

impl Published {
    fn new() -> Published {
        let scene = Scene::new();
        let outside = scene.machine.neighbour();
        with_runtime(async {
            let outside: Connection<Route> = Connection::new_in(outside.as_fd()).unwrap();
            outside.add_route(Ipv4Route::from_addr(ip("10.0.0.0"), 8).gateway(ip("192.0.2.2"))).await.unwrap();
        });
        let (address, pod) = pod(&scene.network, "node-0", "uid-a");
        serve(&pod, "a", 80);
        let at = |cluster_ip, port| ServicePort { node_port: Some(port), ..service(cluster_ip, &[(address, 80)]) };
        let rules = ruleset(&[("one", &at("10.96.3.4", 30080)), ("two", &at("10.96.3.5", 30081))]);
        Published { scene, outside, rules }
    }

    /// What the neighbour reaches after a change to the firewall.
    fn open_after(&self, change: &str) -> String {
        self.scene.sh(change);
        self.scene.network.open_firewall(6443, || {}).unwrap();
        self.scene.network.apply(stead_api::IpFamily::V4, &self.rules).unwrap();
        assert_eq!(self.scene.network.firewall_state().unwrap().error, None, "{change}");
        let is_open = |address, port| {
            let connect =
                || std::net::TcpStream::connect_timeout(&(ip(address), port).into(), Duration::from_millis(300));
            self.outside.run(connect).unwrap().is_ok()
        };
        let targets = [("30080", "192.0.2.2", 30080), ("30081", "192.0.2.2", 30081), ("ClusterIP", "10.96.3.4", 80)];
        let open = targets.into_iter().filter(|(_, address, port)| is_open(address, *port));
        open.map(|(name, ..)| name).collect::<Vec<_>>().join(" ")
    }
}

#[test]
#[ignore = "needs root"]
fn denials_of_iptables_hold_for_published_ports() {
    let published = Published::new();
    assert_eq!(published.open_after("true"), "30080 30081 ClusterIP");
    assert_eq!(published.open_after("iptables -P INPUT DROP; iptables -P FORWARD DROP"), "30080 30081");
    assert!(published.scene.notes().contains("30080/TCP, 30081/TCP"));
    for (rule, open) in [
        ("INPUT -p tcp --dport 30080 -j REJECT", "30081"),
        ("INPUT -p udp --dport 30080 -j DROP", "30080 30081"),
        ("INPUT -p tcp -m multiport --dports 22,30081:30090 -j DROP", "30080"),
        ("INPUT -s 192.0.2.0/24 -j DROP", ""),
        ("INPUT ! -s 192.0.2.9 -j DROP", "30080 30081"),
        ("INPUT -p tcp --syn -j REJECT", "30080 30081"),
        ("FORWARD -s 192.0.2.9 -j DROP", ""),
    ] {
        assert_eq!(published.open_after(&format!("iptables -A {rule}")), open, "{rule}");
        published.scene.sh(&format!("iptables -D {rule}"));
    }
}

#[test]
#[ignore = "needs root"]
fn denials_of_nftables_hold_for_published_ports() {
    let published = Published::new();
    let many: String = (0..3000).map(|n| format!("172.16.{}.{}/30, ", n / 16, n % 16 * 16)).collect();
    for (rules, open) in [
        ("ct state vmap { invalid : drop, new : jump closed }", "30080 30081"),
        ("tcp dport { 22, 30000-30080 } counter log reject", "30081"),
        ("tcp dport vmap { 30080 : accept, 30081 : jump closed }", "30080"),
        ("ip saddr . tcp dport { 192.0.2.0/24 . 30080 } drop", "30081"),
        ("tcp dport 30080 meter rates { ip saddr limit rate 9/second } accept; tcp dport > 30000 drop", "30080"),
        ("tcp dport 30080 meta mark set 7; meta mark 7 drop", "30081"),
        ("tcp dport 30080 limit name wide accept; tcp dport > 30000 drop", "30080"),
        ("tcp dport 30080 quota name spent drop", "30081"),
        ("tcp dport 30080 quota over 1 bytes used 1 bytes drop", "30081"),
        ("quota name tcp dport map { 30081 : spent } drop", "30080"),
        ("iifname wire jump { ip saddr 192.0.2.8 return; drop; }", ""),
        ("ip saddr 192.0.2.9 tcp dport 30081 accept; ip saddr @banned drop", "30081"),
    ] {
        let change = format!(
            "nft flush ruleset; echo 'table inet own {{
               set banned {{ type ipv4_addr; flags interval, timeout; elements = {{ {many} 192.0.2.8/29 timeout 1h }}; }}
               limit wide {{ rate 1000/second; }}
               quota spent {{ over 1 bytes used 1 bytes; }}
               chain closed {{ drop; }}
               chain incoming {{ type filter hook input priority 0; policy drop; {rules}; }}
               chain routed {{ type filter hook forward priority 0; policy drop; }}
             }}' | nft -f -"
        );
        assert_eq!(published.open_after(&change), open, "{rules}");
    }
    assert_eq!(
        published.open_after("{ echo flush ruleset; nft list ruleset; } | nft -f -"),
        "30081",
        "a saved ruleset"
    );
    assert_eq!(published.open_after("nft flush set inet own banned"), "30080 30081");
    let behind_jump = "nft 'insert rule inet own closed ip saddr 192.0.2.9 drop; add rule inet own routed jump closed'";
    assert_eq!(published.open_after(behind_jump), "");
    assert_eq!(published.open_after("nft insert rule inet own routed ct status dnat accept"), "30080 30081");
    let allowed = "nft insert rule inet own routed ip saddr 192.0.2.9 accept";
    assert_eq!(published.open_after(allowed), "30080 30081 ClusterIP");
    published.scene.network.remove_all().unwrap();
    assert!(!published.scene.sh("nft list ruleset").contains("aaaaaa"));
}

#[test]
#[ignore = "needs root"]
fn a_port_of_the_proxy_is_opened_by_the_number_that_clients_use() {
    let mut published = Published::new();
    serve(&published.scene.machine.host, "gateway", 41234);
    published.rules.ports.clear();
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        let id = PortId { namespace: String::new(), service: "gateway".into(), port: "30080".into(), protocol };
        let redirect = ServicePort { protocol, port: 30080, ..service("192.0.2.2", &[(ip("10.244.0.1"), 41234)]) };
        published.rules.ports.insert(id, redirect.into());
    }
    assert_eq!(published.open_after("iptables -P INPUT DROP"), "");
    assert!(!published.scene.notes().contains("30080"));
    assert_eq!(published.open_after("iptables -A INPUT -s 192.0.2.8 -p tcp --dport 30080 -j ACCEPT"), "");
    assert_eq!(published.open_after("iptables -A INPUT -s 192.0.2.9 -p tcp --dport 30080 -j ACCEPT"), "30080");
    assert!(is_dropped(&published.outside, ip("10.244.0.1"), 41234));
    let like_firewalld = "nft 'flush ruleset; table inet own { chain incoming { \
        type filter hook input priority 0; policy drop; ct status dnat accept; }; }'";
    assert_eq!(published.open_after(like_firewalld), "30080");
    assert!(published.scene.notes().contains("30080/TCP"));
}

#[test]
#[ignore = "needs root"]
fn a_sender_that_a_rule_has_banned_is_denied() {
    let published = Published::new();
    let trap = "nft 'table inet own { set banned { type ipv4_addr; flags dynamic, timeout; timeout 10m; }; \
        chain incoming { type filter hook input priority 0; ip saddr @banned drop; tcp dport 23 add @banned { ip saddr }; }; }'";
    assert_eq!(published.open_after(trap), "30080 30081 ClusterIP");
    assert_eq!(ask(&published.outside, ip("192.0.2.2"), 23), Err(ErrorKind::ConnectionRefused));
    published.scene.sh(
        "timeout 20 sh -c 'until nft list table inet stead-aaaaaa-denials | grep -q 192.0.2.9; do sleep 0.1; done'",
    );
    assert!(is_dropped(&published.outside, ip("192.0.2.2"), 30080));
}
