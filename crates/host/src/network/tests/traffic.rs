//! Traffic that stays on a node: the policy Local, and endpoints that nodes prefer.

use std::os::fd::AsFd;

use nlink::netlink::route::Ipv4Route;
use nlink::netlink::{Connection, Route};

use super::machine::*;

#[test]
#[ignore = "needs root"]
fn n_09_n_11_local_traffic_policies_select_endpoints_of_the_node() {
    let machine = Machine::new();
    let outside = machine.neighbour();
    let network = machine.network();
    let (a_ip, a) = pod(&network, "node-0", "uid-a");
    let (_, near) = pod(&network, "node-0", "uid-near");
    let (_, far) = pod(&network, "node-1", "uid-far");
    serve(&a, "a", 8080);
    let mut web = service("10.96.3.4", &[(a_ip, 8080)]);
    web.node_port = Some(30080);
    web.external_local = true;
    web.local.insert("node-0".into(), to_endpoints(&[(a_ip, 8080)]));
    network.apply(stead_api::IpFamily::V4, &ruleset(&[("web", &web)])).unwrap();
    assert_eq!(ask(&outside, ip("192.0.2.2"), 30080).unwrap(), "a 192.0.2.9", "the client's own address");
    assert_eq!(ask(&far, ip("10.244.1.1"), 30080).unwrap(), "a 10.244.1.2", "the cluster's own get all endpoints");
    assert_eq!(ask(&near, ip("10.244.0.1"), 30080).unwrap(), "a 10.244.0.3");
    assert!(is_dropped(&near, ip("10.244.1.1"), 30080), "to another node it is a client from outside");
    assert_eq!(ask(&machine.host, ip("10.244.0.1"), 30080).unwrap(), "a 10.244.0.0", "and keeps its address");
    assert!(is_dropped(&machine.host, ip("10.244.1.1"), 30080), "so is the machine, which is no node alone");
    assert_eq!(ask(&machine.host, ip("127.0.0.1"), 30080).unwrap(), "a 10.244.0.1");
    with_runtime(async {
        let outside: Connection<Route> = Connection::new_in(outside.as_fd()).unwrap();
        let nodes = Ipv4Route::from_addr(ip("10.244.0.0"), 16).gateway(ip("192.0.2.2"));
        outside.add_route(nodes).await.unwrap();
    });
    assert_eq!(ask(&outside, ip("10.244.0.1"), 30080).unwrap(), "a 192.0.2.9");
    assert!(is_dropped(&outside, ip("10.244.1.1"), 30080), "that node has none");

    web.external_local = false;
    web.internal_local = true;
    network.apply(stead_api::IpFamily::V4, &ruleset(&[("web", &web)])).unwrap();
    assert_eq!(ask(&near, ip("10.96.3.4"), 80).unwrap(), "a 10.244.0.3");
    assert!(is_dropped(&far, ip("10.96.3.4"), 80));
    web.local = [("node-1".to_owned(), to_endpoints(&[(a_ip, 8080)]))].into();
    network.apply(stead_api::IpFamily::V4, &ruleset(&[("web", &web)])).unwrap();
    assert!(is_dropped(&near, ip("10.96.3.4"), 80));
    assert_eq!(ask(&machine.host, ip("10.96.3.4"), 80).unwrap(), "a 10.244.0.1", "it has both nodes");
}

#[test]
#[ignore = "needs root"]
fn n_12_a_node_uses_the_endpoints_that_it_prefers() {
    let machine = Machine::new();
    let network = machine.network();
    let (a_ip, a) = pod(&network, "node-0", "uid-a");
    let (b_ip, b) = pod(&network, "node-1", "uid-b");
    let (_, client) = pod(&network, "node-1", "uid-client");
    serve(&a, "a", 8080);
    serve(&b, "b", 8080);
    let mut web = service("10.96.3.4", &[(a_ip, 8080), (b_ip, 8080)]);
    web.node_port = Some(30080);
    network.apply(stead_api::IpFamily::V4, &ruleset(&[("web", &web)])).unwrap();
    assert_eq!(answers(&client, ip("10.96.3.4"), 80), ["a", "b"]);
    web.near.insert("node-1".into(), to_endpoints(&[(b_ip, 8080)]));
    network.apply(stead_api::IpFamily::V4, &ruleset(&[("web", &web)])).unwrap();
    assert_eq!(answers(&client, ip("10.96.3.4"), 80), ["b"]);
    assert_eq!(answers(&a, ip("10.96.3.4"), 80), ["a", "b"], "its node has no preference");
    assert_eq!(answers(&machine.host, ip("10.244.1.1"), 30080), ["b"], "the node that is asked counts");
}
