//! The addresses in statuses and kubeconfigs answer on a machine outside of the cluster, and move.

use std::time::Instant;

use crate::cluster::Cluster;
use crate::rack::Rack;
use crate::servers::others;

const SITE: &str = "192.168.1.100";
const GATEWAY: &str = "{apiVersion: gateway.networking.k8s.io/v1, kind: Gateway, metadata: {name: web},
  spec: {gatewayClassName: stead, listeners: [{name: http, port: 81, protocol: HTTP}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: web},
  spec: {parentRefs: [{name: web}], rules: [{backendRefs: [{name: web, port: 8080}]}]}}";

fn publish(cluster: &Cluster, node: &str) {
    cluster.kubectl(&format!(r#"run web --image stead.local/demo:1 --overrides '{{"spec": {{"nodeName": "{node}"}}}}' -- counter --dir /tmp"#)).ok();
    cluster
        .sh("kubectl expose pod web --type LoadBalancer --port 8080 && kubectl create ingress web --rule='/*=web:8080'")
        .ok();
    cluster.apply(&format!("---\n{GATEWAY}"));
}

#[track_caller]
fn answers(cluster: &Cluster, object: &str, address: &str, port: u16) {
    cluster
        .eventually(&format!("kubectl get {object} | grep -wF {address} && on d curl -sfm 2 {address}:{port}/healthz"));
}

#[test]
fn floating_addresses_answer_outsiders_and_move() {
    let rack = Rack::bare("floating");
    let cluster = &rack.cluster;
    // The first server has to choose the link of the site address. Another host has an address of the range.
    cluster.sh("on a ip route del default && on d ip address add 192.168.1.201/32 dev eth0").ok();
    let invitation = cluster
        .sh(&rack
            .up("a", &format!("--ha --node-name a --site-address {SITE} --site-range 192.168.1.200-192.168.1.202")))
        .says(&format!("https://{SITE}:6443"));
    ["b", "c"].iter().for_each(|machine| drop(rack.join(machine, &invitation)));
    publish(cluster, "c");
    answers(cluster, "ingress web", SITE, 80);
    answers(cluster, "service web", "192.168.1.200", 8080);
    cluster.eventually("stead status --data-dir b | grep '192.168.1.201: not taken, because the host'");
    cluster.kubectl("get --raw /metrics").says("stead_address_conflict{address=\"192.168.1.201\"} 1");
    cluster.sh("on d ip address del 192.168.1.201/32 dev eth0").ok();
    answers(cluster, "gateway web", "192.168.1.201", 81);
    for port in [22, 53] {
        cluster.apply(&format!("---\n{{apiVersion: v1, kind: Service, metadata: {{name: port-{port}, annotations: {{metallb.io/allow-shared-ip: k}}}},
            spec: {{type: LoadBalancer, externalTrafficPolicy: Local, selector: {{run: web}}, ports: [{{port: {port}, targetPort: 8080}}]}}}}"));
        answers(cluster, &format!("service port-{port}"), "192.168.1.202", port);
    }
    assert_eq!(rack.holder("192.168.1.202"), "c");
    cluster.kubectl("expose pod web --name more --type LoadBalancer --port 1").ok();
    cluster.event("no address is free in 192.168.1.200-192.168.1.202");

    let leaving = rack.holder(SITE);
    let client = format!(
        "until [ -e enough ]; do on d curl -sm 9 -w \"%{{http_code}}\\n\" -o /dev/null {SITE}/healthz -o /dev/null 192.168.1.200:8080/healthz; done > codes"
    );
    cluster.sh(&format!("{client} & until [ -s codes ]; do sleep 0.1; done; stead down --keep-containers --data-dir {leaving}; touch enough; wait")).ok();
    assert_eq!(cluster.sh("sort -u codes").ok(), "200\n");
    assert_ne!(rack.holder(SITE), leaving);
    cluster.sh(&format!("on {leaving} stead up --data-dir {leaving}")).ok();

    let deaf = rack.holder(SITE);
    let all_vote = format!("[ $(stead status --data-dir {deaf} | grep -c ': votes') = 3 ]");
    cluster.eventually(&all_vote);
    let chain = format!("chain out {{ type filter hook forward priority 0; oifname to-{deaf} drop; }}");
    cluster.sh(&format!("on switch nft 'add table bridge deaf {{ {chain}; }}'")).ok();
    cluster.eventually(&format!("! on {deaf} ip address | grep -F {SITE}/32"));
    assert_ne!(rack.holder(SITE), deaf);
    cluster.sh(&format!("stead status --data-dir {deaf}")).says(&format!("{SITE}: no machine is known to serve it"));
    cluster.sh("on switch nft delete table bridge deaf").ok();
    cluster.eventually(&format!("stead status --data-dir {deaf} | grep '{SITE}: on '"));

    let lost = rack.holder(SITE);
    cluster.eventually(&format!("[ $(stead status --data-dir {lost} | grep -c ': votes') = 3 ]"));
    rack.ask(others(lost)[0]);
    rack.power_off(lost);
    let begun = Instant::now();
    cluster.eventually(&format!("on d curl -sf --connect-timeout 0.3 --cacert a/pki/ca.crt https://{SITE}:6443/livez"));
    println!("the address has moved {:?} after the loss of its machine", begun.elapsed());
    cluster
        .eventually(&format!("kubectl -n kube-system get lease site-address-{SITE} | grep -w {}", rack.holder(SITE)));
}

#[test]
fn without_a_range_all_share_the_ports_of_one_address() {
    let rack = Rack::bare("common-address");
    let cluster = &rack.cluster;
    for (address, why) in [
        ("10.9.9.9", "has to be on a link of this machine"),
        ("192.168.1.1", "that no machine has"),
        ("192.168.1.4", "is in use by the host"),
    ] {
        let refusal = cluster.sh(&rack.up("a", &format!("--site-address {address}"))).fails();
        assert!(refusal.contains(why), "{refusal}");
    }
    cluster.sh(&rack.up("a", "--listen-address 192.168.1.1")).ok();
    publish(cluster, "node-0");
    let all_answer = |address| {
        [("ingress web", 80), ("service web", 8080), ("gateway web", 81)]
            .map(|(object, port)| answers(cluster, object, address, port))
    };
    all_answer("192.168.1.1");
    cluster.kubectl("expose pod web --name late --type LoadBalancer --port 80").ok();
    cluster.event("a port is taken at 192.168.1.1");
    cluster
        .sh(&format!("stead down --keep-containers --data-dir a && on a stead up --data-dir a --site-address {SITE}"))
        .ok();
    all_answer(SITE);

    cluster.sh("on b $(on a stead token create --print-join-command --data-dir a) --node-name b --data-dir b --listen-address 192.168.1.2").ok();
    cluster.sh("kubectl create secret tls own --cert etcd.crt --key etcd.key && kubectl create ingress safe --rule='shop.test/*=web:8080,tls=own'").ok();
    cluster.eventually("on d curl -sfm 2 192.168.1.2/healthz && on d curl -sfm 2 192.168.1.2:81/healthz");
    cluster
        .eventually("on d openssl s_client -connect 192.168.1.2:443 -servername shop.test | grep 'issuer=.*etcd-ca'");
    cluster.kubectl("label node b node-restriction.kubernetes.io/serves-ingresses-").ok();
    cluster.eventually("! on d curl -sm 2 192.168.1.2");

    crate::servers::load_image(cluster, "a");
    cluster.sh("kubectl cordon b && kubectl run client --image box:1 -- sleep 999").ok();
    cluster.sh("on a nft 'add table inet strict { chain in { type filter hook input priority 0; policy drop; iif lo accept; ct state established accept; }; }'").ok();
    cluster.eventually(&format!(
        "kubectl exec client -- timeout 3 wget -qO- {SITE}/healthz {SITE}:81/healthz $(stead ip --data-dir a)/healthz"
    ));
    let owned =
        "add table inet firewalld { flags owner; chain on { type filter hook forward priority 0; policy drop; }; }";
    cluster.sh(&format!("{{ echo '{owned}'; until stead status --data-dir a | grep -q firewall-cmd; do sleep 0.2; done; }} | on a nft -i")).ok();
}
