//! Facts that one or two objects show by themselves: names, ownership, readiness and times.
//!
//! Spec and status are read through typed views, which are decoded once per version. Metadata is read from
//! `Object::meta`, because a view may have been decoded before the object got its revision.

pub mod backup;
pub mod cluster;
pub mod cost;
pub mod daemonset;
pub mod finalizers;
pub mod hashed;
pub mod in_place;
pub mod job;
pub mod matching;
pub mod namespace_content;
pub mod ordinal;
pub mod owner;
pub mod resources;
pub mod selector;
pub mod service;
pub mod state;
pub mod statefulset;
pub mod status;
pub mod template;
pub mod volume;
pub mod volume_start;

use stead_api::Object;
use stead_json::{Value, json};

pub use crate::facts::state::{
    Availability, after, availability, has_final_phase, is_finished, is_ready, phase, pod_condition, ready_since,
    rejection,
};
pub use crate::facts::status::{last_time_in, list, set_condition, time, whole_seconds};
pub use stead_kinds::names;

pub fn is_controlled_by(object: &Object, uid: &str) -> bool {
    object.meta.controller().is_some_and(|owner| owner.uid == uid)
}

/// An ownerReference that makes `owner` the controller.
pub fn controller_reference(api_version: &str, kind: &str, owner: &Object) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "name": &*owner.key.name, "uid": owner.meta.uid,
        "controller": true, "blockOwnerDeletion": true})
}

/// The object with an additional ownerReference.
pub fn adopted(object: &Object, reference: Value) -> Value {
    let mut value = object.value();
    let references = &mut value["metadata"]["ownerReferences"];
    match references.as_array_mut() {
        Some(list) => list.push(reference),
        None => *references = json!([reference]),
    }
    value
}

/// The object without its references to this owner.
pub fn released(object: &Object, owner_uid: &str) -> Value {
    let mut value = object.value();
    if let Some(list) = value["metadata"]["ownerReferences"].as_array_mut() {
        list.retain(|reference| reference["uid"] != owner_uid);
    }
    value
}
