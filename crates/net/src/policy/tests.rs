//! Tests of what follows from policies, namespaces and pods.

use std::net::Ipv4Addr;

use expect_test::{Expect, expect};
use stead_json::{Value, json};
use stead_kinds::networkpolicy::separation::{Party, Separation};

use super::*;
use crate::fixture::Cluster;

const POLICIES: &str = "networkpolicies.networking.k8s.io";

fn policies() -> Policies {
    Policies::new(stead_api::IpFamily::V4, ["n1".to_owned()], Ipv4Addr::new(10, 96, 0, 10).into())
}

fn check(cluster: &Cluster, expected: Expect) {
    let mut policies = policies();
    policies.follow(cluster.head());
    expected.assert_eq(&policies.rules().to_string());
}

fn namespace(cluster: &mut Cluster, name: &str, team: &str) {
    let labels = json!({"kubernetes.io/metadata.name": name, "team": team});
    cluster.put("namespaces", "", name, json!({"metadata": {"labels": labels}}));
}

/// A pod with label `app` and the ports `http`, which is the same in all, and `admin`, which is not.
fn pod(cluster: &mut Cluster, namespace: &str, app: &str, ip: &str) {
    let last: u16 = ip.rsplit_once('.').expect("an address").1.parse().expect("a number");
    let ports = json!([{"name": "http", "containerPort": 80}, {"name": "admin", "containerPort": 9000 + last}]);
    let body = json!({"metadata": {"labels": {"app": app}}, "status": {"phase": "Running", "podIP": ip},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "ports": ports}]}});
    cluster.put("pods", namespace, &format!("{app}-{last}"), body);
}

fn policy(cluster: &mut Cluster, name: &str, spec: Value) {
    cluster.put(POLICIES, "default", name, json!({"spec": spec}));
}

/// Two pods in `default`, one in another namespace.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    namespace(&mut cluster, "other", "b");
    pod(&mut cluster, "default", "db", "10.244.0.2");
    pod(&mut cluster, "default", "web", "10.244.0.3");
    pod(&mut cluster, "other", "web", "10.244.0.4");
    cluster
}

/// The rules for the pod `db`.
fn check_db(spec: Value, expected: Expect) {
    let mut cluster = cluster();
    let mut spec = spec;
    spec["podSelector"] = json!({"matchLabels": {"app": "db"}});
    policy(&mut cluster, "a", spec);
    check(&cluster, expected);
}

#[test]
fn a_selected_pod_is_closed_in_the_directions_that_its_policies_are_about() {
    check(&cluster(), expect![""]);
    check_db(
        json!({}),
        expect![[r#"
        10.244.0.2 from nobody
    "#]],
    );
    check_db(
        json!({"egress": [{}]}),
        expect![[r#"
        10.244.0.2 from nobody
        10.244.0.2 to *
    "#]],
    );
    check_db(
        json!({"policyTypes": ["Egress"]}),
        expect![[r#"
        10.244.0.2 to nobody
    "#]],
    );
    check_db(
        json!({"policyTypes": ["Ingress"], "egress": [{}], "ingress": [{"from": []}]}),
        expect![[r#"
        10.244.0.2 from *
    "#]],
    );
}

#[test]
fn peers_are_pods_here_pods_elsewhere_and_pods_that_both_selectors_choose() {
    let web = json!({"matchLabels": {"app": "web"}});
    let team = json!({"matchLabels": {"team": "b"}});
    check_db(
        json!({"ingress": [{"from": [{"podSelector": web}]}]}),
        expect![[r#"
        10.244.0.2 from default/{app=web}
        default/{app=web} = 10.244.0.3
    "#]],
    );
    check_db(
        json!({"ingress": [{"from": [{"namespaceSelector": team}, {"namespaceSelector": {}}]}]}),
        expect![[r#"
        10.244.0.2 from {team=b}/{} {}/{}
        {team=b}/{} = 10.244.0.4
        {}/{} = 10.96.0.10 10.244.0.2 10.244.0.3 10.244.0.4
    "#]],
    );
    check_db(
        json!({"ingress": [{"from": [{"namespaceSelector": team, "podSelector": {"matchLabels": {"app": "db"}}},
            {"namespaceSelector": team, "podSelector": web}]}]}),
        expect![[r#"
            10.244.0.2 from {team=b}/{app=db} {team=b}/{app=web}
            {team=b}/{app=db} =
            {team=b}/{app=web} = 10.244.0.4
        "#]],
    );
}

#[test]
fn blocks_are_ranges_without_their_exceptions() {
    let block = |cidr: &str, except: Value| json!({"ipBlock": {"cidr": cidr, "except": except}});
    check_db(
        json!({"ingress": [{"from": [block("192.0.2.0/24", json!(["192.0.2.64/26", "192.0.2.0/30"]))]}]}),
        expect![[r#"
            10.244.0.2 from 192.0.2.4-192.0.2.63 192.0.2.128-192.0.2.255
        "#]],
    );
    check_db(
        json!({"policyTypes": ["Egress"], "egress": [{"to": [block("0.0.0.0/0", json!(["128.0.0.0/1"]))]}]}),
        expect![[r#"
            10.244.0.2 to 0.0.0.0-127.255.255.255
        "#]],
    );
    // Nobody has an address of IPv6 here; this must not open the pod for anyone.
    check_db(
        json!({"ingress": [{"from": [block("fd00::/8", Value::Null)]}]}),
        expect![[r#"
        10.244.0.2 from nobody
    "#]],
    );
}

#[test]
fn ports_are_numbers_ranges_protocols_and_names() {
    check_db(
        json!({"ingress": [{"ports": [{"port": 80}, {"port": 53, "protocol": "UDP"}, {"protocol": "SCTP"},
            {"port": 8000, "endPort": 8080}, {"port": "admin"}, {"port": "admin", "protocol": "UDP"}]}]}),
        expect![[r#"
            10.244.0.2 from *:80/TCP *:8000-8080/TCP *:9002/TCP *:53/UDP *:*/SCTP
        "#]],
    );
    // In the other direction a name stands for the port of the pod that is connected to.
    let web = json!({"matchLabels": {"app": "web"}});
    check_db(
        json!({"policyTypes": ["Egress"], "egress": [
            {"to": [{"namespaceSelector": {}, "podSelector": web}], "ports": [{"port": "admin"}]},
            {"to": [{"ipBlock": {"cidr": "10.244.0.0/30"}}], "ports": [{"port": "http"}]},
            {"ports": [{"port": "dns", "protocol": "UDP"}]}]}),
        expect![[r#"
            10.244.0.2 to {}/{app=web}:admin/TCP {}/{}10.244.0.0-10.244.0.3:http/TCP {}/{}:dns/UDP
            {}/{app=web}:admin/TCP = 10.244.0.3:9003/TCP 10.244.0.4:9004/TCP
            {}/{}10.244.0.0-10.244.0.3:http/TCP = 10.244.0.2:80/TCP 10.244.0.3:80/TCP
            {}/{}:dns/UDP = 10.96.0.10:53/UDP
        "#]],
    );
}

#[test]
fn what_any_policy_allows_is_allowed() {
    let mut cluster = cluster();
    policy(&mut cluster, "closed", json!({"podSelector": {}}));
    policy(
        &mut cluster,
        "a",
        json!({"podSelector": {"matchLabels": {"app": "db"}}, "ingress": [{"ports": [{"port": 1}]}]}),
    );
    policy(
        &mut cluster,
        "b",
        json!({"podSelector": {"matchLabels": {"app": "db"}}, "ingress": [{"ports": [{"port": 2}]}]}),
    );
    check(
        &cluster,
        expect![[r#"
        10.244.0.2 from *:1/TCP *:2/TCP
        10.244.0.3 from nobody
    "#]],
    );
}

#[test]
fn the_dns_server_is_found_as_the_pods_that_it_stands_for() {
    let mut cluster = cluster();
    namespace(&mut cluster, "kube-system", "none");
    let dns = json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}});
    let ports = json!([{"port": 53, "protocol": "UDP"}]);
    policy(
        &mut cluster,
        "a",
        json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": [dns], "ports": ports}]}),
    );
    check(
        &cluster,
        expect![[r#"
        10.244.0.2 to {kubernetes.io/metadata.name=kube-system}/{k8s-app=kube-dns}:53/UDP
        10.244.0.3 to {kubernetes.io/metadata.name=kube-system}/{k8s-app=kube-dns}:53/UDP
        {kubernetes.io/metadata.name=kube-system}/{k8s-app=kube-dns} = 10.96.0.10
    "#]],
    );
}

#[test]
fn pods_that_are_over_or_in_the_nodes_network_or_elsewhere_are_not_selected() {
    let mut cluster = Cluster::new();
    let mut put = |name: &str, spec: Value, phase: &str| {
        let ip = format!("10.244.0.{}", name.len());
        cluster.put("pods", "default", name, json!({"spec": spec, "status": {"phase": phase, "podIP": ip}}));
    };
    put("a", json!({"nodeName": "n1", "containers": []}), "Running");
    put("bb", json!({"nodeName": "n1", "containers": []}), "Succeeded");
    put("ccc", json!({"nodeName": "n1", "hostNetwork": true, "containers": []}), "Running");
    put("dddd", json!({"nodeName": "n9", "containers": []}), "Running");
    policy(&mut cluster, "a", json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]}));
    check(
        &cluster,
        expect![[r#"
        10.244.0.1 from default/{}
        default/{} = 10.244.0.1 10.244.0.4
    "#]],
    );
}

#[test]
fn a_pod_has_its_rules_before_its_status_tells_its_address() {
    let mut cluster = cluster();
    let mut followed = policies();
    policy(&mut cluster, "a", json!({"podSelector": {"matchLabels": {"app": "new"}}}));
    followed.follow(cluster.head());
    let body = |status: Value| {
        json!({"metadata": {"uid": "u", "labels": {"app": "new"}}, "status": status,
        "spec": {"nodeName": "n1", "containers": []}})
    };
    cluster.put("pods", "default", "new", body(json!({})));
    let ip = Ipv4Addr::new(10, 244, 0, 7);
    assert!(!followed.follow(cluster.head()) && followed.expect(cluster.head(), "u", ip.into()));
    assert_eq!(followed.rules().to_string(), "10.244.0.7 from nobody\n");
    // Another status of its past life does not take them away.
    cluster.put("pods", "default", "new", body(json!({"podIP": "10.244.0.6"})));
    assert!(!followed.follow(cluster.head()));
    cluster.put("pods", "default", "new", body(json!({"podIP": "10.244.0.7"})));
    assert!(!followed.follow(cluster.head()));
    cluster.put("pods", "default", "new", body(json!({"podIP": "10.244.0.8"})));
    assert!(followed.follow(cluster.head()));
    assert_eq!(followed.rules().to_string(), "10.244.0.8 from nobody\n");
}

#[test]
fn following_changes_gives_the_same_rules_as_reading_the_whole_snapshot() {
    let mut cluster = cluster();
    let mut followed = policies();
    let from = |peer: Value| json!({"podSelector": {}, "ingress": [{"from": [peer], "ports": [{"port": "admin"}]}]});
    let to = json!({"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Egress"],
        "egress": [{"to": [{"namespaceSelector": {"matchLabels": {"team": "c"}}}], "ports": [{"port": "admin"}]}]});
    let steps: [&dyn Fn(&mut Cluster); 15] = [
        &|c| pod(c, "default", "db", "10.244.0.9"),
        &|c| policy(c, "a", from(json!({"podSelector": {"matchLabels": {"app": "web"}}}))),
        &|c| pod(c, "default", "web", "10.244.0.5"),
        &|c| policy(c, "b", to.clone()),
        &|c| namespace(c, "other", "c"),
        &|c| namespace(c, "kube-system", "c"),
        &|c| pod(c, "other", "db", "10.244.0.6"),
        &|c| policy(c, "a", from(json!({"namespaceSelector": {}}))),
        &|c| c.delete("pods", "default", "web-5"),
        // Another pod has the address of one that is still known.
        &|c| pod(c, "other", "web", "10.244.0.9"),
        &|c| c.delete("pods", "default", "db-9"),
        &|c| c.delete(POLICIES, "default", "a"),
        &|c| c.delete("pods", "default", "db-2"),
        &|c| c.delete(POLICIES, "default", "b"),
        &|c| policy(c, "c", from(json!({"podSelector": {}}))),
    ];
    followed.follow(cluster.head());
    for (i, step) in steps.iter().enumerate() {
        step(&mut cluster);
        let before = followed.rules().clone();
        let differs = followed.follow(cluster.head());
        let mut whole = policies();
        whole.follow(cluster.head());
        // While two pods have an address, either may be meant.
        if i != 9 {
            assert_eq!(followed.rules(), whole.rules(), "after step {i}");
        }
        assert_eq!(differs, &before != followed.rules(), "step {i} says whether it changed something");
    }
    assert!(!followed.follow(cluster.head()));
}

#[test]
fn a_separation_refuses_at_both_ends_and_opens_nothing() {
    let mut cluster = cluster();
    policy(&mut cluster, "a", json!({"podSelector": {"matchLabels": {"app": "db"}}, "egress": [{}]}));
    let mut policies = policies();
    policies.follow(cluster.head());
    let before = policies.rules().clone();
    let originals = [Party::new("default", Some("db"))].into();
    let separation = Separation { copy: Party::new("other", None), originals, is_closed: true };
    cluster.put(POLICIES, "other", &separation.key().name, separation.object());
    policies.follow(cluster.head());
    expect![[r#"
        10.244.0.2 from !other/{}&(other)
        10.244.0.3 from !other/{}&(other) *
        10.244.0.4 from !default/{}&(default/db)-(other) *
        10.244.0.2 to !other/{}&(other) *
        10.244.0.4 to !default/{}&(default)-(other) only:other/{}&(other) *
        default/{}&(default)-(other) = 10.244.0.2 10.244.0.3
        default/{}&(default/db)-(other) = 10.244.0.2
        other/{}&(other) = 10.244.0.4
    "#]]
    .assert_eq(&policies.rules().to_string());
    cluster.delete(POLICIES, "other", &separation.key().name);
    policies.follow(cluster.head());
    assert_eq!(*policies.rules(), before);
}
