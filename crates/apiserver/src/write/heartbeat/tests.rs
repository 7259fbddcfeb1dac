//! Compares the shortcuts with the ordinary path.

use std::sync::Arc;

use stead_api::User;
use stead_api::time::{rfc3339, rfc3339_micro};
use stead_json::{Value, json};

use super::*;
use crate::fixture::{Server, admin};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

fn node() -> Arc<User> {
    Arc::new(User { name: "system:node:n1".into(), groups: vec!["system:nodes".into()], ..User::default() })
}

fn renewal(server: &Server) -> Value {
    json!({"spec": {"holderIdentity": "n1", "leaseDurationSeconds": 40, "renewTime": rfc3339_micro(server.now)}})
}

fn with_lease() -> Server {
    let mut server = Server::new();
    server.make("/api/v1/namespaces", json!({"metadata": {"name": "kube-node-lease"}}));
    server.user = node();
    let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": "u"});
    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": "n1", "namespace": "kube-node-lease", "ownerReferences": [owner]}, "spec": renewal(&server)["spec"]});
    server.make(&format!("{LEASES}?fieldManager=kubelet"), lease);
    server.wait(10);
    server.done(&format!("PATCH:merge {LEASES}/n1?fieldManager=kubelet"), renewal(&server));
    server.wait(10);
    let patch = renewal(&server);
    assert!(shortcut(&mut server, "fieldManager=kubelet", &patch).is_some());
    server
}

fn lease(server: &Server) -> Arc<Object> {
    server.store.snapshot().find("leases.coordination.k8s.io", "kube-node-lease", "n1").cloned().expect("the Lease")
}

fn shortcut(server: &mut Server, query: &str, patch: &Value) -> Option<Object> {
    let old = lease(server);
    shortcut_for(server, &format!("PATCH:merge {LEASES}/n1?{query}"), patch, &old)
}

fn shortcut_for(server: &mut Server, line: &str, patch: &Value, old: &Object) -> Option<Object> {
    let request = server.request(line, &patch.to_string()).expect("a request");
    let (ctx, resource) = (server.ctx(), request.resource().expect("a resource"));
    let kind = crate::target::resolve(ctx.registry, resource).expect("a kind");
    next_version(&ctx, &request, (&kind, Part::of(&resource.subresource).expect("a part")), old)
}

#[test]
fn the_result_is_that_of_the_ordinary_path() {
    let mut server = with_lease();
    // The resourceVersion gains two digits on the way.
    for round in 0..120 {
        let patch = renewal(&server);
        let short = shortcut(&mut server, "fieldManager=kubelet", &patch).expect("the shortcut applies");
        let how = if round % 3 == 0 { "merge" } else { "strategic" };
        server.done(&format!("PATCH:{how} {LEASES}/n1?fieldManager=kubelet"), patch);
        let stored = lease(&server);
        assert_eq!((short.json.bytes(), &short.meta), (stored.json.bytes(), &stored.meta));
        assert_eq!(short.value(), stored.value());
        server.now += jiff::SignedDuration::from_micros(round * 123_457 + 1);
    }
}

#[test]
fn unusual_requests_take_the_ordinary_path() {
    let mut server = with_lease();
    let usual = renewal(&server);
    for query in ["fieldManager=other", "fieldManager=kubelet&dryRun=All"] {
        assert!(shortcut(&mut server, query, &usual).is_none(), "{query}");
    }
    for change in [
        json!({"metadata": {"resourceVersion": "1"}}),
        json!({"spec": {"holderIdentity": "n2"}}),
        json!({"spec": {"leaseDurationSeconds": -1}}),
        json!({"spec": {"leaseTransitions": 1}}),
        json!({"spec": {"renewTime": "2026-13-01T00:00:00.000000Z"}}),
        json!({"spec": {"renewTime": "2026-01-01T00:00:10.0+01:00"}}),
        json!({"spec": lease(&server).value()["spec"]}),
    ] {
        let patch = stead_api::patch::merge_patch(&usual, &change).expect("an object");
        assert!(shortcut(&mut server, "fieldManager=kubelet", &patch).is_none(), "{change}");
    }
}

#[test]
fn other_managers_and_webhooks_are_not_passed_over() {
    let webhook = crate::fixture::update_webhook("leases");
    for (line, body) in [
        (format!("PATCH:merge {LEASES}/n1"), json!({"spec": {"renewTime": "2026-01-01T00:00:01.000000Z"}})),
        (format!("PATCH:merge {LEASES}/n1"), json!({"metadata": {"labels": {"a": "b"}}})),
        ("POST /apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations".to_owned(), webhook),
    ] {
        let mut server = with_lease();
        server.user = admin();
        server.done(&line, body);
        server.user = node();
        let patch = renewal(&server);
        assert!(shortcut(&mut server, "fieldManager=kubelet", &patch).is_none(), "{line}");
    }
}

const POST_STATUS: &str = "PATCH:strategic /api/v1/nodes/n1/status?fieldManager=kubelet";
const CONDITIONS: [&str; 2] = ["DiskPressure", "Ready"];

fn with_node() -> Server {
    let mut server = Server::new();
    server.user = node();
    let conditions =
        CONDITIONS.map(|name| json!({"type": name, "status": "True", "lastHeartbeatTime": rfc3339(server.now)}));
    server.make(
        "/api/v1/nodes?fieldManager=kubelet",
        json!({"metadata": {"name": "n1"}, "status": {"conditions": conditions}}),
    );
    server.wait(300);
    server
}

fn stored_node(server: &Server) -> Arc<Object> {
    server.store.snapshot().find("nodes", "", "n1").cloned().expect("the Node")
}

fn same_status(server: &Server) -> Value {
    let conditions = CONDITIONS.map(|name| json!({"type": name, "lastHeartbeatTime": rfc3339(server.now)}));
    json!({"metadata": {"resourceVersion": stored_node(server).revision().to_string()}, "status": {"conditions": conditions}})
}

#[test]
fn a_posted_status_is_that_of_the_ordinary_path_beside_other_managers() {
    let mut server = with_node();
    let ready = json!({"type": "Ready", "lastHeartbeatTime": "2020-01-01T00:00:00Z"});
    for (path, of_admin) in [
        ("", json!({})),
        ("", json!({})),
        ("", json!({"metadata": {"labels": {"a": "b"}}, "spec": {"unschedulable": true}})),
        ("/status", json!({"status": {"conditions": [ready]}})),
        ("", json!({"metadata": {"managedFields": [{}]}})),
    ] {
        server.user = admin();
        server.done(&format!("PATCH:strategic /api/v1/nodes/n1{path}"), of_admin);
        server.user = node();
        server.wait(300);
        let (old, patch) = (stored_node(&server), same_status(&server));
        let short = shortcut_for(&mut server, POST_STATUS, &patch, &old).expect("the shortcut applies");
        let unconditional = json!({"status": patch["status"]});
        assert!(shortcut_for(&mut server, POST_STATUS, &unconditional, &old).is_none());
        server.done(POST_STATUS, unconditional);
        let stored = stored_node(&server);
        assert_eq!((short.json.bytes(), &short.meta), (stored.json.bytes(), &stored.meta));
    }
}

#[test]
fn a_status_with_more_than_new_times_takes_the_ordinary_path() {
    let mut server = with_node();
    let old = stored_node(&server);
    for (at, field, value) in [
        ("", "spec", json!({})),
        ("/metadata", "resourceVersion", json!("999999")),
        ("/metadata", "labels", json!({"a": "b"})),
        ("/status", "phase", json!("Running")),
        ("/status", "conditions", json!([])),
        ("/status/conditions/1", "status", json!("False")),
        ("/status/conditions/1", "type", json!("Other")),
        ("/status/conditions/1", "lastHeartbeatTime", json!("2026-01-01T00:00:10+01:00")),
        ("/status/conditions/1", "lastHeartbeatTime", old.value()["metadata"]["creationTimestamp"].clone()),
    ] {
        let mut patch = same_status(&server);
        patch.pointer_mut(at).expect("a part of the patch")[field] = value;
        assert!(shortcut_for(&mut server, POST_STATUS, &patch, &old).is_none(), "{patch}");
    }
}
