//! Shortcuts for the patches with which a node shows that it is alive. In a large cluster at rest, nearly all writes are these.
//!
//! Contract: the result is the one of `pipeline.rs`, byte for byte, and only times and the resourceVersion change outside managedFields. If the
//! request or the object is unusual in any way, or if the cluster has admission webhooks or policies, the write takes the ordinary path.

mod lease;
mod node_status;

use stead_api::request::PatchType;
use stead_api::{Object, Request, Verb};
use stead_kinds::Kind;

use super::pending_write::Part;
use crate::Context;
use crate::admission::unstored;
use crate::auth::node_authorizer::node_of;

/// The patched object, if a shortcut applies. The request has to be authorized.
pub(super) fn next_version(
    ctx: &Context,
    request: &Request,
    (kind, part): (&Kind, Part),
    old: &Object,
) -> Option<Object> {
    let is_plain = || {
        node_of(&request.user) == Some(&old.key.name)
            && !old.meta.is_deleting()
            && kind.version == "v1"
            && !request.options.dry_run
            && request.strict_problems.is_empty()
            && request.manager() == "kubelet"
            && !unstored::is_concerned(ctx.store.snapshot(), request)
    };
    match (old.key.kind, &*old.key.namespace, part, request.verb) {
        ("leases.coordination.k8s.io", "kube-node-lease", Part::Whole, Verb::Patch(PatchType::Merge)) if is_plain() => {
            lease::renewed(ctx, request, old)
        }
        ("nodes", "", Part::Status, Verb::Patch(PatchType::Strategic)) if is_plain() => {
            node_status::posted(ctx, request, kind, old)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
