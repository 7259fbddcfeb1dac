//! Ingresses: the default class, and what the built-in controller does not understand of them.

use stead_api::{AdmissionOutput, Object, Request, Status};
use stead_json::json;
use stead_kinds::ingress::{OLD_CLASS, is_served, problems};

use crate::Context;
use crate::write::pending_write::PendingWrite;

const CLASSES: &str = "ingressclasses.networking.k8s.io";

/// An Ingress that names no class gets the one that is marked: the newest of them, then by name.
pub(super) fn default_class(ctx: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    let has_class = !pending.new["spec"]["ingressClassName"].is_null()
        || !pending.new["metadata"]["annotations"][OLD_CLASS].is_null();
    if !pending.is_creation() || has_class {
        return Ok(());
    }
    let marked = ctx.store.snapshot().with_computed(CLASSES, stead_kinds::default_class::TERM);
    let newest = marked.min_by_key(|class| (std::cmp::Reverse(class.meta.creation_timestamp), class.key.clone()));
    if let Some(class) = newest {
        pending.new["spec"]["ingressClassName"] = json!(&*class.key.name);
    }
    Ok(())
}

/// Warns of what has no effect. Other controllers know their own annotations.
pub(super) fn warn(
    ctx: &mut Context,
    _: &Request,
    pending: &mut PendingWrite,
    admission_output: &mut AdmissionOutput,
) -> Result<(), Status> {
    let fields = ctx.registry.fields(pending.key.kind);
    let Ok(ingress) = Object::of_value(pending.key.clone(), &pending.new, &fields) else { return Ok(()) };
    let snapshot = ctx.store.snapshot();
    if is_served(&ingress, |class| snapshot.find(CLASSES, "", class).map(|class| &**class)) {
        admission_output.warn_once(&problems(&ingress));
    }
    Ok(())
}
