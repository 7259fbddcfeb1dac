//! The finalizers of objects: a controller adds its own to an object, and removes it when it has cleaned up after the
//! object's deletion.

use stead_api::Object;
use stead_json::{Value, json};
use stead_kinds::defaulting;

use crate::facts::status::list;

/// Keeps an owner until no dependent blocks it.
pub const FOREGROUND: &str = "foregroundDeletion";

pub fn is_deleted_in_foreground(object: &Object) -> bool {
    object.meta.is_deleting() && has(object, FOREGROUND)
}

pub fn has(object: &Object, name: &str) -> bool {
    object.meta.finalizers.iter().any(|finalizer| finalizer == name)
}

/// The object with a finalizer more.
pub fn with(object: &Object, name: &str) -> Value {
    let mut value = object.value();
    add(&mut value, name);
    value
}

/// The object without a finalizer.
pub fn without(object: &Object, name: &str) -> Value {
    let mut value = object.value();
    remove(&mut value, name);
    value
}

pub fn add(value: &mut Value, name: &str) {
    let finalizers = &mut value["metadata"]["finalizers"];
    match finalizers.as_array_mut() {
        Some(list) if list.iter().any(|finalizer| finalizer == name) => {}
        Some(list) => list.push(name.into()),
        None => *finalizers = json!([name]),
    }
}

pub fn remove(value: &mut Value, name: &str) {
    let rest =
        list(&value["metadata"]["finalizers"]).iter().filter(|finalizer| **finalizer != *name).cloned().collect();
    // An empty list is no field, as in Kubernetes.
    defaulting::put_list(&mut value["metadata"], "finalizers", rest);
}
