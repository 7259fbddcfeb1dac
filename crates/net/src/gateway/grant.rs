//! ReferenceGrants: whether an object may refer to one in another namespace.

use stead_api::Key;
use stead_kinds::gateway::{GRANTS, GROUP, Granted, ReferenceGrant};
use stead_store::Snapshot;

/// Whether an object of this kind of the Gateway API and this namespace may name `to`, of the core group.
pub fn is_granted(snapshot: &Snapshot, (kind, namespace): (&str, &str), (to_kind, to): (&str, &Key)) -> bool {
    if *to.namespace == *namespace {
        return true;
    }
    let mut grants = snapshot.list(GRANTS, &to.namespace).map(|grant| grant.view::<ReferenceGrant>());
    grants.any(|grant| {
        let is_from = |from: &Granted| from.group == GROUP && from.kind == kind && from.namespace == namespace;
        let is_named = |name: &Option<String>| name.as_deref().is_none_or(|name| name.is_empty() || *name == *to.name);
        grant.spec.from.iter().any(is_from)
            && grant.spec.to.iter().any(|one| one.group.is_empty() && one.kind == to_kind && is_named(&one.name))
    })
}
