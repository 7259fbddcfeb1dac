//! OwnerReferencesPermissionEnforcement: who may set ownerReferences.
//!
//! The garbage collector deletes objects because of their owners. So changing the owners of an object needs the
//! permission to delete that object, and `blockOwnerDeletion` needs the permission to update the finalizers of the
//! owner.

use stead_api::{Request, Status};
use stead_json::Value;

use crate::Context;
use crate::auth::access;
use crate::auth::attributes::Attributes;
use crate::write::pending_write::PendingWrite;

pub(super) fn permitted(ctx: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let (new, old) = (&pending.new["metadata"]["ownerReferences"], &pending.old_value["metadata"]["ownerReferences"]);
    if request.user.is_in("system:masters") || !differ(new, old) {
        return Ok(());
    }
    let kind = &pending.kind;
    let wanted = Attributes {
        verb: "delete",
        group: kind.group,
        resource: kind.plural,
        namespace: &pending.key.namespace,
        name: &pending.key.name,
        ..Attributes::default()
    };
    let snapshot = ctx.store.snapshot();
    if !pending.is_creation() && access::allowed(snapshot, &request.user, &wanted).is_err() {
        return Err(pending.forbidden("cannot set an ownerRef on a resource you can't delete: , <nil>"));
    }
    for owner in blocking(new).filter(|owner| !blocking(old).any(|before| before["uid"] == owner["uid"])) {
        let text = |field: &str| owner[field].as_str().unwrap_or_default();
        let Some(of) = ctx.registry.of_kind(text("apiVersion"), text("kind")) else {
            let why = "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion";
            let why = format!("{why} {} Kind {}", text("apiVersion"), text("kind"));
            return Err(pending.forbidden(&why));
        };
        let wanted = Attributes {
            verb: "update",
            group: of.group,
            resource: of.plural,
            subresource: "finalizers",
            namespace: if of.namespaced { &pending.key.namespace } else { "" },
            name: text("name"),
            ..Attributes::default()
        };
        if access::allowed(snapshot, &request.user, &wanted).is_err() {
            let why = "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: , <nil>";
            return Err(pending.forbidden(why));
        }
    }
    Ok(())
}

fn list(owners: &Value) -> &[Value] {
    owners.as_array().map_or(&[], Vec::as_slice)
}

fn blocking(owners: &Value) -> impl Iterator<Item = &Value> {
    list(owners).iter().filter(|owner| owner["blockOwnerDeletion"] == true)
}

fn differ(new: &Value, old: &Value) -> bool {
    list(new) != list(old)
}
