//! Hooks run commands in pods.
//!
//! Guarantee: whoever chooses such a command could also have put it into the pod or its template, and passes the same
//! admission.

use stead_api::{Request, Status};
use stead_kinds::pod::hook::PREFIX;

use crate::Context;
use crate::auth::access;
use crate::auth::attributes::Attributes;
use crate::write::pending_write::PendingWrite;

/// Only controllers request a hook. The permission for `exec` would not do, because policies and webhooks can forbid
/// `exec` besides.
pub(crate) fn requested_by_controller(
    ctx: &mut Context,
    request: &Request,
    pending: &mut PendingWrite,
) -> Result<(), Status> {
    let exec = Attributes {
        verb: "create",
        resource: "pods",
        subresource: "exec",
        namespace: &pending.key.namespace,
        name: pending.name(),
        ..Attributes::default()
    };
    let may_exec = || access::allowed(ctx.store.snapshot(), &request.user, &exec).is_ok();
    // A drill runs its check in this way.
    if request.user.is_controller() || super::sandbox::is_owner(ctx, request) {
        return Ok(());
    }
    let is_set = |name: &&str| !pending.new["metadata"]["annotations"][*name].is_null();
    match changed_annotations(pending, PREFIX).find(is_set) {
        // An exported pod has these annotations, and the creator of a pod chooses all its commands anyway.
        Some(_) if pending.is_creation() && may_exec() => Ok(()),
        Some(name) => Err(pending
            .forbidden(&format!("the annotation {name} runs a command, so only the cluster's controllers may set it"))),
        None => Ok(()),
    }
}

/// A write to the status can change annotations, and those of a set name its hooks and decide about its volumes.
pub(super) fn options_of_set(ctx: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    match changed_annotations(pending, "stead.local/").next() {
        Some(name) => needs(ctx, request, pending, ("update", pending.name()), &format!("the annotation {name}")),
        None => Ok(()),
    }
}

/// A restore creates the set, Service and claims that the status of its backup describes.
pub(super) fn saved_set(ctx: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let is_changed = |field: &&str| pending.new["status"][*field] != pending.old_value["status"][*field];
    match ["statefulSet", "service", "volumes"].into_iter().find(is_changed) {
        Some(field) => needs(ctx, request, pending, ("create", ""), &format!("status.{field}")),
        None => Ok(()),
    }
}

fn changed_annotations<'a>(pending: &'a PendingWrite, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let (new, old) = (&pending.new["metadata"]["annotations"], &pending.old_value["metadata"]["annotations"]);
    let names = [new, old].into_iter().filter_map(|all| all.as_object()).flatten().map(|(name, _)| name.as_str());
    names.filter(move |name| name.starts_with(prefix) && new[*name] != old[*name])
}

fn needs(
    ctx: &Context,
    request: &Request,
    pending: &PendingWrite,
    (verb, name): (&str, &str),
    what: &str,
) -> Result<(), Status> {
    let wanted = Attributes {
        verb,
        group: "apps",
        resource: "statefulsets",
        namespace: &pending.key.namespace,
        name,
        ..Attributes::default()
    };
    match access::allowed(ctx.store.snapshot(), &request.user, &wanted) {
        Ok(_) => Ok(()),
        Err(_) => Err(pending.forbidden(&format!("changing {what} needs the permission to {verb} statefulsets"))),
    }
}
