//! The addon `wireguard` encrypts the traffic between pods of different machines.

use super::{Guest, pod};

/// Counts the packets on the link between the machines that have the address of a pod, and those of WireGuard.
const COUNTERS: &str = "nft -f - <<'END'
table netdev watch { counter plain {}; counter encrypted {}
  chain arriving { type filter hook ingress device lan priority 0; ip saddr RANGE counter name plain; udp dport 51821 counter name encrypted; }
}
END";

#[test]
#[ignore = "part of `cargo xtask test --long`"]
fn pods_of_different_machines_talk_through_wireguard() {
    let guest = Guest::boot("wireguard");
    guest.join();
    let service = "---\napiVersion: v1\nkind: Service\nmetadata: {name: web}\n\
                   spec: {type: NodePort, selector: {name: web}, ports: [{port: 80, nodePort: 30080}]}";
    guest
        .host
        .apply(&[&pod("client", "node-0", "emptyDir: {}"), &pod("web", "near", "emptyDir: {}"), service].concat());
    guest.wait("pods --all", "condition=Ready");
    guest.host.sh("kubectl exec web -- sh -c 'head -c 300000 /dev/urandom > /data/file; httpd -h /data'").ok();
    // A cluster avoids the ranges of the others on this machine.
    let range = guest.host.value("node near", "{.spec.podCIDR}");
    guest.sh(&COUNTERS.replace("RANGE", &range)).ok();
    // Large answers have to fit the MTU. The last request comes from outside the pod range, and is masqueraded.
    let packets = || {
        guest.sh("nft reset counters table netdev watch").ok();
        assert_eq!(
            guest.host.sh("kubectl exec client -- timeout 20 wget -q -O - http://web/file | wc -c").ok(),
            "300000\n"
        );
        assert_eq!(guest.sh("curl -s -m 20 http://192.168.1.1:30080/file | wc -c").ok(), "300000\n");
        ["plain", "encrypted"]
            .map(|name| !guest.sh(&format!("nft list counter netdev watch {name}")).ok().contains("packets 0 "))
    };
    let routes_are = |way: &str| {
        guest.eventually(&format!(
            "stead status --data-dir data | grep ': {way}$' && stead status --data-dir near | grep ': {way}$'"
        ));
    };

    guest.sh("mkdir -p /etc/modprobe.d; echo 'install wireguard /bin/false' > /etc/modprobe.d/none.conf").ok();
    let refusal = guest.sh("stead addons enable wireguard --data-dir data").fails();
    assert!(refusal.contains("cannot encrypt: the kernel has no WireGuard"), "{refusal}");
    assert_eq!(packets(), [true, false]);
    guest.sh("rm /etc/modprobe.d/none.conf").ok();
    guest.host.eventually("! kubectl get nodes -o json | grep wireguard-error");

    guest.sh("stead addons enable wireguard --data-dir data").says("The 'wireguard' addon is enabled");
    routes_are("WireGuard");
    assert_eq!(packets(), [false, true]);

    // A machine that boots has a new key.
    let key = "kubectl get node near -o jsonpath='{.metadata.annotations.stead\\.local/wireguard-key}'";
    let before = guest.host.sh(key).ok();
    guest.sh("near ip link delete $(near ip -o link show type wireguard | cut -d: -f2)").ok();
    guest.host.eventually(&format!("[ $({key}) != {before} ]"));
    guest.eventually("curl -s -m 2 -o /dev/null http://192.168.1.1:30080/file");
    assert_eq!(packets(), [false, true]);

    guest.sh("stead addons disable wireguard --data-dir data").ok();
    routes_are("direct");
    assert_eq!(packets(), [true, false]);
    assert_eq!(guest.sh("ip -o link show type wireguard; near ip -o link show type wireguard").ok(), "");
}
