//! `Kind`: the declaration of a kind, as plain data.

use std::any::Any;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use stead_api::object::{Decode, Fields};
use stead_api::{Errors, FieldPath, KindName, Object};
use stead_json::Value;

use crate::columns::{Column, DEFAULT_COLUMNS};
use crate::defaulting;
use crate::validation::{self, metadata};

/// The declaration of a kind in one API version.
#[derive(Clone, Copy)]
pub struct Kind {
    /// The name in the store, shared by all versions: `statefulsets.apps`.
    pub storage: KindName,
    /// Empty for the core group.
    pub group: &'static str,
    pub version: &'static str,
    /// `StatefulSet`.
    pub kind: &'static str,
    /// `StatefulSetList`.
    pub list_kind: &'static str,
    /// `statefulsets`.
    pub plural: &'static str,
    /// `statefulset`.
    pub singular: &'static str,
    pub short: &'static [&'static str],
    pub categories: &'static [&'static str],
    pub namespaced: bool,
    /// Validates `metadata.name`: one message per violation.
    pub name_rule: fn(&str) -> Vec<String>,
    /// Whether the version is served; false for versions of custom resources that are only stored.
    pub served: bool,
    pub verbs: Verbs,
    pub subresources: &'static [Subresource],
    /// Dotted paths of immutable fields; `Kind::check` rejects changes with "field is immutable".
    pub immutable: &'static [&'static str],
    /// The selectable and indexed fields. The decoder is in `hooks`; [`Kind::stored_fields`] has both.
    pub fields: Fields,
    /// Selectable fields with another name than in the stored version: this version's name and the stored one.
    pub selectable_as: &'static [(&'static str, &'static str)],
    /// Selectable fields that only other versions have.
    pub not_selectable: &'static [&'static str],
    pub columns: &'static [Column],
    pub hooks: Hooks,
    /// The schema: a built-in definition (`io.k8s.api.apps.v1.StatefulSet`) or that of the
    /// CustomResourceDefinition.
    pub schema: SchemaRef,
    /// Whether `metadata.generation` increases with changes outside metadata and status.
    pub has_generation: bool,
    /// Whether the uid has the milliseconds of the creation. See [`stead_api::creation`].
    pub has_dated_uid: bool,
    /// Whether PUT works without a resourceVersion, and whether PUT can create objects.
    pub unconditional_update: bool,
    pub create_on_update: bool,
    /// Dotted paths that writes to the status subresource leave unchanged, besides the spec: none, [`METADATA`]
    /// or a part of it.
    pub status_keeps: &'static [&'static str],
    /// The conversion from and to the stored version; None for the stored version itself.
    pub convert: Option<Convert>,
    /// Set for the stored version of a custom resource. It has a `convert` if some objects are still stored in
    /// other versions.
    pub is_stored: bool,
    /// Whether a webhook converts between versions; `convert` is not used then.
    pub by_webhook: bool,
    /// Set for custom resources with several versions, whose schemas may differ: a write is validated in the
    /// version of the request.
    pub is_versioned: bool,
    /// Set for versions that Kubernetes no longer serves.
    pub removed: Option<RemovedVersion>,
    /// The deprecation warning for clients of this version; empty if it is not deprecated.
    pub deprecated: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaRef {
    Definition(&'static str),
    /// The `openAPIV3Schema` of a CustomResourceDefinition, from `Registry::custom_schema`.
    Custom,
}

/// For `status_keeps`: newer kinds keep all metadata on status writes, older ones accept labels, annotations
/// and finalizers.
pub const METADATA: &[&str] = &["metadata"];

/// The verbs that a resource supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verbs {
    All,
    /// For reviews, which are answered and not stored.
    CreateOnly,
    ReadOnly,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Subresource {
    Status,
    /// Dotted paths of the replica counts and of the label selector, which custom resources store as a string.
    Scale {
        spec: &'static str,
        status: &'static str,
        selector: &'static str,
    },
    /// Any other subresource: log, exec, attach, portforward, proxy, binding, eviction, token, approval,
    /// finalize, ephemeralcontainers, resize.
    Named(&'static str),
}

impl Subresource {
    pub fn name(&self) -> &'static str {
        match self {
            Subresource::Status => "status",
            Subresource::Scale { .. } => "scale",
            Subresource::Named(name) => name,
        }
    }
}

/// The conversion functions between a version and the stored one. The caller sets `apiVersion`.
#[derive(Clone, Copy)]
pub struct Convert {
    pub from_stored: fn(&mut Value),
    pub to_stored: fn(&mut Value),
}

/// The functions of [`Behavior`], without its type. Defaulting and preparation work on JSON, so that no field
/// of a client is lost; validation works on the decoded type.
#[derive(Clone, Copy)]
pub struct Hooks {
    /// The status of a new object, or null. Kubernetes encodes an empty one with the counters that cannot be omitted,
    /// and clients read `status.readyReplicas` without checking that there is a status.
    pub initial_status: fn() -> Value,
    /// Sets defaults. Idempotent.
    pub default: fn(&mut Value),
    /// Clears fields that clients must not set and restores those that they must not change. The status is
    /// handled for all kinds by the caller.
    pub prepare: fn(new: &mut Value, old: Option<&Value>),
    /// Decodes an object into the kind's type.
    pub decode: Decode,
    /// Validates a decoded object; `old` is the stored one on updates. Accumulates errors.
    pub validate: fn(new: &(dyn Any + Send + Sync), old: Option<&Object>, errors: &mut Errors),
    /// Validates an update through a subresource with its own rules.
    pub validate_part: fn(part: &str, new: &(dyn Any + Send + Sync), old: Option<&Object>, errors: &mut Errors),
    /// Warnings for the client.
    pub warn: fn(new: &(dyn Any + Send + Sync), old: Option<&Object>) -> Vec<String>,
}

/// The behaviour of a kind; the defaults do nothing.
pub trait Behavior: DeserializeOwned + Send + Sync + 'static {
    fn initial_status() -> Value {
        Value::Null
    }
    fn default(_new: &mut Value) {}
    fn prepare(_new: &mut Value, _old: Option<&Value>) {}
    fn validate(&self, _old: Option<&Self>, _errors: &mut Errors) {}
    fn validate_part(&self, _part: &str, old: Option<&Self>, errors: &mut Errors) {
        self.validate(old, errors);
    }
    fn warn(&self, _old: Option<&Self>) -> Vec<String> {
        Vec::new()
    }
}

/// A kind without any behaviour.
#[derive(serde::Deserialize)]
pub struct Plain {}

impl Behavior for Plain {}

impl Hooks {
    pub const NONE: Hooks = Hooks::of::<Plain>();

    pub const fn of<T: Behavior>() -> Hooks {
        Hooks {
            initial_status: T::initial_status,
            default: T::default,
            prepare: T::prepare,
            decode: |value| match T::deserialize(&without_field_sets(value))
                .or_else(|_| T::deserialize(&with_times(value)))
            {
                Ok(typed) => Ok(Arc::new(typed)),
                Err(error) => Err(error.to_string()),
            },
            validate: |new, old, errors| {
                if let Some(new) = new.downcast_ref::<T>() {
                    let old = old.map(|o| o.view::<T>());
                    new.validate(old.as_deref(), errors);
                }
            },
            validate_part: |part, new, old, errors| {
                if let Some(new) = new.downcast_ref::<T>() {
                    let old = old.map(|o| o.view::<T>());
                    new.validate_part(part, old.as_deref(), errors);
                }
            },
            warn: |new, old| match new.downcast_ref::<T>() {
                Some(new) => {
                    let old = old.map(|o| o.view::<T>());
                    new.warn(old.as_deref())
                }
                None => Vec::new(),
            },
        }
    }
}

/// Nothing reads `managedFields` from a typed object, and they are a third of a pod.
fn without_field_sets(value: &Value) -> Value {
    let mut value = value.clone();
    if !value["metadata"]["managedFields"].is_null()
        && let Some(Value::Object(metadata)) = value.get_mut("metadata")
    {
        metadata.remove("managedFields");
    }
    value
}

/// Replaces missing required times by Go's zero time, since Kubernetes stores an unset time as null.
fn with_times(value: &Value) -> Value {
    const ZERO: &str = "0001-01-01T00:00:00Z";
    let mut value = value.clone();
    for condition in
        defaulting::object(&mut value, "status").into_iter().flat_map(|status| defaulting::each(status, "conditions"))
    {
        defaulting::set(condition, "lastTransitionTime", ZERO);
    }
    if let Some(series) = defaulting::object(&mut value, "series") {
        defaulting::set(series, "lastObservedTime", ZERO);
    }
    value
}

impl Kind {
    /// A namespaced kind with all verbs and no behaviour; declarations override what differs.
    pub const fn plain(
        storage: KindName,
        group: &'static str,
        version: &'static str,
        names: Names,
        definition: &'static str,
    ) -> Kind {
        Kind {
            storage,
            group,
            version,
            kind: names.kind,
            list_kind: names.list_kind,
            plural: names.plural,
            singular: names.singular,
            short: &[],
            categories: &[],
            namespaced: true,
            name_rule: stead_api::names::dns1123_subdomain,
            served: true,
            verbs: Verbs::All,
            subresources: &[],
            immutable: &[],
            fields: Fields::NONE,
            selectable_as: &[],
            not_selectable: &[],
            columns: DEFAULT_COLUMNS,
            hooks: Hooks::NONE,
            schema: SchemaRef::Definition(definition),
            has_generation: false,
            has_dated_uid: false,
            unconditional_update: true,
            create_on_update: false,
            status_keeps: &[],
            convert: None,
            is_stored: false,
            by_webhook: false,
            is_versioned: false,
            removed: None,
            deprecated: "",
        }
    }

    /// The fields that the store indexes, and the decoder.
    pub fn stored_fields(&self) -> Fields {
        Fields { decode: self.hooks.decode, ..self.fields }
    }

    /// `apps/v1` or `v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.to_owned() } else { [self.group, self.version].join("/") }
    }

    /// Decodes an object that is being written. Setting its managedFields aside for that time spares the decoder a copy
    /// without them.
    ///
    /// # Errors
    /// A value has the wrong type: the message for a 400.
    pub fn decode(&self, value: &mut Value) -> Result<Arc<dyn Any + Send + Sync>, String> {
        let field_sets = value.get_mut("metadata").and_then(|meta| meta.get_mut("managedFields")).map(Value::take);
        let typed = (self.hooks.decode)(value);
        if let Some(field_sets) = field_sets {
            value["metadata"]["managedFields"] = field_sets;
        }
        typed
    }

    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources.iter().find(|s| s.name() == name)
    }

    /// Decodes a defaulted and prepared object and validates it, as for a write to the main resource.
    ///
    /// # Errors
    /// A value has the wrong type: the message for a 400.
    pub fn check(&self, new: &Value, old: Option<&Object>) -> Result<Validated, String> {
        let typed = (self.hooks.decode)(new)?;
        let old_value = old.map(Object::value);
        let old = old.zip(old_value.as_ref());
        let mut warnings = Vec::new();
        let errors = self.validate(ValidationScope::Object, (new, &*typed), old, &mut warnings);
        Ok(Validated { typed, errors, warnings })
    }

    /// Validates an object, given as JSON and decoded, and its change from `old`. Reports all errors at once.
    pub fn validate(
        &self,
        scope: ValidationScope,
        (new, typed): (&Value, &(dyn Any + Send + Sync)),
        old: Option<(&Object, &Value)>,
        warnings: &mut Vec<String>,
    ) -> Errors {
        let mut errors = Errors::default();
        let old_object = old.map(|(object, _)| object);
        // The metadata was valid when it was stored, and most writes of a status leave it alone.
        if scope == ValidationScope::Object || old.is_none_or(|(_, old)| old["metadata"] != new["metadata"]) {
            metadata::validate(self, new, old_object, &mut errors);
        }
        match scope {
            ValidationScope::Object => {
                (self.hooks.validate)(typed, old_object, &mut errors);
                if let Some((_, old)) = old {
                    self.check_immutable(new, old, &mut errors);
                }
                warnings.extend((self.hooks.warn)(typed, old_object));
            }
            ValidationScope::Subresource => (self.hooks.validate)(typed, old_object, &mut errors),
            ValidationScope::Part(name) => (self.hooks.validate_part)(name, typed, old_object, &mut errors),
            ValidationScope::Metadata => {}
        }
        errors
    }

    /// Rejects changes to immutable fields.
    pub fn check_immutable(&self, new: &Value, old: &Value, errors: &mut Errors) {
        for path in self.immutable {
            let at =
                |value| path.split('.').try_fold(value, |at: &Value, part| at.get(part)).cloned().unwrap_or_default();
            let (new, old) = (at(new), at(old));
            if !validation::semantically_equal(&new, &old) {
                errors.invalid(&FieldPath::new(path), new, validation::FIELD_IS_IMMUTABLE);
            }
        }
    }
}

impl std::fmt::Debug for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} in {}", self.kind, self.api_version())
    }
}

/// Which rules a write is validated with, besides those for metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValidationScope<'a> {
    /// All rules: a write to the main resource.
    Object,
    /// The object's rules, but not immutability: status, scale, approval.
    Subresource,
    /// The rules of a subresource that has its own: ephemeralcontainers, resize.
    Part(&'a str),
    /// None: changes that the server makes itself.
    Metadata,
}

/// The result of [`Kind::check`].
pub struct Validated {
    /// The decoded object, for `Object::with_decoded`.
    pub typed: Arc<dyn Any + Send + Sync>,
    /// Empty if the object is valid.
    pub errors: Errors,
    pub warnings: Vec<String>,
}

/// The names of a kind.
pub struct Names {
    pub kind: &'static str,
    pub list_kind: &'static str,
    pub plural: &'static str,
    pub singular: &'static str,
}

/// When Kubernetes deprecated and removed an API version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedVersion {
    /// Minor versions of Kubernetes 1.
    pub deprecated: u8,
    pub removed: u8,
}

/// Makes [`Names`] from kind, singular and plural.
macro_rules! kind_names {
    ($kind:literal, $singular:literal, $plural:literal) => {
        $crate::Names { kind: $kind, list_kind: concat!($kind, "List"), plural: $plural, singular: $singular }
    };
}
pub(crate) use kind_names;
