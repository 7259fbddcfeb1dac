//! Applies the patches of mutating webhooks to an object.

use std::collections::BTreeSet;

use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use stead_api::schema::{self, Schema};
use stead_api::{AdmissionOutput, Request, Status, patch};
use stead_json::{Value, json};
use stead_kinds::Kind;
use stead_kinds::webhook::Configured;

use super::ask::{HookAnswer, MUTATING, hear, is_concerned, is_used};
use super::audit_annotations::Turn;
use crate::Context;
use crate::admission::attributes::Attributes;
use crate::custom::conversion;
use crate::write::error::WriteError;
use crate::write::pending_write::{PendingWrite, restore};

/// Fields that only the server sets.
const SERVERS_OWN: &[&str] = &[
    "name",
    "namespace",
    "uid",
    "resourceVersion",
    "creationTimestamp",
    "generation",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
];
/// Fields of a new object that are not set yet when mutating webhooks run.
const NOT_YET_SAID: &[&str] = &["uid", "creationTimestamp", "generation"];

/// The progress of the mutating webhooks for one request.
#[derive(Default)]
pub(crate) struct MutationProgress {
    is_second: bool,
    /// Webhooks that were called and have the reinvocationPolicy IfNeeded.
    again: BTreeSet<String>,
    /// Those of them after which the object was changed.
    due: BTreeSet<String>,
    output: Value,
}

impl MutationProgress {
    /// Whether a webhook has to be reinvoked, given the current object. Starts the second round.
    pub(crate) fn goes_on(&mut self, new: &Value) -> bool {
        self.is_second = true;
        if *new != self.output {
            self.due = self.again.clone();
        }
        !self.due.is_empty()
    }
}

/// Applies the mutating webhooks to a pending write. Returns whether one changed it.
///
/// # Errors
/// A rejection, or the next call that is to be made.
pub(crate) fn mutate(
    ctx: &Context,
    request: &Request,
    pending: &mut PendingWrite,
    progress: &mut MutationProgress,
    admission_output: &mut AdmissionOutput,
) -> Result<bool, WriteError> {
    let snapshot = ctx.store.snapshot();
    if !is_concerned(snapshot, request) || !is_used(snapshot, MUTATING) {
        return Ok(false);
    }
    let mut is_changed = false;
    let mut index = 0;
    for object in snapshot.list(MUTATING, "") {
        let configured = object.view::<Configured<MutatingWebhookConfiguration>>();
        let key = object.key.to_string();
        for hook in &configured.hooks {
            let turn = Turn { key: &key, hook, round: progress.is_second.into(), index };
            index += 1;
            let name = format!("{}/{}", object.key.name, hook.name);
            if progress.is_second && !progress.due.contains(&name) {
                continue;
            }
            let Some(found) = look(ctx, request, pending, &turn, admission_output)? else { continue };
            if let Some(new) = found {
                pending.new = new;
                if pending.part.has_defaults() {
                    pending.fill_in(ctx.registry);
                }
                is_changed = true;
                progress.due = progress.again.clone();
            }
            if hook.is_reinvoked {
                progress.again.insert(name);
            }
        }
    }
    progress.output = pending.new.clone();
    Ok(is_changed)
}

/// The object after one webhook. `None` if it did not change it.
fn look(
    ctx: &Context,
    request: &Request,
    pending: &PendingWrite,
    turn: &Turn,
    admission_output: &mut AdmissionOutput,
) -> Result<Option<Option<Value>>, WriteError> {
    let Some(mut attributes) = Attributes::of(request, pending) else { return Ok(None) };
    hide(&mut attributes, pending);
    let Some(HookAnswer { verdict, matched, shown }) = hear(ctx.place(), &attributes, turn, admission_output)? else {
        return Ok(None);
    };
    let Some(patch) = verdict.patch else {
        turn.mutated(admission_output, false);
        return Ok(Some(None));
    };
    let schema = ctx.registry.schema(&matched).filter(|_| attributes.object_kind.is_none());
    let made = patched(schema.as_deref(), &shown, &patch)?;
    let taken = Some(take(ctx, &attributes, pending, &matched, made)?).filter(|taken| *taken != pending.new);
    turn.patched(admission_output, &patch);
    turn.mutated(admission_output, taken.is_some());
    Ok(Some(taken))
}

/// Removes the fields that a new object does not have yet.
fn hide(attributes: &mut Attributes, pending: &PendingWrite) {
    if !pending.is_creation() {
        return;
    }
    let Some(meta) = attributes.new["metadata"].as_object_mut() else { return };
    for field in NOT_YET_SAID {
        meta.remove(field);
    }
    if pending.is_name_generated {
        meta.remove("name");
        attributes.name = "";
    }
}

/// Applies a webhook's patch to a value.
pub(super) fn patched(schema: Option<&Schema>, value: &Value, patch: &Value) -> Result<Value, Status> {
    patch::json_patch(value, patch, schema.unwrap_or(&schema::ANY)).map_err(|status| Status::internal(status.message))
}

/// Takes over the webhook's object, except for the fields that only the server sets.
fn take(
    ctx: &Context,
    attributes: &Attributes,
    pending: &PendingWrite,
    matched: &Kind,
    mut patched: Value,
) -> Result<Value, WriteError> {
    if attributes.object_kind.is_none() {
        if let Some(schema) = ctx.registry.schema(matched) {
            schema.decode(&mut patched).map_err(|error| Status::internal(error.to_string()))?;
        }
        if let Some(convert) = matched.convert {
            (convert.to_stored)(&mut patched);
        }
        patched = conversion::of_value(ctx.place(), attributes.request, &pending.kind, patched)?;
        patched["apiVersion"] = json!(pending.kind.api_version());
        patched["kind"] = json!(pending.kind.kind);
    }
    let mut new = pending.merged(patched)?;
    if let Some(meta) = new["metadata"].as_object_mut() {
        for field in SERVERS_OWN {
            restore(meta, field, &pending.new["metadata"][*field]);
        }
    }
    Ok(new)
}

/// Error 500: the request has no object that could be changed.
pub(super) fn not_supported(hook: &str) -> Status {
    let why = "attempted to modify the object, which is not supported for this operation";
    Status::internal(format!("admission webhook \"{hook}\" {why}"))
}
