//! A running site: the flags of nodes, images that travel, a server at a new address, and new keys.

use crate::rack::Rack;
use crate::servers::load_image;

#[test]
fn a_node_has_its_flags_gets_images_and_follows_its_server() {
    let rack = Rack::bare("day-two");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "--node-taint control:PreferNoSchedule")).ok();
    let invitation = cluster.sh("on a stead token create --print-join-command --data-dir a").ok();
    let flags = "--node-label disk=ssd --node-taint example.com/only=db:NoSchedule --max-pods 20 --system-reserved memory=100Mi --kube-reserved memory=28Mi";
    rack.join("b", &format!("{} {flags}", invitation.trim()));
    rack.join("c", &invitation);
    cluster.wait("nodes --all", "condition=Ready");
    assert_eq!(
        cluster.value("node b", "{.metadata.labels.disk} {.spec.taints[0].value} {.status.allocatable.pods}"),
        "ssd db 20"
    );
    assert_eq!(cluster.value("node node-0", "{.spec.taints[0].key}"), "control");
    let bytes = |side| {
        cluster
            .sh(&format!("numfmt --from auto {}", cluster.value("node b", &format!("{{.status.{side}.memory}}"))))
            .ok()
            .trim()
            .parse::<u64>()
            .unwrap()
    };
    assert_eq!(bytes("capacity") - bytes("allocatable"), (128 + 100) << 20, "the reserves and the eviction threshold");
    cluster.sh(r#"group=stead-$(grep -oP '"id": "\K\w+' b/cluster.json)/b; cd /sys/fs/cgroup; cat $group/memory.max || cat memory/$group/memory.limit_in_bytes"#).says(&(bytes("capacity") - (128 << 20)).to_string());

    load_image(cluster, "b");
    let run = |node: &str| {
        cluster.kubectl(&format!(r#"run on-{node} --image box:1 --image-pull-policy Never --overrides '{{"spec": {{"nodeName": "{node}"}}}}' -- sleep 999"#)).ok()
    };
    let ask =
        "on c curl -sk --cert c/node.pem 'https://192.168.1.1:6443/stead/v1/image-source?image=box:1&pulled=true'";
    assert_eq!(cluster.sh(ask).ok(), "null", "no pod of that node names it");
    for node in ["c", "node-0"] {
        run(node);
        cluster.wait(&format!("pod/on-{node}"), "condition=Ready");
    }

    cluster.sh("on a sh -c 'ip address del 192.168.1.1/24 dev eth0 && ip address add 192.168.1.11/24 dev eth0'").ok();
    cluster.eventually("stead status --data-dir c | grep 'stead reconnect'");
    assert!(cluster.sh("on c stead reconnect 192.168.1.4 --data-dir c").fails().contains("find this cluster at"));
    cluster.sh("on c stead reconnect 192.168.1.11 --data-dir c").ok();
    cluster.eventually("! stead status --data-dir c | grep trouble");
    cluster.eventually(&format!(
        "kubectl exec on-c -- ping -c 1 -W 1 {}",
        cluster.value("pod on-node-0", "{.status.podIP}")
    ));
    assert_eq!(cluster.value("pod on-c", "{.status.containerStatuses[0].restartCount}"), "0");

    cluster.sh("stead down --data-dir b && on b stead reconnect 192.168.1.11 --data-dir b").ok();
    assert!(cluster.sh("on b stead up --data-dir b --node-taint a:NoExecute").fails().contains("kubectl taint node b"));
    assert!(cluster.sh("stead certificates rotate --data-dir a").fails().contains("no new certificate: b."));
    cluster
        .sh("on b stead up --data-dir b && stead certificates rotate --data-dir a && kubectl exec on-c -- true")
        .ok();
}

#[test]
fn leaked_keys_stop_working_on_all_servers_while_nodes_and_pods_go_on() {
    let rack = Rack::bare("new-keys");
    let cluster = &rack.cluster;
    rack.join("b", &cluster.sh(&rack.up("a", "--ha --node-name a --kubeconfig merged")).ok());
    rack.join("c", &cluster.sh("on a stead token create --print-join-command --data-dir a").ok());
    cluster
        .kubectl(
            r#"run web --image stead.local/demo:1 --overrides '{"spec": {"nodeName": "c"}}' -- counter --dir /tmp"#,
        )
        .ok();
    cluster.wait("pod/web", "condition=Ready");
    cluster.sh("cp a/kubeconfig leaked && cp a/pki/ca.crt old-ca.crt && cp c/node.pem old-node.pem").ok();

    // The watch has to end, too.
    cluster.sh("via b --kubeconfig leaked get pods --watch > seen & until [ -s seen ]; do sleep 0.1; done; stead certificates revoke --data-dir a && wait").ok();
    for machine in ["a", "b"] {
        let refusal = cluster.sh(&format!("via {machine} --kubeconfig leaked get pods")).fails();
        assert!(refusal.contains("You must be logged in"), "{refusal}");
        cluster.sh(&format!("via {machine} get pods")).says("web");
    }

    let old_node = "on d curl -sf --cacert old-ca.crt --cert old-node.pem https://192.168.1.1:6443/api/v1/nodes/c";
    cluster.sh(old_node).ok();
    cluster.sh("stead certificates rotate --data-dir b && stead certificates rotate --data-dir a").ok();
    cluster.sh(old_node).fails();
    cluster.sh("on d curl -sf --cacert old-ca.crt https://192.168.1.2:6443/livez && cmp a/pki/ca.key b/pki/ca.key && ! cmp old-ca.crt a/pki/ca.crt").ok();
    cluster.sh("via a --kubeconfig merged create configmap a && via b create configmap b && [ $(grep -c 'server\"*:' merged) = 1 ]").ok();
    cluster.sh("stead down --keep-containers --data-dir c && on c stead up --data-dir c").ok();
    cluster
        .eventually("via b exec web -- cat /var/run/secrets/kubernetes.io/serviceaccount/ca.crt | cmp - a/pki/ca.crt");
    assert_eq!(cluster.value("pod web", "{.status.containerStatuses[0].restartCount}"), "0");
    rack.join("d", &cluster.sh("on a stead token create --print-join-command --data-dir a").ok());
}
