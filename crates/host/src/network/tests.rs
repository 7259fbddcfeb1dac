//! Tests the network with a real kernel. Every test uses its own network namespaces, so tests run in parallel and leave
//! nothing on the machine. They need root.

pub mod machine;
mod sctp;
mod traffic;

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use imbl::OrdSet;
use nlink::AddressFamily;
use nlink::netlink::namespace::{self, Netns};
use nlink::netlink::route::Ipv4Route;
use nlink::netlink::rule::RuleBuilder;
use nlink::netlink::{Connection, Nftables, Route};
use stead_api::IpFamily::V4;
use stead_net::policy::{Allowance, GroupId, Member, Peer, PortRange};
use stead_net::proxy::{Guard, Protocol, Ruleset};

use self::machine::*;
use super::*;

#[test]
#[ignore = "needs root"]
fn a_pod_keeps_its_address_until_it_is_removed_even_after_a_restart() {
    let machine = Machine::new();
    let network = machine.network();
    let first = network.ensure_pod("node-0", "uid-a", None).unwrap();
    assert_eq!(first.ip, ip("10.244.0.2"));
    assert!(namespace::is_namespace_path(&first.netns));
    let other_node = network.ensure_pod("node-1", "uid-b", Some(ip("10.244.1.77"))).unwrap();
    assert_eq!(other_node.ip, ip("10.244.1.77"));
    assert_eq!(network.ensure_pod("node-0", "uid-a", None).unwrap(), first);

    drop(network);
    let network = machine.network();
    assert_eq!(network.ensure_pod("node-0", "uid-a", None).unwrap(), first);
    let known = vec![("uid-a".to_owned(), Some(first.ip)), ("uid-b".to_owned(), Some(other_node.ip))];
    assert_eq!(network.observe().unwrap(), known);

    network.remove_pod("uid-a").unwrap();
    network.remove_pod("uid-a").unwrap();
    assert!(!first.netns.exists());
    assert_eq!(network.observe().unwrap(), known[1..]);
    let next = network.ensure_pod("node-0", "uid-c", None).unwrap();
    assert_eq!(next.ip, ip("10.244.0.3"), "a freed address is not used again at once");
}

#[test]
#[ignore = "needs root"]
fn an_incomplete_pod_network_is_completed_after_a_crash() {
    let machine = Machine::new();
    let network = machine.network();
    let made = network.ensure_pod("node-0", "uid-a", None).unwrap();
    // After a reboot a plain file is left where the namespace was pinned, and an interface may be missing.
    std::fs::write(machine.dir.join("aaaaaa/netns/uid-b"), "").unwrap();
    with_runtime(async {
        let host: Connection<Route> = Connection::new_in(machine.host.as_fd()).unwrap();
        for link in host.get_links().await.unwrap() {
            if link.alias().is_some() {
                host.del_link(link.ifindex()).await.unwrap();
            }
        }
    });
    let lost = vec![("uid-a".to_owned(), None), ("uid-b".to_owned(), None)];
    assert_eq!(network.observe().unwrap(), lost);
    assert_eq!(network.ensure_pod("node-0", "uid-a", None).unwrap(), made);
    let (_, b) = pod(&network, "node-0", "uid-b");
    serve(&Netns::from_path(&made.netns).unwrap(), "a", 80);
    assert_eq!(ask(&b, made.ip, 80).unwrap(), "a 10.244.0.3");
}

#[test]
#[ignore = "needs root"]
fn pods_and_host_reach_each_other_and_the_outside_sees_the_machines_address() {
    let machine = Machine::new();
    let outside = machine.neighbour();
    let network = machine.network();
    let (a_ip, a) = pod(&network, "node-0", "uid-a");
    let (b_ip, b) = pod(&network, "node-1", "uid-b");
    serve(&a, "a", 80);
    serve(&b, "b", 80);
    serve(&machine.host, "host", 6443);
    serve(&outside, "outside", 80);
    assert_eq!(ask(&a, b_ip, 80).unwrap(), "b 10.244.0.2");
    assert_eq!(ask(&b, a_ip, 80).unwrap(), "a 10.244.1.2");
    assert_eq!(ask(&a, a_ip, 80).unwrap(), "a 10.244.0.2");
    assert_eq!(ask(&machine.host, a_ip, 80).unwrap(), "a 10.244.0.1", "the node's address");
    assert_eq!(ask(&machine.host, b_ip, 80).unwrap(), "b 10.244.1.1", "that of the pod's node");
    assert_eq!(ask(&a, ip("10.244.0.1"), 6443).unwrap(), "host 10.244.0.2");
    assert_eq!(ask(&a, ip("192.0.2.9"), 80).unwrap(), "outside 192.0.2.2");
    let mtu = with_runtime(async {
        let inside: Connection<Route> = Connection::new_in(a.as_fd()).unwrap();
        inside.get_link_by_name("eth0").await.unwrap().unwrap().mtu()
    });
    assert_eq!(mtu, Some(1400), "that of the way out");
    let nobody = ask(&a, ip("10.244.0.200"), 80);
    assert!(matches!(nobody, Err(ErrorKind::HostUnreachable)), "{nobody:?}");
}

#[test]
#[ignore = "needs root"]
fn n_01_a_cluster_ip_is_reachable_from_pods_and_host_and_balances_over_endpoints() {
    let machine = Machine::new();
    let network = machine.network();
    let (a_ip, a) = pod(&network, "node-0", "uid-a");
    let (b_ip, b) = pod(&network, "node-1", "uid-b");
    let (_, client) = pod(&network, "node-0", "uid-c");
    serve(&a, "a", 8080);
    serve(&b, "b", 8080);
    let web = service("10.96.3.4", &[(a_ip, 8080), (b_ip, 8080)]);
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    let vip = ip("10.96.3.4");
    for from in [&client, &machine.host, &a] {
        assert_eq!(answers(from, vip, 80), ["a", "b"]);
    }
    assert_eq!(ask(&client, vip, 81), Err(ErrorKind::ConnectionRefused), "no such port");
    assert_eq!(ask(&client, ip("10.96.9.9"), 80), Err(ErrorKind::ConnectionRefused), "no such Service");
    assert_eq!(ask(&machine.host, ip("10.96.9.9"), 80), Err(ErrorKind::ConnectionRefused));

    let only_a = service("10.96.3.4", &[(a_ip, 8080)]);
    network.apply(V4, &ruleset(&[("web", &only_a)])).unwrap();
    assert_eq!(answers(&client, vip, 80), ["a"]);
    assert_eq!(ask(&client, vip, 80).unwrap(), "a 10.244.0.3", "the client's address is kept");
    assert_eq!(ask(&a, vip, 80).unwrap(), "a 10.244.0.1", "to itself: by way of the node");
    assert_eq!(ask(&machine.host, vip, 80).unwrap(), "a 10.244.0.1");

    network.apply(V4, &ruleset(&[("web", &service("10.96.3.4", &[]))])).unwrap();
    assert_eq!(ask(&client, vip, 80), Err(ErrorKind::ConnectionRefused), "no endpoints");
    network.apply(V4, &Ruleset::default()).unwrap();
    assert_eq!(ask(&client, vip, 80), Err(ErrorKind::ConnectionRefused));
}

#[test]
#[ignore = "needs root"]
fn n_05_n_22_a_node_port_answers_on_every_address_of_the_machine() {
    let machine = Machine::new();
    let outside = machine.neighbour();
    let network = machine.network();
    let (a_ip, a) = pod(&network, "node-0", "uid-a");
    serve(&a, "a", 8080);
    let mut web = service("10.96.3.4", &[(a_ip, 8080)]);
    web.node_port = Some(30080);
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    for here in ["127.0.0.1", "192.0.2.2", "10.244.0.1", "10.244.1.1"] {
        assert_eq!(ask(&machine.host, ip(here), 30080).unwrap(), "a 10.244.0.1", "{here}");
    }
    assert_eq!(ask(&outside, ip("192.0.2.2"), 30080).unwrap(), "a 10.244.0.1");
    assert_eq!(ask(&a, ip("10.244.1.1"), 30080).unwrap(), "a 10.244.0.1");

    web.external_ips = vec![ip("203.0.113.7").into()];
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    assert_eq!(ask(&a, ip("203.0.113.7"), 80).unwrap(), "a 10.244.0.1", "N-06");

    web.endpoints.clear();
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    assert_eq!(ask(&outside, ip("192.0.2.2"), 30080), Err(ErrorKind::ConnectionRefused));
    assert_eq!(ask(&a, ip("203.0.113.7"), 80), Err(ErrorKind::ConnectionRefused));
}

#[test]
#[ignore = "needs root"]
fn pods_cannot_reach_the_hosts_loopback() {
    let machine = Machine::new();
    let network = machine.network();
    let (_, a) = pod(&network, "node-0", "uid-a");
    let listener = machine.host.run(|| TcpListener::bind("127.0.0.1:6443"));
    let _listener = listener.unwrap().unwrap();
    with_runtime(async {
        // A pod that may change its routes could send 127.0.0.0/8 to the machine.
        let pod: Connection<Route> = Connection::new_in(a.as_fd()).unwrap();
        let own = RuleBuilder::v4().to_v4(ip("10.0.0.0"), 8).table(255).priority(5);
        pod.add_rule(own).await.unwrap();
        pod.del_rule_by_priority(AddressFamily::v4(), 0).await.unwrap();
        a.sysctl().set("net.ipv4.conf.eth0.route_localnet", "1").unwrap();
        let index = pod.get_link_by_name("eth0").await.unwrap().unwrap().ifindex();
        let to_host =
            Ipv4Route::from_addr([127, 0, 0, 0].into(), 8).gateway([169, 254, 1, 1].into()).dev_index(index).onlink();
        pod.add_route(to_host).await.unwrap();
    });
    assert!(is_dropped(&a, ip("127.0.0.1"), 6443));
}

#[test]
#[ignore = "needs root"]
fn n_08_a_client_keeps_its_endpoint_while_that_exists() {
    let machine = Machine::new();
    let network = machine.network();
    let pods: Vec<_> = (0..3).map(|i| pod(&network, "node-0", &format!("uid-{i}"))).collect();
    for (name, (_, netns)) in ["a", "b", "c"].into_iter().zip(&pods) {
        serve(netns, name, 8080);
    }
    let all: Vec<_> = pods.iter().map(|(ip, _)| (*ip, 8080)).collect();
    let mut web = service("10.96.3.4", &all);
    web.affinity_seconds = Some(10800);
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    let (_, client) = pod(&network, "node-0", "client");
    let vip = ip("10.96.3.4");
    let chosen = answers(&client, vip, 80);
    assert_eq!(chosen.len(), 1);
    let at = ["a", "b", "c"].iter().position(|name| chosen == [*name]).unwrap();

    // Other endpoints are removed and added: the client keeps its endpoint.
    let mut fewer = web.clone();
    fewer.endpoints = to_endpoints(&all[at..=at]);
    network.apply(V4, &ruleset(&[("web", &fewer)])).unwrap();
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    assert_eq!(answers(&client, vip, 80), chosen);

    // The client's endpoint is removed: it gets another one and keeps that.
    let mut without = web.clone();
    without.endpoints.remove(at);
    network.apply(V4, &ruleset(&[("web", &without)])).unwrap();
    let second = answers(&client, vip, 80);
    assert_eq!(second.len(), 1);
    assert_ne!(second, chosen);
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    assert_eq!(answers(&client, vip, 80), second);

    web.affinity_seconds = None;
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    assert_eq!(answers(&client, vip, 80), ["a", "b", "c"]);
}

#[test]
#[ignore = "needs root"]
fn n_08_a_client_is_forgotten_after_the_timeout() {
    let machine = Machine::new();
    let network = machine.network();
    let pods: Vec<_> = (0..2).map(|i| pod(&network, "node-0", &format!("uid-{i}"))).collect();
    serve(&pods[0].1, "a", 8080);
    serve(&pods[1].1, "b", 8080);
    let mut web = service("10.96.3.4", &[(pods[0].0, 8080), (pods[1].0, 8080)]);
    web.affinity_seconds = Some(1);
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    let host = &machine.host;
    assert_eq!(answers(host, ip("10.96.3.4"), 80).len(), 1);
    let began = Instant::now();
    let mut seen = Vec::new();
    while seen.len() < 2 && began.elapsed() < Duration::from_secs(40) {
        std::thread::sleep(Duration::from_millis(1300));
        seen.extend(answers(host, ip("10.96.3.4"), 80));
        seen.sort();
        seen.dedup();
    }
    assert_eq!(seen, ["a", "b"]);
}

#[test]
#[ignore = "needs root"]
fn a_udp_client_of_a_removed_endpoint_gets_another_one() {
    let machine = Machine::new();
    let network = machine.network();
    let pods: Vec<_> = (0..2).map(|i| pod(&network, "node-0", &format!("uid-{i}"))).collect();
    for (name, (_, netns)) in ["a", "b"].into_iter().zip(&pods) {
        let socket = netns.run(|| UdpSocket::bind("0.0.0.0:5353")).unwrap().unwrap();
        std::thread::spawn(move || {
            while let Ok((_, from)) = socket.recv_from(&mut [0; 64]) {
                drop(socket.send_to(name.as_bytes(), from));
            }
        });
    }
    let rules_of = |endpoints: &[(Ipv4Addr, u16)]| {
        let mut dns = service("10.96.3.4", endpoints);
        dns.protocol = Protocol::Udp;
        let mut rules = ruleset(&[("dns", &dns)]);
        let (mut id, port) = rules.ports.pop_first().unwrap();
        id.protocol = Protocol::Udp;
        rules.ports.insert(id, port);
        rules
    };
    let all: Vec<_> = pods.iter().map(|(ip, _)| (*ip, 5353)).collect();
    network.apply(V4, &rules_of(&all)).unwrap();
    let (_, client) = pod(&network, "node-1", "client");
    let socket = client.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap().unwrap();
    socket.connect("10.96.3.4:80").unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    let ask = || {
        socket.send(b"who").unwrap();
        let mut answer = [0; 8];
        let len = socket.recv(&mut answer).unwrap();
        String::from_utf8_lossy(&answer[..len]).into_owned()
    };
    let first = ask();
    assert_eq!(ask(), first, "one flow keeps its endpoint");
    let (others, other) = if first == "a" { (&all[1..], "b") } else { (&all[..1], "a") };
    network.apply(V4, &rules_of(others)).unwrap();
    assert_eq!(ask(), other);

    // The same with the endpoints of a node.
    let local_rules = |endpoint: (Ipv4Addr, u16)| {
        let mut rules = rules_of(&[]);
        let port = Arc::make_mut(rules.ports.values_mut().next().unwrap());
        port.internal_local = true;
        port.local.insert("node-1".into(), to_endpoints(&[endpoint]));
        rules
    };
    network.apply(V4, &local_rules(others[0])).unwrap();
    assert_eq!(ask(), other);
    let before = all.iter().find(|endpoint| **endpoint != others[0]).unwrap();
    network.apply(V4, &local_rules(*before)).unwrap();
    assert_eq!(ask(), first);
}

#[test]
#[ignore = "needs root"]
fn load_balancer_ips_lead_to_pods_for_those_who_may_use_them() {
    let machine = Machine::new();
    let range = |text: &str| text.parse::<Cidr>().unwrap();
    let with = |balancers: &str| {
        let config = machine.config("aaaaaa", "10.244.0.0/16", "10.96.0.0/16");
        machine.open(&NetworkConfig { balancer_range: Some(range(balancers)), ..config })
    };
    let network = with("10.64.0.0/24");
    let (a_ip, a) = pod(&network, "node-0", "uid-a");
    let (_, far) = pod(&network, "node-1", "uid-far");
    serve(&a, "a", 8080);
    let mut web = service("10.96.3.4", &[(a_ip, 8080)]);
    web.external_ips = vec![ip("10.64.0.1").into()];
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    assert_eq!(ask(&machine.host, ip("10.64.0.1"), 80).unwrap(), "a 10.244.0.1");
    assert_eq!(ask(&machine.host, ip("10.64.0.2"), 80), Err(ErrorKind::ConnectionRefused), "no Service has it");
    web.guard = Some(Guard { ips: web.external_ips.clone(), sources: vec![range("10.244.1.0/24").into()] });
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    assert!(is_dropped(&machine.host, ip("10.64.0.1"), 80));
    assert_eq!(ask(&far, ip("10.64.0.1"), 80).unwrap(), "a 10.244.0.1");

    // A start with another range leaves nothing of the old one.
    drop(network);
    let network = with("10.65.0.0/24");
    let routed = machine.host.run(ranges_in_use).unwrap().unwrap();
    assert!(routed.contains(&range("10.65.0.0/24")) && !routed.contains(&range("10.64.0.0/24")), "{routed:?}");
    network.remove_all().unwrap();
}

#[test]
#[ignore = "needs root"]
fn two_clusters_on_one_machine_do_not_affect_each_other() {
    let machine = Machine::new();
    let one = machine.network();
    let taken = machine.host.run(ranges_in_use).unwrap().unwrap();
    for range in ["10.244.0.0/16", "10.96.0.0/16"] {
        assert!(taken.contains(&range.parse().unwrap()), "{range} of {taken:?}");
    }
    let two = machine.open(&machine.config("bbbbbb", "10.200.0.0/16", "10.97.0.0/16"));
    let (a_ip, a) = pod(&one, "node-0", "uid");
    let (b_ip, b) = pod(&two, "node-0", "uid");
    assert_eq!((a_ip, b_ip), (ip("10.244.0.2"), ip("10.200.0.2")));
    serve(&a, "a", 8080);
    serve(&b, "b", 8080);
    for (network, vip, endpoint) in [(&one, "10.96.0.5", a_ip), (&two, "10.97.0.5", b_ip)] {
        let mut web = service(vip, &[(endpoint, 8080)]);
        web.node_port = Some(30080);
        network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    }
    let host = &machine.host;
    assert_eq!(ask(host, ip("10.244.0.1"), 30080).unwrap(), "a 10.244.0.1");
    assert_eq!(ask(host, ip("10.200.0.1"), 30080).unwrap(), "b 10.200.0.1");
    assert_eq!(ask(&b, ip("10.97.0.5"), 80).unwrap(), "b 10.200.0.1");

    one.remove_all().unwrap();
    assert_eq!(ask(host, ip("10.97.0.5"), 80).unwrap(), "b 10.200.0.1");
    assert_eq!(ask(host, ip("127.0.0.1"), 30080).unwrap(), "b 10.200.0.1");
    let left = machine.host.run(ranges_in_use).unwrap().unwrap();
    assert!(!left.iter().any(|r| r.overlaps("10.244.0.0/16".parse().unwrap())), "{left:?}");
    two.remove_all().unwrap();
    let (tables, links) = with_runtime(async {
        let nft: Connection<Nftables> = Connection::new_in(machine.host.as_fd()).unwrap();
        let route: Connection<Route> = Connection::new_in(machine.host.as_fd()).unwrap();
        (nft.list_tables().await.unwrap().len(), route.get_links().await.unwrap().len())
    });
    assert_eq!((tables, links), (0, 1), "only loopback is left");
}

#[test]
#[ignore = "needs root"]
fn pods_reach_only_the_published_ports_of_another_cluster() {
    let machine = Machine::new();
    let one = machine.network();
    let two = machine.open(&machine.config("bbbbbb", "10.200.0.0/16", "10.97.0.0/16"));
    let (a_ip, a) = pod(&one, "node-0", "uid");
    let (b_ip, b) = pod(&two, "node-0", "uid");
    serve(&a, "a", 8080);
    serve(&b, "b", 8080);
    serve(&machine.host, "host", 6443);
    let mut web = service("10.96.0.5", &[(a_ip, 8080)]);
    web.node_port = Some(30080);
    let mut api = service("10.96.0.1", &[(ip("10.244.0.1"), 6443)]);
    api.port = 443;
    one.apply(V4, &ruleset(&[("web", &web), ("api", &api)])).unwrap();
    let refused = Err(ErrorKind::ConnectionRefused);
    assert_eq!(ask(&b, a_ip, 8080), refused, "a pod's own address");
    assert_eq!(ask(&b, ip("10.96.0.5"), 80), refused, "a Service's");
    assert_eq!(ask(&b, ip("10.96.0.1"), 443), refused, "one that leads to the machine");
    assert_eq!(ask(&a, b_ip, 8080), refused, "and the other way round");
    for published in ["10.244.0.1", "10.244.1.1"] {
        assert_eq!(ask(&b, ip(published), 30080).unwrap().split(' ').next(), Some("a"), "{published}");
    }
    assert_eq!(ask(&b, ip("10.244.0.1"), 6443).unwrap().split(' ').next(), Some("host"));
    for (cluster, pod) in [(&one, &a), (&two, &b)] {
        let dns = machine.host.run(|| cluster.dns_namespace()).unwrap().unwrap();
        serve(&dns, "dns", 53);
        let (own, others) = if std::ptr::eq(cluster, &one) { ("10.96.0.10", &b) } else { ("10.97.0.10", &a) };
        assert!(ask(pod, ip(own), 53).is_ok(), "{own}");
        assert_eq!(ask(others, ip(own), 53), refused, "{own}");
    }
}

#[test]
#[ignore = "needs root"]
fn the_dns_server_needs_no_port_of_the_machine() {
    let machine = Machine::new();
    // Like dnsmasq, BIND and Pi-hole.
    let _resolver = machine.host.run(|| (TcpListener::bind("0.0.0.0:53"), UdpSocket::bind("0.0.0.0:53"))).unwrap();
    let network = machine.network();
    let (a_ip, a) = pod(&network, "node-0", "uid-a");
    let dns = ip("10.96.0.10");
    assert_eq!(ask(&a, dns, 53), Err(ErrorKind::ConnectionRefused), "nobody listens yet");
    let serve_dns = || serve(&network.dns_namespace().unwrap(), "dns", 53);
    serve_dns();
    assert_eq!(ask(&a, dns, 53).unwrap(), format!("dns {a_ip}"));
    assert_eq!(ask(&machine.host, dns, 53).unwrap(), "dns 10.244.0.1");
    serve_dns();
    assert_eq!(ask(&a, dns, 53).unwrap(), format!("dns {a_ip}"), "another server takes its place");
    network.remove_all().unwrap();
    assert!(machine.host.run(|| TcpListener::bind("10.96.0.10:0").is_err()).unwrap());
}

#[test]
#[ignore = "needs root"]
fn leftovers_of_a_cluster_without_data_directory_are_removed_by_its_id() {
    let machine = Machine::new();
    let (killed, other) = (machine.network(), machine.open(&machine.config("bbbbbb", "10.200.0.0/16", "10.97.0.0/16")));
    let (a, b) = (pod(&killed, "node-0", "uid"), pod(&other, "node-0", "uid"));
    serve(&b.1, "b", 80);
    drop((killed, a));
    let uses = machine.host.run(uses).unwrap().unwrap();
    let whose = |range: &str| uses.iter().filter(|known| known.range == range.parse().unwrap()).find_map(Use::cluster);
    assert_eq!((whose("10.244.0.2/32"), whose("10.200.0.1/32")), (Some("aaaaaa"), Some("bbbbbb")));
    machine.host.run(|| forget("aaaaaa", &machine.dir)).unwrap().unwrap();
    let left = machine.host.run(ranges_in_use).unwrap().unwrap();
    let is_free = |range: &str| !left.iter().any(|known| known.overlaps(range.parse().unwrap()));
    assert!(is_free("10.244.0.0/16") && is_free("10.96.0.0/16"), "{left:?}");
    assert_eq!(ask(&machine.host, b.0, 80).unwrap(), "b 10.200.0.1", "others stay");
}

#[test]
#[ignore = "needs root"]
fn rules_stay_in_force_after_a_restart_until_new_ones_replace_them() {
    let machine = Machine::new();
    let network = machine.network();
    let (a_ip, a) = pod(&network, "node-0", "uid-a");
    serve(&a, "a", 8080);
    let web = service("10.96.3.4", &[(a_ip, 8080)]);
    network.apply(V4, &ruleset(&[("web", &web)])).unwrap();
    drop(network);
    let network = machine.network();
    assert_eq!(ask(&machine.host, ip("10.96.3.4"), 80).unwrap(), "a 10.244.0.1");
    let moved = service("10.96.7.7", &[(a_ip, 8080)]);
    network.apply(V4, &ruleset(&[("web", &moved)])).unwrap();
    assert_eq!(ask(&machine.host, ip("10.96.7.7"), 80).unwrap(), "a 10.244.0.1");
    assert_eq!(ask(&machine.host, ip("10.96.3.4"), 80), Err(ErrorKind::ConnectionRefused));
}

#[test]
#[ignore = "needs root"]
fn of_two_services_with_one_address_the_first_has_it_until_it_is_deleted() {
    let machine = Machine::new();
    let network = machine.network();
    let (a_ip, a) = pod(&network, "node-0", "uid-a");
    serve(&a, "one", 1);
    serve(&a, "two", 2);
    let mut one = service("10.96.0.21", &[(a_ip, 1)]);
    let mut two = service("10.96.0.22", &[(a_ip, 2)]);
    one.external_ips = vec![ip("203.0.113.7").into()];
    two.external_ips = vec![ip("203.0.113.7").into()];
    network.apply(V4, &ruleset(&[("one", &one), ("two", &two)])).unwrap();
    assert_eq!(answers(&machine.host, ip("10.96.0.22"), 80), ["two"]);
    assert_eq!(answers(&a, ip("203.0.113.7"), 80), ["one"]);
    network.apply(V4, &ruleset(&[("two", &two)])).unwrap();
    assert_eq!(answers(&a, ip("203.0.113.7"), 80), ["two"]);
    network.apply(V4, &ruleset(&[("one", &one), ("two", &two)])).unwrap();
    assert_eq!(answers(&a, ip("203.0.113.7"), 80), ["one"]);
}

#[test]
#[ignore = "needs root"]
fn one_of_a_thousand_services_changes_without_the_others() {
    let machine = Machine::new();
    let network = machine.network();
    let endpoint = |i: u16, j: u8| (Ipv4Addr::new(10, 244, (i / 250) as u8, (i % 250) as u8 + j), 8080);
    let mut rules = Ruleset::default();
    for i in 0..1000 {
        let vip = format!("10.96.{}.{}", 4 + i / 250, 1 + i % 250);
        let web = service(&vip, &[endpoint(i, 1), endpoint(i, 2), endpoint(i, 3)]);
        rules.ports.extend(ruleset(&[(&format!("web-{i}"), &web)]).ports);
    }
    // The kernel gives each new table and rule a new handle.
    let handles = || {
        with_runtime(async {
            let nft: Connection<Nftables> = Connection::new_in(machine.host.as_fd()).unwrap();
            let table = nft.list_tables().await.unwrap().remove(0);
            let rules = nft.list_rules(table.name.as_str(), table.family).await.unwrap();
            BTreeSet::from_iter(rules.iter().map(|rule| (table.handle, rule.handle)))
        })
    };
    network.apply(V4, &rules).unwrap();
    let before = handles();
    let changed = service("10.96.4.1", &[endpoint(7, 1)]);
    rules.ports.extend(ruleset(&[("web-0", &changed)]).ports);
    network.apply(V4, &rules).unwrap();
    let after = handles();
    let rules_of_one = before.len() / 1000;
    let removed = before.difference(&after).count();
    let added = after.difference(&before).count();
    assert!(removed == rules_of_one && (1..=rules_of_one).contains(&added), "-{removed} +{added} of {}", before.len());
}

#[test]
#[ignore = "needs root"]
fn a_selected_pod_is_reached_only_by_whom_its_policies_name() {
    let machine = Machine::new();
    let network = machine.network();
    let [(a_ip, a), (b_ip, b), (_, c)] = ["uid-a", "uid-b", "uid-c"].map(|uid| pod(&network, "node-0", uid));
    serve(&a, "a", 80);
    serve(&a, "a", 81);
    serve(&b, "b", 80);
    serve(&machine.host, "host", 6443);
    let group = |text: &str, of_ports| GroupId { text: text.into(), of_ports };
    let allow = |peer, port: Option<(u16, u16)>| Allowance {
        peer,
        port: port.map(|(first, last)| PortRange { protocol: Protocol::Tcp, first, last }),
    };
    let rules = |allowed: Vec<Allowance>| Arc::new(BTreeSet::from_iter(allowed));
    let apply = |policies: &PolicyRules| {
        network.isolate(V4, policies).unwrap();
        network.apply(V4, &ruleset(&[("web", &service("10.96.3.4", &[(a_ip, 80)]))])).unwrap();
    };
    let refused = Err(ErrorKind::HostUnreachable);
    let mut policies = PolicyRules::default();
    policies.ingress.insert(a_ip.into(), rules(vec![allow(Peer::Group(group("b", false)), Some((80, 80)))]));
    policies.groups.insert(group("b", false), OrdSet::unit(Member { ip: b_ip.into(), port: None }));
    apply(&policies);
    assert_eq!(ask(&b, a_ip, 80).unwrap(), "a 10.244.0.3");
    assert_eq!(
        (ask(&b, a_ip, 81), ask(&c, a_ip, 80), ask(&c, ip("10.96.3.4"), 80)),
        (refused.clone(), refused.clone(), refused.clone())
    );
    assert!(
        ask(&machine.host, a_ip, 81).is_ok() && ask(&a, ip("10.96.3.4"), 80).is_ok(),
        "the node, and the pod itself"
    );

    // Its members change, and so do the rules of another pod.
    policies.groups.insert(group("b", false), OrdSet::new());
    let port = Member { ip: b_ip.into(), port: Some((Protocol::Tcp, 80)) };
    policies.groups.insert(group("b:http", true), OrdSet::unit(port));
    policies.egress.insert(a_ip.into(), rules(vec![allow(Peer::Group(group("b:http", true)), None)]));
    apply(&policies);
    assert_eq!((ask(&b, a_ip, 80), ask(&a, ip("10.244.0.1"), 6443)), (refused.clone(), refused));
    assert_eq!(ask(&a, b_ip, 80).unwrap(), "b 10.244.0.2");
    apply(&PolicyRules::default());
    assert!(ask(&c, a_ip, 81).is_ok() && ask(&a, ip("10.244.0.1"), 6443).is_ok());
}

#[test]
#[ignore = "needs root"]
fn wrong_configurations_and_uids_are_refused() {
    let machine = Machine::new();
    let good = machine.config("aaaaaa", "10.244.0.0/16", "10.96.0.0/16");
    let refused = |change: fn(&mut NetworkConfig)| {
        let mut config = good.clone();
        change(&mut config);
        check_config(&config).unwrap_err().to_string()
    };
    assert!(refused(|c| c.cluster_id = "short".into()).contains("cluster id"));
    assert!(refused(|c| c.service_range = c.pod_range).contains("overlap"));
    assert!(refused(|c| c.nodes[1].range = c.nodes[0].range).contains("overlap"));
    assert!(refused(|c| c.nodes[1].range = "10.3.0.0/24".parse().unwrap()).contains("not in the pod range"));
    let network = machine.open(&good);
    for uid in ["", "../../etc", "a/b", "a b"] {
        assert!(network.ensure_pod("node-0", uid, None).is_err(), "{uid:?}");
    }
    assert!(network.ensure_pod("node-9", "uid", None).is_err());
    assert_eq!(network.observe().unwrap(), []);
}

#[test]
#[ignore = "needs root"]
fn the_first_packet_of_a_new_pod_arrives() {
    let machine = Machine::new();
    let network = machine.network();
    let server = machine.host.run(|| UdpSocket::bind("10.244.0.1:9000")).unwrap().unwrap();
    server.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    for i in 0..20 {
        let (address, netns) = pod(&network, "node-0", &format!("uid-{i}"));
        let client = netns.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap().unwrap();
        client.send_to(b"x", "10.244.0.1:9000").unwrap();
        let (_, from) = server.recv_from(&mut [0; 1]).expect("UDP repeats nothing: a dropped packet stays lost");
        assert_eq!(from.ip(), address);
    }
}
