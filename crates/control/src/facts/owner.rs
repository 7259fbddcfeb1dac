//! The identity of an owner, as its dependents name it.

use std::sync::Arc;

use stead_api::Object;

/// A controller as its dependents name it. A tenant can write any uid into an ownerReference, so it counts only in its
/// own namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnerId {
    pub uid: String,
    pub namespace: Arc<str>,
}

impl OwnerId {
    pub fn of(owner: &Object) -> OwnerId {
        OwnerId { uid: owner.meta.uid.clone(), namespace: Arc::clone(&owner.key.namespace) }
    }

    pub fn controlling(dependent: &Object) -> Option<OwnerId> {
        Some(OwnerId { uid: dependent.meta.controller()?.uid.clone(), namespace: Arc::clone(&dependent.key.namespace) })
    }
}
