//! A shortcut for the patch with which a node renews its Lease. In a large cluster at rest, nearly all writes are these.
//!
//! Contract: the result is the one of `pipeline.rs`, byte for byte. A renewal changes three values: the resourceVersion, the time in
//! managedFields, and `renewTime`. So they are replaced in the stored text, which is never decoded. If the request or the Lease is unusual
//! in any way, or if the cluster has admission webhooks or policies, the write takes the ordinary path.

use stead_api::request::PatchType;
use stead_api::time::{rfc3339, rfc3339_micro};
use stead_api::{Object, Request, Verb};
use stead_json::Value;

use crate::Context;
use crate::admission::unstored;
use crate::auth::node_authorizer::node_of;

/// The text before each of the values, in a Lease that only its node has written. The first renewal puts the fields into this order.
const BEFORE_REVISION: &str = r#","resourceVersion":""#;
const BEFORE_TIME: &str =
    r#"","managedFields":[{"manager":"kubelet","operation":"Update","apiVersion":"coordination.k8s.io/v1","time":""#;
const BEFORE_SPEC: &str =
    r#""f:spec":{"f:holderIdentity":{},"f:leaseDurationSeconds":{},"f:renewTime":{}}}}]},"spec":"#;
/// The rest of the manager's entry, before and after the uid of the Node.
const AROUND_OWNER: [&str; 2] = [
    r#"","fieldsType":"FieldsV1","fieldsV1":{"f:metadata":{"f:ownerReferences":{".":{},"k:{\"uid\":\""#,
    r#"\"}":{}}},"#,
];

/// The renewed Lease, if the shortcut applies. The request has to be authorized.
pub(super) fn next_version(ctx: &Context, request: &Request, old: &Object) -> Option<Object> {
    if !is_plain_patch_of_own_lease(ctx, request, old) {
        return None;
    }
    let (spec, unchanged) = printed_spec(&request.body)?;
    let [owner] = &*old.meta.owner_references else { return None };
    let (json, time) = (old.json.bytes(), rfc3339(ctx.now));

    // From the end, where no text of users can be mistaken for these parts.
    let (before_spec, old_spec) = split_end(json.strip_suffix(b"}")?, spec.len())?;
    let (rest, old_time) =
        split_end(strip_end(before_spec, &[AROUND_OWNER[0], &owner.uid, AROUND_OWNER[1], BEFORE_SPEC])?, time.len())?;
    let field_set = &before_spec[rest.len() + old_time.len()..];
    let start = strip_end(rest, &[BEFORE_REVISION, &old.revision().to_string(), BEFORE_TIME])?;
    if old_spec[..unchanged] != spec[..unchanged] || old_spec == spec {
        return None;
    }

    let revision = ctx.store.next_revision();
    let changed = [BEFORE_REVISION, &revision.to_string(), BEFORE_TIME, &time].concat();
    Some(old.with_json(revision, [start, changed.as_bytes(), field_set, &spec, b"}"].concat().into()))
}

fn is_plain_patch_of_own_lease(ctx: &Context, request: &Request, old: &Object) -> bool {
    old.key.kind == "leases.coordination.k8s.io"
        && &*old.key.namespace == "kube-node-lease"
        && node_of(&request.user) == Some(&old.key.name)
        && !old.meta.is_deleting()
        && request.verb == Verb::Patch(PatchType::Merge)
        && request.resource().is_some_and(|resource| resource.version == "v1")
        && !request.options.dry_run
        && request.strict_problems.is_empty()
        && request.manager() == "kubelet"
        && !unstored::is_concerned(ctx.store.snapshot(), request)
}

/// The text of a patch's spec and the position of `renewTime` in it, if the patch has nothing else and ends with a valid time.
fn printed_spec(patch: &Value) -> Option<(Vec<u8>, usize)> {
    let spec = patch.as_object().filter(|patch| patch.len() == 1)?.get("spec")?;
    let time = spec["renewTime"].as_str()?;
    let is_usual = spec.as_object()?.keys().next_back()? == "renewTime" && rfc3339_micro(time.parse().ok()?) == time;
    let text = is_usual.then(|| spec.to_bytes())?;
    let position = strip_end(&text, &[time, "\"}"])?.len();
    Some((text, position))
}

fn split_end(text: &[u8], length: usize) -> Option<(&[u8], &[u8])> {
    Some(text.split_at(text.len().checked_sub(length)?))
}

fn strip_end<'t>(text: &'t [u8], parts: &[&str]) -> Option<&'t [u8]> {
    parts.iter().try_rfold(text, |text, part| text.strip_suffix(part.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use stead_api::User;
    use stead_json::json;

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
        let request =
            server.request(&format!("PATCH:merge {LEASES}/n1?{query}"), &patch.to_string()).expect("a request");
        let old = lease(server);
        next_version(&server.ctx(), &request, &old)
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
        let webhook = json!({"metadata": {"name": "leases"}, "webhooks": [{"name": "leases.example.com", "sideEffects": "None",
            "admissionReviewVersions": ["v1"], "clientConfig": {"url": "https://hook.example.com"},
            "rules": [{"operations": ["UPDATE"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["leases"]}]}]});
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
}
