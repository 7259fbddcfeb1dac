//! Validates enumerated values and relative paths, and compares values semantically.

use stead_api::Errors;
use stead_json::Value;

use super::Path;

pub const FIELD_IS_IMMUTABLE: &str = "field is immutable";

/// An optional string, where Kubernetes does not distinguish absent from empty.
pub fn text(value: &Option<String>) -> &str {
    value.as_deref().unwrap_or("")
}

/// An optional list, where absent means empty.
pub fn list<T>(value: &Option<Vec<T>>) -> &[T] {
    value.as_deref().unwrap_or(&[])
}

/// Validates an enumerated value. An empty one is allowed if `or_empty`, else it is reported as missing.
pub fn one_of(at: Path, value: &str, allowed: &[&str], or_empty: bool, errors: &mut Errors) {
    match value {
        "" if or_empty => {}
        "" => at.required(errors, ""),
        _ if allowed.contains(&value) => {}
        _ => at.not_supported(errors, value, allowed),
    }
}

/// Compares like Kubernetes' `Semantic.DeepEqual`: absent, null, and empty lists and maps are equal.
pub fn semantically_equal(left: &Value, right: &Value) -> bool {
    fn is_nothing(value: &Value) -> bool {
        match value {
            Value::Null => true,
            Value::Array(items) => items.is_empty(),
            Value::Object(fields) => fields.values().all(is_nothing),
            _ => false,
        }
    }
    match (left, right) {
        (Value::Object(a), Value::Object(b)) => {
            a.iter().all(|(key, value)| semantically_equal(value, b.get(key).unwrap_or(&Value::Null)))
                && b.iter().all(|(key, value)| a.contains_key(key) || is_nothing(value))
        }
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| semantically_equal(a, b))
        }
        _ => left == right || (is_nothing(left) && is_nothing(right)),
    }
}

/// Validates a relative path without `..`.
pub fn local_path(at: Path, path: &str, errors: &mut Errors) {
    if path.starts_with('/') {
        at.invalid(errors, path, "must be a relative path");
    }
    no_backsteps(at, path, errors);
}

pub fn no_backsteps(at: Path, path: &str, errors: &mut Errors) {
    if path.split('/').any(|part| part == "..") {
        at.invalid(errors, path, "must not contain '..'");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_json::json;

    #[test]
    fn absent_null_and_empty_are_semantically_equal() {
        assert!(semantically_equal(&json!({"a": 1, "b": [], "c": {"d": null}}), &json!({"a": 1})));
        assert!(!semantically_equal(&json!({"a": 1}), &json!({"a": 1, "b": false})));
        assert!(!semantically_equal(&json!([1]), &json!([1, 2])));
    }
}
