//! The defaults, the validation and the columns of built-in kinds.

use std::sync::LazyLock;

use stead_api::document::parse_yaml;
use stead_api::{Key, Object};
use stead_kinds::{Cell, Registry};

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| Registry::with([]));

/// Takes an object through its creation and through an update.
pub fn object(input: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(input) else { return false };
    let Ok(mut value) = parse_yaml(text).map(|document| document.value) else { return false };
    let registry = &*REGISTRY;
    let name = |field: &str| value[field].as_str().unwrap_or_default();
    let Some(kind) = registry.of_kind(name("apiVersion"), name("kind")) else { return false };
    if registry.schema(kind).is_none_or(|schema| schema.decode(&mut value).is_err()) || !value["metadata"].is_object() {
        return false;
    }
    value["metadata"]["uid"] = "u".into();
    value["metadata"]["resourceVersion"] = "1".into();
    (kind.hooks.default)(&mut value);
    (kind.hooks.prepare)(&mut value, None);
    if !kind.check(&value, None).is_ok_and(|found| found.errors.is_empty()) {
        return false;
    }
    let Ok(stored) = Object::of_value(Key::new(kind.storage, "b", "a"), &value, &kind.stored_fields()) else {
        return false;
    };
    for column in kind.columns {
        if let Cell::Of(cell) = column.cell {
            cell(&stored, Default::default());
        }
    }
    kind.check(&value, Some(&stored)).is_ok()
}

pub fn objects() -> Vec<Vec<u8>> {
    include_str!("objects.yaml").split("---\n").map(Vec::from).collect()
}
