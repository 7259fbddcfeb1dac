//! Requesting a hook runs a command in a pod, so it takes the permission for `exec`.

use stead_api::{Request, Status};
use stead_kinds::pod::hook::PREFIX;

use crate::Context;
use crate::auth::access;
use crate::auth::attributes::Attributes;
use crate::write::pending_write::PendingWrite;

pub(super) fn permitted(ctx: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let (new, old) = (&pending.new["metadata"]["annotations"], &pending.old_value["metadata"]["annotations"]);
    let changed = new
        .as_object()
        .into_iter()
        .flatten()
        .find(|(name, value)| name.starts_with(PREFIX) && old[name.as_str()] != **value);
    let Some((name, _)) = changed else { return Ok(()) };
    let exec = Attributes {
        verb: "create",
        resource: "pods",
        subresource: "exec",
        namespace: &pending.key.namespace,
        name: &pending.key.name,
        ..Attributes::default()
    };
    match access::allowed(ctx.store.snapshot(), &request.user, &exec) {
        Ok(_) => Ok(()),
        Err(_) => Err(pending.forbidden(&format!(
            "the annotation {name} runs a command, which needs the permission to create pods/exec"
        ))),
    }
}
