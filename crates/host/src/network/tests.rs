//! Tests the network with a real kernel. Every test uses its own network namespaces, so tests run in parallel and leave
//! nothing on the machine. They need root.

pub mod machine;
mod sctp;
mod services;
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
