//! What NodeRestriction adds for machines that have joined: they cannot undo what the administrator or a server has
//! decided about them, and a token cannot take their place.

use stead_api::{Request, Status};
use stead_json::Value;
use stead_kinds::machine::{CERTIFIED_SINCE, JOINED, JOINED_GROUP, SERVER, has_joined, name_is_taken};

use super::certificates;
use crate::Context;
use crate::write::pending_write::PendingWrite;

const HOST_NAME: &str = "kubernetes.io/hostname";

pub(super) fn restrict(ctx: &Context, request: &Request, pending: &PendingWrite) -> Result<(), Status> {
    if pending.kind.storage == "nodes" && request.user.is_in(JOINED_GROUP) {
        if pending.is_creation() {
            return Err(pending.forbidden("a machine gets its Node from `stead join`"));
        }
        if let Some(field) = forbidden_change(&pending.old_value, &pending.new) {
            return Err(pending.forbidden(&format!("a machine that has joined is not allowed to modify {field}")));
        }
    }
    if pending.kind.storage == certificates::REQUESTS
        && request.user.is_in("system:bootstrappers")
        && let Some(asked) = certificates::parsed(&pending.new["spec"]["request"])
        && let Some(name) = asked.common_name.strip_prefix("system:node:")
        && ctx.store.snapshot().find("nodes", "", name).is_some_and(|node| has_joined(node))
    {
        return Err(Status::new(403, "Forbidden", name_is_taken(name)));
    }
    Ok(())
}

fn forbidden_change(old: &Value, new: &Value) -> Option<&'static str> {
    if (old["spec"]["unschedulable"] == true) && (new["spec"]["unschedulable"] != true) {
        return Some("spec.unschedulable");
    }
    let old = &old["metadata"];
    let new = &new["metadata"];
    // A finalizer would keep the Node, and with it the machine's rights, after its deletion.
    if old["finalizers"] != new["finalizers"] {
        return Some("finalizers");
    }
    // Volumes select their node by this label.
    let host_name = &new["labels"][HOST_NAME];
    if *host_name != old["labels"][HOST_NAME] && *host_name != new["name"] {
        return Some(HOST_NAME);
    }
    if old["labels"][JOINED] != new["labels"][JOINED] {
        return Some(JOINED);
    }
    [SERVER, CERTIFIED_SINCE].into_iter().find(|name| old["annotations"][*name] != new["annotations"][*name])
}
