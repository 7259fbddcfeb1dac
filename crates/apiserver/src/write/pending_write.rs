//! `PendingWrite`: one change of one object during the phases of a write (`pipeline.rs`).

use std::sync::Arc;

use stead_api::{Errors, FieldPath, Key, Object, Request, Status};
use stead_json::{Map, Value, json};
use stead_kinds::{Kind, METADATA};

use crate::Context;
use crate::custom::conversion;
use crate::subresource::scale;
use crate::write::error::WriteError;

/// Which part of an object a request may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// Everything except the status of kinds with a status subresource.
    Whole,
    Status,
    Scale,
    /// A namespace's `spec.finalizers`.
    Finalize,
    /// The approval of a certificate request.
    Approval,
    /// A pod's `spec.ephemeralContainers`.
    EphemeralContainers,
    /// The resources of a pod's containers.
    Resize,
    /// Changes by the server itself: binding and eviction.
    Internal,
}

impl Part {
    pub(crate) fn of(subresource: &str) -> Result<Part, Status> {
        match subresource {
            "" => Ok(Part::Whole),
            "status" => Ok(Part::Status),
            "scale" => Ok(Part::Scale),
            "finalize" => Ok(Part::Finalize),
            "approval" => Ok(Part::Approval),
            "ephemeralcontainers" => Ok(Part::EphemeralContainers),
            "resize" => Ok(Part::Resize),
            _ => Err(Status::method_not_allowed()),
        }
    }

    /// The subresource as managedFields name it.
    pub(crate) fn subresource(self) -> &'static str {
        match self {
            Part::Whole | Part::Internal => "",
            Part::Status => "status",
            Part::Scale => "scale",
            Part::Finalize => "finalize",
            Part::Approval => "approval",
            Part::EphemeralContainers => "ephemeralcontainers",
            Part::Resize => "resize",
        }
    }

    /// Whether defaults apply to this part.
    pub(crate) fn has_defaults(self) -> bool {
        matches!(self, Part::Whole | Part::EphemeralContainers | Part::Resize)
    }
}

pub(crate) struct PendingWrite {
    /// The version in which the change is made, which is that of `new` and `old_value`.
    pub kind: Kind,
    pub part: Part,
    pub key: Key,
    pub old: Option<Arc<Object>>,
    /// Null on creation.
    pub old_value: Value,
    pub new: Value,
    /// Whether server-side apply has set managedFields already.
    pub is_applied: bool,
    /// Whether the name was generated.
    pub is_name_generated: bool,
}

/// The stored object.
pub(crate) struct Stored {
    pub object: Arc<Object>,
    /// Its parsed value in the stored version, if it is available.
    pub value: Option<Value>,
}

/// The version in which a change is made. For built-in kinds that is the stored version, with the rules of the
/// requested one. Custom resources stay in the requested version until they are stored, because each version has its
/// own schema and the conversion may need a webhook.
fn decided_kind(ctx: &Context, served: &Kind) -> Kind {
    if served.is_versioned {
        return *served;
    }
    let mut kind = ctx.registry.stored(served.storage).copied().unwrap_or(*served);
    kind.hooks.validate = served.hooks.validate;
    kind
}

/// Turns a value of a served version into one of the stored version.
fn to_stored(served: &Kind, stored: &Kind, value: &mut Value) {
    if let Some(convert) = served.convert {
        (convert.to_stored)(value);
    }
    value["apiVersion"] = json!(stored.api_version());
    value["kind"] = json!(stored.kind);
}

impl PendingWrite {
    pub(crate) fn creation(
        ctx: &Context,
        served: &Kind,
        namespace: &str,
        name: &str,
        mut new: Value,
    ) -> Result<PendingWrite, Status> {
        let kind = decided_kind(ctx, served);
        to_stored(served, &kind, &mut new);
        // Keys that share the string of their namespace compare faster.
        let shared = ctx.store.snapshot().find("namespaces", "", namespace).map(|one| Arc::clone(&one.key.name));
        let key = Key::of(kind.storage, shared.unwrap_or_else(|| namespace.into()), name.into());
        Ok(PendingWrite {
            kind,
            part: Part::Whole,
            key,
            old: None,
            old_value: Value::Null,
            new,
            is_applied: false,
            is_name_generated: false,
        })
    }

    /// A change of one part of `old` to the content of `body`, which is in the served version.
    pub(crate) fn change(
        ctx: &Context,
        request: &Request,
        (served, part): (&Kind, Part),
        old: Stored,
        mut body: Value,
    ) -> Result<PendingWrite, WriteError> {
        let kind = decided_kind(ctx, served);
        let mut pending = PendingWrite { part, ..PendingWrite::internal(kind, old, Value::Null) };
        let is_older = pending.old.as_ref().is_some_and(|old| ctx.registry.is_older(&kind, old.revision()));
        if kind.is_versioned || is_older {
            pending.old_value = conversion::of_value(ctx.place(), request, &kind, pending.old_value)?;
            // Controllers send objects in the stored version.
            if part != Part::Scale {
                body = conversion::of_value(ctx.place(), request, &kind, body)?;
            }
        } else if part != Part::Scale {
            to_stored(served, &kind, &mut body);
        }
        let new = pending.merged(body)?;
        Ok(PendingWrite { new, is_applied: false, ..pending })
    }

    /// The old object with the changed part of `body`.
    pub(crate) fn merged(&self, body: Value) -> Result<Value, Status> {
        Ok(match self.part {
            Part::Whole | Part::Internal => body,
            Part::Status => with_status(&self.kind, &self.old_value, body),
            Part::Scale => with_replicas(&self.kind, &self.old_value, &body)?,
            Part::Finalize => with_finalizers(&self.old_value, &body),
            Part::Approval => with_conditions(&self.old_value, &body),
            Part::EphemeralContainers => with_ephemeral_containers(&self.old_value, &body),
            Part::Resize => with_managed_fields(stead_kinds::pod::resize::merged(&self.old_value, &body), &body),
        })
    }

    /// A change by the server itself, which takes the new value as it is.
    pub(crate) fn internal(kind: Kind, old: Stored, new: Value) -> PendingWrite {
        PendingWrite {
            kind,
            part: Part::Internal,
            key: old.object.key.clone(),
            old_value: old.value.unwrap_or_else(|| old.object.value_to_change()),
            old: Some(old.object),
            new,
            is_applied: true,
            is_name_generated: false,
        }
    }

    pub(crate) fn applied(mut self) -> PendingWrite {
        self.is_applied = true;
        self
    }

    pub(crate) fn is_creation(&self) -> bool {
        self.old.is_none()
    }

    pub(crate) fn name(&self) -> &str {
        &self.key.name
    }

    /// 403 about this object.
    pub(crate) fn forbidden(&self, why: &str) -> Status {
        Status::forbidden(self.kind.group, self.kind.plural, self.name(), why)
    }

    /// 422 about this object.
    pub(crate) fn invalid(&self, errors: Errors) -> Status {
        Status::invalid(self.kind.group, self.kind.kind, self.name(), errors)
    }
}

pub(crate) fn restore(map: &mut Map, field: &str, value: &Value) {
    if value.is_null() || map.get(field) != Some(value) {
        put(map, field, value.clone());
    }
}

/// Sets a field, or removes it for null.
fn put(map: &mut Map, field: &str, value: Value) {
    match value {
        Value::Null => drop(map.remove(field)),
        value => *map.get_or_add(field) = value,
    }
}

/// The old object with the status of `body`, and with its metadata as far as the kind allows that. ownerReferences do
/// not change.
fn with_status(kind: &Kind, old: &Value, mut body: Value) -> Value {
    let Some(old) = old.as_object() else { return body };
    let mut status = body["status"].take();
    let mut new = Map::with_capacity(old.len() + 1);
    for (field, value) in old {
        let value = match field.as_str() {
            "status" if status.is_null() => continue,
            "status" => status.take(),
            "metadata" => metadata_with_status(kind, value, body["metadata"].take()),
            _ => value.clone(),
        };
        new.insert(field.clone(), value);
    }
    if !status.is_null() {
        new.insert("status".into(), status);
    }
    Value::Object(new)
}

/// The metadata that a write of the status leaves: the old, or the body's but for what the kind keeps.
fn metadata_with_status(kind: &Kind, old: &Value, mut body: Value) -> Value {
    if kind.status_keeps == METADATA {
        let mut new = old.clone();
        if let Some(meta) = new.as_object_mut() {
            put(meta, "managedFields", body["managedFields"].take());
        }
        return new;
    }
    let Some(meta) = body.as_object_mut() else { return old.clone() };
    let kept = kind.status_keeps.iter().filter_map(|path| path.strip_prefix("metadata."));
    for field in kept.chain(["ownerReferences"]) {
        restore(meta, field, &old[field]);
    }
    body
}

fn with_replicas(kind: &Kind, old: &Value, body: &Value) -> Result<Value, Status> {
    let replicas = body["spec"]["replicas"].as_i64().unwrap_or(0);
    if replicas < 0 {
        let mut errors = Errors::default();
        let at = FieldPath::new("spec").child("replicas");
        errors.invalid(&at, replicas, "must be greater than or equal to 0");
        let name = old["metadata"]["name"].as_str().unwrap_or_default();
        return Err(Status::invalid("autoscaling", "Scale", name, errors));
    }
    let mut new = old.clone();
    scale::set_replicas(kind, &mut new, replicas);
    Ok(new)
}

/// The old certificate request with the conditions of the body's status.
fn with_conditions(old: &Value, body: &Value) -> Value {
    let mut new = with_metadata(old, body);
    new["status"]["conditions"] = body["status"]["conditions"].clone();
    new
}

/// The old object with the metadata of `body`, for subresources of built-in kinds.
fn with_metadata(old: &Value, body: &Value) -> Value {
    let mut new = old.clone();
    if body["metadata"].is_object() {
        new["metadata"] = body["metadata"].clone();
        if let Some(meta) = new["metadata"].as_object_mut() {
            restore(meta, "ownerReferences", &old["metadata"]["ownerReferences"]);
        }
    }
    new
}

/// The old pod with only the ephemeral containers of `body`.
fn with_ephemeral_containers(old: &Value, body: &Value) -> Value {
    let mut new = old.clone();
    if let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) {
        restore(spec, "ephemeralContainers", &body["spec"]["ephemeralContainers"]);
    }
    with_managed_fields(new, body)
}

/// The body of an apply contains managedFields.
fn with_managed_fields(mut new: Value, body: &Value) -> Value {
    if let Some(meta) = new["metadata"].as_object_mut() {
        restore(meta, "managedFields", &body["metadata"]["managedFields"]);
    }
    new
}

/// The old namespace with the finalizers of the body's spec.
fn with_finalizers(old: &Value, body: &Value) -> Value {
    let mut new = old.clone();
    if let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) {
        restore(spec, "finalizers", &body["spec"]["finalizers"]);
    }
    new
}
