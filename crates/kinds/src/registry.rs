//! `Registry`: the kinds served at one moment, built-in and custom.
//!
//! Immutable; the API server replaces it when a CustomResourceDefinition changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_api::object::Fields;
use stead_api::schema::{self, KindSchema};
use stead_api::{KindMap, KindName, Revision, Schema};
use stead_json::Value;

use crate::custom_resource::rules::{self, CompiledRules};
use crate::{ALL, Kind, SchemaRef, removed_versions, shipped};

#[derive(Clone, Default)]
pub struct Registry {
    /// By group, version and plural name.
    served: BTreeMap<&'static str, BTreeMap<&'static str, BTreeMap<&'static str, Arc<Kind>>>>,
    /// The same by the plural name alone, because each request looks its kind up several times.
    by_plural: KindMap<Vec<Arc<Kind>>>,
    /// The stored version, by storage name.
    stored: KindMap<Arc<Kind>>,
    /// The `openAPIV3Schema` of custom resources, by storage name and version.
    schemas: BTreeMap<KindName, BTreeMap<&'static str, Arc<Value>>>,
    /// The same schemas, compiled.
    structural: BTreeMap<KindName, BTreeMap<&'static str, Compiled>>,
    /// The revision of the last schema change of each custom resource. Objects stored until then may lack new
    /// defaults and contain fields that are now pruned.
    since: BTreeMap<KindName, Revision>,
}

/// The compiled schema and rules of a custom resource.
#[derive(Clone)]
pub(crate) struct Compiled {
    schema: Arc<Schema>,
    rules: Arc<CompiledRules>,
}

impl Compiled {
    /// Falls back to a schema that accepts everything, since only validation rejects invalid schemas.
    pub(crate) fn of(json: &Value) -> Option<Compiled> {
        let schema = Schema::from_crd(json, false).or_else(|_| Schema::from_crd(&Value::Null, true)).ok()?;
        let rules = rules::compile(json, &schema);
        Some(Compiled { schema: Arc::new(schema), rules: Arc::new(rules) })
    }
}

impl Registry {
    /// The built-in kinds, these custom resources and those that are shipped.
    pub fn with(custom: impl IntoIterator<Item = (Kind, Arc<Value>)>) -> Registry {
        Registry::default().renewed(custom)
    }

    /// As [`Registry::with`], reusing the compiled schemas of this registry.
    pub fn renewed(&self, custom: impl IntoIterator<Item = (Kind, Arc<Value>)>) -> Registry {
        let mut registry = Registry::default();
        for kind in ALL.iter().chain(removed_versions::ALL) {
            registry.add(*kind);
        }
        for (kind, schema) in custom {
            registry.add(kind);
            let known = self.schemas.get(kind.storage).and_then(|versions| versions.get(kind.version));
            let known = known.filter(|known| **known == schema);
            let known = known.and_then(|_| self.structural.get(kind.storage)?.get(kind.version).cloned());
            if let Some(compiled) = known.or_else(|| Compiled::of(&schema)) {
                registry.structural.entry(kind.storage).or_default().insert(kind.version, compiled);
            }
            registry.schemas.entry(kind.storage).or_default().insert(kind.version, schema);
        }
        for kind in shipped::all().iter().flat_map(|one| &one.kinds) {
            if !registry.schemas.contains_key(kind.storage) {
                registry.add(*kind);
            }
        }
        registry
    }

    /// Records the revision at which a CustomResourceDefinition was written, unless its schemas are the same as
    /// `before`.
    pub fn note_definition(&mut self, before: &Registry, name: &str, revision: Revision) {
        let Some((storage, schemas)) = self.schemas.get_key_value(name) else { return };
        let is_same = before.schemas.get(storage) == Some(schemas);
        let since = before.since.get(storage).filter(|_| is_same).copied().unwrap_or(revision);
        self.since.insert(storage, since);
    }

    /// Whether an object was stored before the last schema change of its custom resource.
    pub fn is_older(&self, kind: &Kind, revision: Revision) -> bool {
        kind.schema == SchemaRef::Custom && self.since.get(kind.storage).is_some_and(|since| revision <= *since)
    }

    /// The compiled schema of one version of a custom resource.
    pub fn schema_of_version(&self, kind: &Kind, version: &str) -> Option<&Schema> {
        self.compiled(kind, version).map(|compiled| &*compiled.schema)
    }

    fn compiled(&self, kind: &Kind, version: &str) -> Option<&Compiled> {
        match self.structural.get(kind.storage) {
            Some(versions) => versions.get(version),
            None => shipped::find(kind)?.compiled(),
        }
    }

    /// Whether the kind is served without an installed definition.
    pub fn is_shipped(&self, kind: &Kind) -> bool {
        kind.schema == SchemaRef::Custom && !self.schemas.contains_key(kind.storage)
    }

    fn add(&mut self, kind: Kind) {
        let kind = Arc::new(kind);
        if kind.convert.is_none() || kind.is_stored {
            self.stored.get_or_insert_with(kind.storage, || Arc::clone(&kind));
        }
        if kind.served {
            self.by_plural.get_or_insert_with(kind.plural, Vec::new).push(Arc::clone(&kind));
            self.served.entry(kind.group).or_default().entry(kind.version).or_default().insert(kind.plural, kind);
        }
    }

    /// The `openAPIV3Schema` of a custom resource.
    pub fn custom_schema(&self, kind: &Kind) -> Option<Arc<Value>> {
        match self.schemas.get(kind.storage) {
            Some(versions) => versions.get(kind.version).cloned(),
            None => shipped::find(kind)?.schema(),
        }
    }

    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<&Kind> {
        self.find_shared(group, version, plural).map(Arc::as_ref)
    }

    /// The same for a caller that keeps the kind.
    pub fn find_shared(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Kind>> {
        let mut kinds = self.by_plural.get(plural)?.iter();
        kinds.rfind(|kind| (kind.group, kind.version) == (group, version))
    }

    /// Finds a kind by apiVersion and kind, as in ownerReferences and manifests.
    pub fn of_kind(&self, api_version: &str, kind: &str) -> Option<&Kind> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        self.served.get(group)?.get(version)?.values().map(Arc::as_ref).find(|k| k.kind == kind)
    }

    /// The stored version, by storage name.
    pub fn stored(&self, name: KindName) -> Option<&Kind> {
        self.stored.get(name).map(Arc::as_ref)
    }

    /// The schema of a kind, for decoding, patches, server-side apply and OpenAPI.
    pub fn schema(&self, kind: &Kind) -> Option<KindSchema> {
        match kind.schema {
            SchemaRef::Definition(name) => schema::definition(name).map(KindSchema::Builtin),
            SchemaRef::Custom => {
                let compiled = self.compiled(kind, kind.version)?;
                Some(KindSchema::Custom(Arc::clone(&compiled.schema)))
            }
        }
    }

    /// The CEL validation rules of a custom resource; None if it has none.
    pub fn rules(&self, kind: &Kind) -> Option<&CompiledRules> {
        self.compiled(kind, kind.version).map(|compiled| &*compiled.rules).filter(|rules| rules.is_needed())
    }

    /// All served kinds, sorted by group, version and plural name.
    pub fn all(&self) -> impl Iterator<Item = &Kind> {
        self.served.values().flat_map(|versions| versions.values().flat_map(|kinds| kinds.values())).map(Arc::as_ref)
    }

    /// The fields that the store indexes for a kind.
    pub fn fields(&self, name: KindName) -> Fields {
        self.stored(name).map(Kind::stored_fields).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_kinds_are_found_by_resource_and_by_kind() {
        let registry = Registry::with([]);
        for kind in ALL.iter().chain(removed_versions::ALL) {
            assert_eq!(registry.find(kind.group, kind.version, kind.plural).map(|k| k.kind), Some(kind.kind));
            assert_eq!(registry.of_kind(&kind.api_version(), kind.kind).map(|k| k.plural), Some(kind.plural));
            let suffix = if kind.group.is_empty() { String::new() } else { format!(".{}", kind.group) };
            let is_second_view = kind.convert.is_some();
            assert!(registry.schema(kind).is_some(), "{} has no schema", kind.kind);
            assert!(is_second_view || kind.storage == format!("{}{suffix}", kind.plural), "{}", kind.storage);
        }
        assert_eq!(registry.stored("events").map(|k| k.group), Some(""));
        let built_in = registry.all().filter(|kind| !registry.is_shipped(kind));
        assert_eq!(built_in.count(), ALL.len() + removed_versions::ALL.len());
    }
}
