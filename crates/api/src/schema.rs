//! Schemas of API objects: types, list keys, merge keys, defaults.
//!
//! A [`Schema`] describes one value. Built-in kinds have theirs in [`definition`] (from `schema/`, decoded on
//! first use); a CustomResourceDefinition brings its own through [`Schema::from_crd`]. All schema-dependent
//! code uses them: strict decoding ([`KindSchema::decode`]), defaulting and validation of custom resources,
//! strategic merge patch, server-side apply and OpenAPI. Source: the structural schema rules of
//! CustomResourceDefinitions; rule ID-10.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use regex::Regex;
use stead_json::Value;

use crate::protobuf;
use crate::texts::compare;

mod crd;
pub mod decode;
mod defaulting;
pub mod formats;
mod validate;

/// The definitions, as lines of `name<TAB>json` sorted by name.
static DEFINITIONS: &str = include_str!("../../../schema/definitions.txt");

pub const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// A named schema of the built-in API, decoded on first use.
#[derive(Debug)]
pub struct Definition {
    /// `io.k8s.api.apps.v1.StatefulSet`
    pub name: &'static str,
    /// The schema as JSON (`$ref` holds the bare name).
    pub text: &'static str,
    /// Boxed, because most are never decoded.
    schema: OnceLock<Box<Schema>>,
}

impl Definition {
    pub fn schema(&'static self) -> &'static Schema {
        self.schema.get_or_init(|| {
            let json: Value = serde_json::from_str(self.text).unwrap_or_default();
            Box::new(Schema::from_definition(self.name, &json))
        })
    }

    /// The last part of the name: the Go type, which for API objects is the kind.
    pub fn type_name(&self) -> &'static str {
        self.name.rsplit('.').next().unwrap_or(self.name)
    }
}

/// The schema of a kind: a built-in definition, or the schema of a CustomResourceDefinition.
#[derive(Clone, Debug)]
pub enum KindSchema {
    Builtin(&'static Definition),
    Custom(Arc<Schema>),
}

impl Deref for KindSchema {
    type Target = Schema;

    fn deref(&self) -> &Schema {
        match self {
            KindSchema::Builtin(definition) => definition.schema(),
            KindSchema::Custom(schema) => schema,
        }
    }
}

impl KindSchema {
    /// Whether the kind is built in; only those support strategic merge patches.
    pub fn is_builtin(&self) -> bool {
        matches!(self, KindSchema::Builtin(_))
    }
}

/// All definitions, sorted by name.
pub fn definitions() -> &'static [Definition] {
    static INDEX: OnceLock<Vec<Definition>> = OnceLock::new();
    INDEX.get_or_init(|| {
        let lines = DEFINITIONS.lines().filter_map(|line| line.split_once('\t'));
        lines.map(|(name, text)| Definition { name, text, schema: OnceLock::new() }).collect()
    })
}

/// The definitions as embedded in the binary, to compare two builds.
pub fn facts() -> &'static str {
    DEFINITIONS
}

/// The definition of that name, such as `io.k8s.api.apps.v1.StatefulSet`.
pub fn definition(name: &str) -> Option<&'static Definition> {
    // Every write asks, and the names have long common prefixes.
    static BY_DIGEST: OnceLock<BTreeMap<u64, &Definition>> = OnceLock::new();
    let all = BY_DIGEST.get_or_init(|| definitions().iter().map(|one| (crate::digest(one.name), one)).collect());
    all.get(&crate::digest(name)).copied().filter(|found| found.name == name)
}

/// The schema of that name.
pub fn builtin(name: &str) -> Option<&'static Schema> {
    definition(name).map(Definition::schema)
}

/// The schema of one value.
#[derive(Clone, Debug)]
pub struct Schema {
    pub shape: Shape,
    /// `x-kubernetes-list-type` and its keys; for arrays only.
    pub list: List,
    /// `x-kubernetes-map-type: atomic`.
    pub atomic: bool,
    pub patch: PatchStrategy,
    pub default: Option<Value>,
    pub required: Vec<String>,
    pub nullable: bool,
    /// For fields of built-in types: whether a zero value is omitted, as Go does with `omitempty`.
    pub omits_zero: bool,
    /// For fields of built-in types: whether null is kept, as Go does with an unset time.
    pub keeps_null: bool,
    /// For fields of built-in types: whether it is a struct in Go, not a pointer, so that Kubernetes serializes
    /// it as `{}` if it is empty.
    pub is_struct: bool,
    /// `x-kubernetes-embedded-resource`: an object with its own apiVersion, kind and metadata.
    pub embedded: bool,
    /// The schema that a CustomResourceDefinition declares for apiVersion, kind or metadata, whose types are
    /// fixed.
    pub declared: Option<Box<Schema>>,
    /// Value constraints of custom resources, besides the type.
    pub rules: Option<Box<Rules>>,
}

/// The value constraints of one node in a custom resource's schema.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// The declared type, for messages; empty if there is none.
    pub type_name: String,
    pub format: String,
    pub options: Vec<Value>,
    pub minimum: Option<f64>,
    pub maximum: Option<f64>,
    pub exclusive_minimum: bool,
    pub exclusive_maximum: bool,
    pub multiple_of: Option<f64>,
    pub min_length: Option<u64>,
    pub max_length: Option<u64>,
    pub pattern: Option<(String, Regex)>,
    pub min_items: Option<u64>,
    pub max_items: Option<u64>,
    pub min_properties: Option<u64>,
    pub max_properties: Option<u64>,
    pub all_of: Vec<Schema>,
    pub any_of: Vec<Schema>,
    pub one_of: Vec<Schema>,
    pub not: Option<Schema>,
}

#[derive(Clone, Debug)]
pub enum Shape {
    /// Any value, kept as it is.
    Any,
    String,
    /// A base64 string.
    Bytes,
    Time,
    MicroTime,
    Quantity,
    IntOrString,
    Int32,
    Int64,
    Number,
    Boolean,
    Object(Fields),
    Array(Box<Schema>),
    Ref(&'static Definition),
}

/// The fields of an object: the declared ones, sorted by name, and the rule for all others.
#[derive(Clone, Debug, Default)]
pub struct Fields {
    pub named: Vec<(String, Schema)>,
    pub rest: Rest,
}

#[derive(Clone, Debug, Default)]
pub enum Rest {
    /// Unknown fields are pruned.
    #[default]
    Closed,
    /// A map: all other keys have values of this schema.
    Map(Box<Schema>),
    /// Unknown fields are preserved.
    Keep,
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub enum List {
    #[default]
    Atomic,
    Set,
    /// Elements are identified by these keys.
    Map(Vec<String>),
}

/// `x-kubernetes-patch-strategy` and `-merge-key`, for strategic merge patch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PatchStrategy {
    pub merge: bool,
    pub retain_keys: bool,
    pub merge_key: Option<String>,
}

impl Fields {
    /// The schema of a declared field.
    pub fn declared(&self, name: &str) -> Option<&Schema> {
        self.named.binary_search_by(|(field, _)| compare(field, name)).ok().map(|index| &self.named[index].1)
    }

    /// The schema of a field, if the object can have it.
    pub fn get(&self, name: &str) -> Option<&Schema> {
        match self.declared(name) {
            Some(field) => Some(field),
            None => match &self.rest {
                Rest::Map(values) => Some(values),
                Rest::Closed | Rest::Keep => None,
            },
        }
    }
}

/// The schema of values without a schema.
pub static ANY: Schema = Schema::of(Shape::Any);

impl Schema {
    pub const fn of(shape: Shape) -> Schema {
        Schema {
            shape,
            list: List::Atomic,
            atomic: false,
            patch: PatchStrategy { merge: false, retain_keys: false, merge_key: None },
            default: None,
            required: Vec::new(),
            nullable: false,
            omits_zero: false,
            keeps_null: false,
            is_struct: false,
            embedded: false,
            declared: None,
            rules: None,
        }
    }

    /// Follows a reference.
    pub fn resolved(&self) -> &Schema {
        match &self.shape {
            Shape::Ref(definition) => definition.schema(),
            _ => self,
        }
    }

    /// The fields, if this is an object or a reference to one.
    pub fn fields(&self) -> Option<&Fields> {
        match &self.resolved().shape {
            Shape::Object(fields) => Some(fields),
            _ => None,
        }
    }

    /// The schema of a field.
    pub fn field(&self, name: &str) -> Option<&Schema> {
        self.fields()?.get(name)
    }

    /// The schema of the elements, if this is an array.
    pub fn items(&self) -> Option<&Schema> {
        match &self.resolved().shape {
            Shape::Array(items) => Some(items),
            _ => None,
        }
    }

    /// Whether server-side apply treats the object as atomic; a reference inherits this from its target.
    pub fn is_atomic_map(&self) -> bool {
        self.atomic || self.resolved().atomic
    }

    fn from_definition(name: &str, json: &Value) -> Schema {
        let known = match name.rsplit('.').next() {
            Some("Quantity") => Shape::Quantity,
            Some("IntOrString") => Shape::IntOrString,
            Some("Time") => Shape::Time,
            Some("MicroTime") => Shape::MicroTime,
            Some("RawExtension" | "FieldsV1" | "JSON" | "Patch") => Shape::Any,
            Some("JSONSchemaPropsOrArray" | "JSONSchemaPropsOrBool" | "JSONSchemaPropsOrStringArray") => Shape::Any,
            _ => {
                let mut schema = Schema::from_json(json);
                if let (Shape::Object(fields), Some(message)) = (&mut schema.shape, protobuf::message(name)) {
                    for (name, field) in &mut fields.named {
                        field.omits_zero = message.omits_zero(name);
                        field.keeps_null = message.keeps_null(name);
                        field.is_struct = message.is_struct(name);
                    }
                }
                return schema;
            }
        };
        Schema { atomic: true, ..Schema::of(known) }
    }

    fn from_json(json: &Value) -> Schema {
        let text = |key: &str| json.get(key).and_then(Value::as_str);
        let shape = match (text("$ref"), text("type"), text("format")) {
            (Some(name), _, _) => definition(name).map_or(Shape::Any, Shape::Ref),
            (_, Some("string"), Some("byte")) => Shape::Bytes,
            (_, Some("string"), Some("date-time")) => Shape::Time,
            (_, Some("string"), _) => Shape::String,
            (_, Some("integer"), Some("int32")) => Shape::Int32,
            (_, Some("integer"), _) => Shape::Int64,
            (_, Some("number"), _) => Shape::Number,
            (_, Some("boolean"), _) => Shape::Boolean,
            (_, Some("array"), _) => {
                Shape::Array(Box::new(json.get("items").map_or(Schema::of(Shape::Any), Schema::from_json)))
            }
            (_, Some("object"), _) => Shape::Object(fields_from_json(json)),
            _ => Shape::Any,
        };
        let strategy = text("x-kubernetes-patch-strategy").unwrap_or_default();
        Schema {
            list: list_from_json(json),
            atomic: text("x-kubernetes-map-type") == Some("atomic"),
            patch: PatchStrategy {
                merge: strategy.split(',').any(|one| one == "merge"),
                retain_keys: strategy.split(',').any(|one| one == "retainKeys"),
                merge_key: text("x-kubernetes-patch-merge-key").map(str::to_owned),
            },
            default: json.get("default").cloned(),
            required: strings(json.get("required")),
            ..Schema::of(shape)
        }
    }
}

fn fields_from_json(json: &Value) -> Fields {
    let properties = json.get("properties").and_then(Value::as_object);
    let mut named: Vec<(String, Schema)> = properties
        .map(|properties| properties.iter().map(|(name, one)| (name.to_string(), Schema::from_json(one))).collect())
        .unwrap_or_default();
    named.sort_by(|a, b| a.0.cmp(&b.0));
    let rest = match json.get("additionalProperties") {
        Some(values @ Value::Object(_)) => Rest::Map(Box::new(Schema::from_json(values))),
        _ => Rest::Closed,
    };
    Fields { named, rest }
}

fn list_from_json(json: &Value) -> List {
    match json.get("x-kubernetes-list-type").and_then(Value::as_str) {
        Some("set") => List::Set,
        Some("map") => List::Map(strings(json.get("x-kubernetes-list-map-keys"))),
        _ => List::Atomic,
    }
}

fn strings(value: Option<&Value>) -> Vec<String> {
    let list = value.and_then(Value::as_array).into_iter().flatten();
    list.filter_map(|one| one.as_str().map(str::to_owned)).collect()
}

/// The JSON type of a value, as validation messages name it.
pub(crate) fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_definition_decodes_and_every_reference_has_a_target() {
        assert!(definitions().windows(2).all(|pair| pair[0].name < pair[1].name));
        for one in definitions() {
            let json: Value = serde_json::from_str(one.text).expect(one.name);
            let mut pending = vec![&json];
            while let Some(value) = pending.pop() {
                if let Some(name) = value.get("$ref").and_then(Value::as_str) {
                    assert!(definition(name).is_some(), "{} refers to {name}", one.name);
                }
                match value {
                    Value::Object(map) => pending.extend(map.values()),
                    Value::Array(list) => pending.extend(list),
                    _ => {}
                }
            }
            one.schema();
        }
    }

    #[test]
    fn list_keys_and_patch_strategies_are_decoded() {
        let pod = builtin("io.k8s.api.core.v1.PodSpec").expect("a definition");
        let containers = pod.field("containers").expect("containers");
        assert_eq!(containers.list, List::Map(vec!["name".into()]));
        assert_eq!(containers.patch.merge_key.as_deref(), Some("name"));
        let ports = containers.items().and_then(|one| one.field("ports")).expect("ports");
        assert_eq!(ports.list, List::Map(vec!["containerPort".into(), "protocol".into()]));
        assert_eq!(
            ports.items().and_then(|one| one.field("protocol")).and_then(|one| one.default.clone()),
            Some("TCP".into())
        );
        let deployment = builtin("io.k8s.api.apps.v1.DeploymentSpec").expect("a definition");
        assert!(deployment.field("strategy").expect("strategy").patch.retain_keys);
        assert!(deployment.field("selector").expect("selector").is_atomic_map());
    }
}
