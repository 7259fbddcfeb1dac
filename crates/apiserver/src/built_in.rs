//! Objects that stand in for those of a chart: the definitions of the shipped kinds, and the IngressClass that comes
//! back when its chart is uninstalled.
//!
//! Guarantee: installing over them works as if they were absent. Helm refuses objects that its release does not own,
//! and waits for those that it has deleted to stay away, so it does not see them.
//!
//! The definitions are not stored. So they follow the release, and no deletion of one takes its objects along.

use std::sync::{Arc, LazyLock};

use stead_api::request::PatchType;
use stead_api::{Key, Object, Request, Status, Target, Verb, patch};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::shipped::{self, Shipped};
use stead_kinds::{Kind, Registry, gateway};
use stead_store::Snapshot;

use crate::Head;
use crate::custom::DEFINITIONS;

/// The label of a stand-in.
pub const BUILT_IN: &str = "stead.local/built-in";
/// The label that the chart and the manifests of ingress-nginx give the class.
pub const APPLICATION: &str = "app.kubernetes.io/name";
const INGRESS_CLASSES: &str = "ingressclasses.networking.k8s.io";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
const CREATED: &str = "2026-01-01T00:00:00Z";

static SHIPPED: LazyLock<Vec<Arc<Object>>> = LazyLock::new(|| shipped::all().iter().filter_map(definition).collect());

fn definition(shipped: &Shipped) -> Option<Arc<Object>> {
    let kind = shipped.kinds.first()?;
    let spec = shipped.spec()?;
    let stored = &spec["versions"].as_array()?.iter().find(|version| version["storage"] == true)?["name"];
    let condition = |name: &str, reason: &str| json!({"type": name, "status": "True", "reason": reason, "message": "built into Stead", "lastTransitionTime": CREATED});
    let uid = format!("00000000-0000-8000-8000-{:012x}", stead_api::fnv1a(kind.storage.as_bytes()) >> 16);
    let mut value = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": kind.storage, "uid": uid, "resourceVersion": "1", "generation": 1,
            "creationTimestamp": CREATED, "labels": {BUILT_IN: "true"},
            // Without it, `kubectl apply` warns.
            "annotations": {LAST_APPLIED: "{}"}},
        "spec": spec,
        "status": {"acceptedNames": spec["names"], "storedVersions": [stored],
            "conditions": [condition("NamesAccepted", "NoConflicts"), condition("Established", "InitialNamesAccepted")]}});
    let annotations = &mut value["metadata"]["annotations"];
    if kind.group.ends_with(".k8s.io") {
        annotations["api-approved.kubernetes.io"] = json!("unapproved, built into Stead");
    }
    if kind.group == gateway::GROUP {
        annotations["gateway.networking.k8s.io/bundle-version"] = json!("v1.6.0");
        annotations["gateway.networking.k8s.io/channel"] = json!("standard");
    }
    let fields = Registry::with([]).fields(DEFINITIONS);
    let object = Object::of_value(Key::new(DEFINITIONS, "", kind.storage), &value, &fields).ok()?;
    Some(Arc::new(object))
}

fn is_helm(request: &Request) -> bool {
    request.user_agent.to_lowercase().contains("helm")
}

pub(crate) fn hides_stand_ins(kind: &Kind, request: &Request) -> bool {
    kind.storage == INGRESS_CLASSES && is_helm(request)
}

pub(crate) fn is_stand_in(object: &Object) -> bool {
    object.meta.label(BUILT_IN).is_some() && object.meta.label(APPLICATION).is_none()
}

/// The head for a read of definitions.
pub(crate) fn with_definitions(head: &Head, kind: &Kind, request: &Request) -> Option<Head> {
    let name = &request.resource()?.name;
    if kind.storage != DEFINITIONS || is_helm(request) || !name.is_empty() && !is_shipped(name) {
        return None;
    }
    let mut head = head.clone();
    for definition in SHIPPED.iter() {
        head.store.snapshot.overlay(definition);
    }
    Some(head)
}

fn is_shipped(name: &str) -> bool {
    shipped::all().iter().flat_map(|one| &one.kinds).any(|kind| kind.storage == name)
}

/// The request that replaces a write to a stand-in.
pub(crate) fn translate(snapshot: &Snapshot, kind: &Kind, request: &Request) -> Result<Option<Request>, Status> {
    let is_concerned = [DEFINITIONS, INGRESS_CLASSES].contains(&kind.storage);
    let Some(resource) = request.resource().filter(|of| is_concerned && of.subresource.is_empty()) else {
        return Ok(None);
    };
    let is_creation = request.verb == Verb::Create;
    let name = if is_creation { request.body["metadata"]["name"].as_str().unwrap_or_default() } else { &resource.name };
    let replaced = |verb: Verb, name: &str, body: Value| {
        let target = Target::Resource(stead_api::Resource { name: name.into(), ..resource.clone() });
        Request { verb, target, body, ..request.clone() }
    };
    match snapshot.find(kind.storage, "", name) {
        Some(class) if kind.storage == INGRESS_CLASSES && is_creation && is_stand_in(class) => {
            let mut body = request.body.clone();
            body["metadata"]["labels"][BUILT_IN] = Value::Null;
            Ok(Some(replaced(Verb::Patch(PatchType::Merge), name, body)))
        }
        None if kind.storage == DEFINITIONS && is_shipped(name) => {
            let Some(shown) = SHIPPED.iter().find(|one| *one.key.name == *name) else { return Ok(None) };
            let shown = shown.value();
            Ok(match changed_definition(kind, name, &shown, request)? {
                Some(value) if is_same(&value, &shown) => Some(replaced(Verb::Get, name, Value::Null)),
                Some(value) => Some(replaced(Verb::Create, "", installed_definition(kind, name, value)?)),
                None => None,
            })
        }
        _ => Ok(None),
    }
}

/// An export that is applied again installs nothing.
fn is_same(value: &Value, shown: &Value) -> bool {
    let mut annotations = value["metadata"]["annotations"].clone();
    put(&mut annotations, LAST_APPLIED, Some(json!("{}")));
    value["spec"] == shown["spec"]
        && value["metadata"]["labels"] == shown["metadata"]["labels"]
        && annotations == shown["metadata"]["annotations"]
}

/// `None` for a request that works as if the definition were absent.
fn changed_definition(kind: &Kind, name: &str, shown: &Value, request: &Request) -> Result<Option<Value>, Status> {
    let is_export = request.body["metadata"]["labels"][BUILT_IN].is_string();
    let value = match request.verb {
        Verb::Create if is_export => return Err(Status::already_exists(kind.group, kind.plural, name)),
        Verb::Update => request.body.clone(),
        Verb::Patch(PatchType::Apply) if is_export => request.body.clone(),
        Verb::Patch(PatchType::Json) => patch::json_patch(shown, &request.body, &stead_api::schema::ANY)?,
        // A definition has no list that a strategic patch would merge.
        Verb::Patch(PatchType::Merge | PatchType::Strategic) => patch::merge_patch(shown, &request.body)?,
        _ => return Ok(None),
    };
    Ok(Some(value))
}

fn installed_definition(kind: &Kind, name: &str, mut value: Value) -> Result<Value, Status> {
    if name.ends_with(".stead.local") {
        return Err(Status::forbidden(
            kind.group,
            kind.plural,
            name,
            "it is built into Stead, and changes with its releases",
        ));
    }
    if value["metadata"]["name"] != name {
        return Err(Status::bad_request(format!("the name of the object does not match the name on the URL ({name})")));
    }
    for field in ["uid", "resourceVersion"] {
        put(&mut value["metadata"], field, None);
    }
    if let Some(labels) = value["metadata"].get_mut("labels") {
        put(labels, BUILT_IN, None);
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Server;

    const ALL: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

    #[test]
    fn shipped_definitions_are_listed_paged_and_watched() {
        let mut server = Server::new();
        let count = shipped::all().len();
        let first = server.get(&format!("{ALL}?limit=2"));
        let rest = server.get(&format!("{ALL}?continue={}", first["metadata"]["continue"].as_str().unwrap()));
        assert_eq!(rest["items"].as_array().unwrap().len(), count - 2);
        let mut watch = server.watch(&format!("GET {ALL}?watch=true"));
        assert_eq!(server.frames(&mut watch).len(), count);
    }

    #[test]
    fn a_change_installs_a_definition_and_an_export_does_not() {
        let mut server = Server::new();
        let path = format!("{ALL}/volumesnapshots.snapshot.storage.k8s.io");
        let shown = server.get(&path);
        assert_eq!(server.ask(&format!("POST {ALL}"), shown.clone()).0, 409);
        assert_eq!(server.ask(&format!("DELETE {path}"), Value::Null).0, 404);
        let change = json!({"spec": {"names": {"shortNames": ["snap"]}}});
        assert_eq!(server.ask(&format!("PATCH:merge {ALL}/setbackups.stead.local"), change.clone()).0, 403);
        server.done(&format!("PATCH:merge {path}?dryRun=All"), change.clone());
        server.done(&format!("PATCH:apply {path}?fieldManager=test"), shown.clone());
        assert_eq!(server.get(&path), shown);
        server.done(&format!("PATCH:merge {path}"), change);
        let installed = server.get(&path);
        assert_eq!(installed["status"]["acceptedNames"]["shortNames"], json!(["snap"]));
        assert!(installed["metadata"]["labels"][BUILT_IN].is_null());
    }

    #[test]
    fn no_local_backup_goes_with_the_definition_of_snapshots() {
        let mut server = Server::new();
        let path = format!("{ALL}/volumesnapshots.snapshot.storage.k8s.io");
        server.done(&format!("PATCH:merge {path}"), json!({"spec": {"names": {"shortNames": ["snap"]}}}));
        let backups = "/apis/stead.local/v1/namespaces/default/setbackups";
        let backup = json!({"apiVersion": "stead.local/v1", "kind": "SetBackup", "metadata": {"name": "a"}, "spec": {"statefulSet": "db"}});
        server.done(&format!("POST {backups}"), backup);
        assert_eq!(server.ask(&format!("DELETE {path}"), Value::Null).0, 403);
        server.done(&format!("DELETE {backups}/a"), Value::Null);
        server.done(&format!("DELETE {path}"), Value::Null);
    }
}
