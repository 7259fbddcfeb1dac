//! The rules that lead the addresses of Services to pods.

use super::machine::*;
use super::*;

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
