//! Defaulting of custom resources.
//!
//! A missing field gets its default. A null in a field that is not nullable counts as missing, and is removed
//! if there is no default. Built-in kinds have their defaults in code, in the crate `kinds`.

use stead_json::Value;

use super::{Rest, Schema, Shape};

impl Schema {
    pub fn apply_defaults(&self, value: &mut Value) {
        match (&self.shape, value) {
            (Shape::Object(fields), Value::Object(map)) => {
                for (name, field) in &fields.named {
                    let field = field.declared.as_deref().unwrap_or(field);
                    if map.get(name).is_some_and(Value::is_null) && !may_be_null(field) {
                        map.remove(name);
                    }
                    if let Some(default) = &field.default
                        && !map.contains_key(name)
                    {
                        map.insert(name.into(), default.clone());
                    }
                    if let Some(member) = map.get_mut(name) {
                        field.apply_defaults(member);
                    }
                }
                if let Rest::Map(values) = &fields.rest {
                    if values.default.is_none() && !may_be_null(values) {
                        map.retain(|name, member| !member.is_null() || is_named(fields, name));
                    }
                    for (_, member) in map.iter_mut().filter(|(name, _)| !is_named(fields, name)) {
                        fill(values, member);
                    }
                }
            }
            (Shape::Array(items), Value::Array(list)) => list.iter_mut().for_each(|item| fill(items, item)),
            _ => {}
        }
    }
}

fn is_named(fields: &super::Fields, name: &str) -> bool {
    fields.declared(name).is_some()
}

fn may_be_null(schema: &Schema) -> bool {
    // Without rules the definition has no schema for the value, as with `additionalProperties: true`.
    schema.nullable || schema.rules.is_none() && matches!(schema.shape, Shape::Any | Shape::Ref(_))
}

fn fill(schema: &Schema, value: &mut Value) {
    if let Some(default) = &schema.default
        && value.is_null()
        && !may_be_null(schema)
    {
        *value = default.clone();
    }
    schema.apply_defaults(value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    #[test]
    fn nested_objects_are_defaulted_as_declared() {
        let one = json!({"type": "object", "x-kubernetes-embedded-resource": true, "properties": {
            "apiVersion": {"type": "string", "default": "a/v1"}, "kind": {"type": "string", "default": "A"},
            "metadata": {"type": "object", "default": {}, "properties": {"name": {"type": "string", "default": "n"}}}}});
        let schema = Schema::from_crd(&json!({"type": "object", "properties": {"one": one}}), false).expect("a schema");
        let mut value = json!({"one": {}});
        schema.apply_defaults(&mut value);
        assert_eq!(value, json!({"one": {"apiVersion": "a/v1", "kind": "A", "metadata": {"name": "n"}}}));
    }

    #[test]
    fn missing_and_null_fields_get_their_default() {
        let open_api = json!({"type": "object", "properties": {"spec": {"type": "object", "default": {}, "properties": {
            "a": {"type": "integer", "default": 1}, "b": {"type": "string"}, "c": {"type": "string", "nullable": true},
            "list": {"type": "array", "items": {"type": "object", "properties": {"p": {"type": "string", "default": "TCP"}}}}}}}});
        let schema = Schema::from_crd(&open_api, false).expect("a schema");
        let check = |mut value: Value, expected: Value| {
            schema.apply_defaults(&mut value);
            assert_eq!(value, expected);
        };
        check(json!({}), json!({"spec": {"a": 1}}));
        check(json!({"spec": {"a": null, "b": null, "c": null}}), json!({"spec": {"a": 1, "c": null}}));
        check(json!({"spec": {"a": 2, "list": [{}]}}), json!({"spec": {"a": 2, "list": [{"p": "TCP"}]}}));
    }
}
