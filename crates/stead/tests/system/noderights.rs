//! A node's rights with the real kubectl, on a node that runs a pod: its own agent works within them.

use crate::cluster::Cluster;
use crate::rack::Rack;

const POD: &str = "
apiVersion: v1
kind: Pod
metadata: {name: reads}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: stead.local/demo:1
    args: [counter, --dir, /tmp]
    envFrom: [{secretRef: {name: mine}}]
";

#[test]
fn a_node_sees_no_more_than_its_pods_need() {
    let cluster = Cluster::up("noderights");
    cluster.kubectl("create secret generic mine --from-literal a=b").ok();
    cluster.kubectl("create secret generic other --from-literal a=b").ok();
    cluster.apply(POD);
    cluster.wait("pod/reads", "condition=Ready");
    let node =
        |arguments: &str| cluster.kubectl(&format!("--as system:node:node-0 --as-group system:nodes {arguments}"));
    node("get secret mine").ok();
    let refused = node("get secret other").fails();
    let why = "cannot get resource \"secrets\" in API group \"\" in the namespace \"default\": no relationship found between node 'node-0' and this object";
    assert!(refused.contains(why), "{refused}");
    node("get pods -A --field-selector spec.nodeName=node-0").says("reads");
    assert!(node("get pods -A").fails().contains("can only list/watch pods with spec.nodeName field selector"));
    node("label node node-0 example.com/rack=1").ok();
    let refused = node("label node node-0 node-restriction.kubernetes.io/trusted=yes").fails();
    assert!(refused.contains("is not allowed to modify labels: node-restriction.kubernetes.io/trusted"), "{refused}");
    assert!(node("taint node node-0 a=b:NoSchedule").fails().contains("is not allowed to modify taints"));
    // What the pod named, its node may read only for as long as the pod is there.
    cluster.kubectl("delete pod reads").ok();
    node("get secret mine").fails();
    // RBAC may still give a node more.
    cluster.kubectl("create clusterrolebinding more --clusterrole view --group system:nodes").ok();
    node("get pods -A").ok();
    // The agent itself was refused nothing.
    let log = cluster.sh("cat data/stead.log").ok();
    assert!(!log.contains("forbidden"), "{log}");
}

#[test]
fn a_machine_neither_regains_nor_keeps_what_was_taken_from_it() {
    let rack = Rack::bare("machine-rights");
    let cluster = &rack.cluster;
    cluster.sh(&rack.up("a", "")).ok();
    let invitation = cluster.sh("on a stead token create --print-join-command --data-dir a").ok();
    rack.join("b", &invitation);
    cluster.eventually("kubectl get node node-0 -o wide | grep ' control-plane .* 192.168.1.1 '");
    cluster.eventually("kubectl get node b -o wide | grep ' <none> .* 192.168.1.2 '");
    cluster.sh("cp b/node.pem first.pem && kubectl cordon b").ok();

    let curl = "on b curl -s --cacert a/pki/ca.crt --cert first.pem https://192.168.1.1:6443";
    let call = |request: &str| cluster.sh(&format!("{curl}{request}"));
    for patch in [
        r#"{"metadata": {"annotations": {"stead.local/server": "1"}}}"#,
        r#"{"metadata": {"annotations": {"stead.local/certified-since": null}}}"#,
        r#"{"metadata": {"labels": {"stead.local/joined": null}}}"#,
        r#"{"metadata": {"labels": {"kubernetes.io/hostname": "node-0"}}}"#,
        r#"{"metadata": {"finalizers": ["example.com/stay"]}}"#,
        r#"{"spec": {"unschedulable": null}}"#,
    ] {
        call(&format!("/api/v1/nodes/b -X PATCH -H content-type:application/merge-patch+json -d '{patch}'"))
            .says("a machine that has joined is not allowed to modify");
    }

    let watch = format!("{curl}/api/v1/services?watch=1 -N > watched & until [ -s watched ]; do sleep 0.1; done");
    cluster.sh(&format!("{watch}; on b stead leave --data-dir b && wait")).says("has left");
    let has_no_rights = || {
        for request in [
            "/stead/v1/join -X POST",
            "/stead/v1/trust",
            "/stead/v1/volume-secrets/any/repository",
            "/api/v1/services",
            "/api/v1/nodes -X POST",
            "/apis/certificates.k8s.io/v1/certificatesigningrequests -X POST",
        ] {
            call(request).says("no longer counts");
        }
    };
    has_no_rights();
    rack.join("b", &invitation);
    has_no_rights();
    call(&format!("/stead/v1/feed/{}", cluster.value("node b", "{.metadata.uid}"))).says("no longer counts");
}
