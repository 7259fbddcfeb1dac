//! Compares pod templates.
//!
//! Earlier releases stored `hostNetwork: false` and other zero values, which Kubernetes omits. Templates that differ
//! only in them are equal, so no pods are replaced because of them.

use stead_api::{digest, schema};
use stead_json::{Map, Value};

use crate::facts::names::TEMPLATE_HASH_LABEL;

const POD_TEMPLATE: &str = "io.k8s.api.core.v1.PodTemplateSpec";

/// Whether two templates are equal apart from zero values that are no longer stored.
pub fn is_same(a: &Value, b: &Value) -> bool {
    a == b || (may_be_same(a, b) && stored(a) == stored(b))
}

/// The template as it would be stored today.
pub fn stored(template: &Value) -> Value {
    let mut template = template.clone();
    if let Some(definition) = schema::definition(POD_TEMPLATE) {
        // Templates that cannot be decoded are compared as they are.
        let _ = definition.decode(&mut template);
    }
    template
}

/// A number that equal templates share. It leaves out the order of fields, zero values, and what a revision adds to its
/// template.
pub fn fingerprint(value: &Value) -> u64 {
    match value {
        _ if is_zero(value) => 0,
        Value::Object(fields) => fields
            .iter()
            .filter(|(name, _)| !["$patch", TEMPLATE_HASH_LABEL].contains(&&name[..]))
            .map(|(name, value)| (&name[..], fingerprint(value)))
            .filter(|(_, value)| *value != 0)
            .fold(0, |sum, field| sum ^ digest(field)),
        Value::Array(items) => items.iter().fold(0, |before, item| digest((before, fingerprint(item)))),
        _ => digest(value),
    }
}

/// A cheap check that excludes most different templates: fields that only one of them has need to be zero.
fn may_be_same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Object(a), Value::Object(b)) => {
            let covers = |a: &Map, b: &Map| {
                a.iter().all(|(name, value)| match b.get(name) {
                    Some(other) => may_be_same(value, other),
                    None => is_zero(value),
                })
            };
            covers(a, b) && b.iter().all(|(name, value)| a.contains_key(name) || is_zero(value))
        }
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| may_be_same(a, b)),
        _ => a == b,
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn omitted_zero_values_make_no_difference() {
        let old = json!({"spec": {"hostNetwork": false, "containers": [{"name": "a", "env": [{"name": "E", "value": ""}],
            "livenessProbe": {"initialDelaySeconds": 0}}]}});
        let new = json!({"spec": {"containers": [{"name": "a", "env": [{"name": "E"}], "livenessProbe": {}}]}});
        assert!(is_same(&old, &new) && is_same(&new, &old));
        for other in [
            json!({"spec": {"containers": [{"name": "a", "env": [{"name": "E"}], "livenessProbe": {}}],
                "automountServiceAccountToken": false}}),
            json!({"spec": {"containers": [{"name": "a", "env": [{"name": "E", "value": "x"}], "livenessProbe": {}}]}}),
            json!({"spec": {"containers": []}}),
        ] {
            assert!(!is_same(&old, &other) && !is_same(&other, &new), "{other}");
        }
    }

    #[test]
    fn only_real_differences_change_the_fingerprint() {
        let with_args = |args: [&str; 2]| json!({"spec": {"containers": [{"name": "main", "args": args}]}});
        let in_revision = json!({"$patch": "replace", "metadata": {"labels": {TEMPLATE_HASH_LABEL: "x"}},
            "spec": {"hostNetwork": false, "containers": [{"args": ["a", "b"], "name": "main", "env": []}]}});
        assert_eq!(fingerprint(&in_revision), fingerprint(&with_args(["a", "b"])));
        assert_ne!(fingerprint(&in_revision), fingerprint(&with_args(["b", "a"])));
    }
}
