//! Makes `kubectl rollout pause` and `resume` work on a StatefulSet.
//!
//! kubectl gets the object, refuses every kind but Deployment, and patches `spec.paused` at the path from which it got
//! it. It names its command in a header of each request. So these two commands are shown a set as a Deployment, and
//! their patch sets the set's annotation. Lists are left alone: kubectl would look for their items among the real
//! Deployments.

use stead_api::request::PatchType;
use stead_api::{Request, Verb};
use stead_json::json;
use stead_kinds::statefulset::options::PAUSED;

use crate::Reply;

/// Whether one of the two commands gets or patches a StatefulSet.
pub fn concerns(command: &str, request: &Request) -> bool {
    matches!(command, "kubectl rollout pause" | "kubectl rollout resume")
        && matches!(request.verb, Verb::Get | Verb::Patch(PatchType::Strategic))
        && request
            .resource()
            .is_some_and(|of| (&*of.group, &*of.plural, &*of.subresource) == ("apps", "statefulsets", ""))
}

/// Turns a patch of `spec.paused` into one of the annotation.
pub fn translate_patch(request: &mut Request) {
    if let Some(paused) = request.body["spec"].get("paused") {
        let text = (*paused == true).then_some("true");
        request.body = json!({"metadata": {"annotations": {PAUSED: text}}});
    }
}

/// Turns the reply to a get into a Deployment that has nothing but the set's name and whether it is paused.
pub fn as_deployment(reply: Reply) -> Reply {
    let Reply::Object { code, object, warnings, .. } = reply else { return reply };
    let metadata = json!({"name": &*object.key.name, "namespace": &*object.key.namespace,
        "resourceVersion": object.revision().to_string()});
    let spec = json!({"paused": object.meta.annotation(PAUSED) == Some("true")});
    let shown = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec});
    Reply::json(code, shown.to_string()).with_warnings(warnings)
}
