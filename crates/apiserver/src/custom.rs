//! The kinds of CustomResourceDefinitions, and the validation of custom resources.
//!
//! Contract: a definition is served from the write that establishes it. `Kind::of_crd` creates its kinds.

pub(crate) mod conversion;

pub(crate) mod definition;

use std::sync::Arc;

use stead_api::schema::KindSchema;
use stead_api::status::FieldErrorKind;
use stead_api::{Errors, FieldPath, Object};
use stead_json::Value;
use stead_kinds::{Kind, Registry, SchemaRef, Subresource};
use stead_store::Snapshot;

use crate::Context;
use crate::subresource::scale;

pub(crate) const DEFINITIONS: &str = "customresourcedefinitions.apiextensions.k8s.io";

/// The registry of a snapshot: built-in kinds and those of its CustomResourceDefinitions.
pub fn registry_of(snapshot: &Snapshot) -> Arc<Registry> {
    let mut registry = Registry::with([]);
    for definition in snapshot.list(DEFINITIONS, "") {
        registry.define(&definition.key.name, served(definition), definition.revision());
    }
    Arc::new(registry)
}

/// The kinds of a definition, if it is established.
fn served(definition: &Object) -> Vec<(Kind, Arc<Value>)> {
    let value = definition.value();
    if is_established(&value) { Kind::of_crd(&value) } else { Vec::new() }
}

/// Validates a custom resource against its schema, then against the CEL rules if these can be evaluated.
pub(crate) fn validate(
    registry: &Registry,
    kind: &Kind,
    schema: &KindSchema,
    (new, old): (&Value, &Value),
    errors: &mut Errors,
    warnings: &mut Vec<String>,
) {
    warnings.extend(stead_kinds::validation::metadata::finalizer_warnings(new, old));
    let old = (!old.is_null()).then_some(old);
    let root = FieldPath::default();
    schema.validate_change(new, old, &root, errors);
    validate_scale(kind, new, errors);
    stead_kinds::custom_resource::embedded::validate_inside(schema, new, errors);
    // Duplicates in lists are tolerated if the old object had them.
    let mut before = Errors::default();
    old.into_iter().for_each(|old| schema.validate_lists(old, &root, &mut before));
    if before.is_empty() {
        schema.validate_lists(new, &root, errors);
    }
    let Some(rules) = registry.rules(kind) else { return };
    let blocks = |kind| {
        use FieldErrorKind::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
        matches!(kind, NotSupported | Required | TooLong | TooMany | TypeInvalid)
    };
    if errors.0.iter().any(|error| blocks(error.kind)) {
        let why = "some validation rules were not checked because the object was invalid; correct the existing errors to \
                   complete validation";
        return errors.invalid(&FieldPath::new("<nil>"), Value::Null, why);
    }
    rules.check(schema, new, old, errors, warnings);
}

/// The fields of the scale subresource must form a valid Scale.
fn validate_scale(kind: &Kind, new: &Value, errors: &mut Errors) {
    let Some(Subresource::Scale { spec, status, .. }) = kind.subresource("scale") else { return };
    for path in [spec, status] {
        let place = FieldPath::new(&format!(".{path}"));
        match scale::at(new, path) {
            Value::Null => {}
            Value::Number(number) if number.as_i64().is_some_and(|found| found > i64::from(i32::MAX)) => {
                errors.invalid(&place, number.clone(), format!("should be less than or equal to {}", i32::MAX));
            }
            Value::Number(number) if number.as_i64().is_some_and(|found| found < 0) => {
                errors.invalid(&place, number.clone(), "should be a non-negative integer");
            }
            Value::Number(number) if number.is_i64() => {}
            other => {
                let why = format!("{place} accessor error: {other} is of the type {}, expected int64", go_type(other));
                errors.invalid(&place, 0, why);
            }
        }
    }
}

fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "<nil>",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

/// Updates the registry after a definition was written.
pub(crate) fn after_write(ctx: &mut Context, object: &Object) {
    follow_definitions(ctx.registry, ctx.store.snapshot(), object);
}

/// The same for any store: `snapshot` has the write of `object`.
pub fn follow_definitions(registry: &mut Arc<Registry>, snapshot: &Snapshot, object: &Object) {
    if object.key.kind == DEFINITIONS {
        let versions = snapshot.get(&object.key).map(|definition| served(definition)).unwrap_or_default();
        let mut changed = Registry::clone(registry);
        changed.define(&object.key.name, versions, object.revision());
        *registry = Arc::new(changed);
    }
}

/// Whether the definition of a custom kind is being deleted. Nothing can be created then.
pub(crate) fn is_ending(snapshot: &Snapshot, kind: &Kind) -> bool {
    kind.schema == SchemaRef::Custom
        && snapshot.find(DEFINITIONS, "", kind.storage).is_some_and(|object| object.meta.is_deleting())
}

fn is_established(definition: &Value) -> bool {
    let conditions = definition["status"]["conditions"].as_array().into_iter().flatten();
    conditions.into_iter().any(|one| one["type"] == "Established" && one["status"] == "True")
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}
