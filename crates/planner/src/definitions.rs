//! The cluster-wide objects that a restored namespace needs.
//!
//! Guarantee: none of them changes what other namespaces get. A class does not become the default, no role joins
//! another, and what grants rights or receives requests for the whole cluster is only named.

use std::collections::BTreeSet;

use stead_api::{Key, KindName};
use stead_json::Value;
use stead_kinds::defaulting::put;
use stead_kinds::names::{
    ATTRIBUTES_CLASS, CLUSTER_ROLE, CUSTOM_RESOURCE, INGRESS_CLASS, REPOSITORY, SET_BACKUP, SNAPSHOT_CLASS,
    STORAGE_CLASS,
};
use stead_kinds::stead::set_backup::BackupSpec;

use crate::list;
use crate::selection::{Objects, fresh};

/// The fields that name a class, at any depth, because custom resources embed the specs of pods and claims.
const CLASSES: [(&str, KindName); 8] = [
    ("storageClassName", STORAGE_CLASS),
    ("storageClass", STORAGE_CLASS),
    ("volumeAttributesClassName", ATTRIBUTES_CLASS),
    ("volumeSnapshotClassName", SNAPSHOT_CLASS),
    ("priorityClassName", "priorityclasses.scheduling.k8s.io"),
    ("runtimeClassName", "runtimeclasses.node.k8s.io"),
    ("ingressClassName", INGRESS_CLASS),
    ("gatewayClassName", "gatewayclasses.gateway.networking.k8s.io"),
];
const FOR_ALL: [KindName; 5] = [
    "clusterrolebindings.rbac.authorization.k8s.io",
    "mutatingwebhookconfigurations.admissionregistration.k8s.io",
    "validatingwebhookconfigurations.admissionregistration.k8s.io",
    "apiservices.apiregistration.k8s.io",
    REPOSITORY,
];

/// The definitions, classes and roles of the backup that the chosen objects name.
pub fn needed(all: &Objects, chosen: &Objects) -> Objects {
    named_by(chosen).iter().filter_map(|key| Some((key.clone(), for_one_namespace(key, all.get(key)?)))).collect()
}

pub(crate) fn named_by(chosen: &Objects) -> BTreeSet<Key> {
    let mut keys = BTreeSet::new();
    for (key, object) in chosen {
        keys.insert(Key::new(CUSTOM_RESOURCE, "", key.kind));
        for (field, kind) in CLASSES {
            keys.extend(texts(&object["spec"], field).into_iter().map(|name| Key::new(kind, "", name)));
        }
        if object["roleRef"]["kind"] == "ClusterRole" {
            keys.extend(object["roleRef"]["name"].as_str().map(|name| Key::new(CLUSTER_ROLE, "", name)));
        }
    }
    keys
}

/// The objects for the whole cluster that name the namespace, and the repositories of its backups.
pub fn related(all: &Objects, chosen: &Objects, namespace: &str) -> Objects {
    let backups = chosen.iter().filter(|(key, _)| key.kind == SET_BACKUP);
    let repositories: BTreeSet<String> =
        backups.filter_map(|(_, backup)| BackupSpec::of_value(backup).ok()?.repository).collect();
    let mut related = Objects::new();
    for (key, object) in all.iter().filter(|(key, _)| FOR_ALL.contains(&key.kind)) {
        if texts(object, "namespace").contains(&namespace)
            || key.kind == REPOSITORY && repositories.contains(&*key.name)
        {
            related.insert(key.clone(), object.clone());
        }
    }
    related
}

/// The values of all fields with this name.
pub(crate) fn texts<'a>(root: &'a Value, field: &str) -> Vec<&'a str> {
    let mut found = Vec::new();
    let mut left = vec![root];
    while let Some(value) = left.pop() {
        found.extend(value[field].as_str());
        left.extend(list(value));
        left.extend(value.as_object().into_iter().flat_map(|fields| fields.values()));
    }
    found
}

fn for_one_namespace(key: &Key, old: &Value) -> Value {
    let mut new = fresh(key.kind, old);
    put(&mut new, "globalDefault", None);
    for field in ["annotations", "labels"] {
        if let Some(all) = new["metadata"].get_mut(field).and_then(Value::as_object_mut) {
            all.retain(|name, _| !name.ends_with("/is-default-class") && !name.contains("/aggregate-to-"));
        }
    }
    new
}
