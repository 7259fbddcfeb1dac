//! The places that VolumeMoves reserve on their targets.
//!
//! A move carries an outline of each pod, because for a while neither the old pod nor its successor exists.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::moves::Move;
use stead_kinds::pod::POD;

use super::nodes::PodUsage;
use super::object_version::ObjectVersion;
use super::term::{Role, Term, terms};
use crate::facts::list;
use crate::facts::state::claim_names;

#[derive(Clone, Debug, PartialEq)]
pub struct Reservation {
    pub node: String,
    pub pod: ObjectVersion,
    pub usage: PodUsage,
    pub priority: i32,
    /// The moving claims. The place is for the pods that use them.
    pub claims: Vec<String>,
    pub anti_affinity: Vec<Term>,
}

/// By VolumeMove.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reservations(BTreeMap<Key, Vec<Reservation>>);

impl Reservations {
    pub fn all(&self) -> impl Iterator<Item = &Reservation> {
        self.0.values().flatten()
    }

    pub(super) fn follow(&mut self, key: &Key, new: Option<&Object>) {
        let state = new.map(Move::of).unwrap_or_default();
        let all: Vec<_> = state.reserved.iter().filter_map(|outline| Reservation::of(&state.to, outline)).collect();
        if all.is_empty() {
            self.0.remove(key);
        } else {
            self.0.insert(key.clone(), all);
        }
    }
}

impl Reservation {
    /// No schema has checked the outline, so it may be no pod.
    fn of(node: &str, outline: &Value) -> Option<Reservation> {
        let pod: Pod = serde_json::from_slice(&outline.to_bytes()).ok()?;
        let key = Key::new(POD.storage, pod.metadata.namespace.as_ref()?, pod.metadata.name.as_ref()?);
        let object = Object::of_value(key, outline, &POD.stored_fields()).ok()?;
        let required = terms(&object, &pod).into_iter().filter(|(role, _)| *role == Role::AntiAffinity);
        Some(Reservation {
            node: node.to_owned(),
            usage: PodUsage::of(&object, &pod),
            priority: pod.spec.as_ref()?.priority.unwrap_or(0),
            claims: claim_names(&object.key.name, &pod),
            anti_affinity: required.map(|(_, term)| term).collect(),
            pod: ObjectVersion(Arc::new(object)),
        })
    }
}

/// The fields of a pod that decide which others fit beside it. Commands and variables may be secret, and are left out.
pub fn outline(pod: &Object, moving_claims: &[&str]) -> Value {
    let value = pod.value();
    let mut spec = pick(&value["spec"], &["affinity", "hostNetwork", "overhead", "priority", "resources"]);
    for field in ["containers", "initContainers"] {
        let containers = list(&value["spec"][field]).iter();
        spec[field] = containers.map(|one| pick(one, &["name", "ports", "resources", "restartPolicy"])).collect();
    }
    let source = |claim: &&str| json!({"name": *claim, "persistentVolumeClaim": {"claimName": *claim}});
    spec["volumes"] = moving_claims.iter().map(source).collect();
    let metadata =
        pick(&value["metadata"], &["name", "namespace", "uid", "resourceVersion", "labels", "ownerReferences"]);
    json!({"metadata": metadata, "spec": spec})
}

fn pick(from: &Value, fields: &[&str]) -> Value {
    let mut picked = json!({});
    for &field in fields {
        if !from[field].is_null() {
            picked[field] = from[field].clone();
        }
    }
    picked
}
