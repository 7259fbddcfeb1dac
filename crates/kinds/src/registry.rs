//! `Registry`: the kinds served at one moment, built-in and custom.
//!
//! Readers share it, so the API server changes a copy when a CustomResourceDefinition changes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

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
    /// The installed definitions, by storage name.
    definitions: BTreeMap<KindName, Arc<Definition>>,
    /// Documents that describe all these kinds, by a name of their maker. A change of the kinds drops them.
    pub documents: Arc<Mutex<BTreeMap<String, Document>>>,
}

#[derive(Clone)]
pub struct Document {
    /// A hash of what it depends on besides the kinds.
    pub inputs: u64,
    pub hash: String,
    pub bytes: Arc<[u8]>,
}

#[derive(Default)]
struct Definition {
    /// The `openAPIV3Schema` of each version.
    schemas: BTreeMap<&'static str, Arc<Value>>,
    compiled: BTreeMap<&'static str, Compiled>,
    /// The revision of the last change of a schema. Objects stored until then may lack new defaults and contain fields
    /// that are now pruned.
    since: Revision,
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
        let mut registry = Registry::default();
        let shipped = shipped::all().iter().flat_map(|one| &one.kinds);
        ALL.iter().chain(removed_versions::ALL).chain(shipped).for_each(|kind| registry.add(*kind));
        let mut definitions: BTreeMap<KindName, Vec<_>> = BTreeMap::new();
        custom.into_iter().for_each(|version| definitions.entry(version.0.storage).or_default().push(version));
        definitions.into_iter().for_each(|(name, versions)| registry.define(name, versions, 0));
        registry
    }

    /// Replaces the kinds of a CustomResourceDefinition that was written at a revision. Without any, the shipped ones
    /// are served.
    pub fn define(&mut self, name: &str, versions: Vec<(Kind, Arc<Value>)>, revision: Revision) {
        self.documents = Arc::default();
        self.remove_custom(name);
        let before = self.definitions.remove(name).unwrap_or_default();
        let Some(storage) = versions.first().map(|(kind, _)| kind.storage) else {
            let shipped = shipped::all().iter().flat_map(|one| &one.kinds);
            return shipped.filter(|kind| kind.storage == name).for_each(|kind| self.add(*kind));
        };
        let mut definition = Definition::default();
        for (kind, schema) in versions {
            self.add(kind);
            let known = before.compiled.get(kind.version).filter(|_| before.schemas.get(kind.version) == Some(&schema));
            definition.compiled.extend(known.cloned().or_else(|| Compiled::of(&schema)).map(|one| (kind.version, one)));
            definition.schemas.insert(kind.version, schema);
        }
        definition.since = if definition.schemas == before.schemas { before.since } else { revision };
        self.definitions.insert(storage, Arc::new(definition));
    }

    /// Removes the kinds of a definition, whose name is their plural and their group. Built-in kinds of that name are
    /// served again.
    fn remove_custom(&mut self, name: &str) {
        if self.stored.get(name).is_some_and(|kind| kind.schema == SchemaRef::Custom) {
            self.stored.remove(name);
        }
        let (plural, group) = name.split_once('.').unwrap_or_default();
        let Some((kinds, versions)) = self.by_plural.get_mut(plural).zip(self.served.get_mut(group)) else { return };
        kinds.retain(|kind| kind.group != group || kind.schema != SchemaRef::Custom);
        versions.values_mut().for_each(|served| drop(served.remove(plural)));
        for kind in kinds.iter().filter(|kind| kind.group == group) {
            versions.entry(kind.version).or_default().insert(kind.plural, Arc::clone(kind));
        }
        versions.retain(|_, served| !served.is_empty());
        if versions.is_empty() {
            self.served.remove(group);
        }
        if kinds.is_empty() {
            self.by_plural.remove(plural);
        }
    }

    /// Whether an object was stored before the last schema change of its custom resource.
    pub fn is_older(&self, kind: &Kind, revision: Revision) -> bool {
        kind.schema == SchemaRef::Custom && self.definitions.get(kind.storage).is_some_and(|one| revision <= one.since)
    }

    /// The compiled schema of one version of a custom resource.
    pub fn schema_of_version(&self, kind: &Kind, version: &str) -> Option<&Schema> {
        self.compiled(kind, version).map(|compiled| &*compiled.schema)
    }

    fn compiled(&self, kind: &Kind, version: &str) -> Option<&Compiled> {
        match self.definitions.get(kind.storage) {
            Some(definition) => definition.compiled.get(version),
            None => shipped::find(kind)?.compiled(),
        }
    }

    /// Whether the kind is served without an installed definition.
    pub fn is_shipped(&self, kind: &Kind) -> bool {
        kind.schema == SchemaRef::Custom && !self.definitions.contains_key(kind.storage)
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
        match self.definitions.get(kind.storage) {
            Some(definition) => definition.schemas.get(kind.version).cloned(),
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

    #[test]
    fn a_removed_definition_leaves_the_kinds_that_were_served_before_it() {
        let kinds = |registry: &Registry| {
            let all = registry
                .all()
                .chain(registry.by_plural.values().flatten().chain(registry.stored.values()).map(Arc::as_ref));
            Vec::from_iter(all.map(|kind| (kind.storage, kind.version, kind.kind)))
        };
        for name in [
            "pods.example.com",
            "events.events.k8s.io",
            "ingresses.networking.k8s.io",
            "gateways.gateway.networking.k8s.io",
        ] {
            let (plural, group) = name.split_once('.').unwrap();
            let definition = stead_json::json!({"spec": {"group": group, "names": {"plural": plural, "kind": "Own"},
                "versions": [{"name": "v1", "served": true, "storage": true}, {"name": "v9", "served": true}]}});
            let mut registry = Registry::with([]);
            registry.define(name, Kind::of_crd(&definition), 5);
            registry.define(name, Kind::of_crd(&definition), 9);
            let own = registry.find(group, "v9", plural).unwrap();
            assert!(registry.is_older(own, 5) && !registry.is_older(own, 6));
            registry.define(name, Vec::new(), 10);
            assert_eq!(kinds(&registry), kinds(&Registry::with([])), "{name}");
        }
    }
}
