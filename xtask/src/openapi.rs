//! Building blocks of the schemas of shipped kinds.

use serde_json::{Value, json};

pub fn object(required: &[&str], fields: Value) -> Value {
    let mut schema = json!({"type": "object"});
    schema["properties"] = fields;
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    schema
}

pub fn one_of((a, first): (&str, Value), (b, second): (&str, Value)) -> Value {
    let schema = immutable(object(&[], json!({a: first, b: second})));
    with_rule(schema, &format!("has(self.{a}) != has(self.{b})"), &format!("exactly one of {a} and {b} must be set"))
}

pub fn immutable(schema: Value) -> Value {
    with_rule(schema, "self == oldSelf", "field is immutable")
}

pub fn with_rule(mut schema: Value, rule: &str, message: &str) -> Value {
    let rules = &mut schema["x-kubernetes-validations"];
    *rules =
        rules.as_array().into_iter().flatten().cloned().chain([json!({"rule": rule, "message": message})]).collect();
    schema
}

pub fn described(description: &str, mut schema: Value) -> Value {
    schema["description"] = description.into();
    schema
}

pub fn text() -> Value {
    json!({"type": "string"})
}

pub fn policy() -> Value {
    json!({"type": "string", "enum": ["Delete", "Retain"]})
}

pub fn map() -> Value {
    json!({"type": "object", "additionalProperties": text()})
}

pub fn list(items: Value) -> Value {
    Value::from_iter([("type", "array".into()), ("items", items)])
}
