//! Tests with firewalls of other programs, created with `nft` and `iptables`, in separate network namespaces (as root).
//! Both programs are only used to play the other side.

use std::io::ErrorKind;
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nlink::netlink::route::Ipv4Route;
use nlink::netlink::{Connection, Route};
use stead_net::proxy::ServicePort;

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
        "-A FORWARD -o saaaaaa+ -m conntrack --ctstate DNAT -m comment --comment \"stead-aaaaaa to published ports\" -j ACCEPT",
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
