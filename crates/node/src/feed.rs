//! What a machine that has joined sees of the cluster, and how that gets there: one ordered stream of frames.
//!
//! One stream instead of a watch per kind, because the agent decides on snapshots: a pod arrives together with its
//! Secrets and claims. A frame is a line of JSON:
//! `{"revision": N, "whole": bool, "changes": [[kind, namespace, name, object or null]]}`.
//!
//! Guarantees: of Secrets, ConfigMaps and claims a node gets those of its own pods, as the node authorizer allows, and
//! the settings of DNS; with the label for it, also those that Ingresses and Gateways name. Of other pods it gets only
//! what NetworkPolicies and routes need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use stead_api::{Key, KindName, Object, Revision};
use stead_json::{Value, json};
use stead_kinds::configmap::coredns;
use stead_kinds::machine::serves_ingresses;
use stead_kinds::persistentvolume::directory::{DIRECTORY_ERROR, DIRECTORY_MADE, FOUND_BY};
use stead_kinds::persistentvolume::replicas::{RECORD, Replicas};
use stead_kinds::persistentvolume::{COPY_FROM, identity, moves};
use stead_kinds::statefulset::options::ADDRESS;
use stead_kinds::{Registry, gateway};
use stead_net::ingress::controller;
use stead_store::{Head, Snapshot, Store};

use crate::volume::directory_owner::{SNAPSHOTS, VOLUMES, node_of_directory};

pub const LEASES: KindName = "leases.coordination.k8s.io";
const INGRESSES: KindName = "ingresses.networking.k8s.io";
const POLICIES: KindName = "networkpolicies.networking.k8s.io";
const ATTACHMENTS: KindName = "volumeattachments.storage.k8s.io";
const CSI_NODES: KindName = "csinodes.storage.k8s.io";
const CLAIMS: KindName = "persistentvolumeclaims";
/// Every node gets all of these.
const COMMON: [KindName; 8] = [
    "services",
    "endpointslices.discovery.k8s.io",
    "namespaces",
    "nodes",
    POLICIES,
    "ipaddresses.networking.k8s.io",
    "runtimeclasses.node.k8s.io",
    "csidrivers.storage.k8s.io",
];
/// Nodes that serve Ingresses and Gateways get all of these.
const PROXIED: [KindName; 11] = [
    INGRESSES,
    "ingressclasses.networking.k8s.io",
    gateway::GATEWAYS,
    gateway::CLASSES,
    gateway::GRANTS,
    gateway::BACKEND_TLS,
    gateway::HTTP_ROUTES,
    gateway::GRPC_ROUTES,
    gateway::TCP_ROUTES,
    gateway::TLS_ROUTES,
    gateway::UDP_ROUTES,
];
/// Each of these says for which node it is.
const ADDRESSED: [KindName; 5] = ["pods", moves::KIND, VOLUMES, SNAPSHOTS, ATTACHMENTS];
/// These are found by their names.
const NAMED: [KindName; 5] = ["secrets", "configmaps", CLAIMS, LEASES, CSI_NODES];
/// The events that a mirror keeps of each kind. A reader that falls further behind reads everything again.
const EVENTS_KEPT: usize = 128;

pub fn kinds() -> impl Iterator<Item = KindName> {
    COMMON.into_iter().chain(PROXIED).chain(ADDRESSED).chain(NAMED)
}

/// The server's side.
pub struct Feed {
    node: String,
    seen: Option<Revision>,
    has_policies: bool,
    has_proxies: bool,
    /// The Secrets and ConfigMaps of each Ingress and Gateway.
    for_proxies: BTreeMap<Key, Vec<Key>>,
    /// What the node and its pods refer to.
    named: BTreeSet<Key>,
}

impl Feed {
    pub fn new(node: &str) -> Feed {
        Feed {
            node: node.into(),
            seen: None,
            has_policies: false,
            has_proxies: false,
            for_proxies: BTreeMap::new(),
            named: BTreeSet::new(),
        }
    }

    /// The frame that brings the node to this head. `None` if nothing has changed for it.
    pub fn next(&mut self, head: &Head) -> Option<Value> {
        let snapshot = &head.snapshot;
        let changed = self.changed(head);
        let is_whole = changed.is_none();
        let keys = changed.unwrap_or_else(|| self.everything(snapshot));
        self.seen = Some(snapshot.revision());
        let change = |key: &Key| {
            let object = snapshot.get(key).filter(|object| self.sees(object)).map(|object| self.shown(object));
            json!([key.kind, &*key.namespace, &*key.name, object])
        };
        (!keys.is_empty()).then(|| json!({"revision": snapshot.revision(), "whole": is_whole, "changes": keys.iter().map(change).collect::<Value>()}))
    }

    fn everything(&mut self, snapshot: &Snapshot) -> BTreeSet<Key> {
        self.has_proxies = self.serves_ingresses(snapshot);
        self.note_proxied(snapshot, None);
        (self.has_policies, self.named) = (snapshot.count(POLICIES) > 0, self.names(snapshot));
        let listed = COMMON
            .into_iter()
            .chain(PROXIED)
            .chain(ADDRESSED)
            .flat_map(|kind| snapshot.list(kind, ""))
            .filter(|object| self.sees(object));
        listed.map(|object| &object.key).chain(&self.named).cloned().collect()
    }

    fn changed(&mut self, head: &Head) -> Option<BTreeSet<Key>> {
        let seen = self.seen.filter(|_| {
            (self.has_policies, self.has_proxies)
                == (head.snapshot.count(POLICIES) > 0, self.serves_ingresses(&head.snapshot))
        })?;
        let (mut keys, mut may_name_others) = (BTreeSet::new(), false);
        for kind in kinds() {
            for event in head
                .history
                .since(kind, seen)
                .ok()?
                .filter(|event| event.old.iter().chain([&event.object]).any(|one| self.sees(one)))
            {
                let (ran, runs) = (event.old.as_ref().is_some_and(|old| self.runs(old)), self.runs(&event.object));
                may_name_others |= [CLAIMS, VOLUMES].contains(&kind) || ran != runs || (runs && event.changes_spec());
                keys.insert(event.key().clone());
            }
        }
        for key in keys.iter().filter(|key| PROXIED.contains(&key.kind) || controller::is_own(key)) {
            self.note_proxied(&head.snapshot, Some(key));
            may_name_others = true;
        }
        if may_name_others {
            let named = self.names(&head.snapshot);
            keys.extend(named.symmetric_difference(&self.named).cloned());
            self.named = named;
        }
        Some(keys)
    }

    /// What the proxies need for an object, or for all if it can change the meaning of others.
    fn note_proxied(&mut self, snapshot: &Snapshot, key: Option<&Key>) {
        let all = || [INGRESSES, gateway::GATEWAYS].into_iter().flat_map(|kind| snapshot.list(kind, ""));
        let objects: Vec<&Arc<Object>> = match key.map(|key| (key, key.kind)) {
            Some((key, INGRESSES | gateway::GATEWAYS)) => {
                self.for_proxies.remove(key);
                Vec::from_iter(snapshot.get(key))
            }
            Some((_, kind)) if gateway::ROUTES.contains(&kind) => return,
            _ => {
                self.for_proxies.clear();
                all().take_while(|_| self.has_proxies).collect()
            }
        };
        let own = controller::Controller::of(snapshot);
        if self.has_proxies {
            self.for_proxies.insert(controller::key(), own.references.into_iter().collect());
        }
        for object in objects {
            let keys = match object.key.kind {
                INGRESSES => stead_net::ingress::references(object, snapshot, &own.config),
                _ => stead_net::gateway::Gateway::of(object, snapshot)
                    .into_iter()
                    .flat_map(|gateway| gateway.secrets.into_keys())
                    .collect(),
            };
            self.for_proxies.insert(object.key.clone(), keys);
        }
    }

    fn serves_ingresses(&self, snapshot: &Snapshot) -> bool {
        snapshot.find("nodes", "", &self.node).is_some_and(|node| serves_ingresses(node))
    }

    fn runs(&self, pod: &Object) -> bool {
        pod.field("spec.nodeName") == Some(&self.node)
    }

    fn sees(&self, object: &Object) -> bool {
        match object.key.kind {
            _ if self.named.contains(&object.key) => true,
            "pods" => self.runs(object) || self.has_policies || object.meta.annotation(ADDRESS).is_some(),
            VOLUMES | SNAPSHOTS => {
                object.meta.annotation(COPY_FROM) == Some(&self.node)
                    || node_of_directory(object).as_ref() == Some(&self.node)
                    || Replicas::of(object).is_some_and(|replicas| replicas.involves(&self.node))
            }
            moves::KIND => {
                let state = moves::Move::of(object);
                *state.from == *self.node || *state.to == *self.node
            }
            ATTACHMENTS => object.value()["spec"]["nodeName"] == *self.node,
            kind => COMMON.contains(&kind) || self.has_proxies && PROXIED.contains(&kind),
        }
    }

    fn names(&self, snapshot: &Snapshot) -> BTreeSet<Key> {
        let mut keys = BTreeSet::from([
            Key::new(LEASES, "kube-node-lease", &self.node),
            Key::new(CSI_NODES, "", &self.node),
            Key::new("configmaps", coredns::NAMESPACE, coredns::NAME),
        ]);
        keys.extend(self.for_proxies.values().flatten().cloned());
        let pods = snapshot.indexed("pods", &format!("spec.nodeName={}", self.node));
        for pod in pods.filter(|pod| pod.meta.annotation("kubernetes.io/config.mirror").is_none()) {
            for (kind, name) in
                stead_kinds::pod::references(&pod.view::<Pod>()).into_iter().filter(|(kind, _)| NAMED.contains(kind))
            {
                let key = Key::new(kind, &pod.key.namespace, &name);
                keys.extend(
                    snapshot
                        .get(&key)
                        .filter(|_| kind == CLAIMS)
                        .and_then(|claim| of_claim(snapshot, claim))
                        .into_iter()
                        .flatten(),
                );
                keys.insert(key);
            }
        }
        keys
    }

    fn shown(&self, object: &Object) -> Value {
        let value = object.value();
        if object.key.kind != "pods" || self.runs(object) {
            return value;
        }
        let only = |value: &Value, fields: &[&str]| -> Value {
            fields.iter().filter_map(|field| Some((*field, value.get(*field)?.clone()))).collect()
        };
        let mut pod = only(&value, &["apiVersion", "kind"]);
        pod["metadata"] = only(
            &value["metadata"],
            &["name", "namespace", "uid", "resourceVersion", "labels", "creationTimestamp", "deletionTimestamp"],
        );
        pod["metadata"]["annotations"] = only(&value["metadata"]["annotations"], &[ADDRESS]);
        pod["spec"] = only(&value["spec"], &["nodeName", "hostNetwork"]);
        for list in ["containers", "initContainers"] {
            pod["spec"][list] = value["spec"][list]
                .as_array()
                .into_iter()
                .flatten()
                .map(|one| only(one, &["name", "ports", "restartPolicy"]))
                .collect();
        }
        pod["status"] = only(&value["status"], &["phase", "podIP", "podIPs"]);
        pod
    }
}

/// The volume that a claim names and, once that is bound to it, the Secrets of its driver.
fn of_claim(snapshot: &Snapshot, claim: &Object) -> Option<Vec<Key>> {
    let key = Key::new(VOLUMES, "", claim.value()["spec"]["volumeName"].as_str()?);
    let bound = snapshot
        .get(&key)
        .map(|volume| volume.value())
        .filter(|volume| volume["spec"]["claimRef"]["uid"] == *claim.meta.uid);
    let secrets =
        ["nodePublishSecretRef", "nodeStageSecretRef", "nodeExpandSecretRef"].into_iter().filter_map(|field| {
            let secret = &bound.as_ref()?["spec"]["csi"][field];
            Some(Key::new("secrets", secret["namespace"].as_str()?, secret["name"].as_str()?))
        });
    Some(secrets.chain([key]).collect())
}

/// The node's side: applies a frame and returns the keys that may have changed. `None` if it is malformed. Kinds that
/// only a newer server knows are skipped.
pub fn apply(store: &mut Store, registry: &Registry, frame: &Value) -> Option<Vec<Key>> {
    let (known, revision) = (store.snapshot().revision(), frame["revision"].as_u64()?);
    let decode = |key: &Key, value: &Value| Object::of_value(key.clone(), value, &registry.fields(key.kind)).ok();
    let (mut keys, mut present, mut gone) = (BTreeSet::new(), Vec::new(), Vec::new());
    for change in frame["changes"].as_array()? {
        let Some(kind) = kinds().find(|kind| change[0] == *kind) else { continue };
        let key = Key::new(kind, change[1].as_str()?, change[2].as_str()?);
        if !change[3].is_null() {
            present.push(decode(&key, &change[3])?);
        } else if let Some(mut last) = store.snapshot().get(&key).map(|object| object.value()) {
            last["metadata"]["resourceVersion"] = json!(revision.to_string());
            gone.push(decode(&key, &last)?);
        }
        keys.insert(key);
    }
    if frame["whole"] == true {
        keys.extend(store.snapshot().all().map(|object| object.key.clone()));
        *store = Store::restored(Snapshot::restored(revision, present.into_iter()));
        store.keep_history(EVENTS_KEPT);
    } else {
        present.sort_by_key(Object::revision);
        present.into_iter().for_each(|object| store.mirror(known, object, false));
        gone.into_iter().for_each(|object| store.mirror(known, object, true));
    }
    Some(keys.into_iter().collect())
}

/// Whether a patch says no more about a directory of this node than its agent does: that it is made, missing or
/// deleted.
pub fn is_report_of_directory(object: &Object, node: &str, patch: &Value) -> bool {
    let meta = &object.meta;
    let rest: Vec<&String> = meta.finalizers.iter().filter(|one| *one != crate::DIRECTORY_FINALIZER).collect();
    let told = patch["metadata"]["annotations"].as_object().into_iter().flatten().filter(|(name, value)| {
        match name.as_str() {
            DIRECTORY_MADE => **value == "true",
            name => [DIRECTORY_ERROR, FOUND_BY].contains(&name),
        }
    });
    let annotations: Value = told.map(|(name, value)| (name.as_str(), value.clone())).collect();
    let state = json!({"metadata": {"uid": meta.uid, "annotations": annotations}});
    let deleted = json!({"metadata": {"uid": meta.uid, "resourceVersion": meta.resource_version.to_string(), "finalizers": rest}});
    node_of_directory(object).as_deref() == Some(node) && (*patch == state || (meta.is_deleting() && *patch == deleted))
}

/// The patch that records the identity of a volume, unless the volume has changed.
pub fn identity_patch(volume: &Object, record: &identity::Record) -> Value {
    let annotations = json!({(identity::RECORD): record.text()});
    json!({"metadata": {"resourceVersion": volume.revision().to_string(), "annotations": annotations}})
}

/// Whether a patch only records the identity of a volume of this node. The write itself checks the resourceVersion.
pub fn is_report_of_identity(volume: &Object, node: &str, patch: &Value) -> bool {
    let text = patch["metadata"]["annotations"][identity::RECORD].as_str().unwrap_or_default();
    let Ok(record) = serde_json::from_str::<identity::Record>(text) else { return false };
    let version = &patch["metadata"]["resourceVersion"];
    let is_past =
        version.as_str().and_then(|text| text.parse().ok()).is_some_and(|at| (1..=volume.revision()).contains(&at));
    let mut allowed = identity_patch(volume, &record);
    allowed["metadata"]["resourceVersion"] = version.clone();
    is_past && record.node == node && node_of_directory(volume).as_deref() == Some(node) && *patch == allowed
}

/// The patch that replaces the record of a replicated volume, unless the volume has changed.
pub fn replicas_patch(volume: &Object, next: &Replicas) -> Value {
    json!({"metadata": {"resourceVersion": volume.revision().to_string(), "annotations": {RECORD: next.text()}}})
}

/// Whether a patch is such a one, and this node may make it.
pub fn is_report_of_replica(volume: &Object, node: &str, patch: &Value) -> bool {
    let next = patch["metadata"]["annotations"][RECORD].as_str().and_then(Replicas::parse);
    Replicas::of(volume)
        .zip(next)
        .is_some_and(|(known, next)| known.allows(node, &next) && *patch == replicas_patch(volume, &next))
}

#[cfg(test)]
mod tests;
