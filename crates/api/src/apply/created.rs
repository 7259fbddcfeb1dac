//! The fields that the creator of an object owns.
//!
//! They depend only on the object's outline: its names, and the values that may identify the elements of lists. Most new objects are
//! Events or the pods of a set, with the outline of an earlier one, so the result is remembered by it. That never changes an answer.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use stead_json::{Map, Value};

use super::{FieldSet, Write, disown_structs};
use crate::schema::KindSchema;

/// Larger outlines rarely repeat.
const OUTLINE_BYTES_MAX: usize = 4096;
/// With more outlines, the collection starts anew.
const OUTLINES_MAX: usize = 64;

static BY_OUTLINE: Mutex<BTreeMap<Vec<u8>, FieldSet>> = Mutex::new(BTreeMap::new());

pub(super) fn fields(schema: &KindSchema, object: &Map, write: &Write) -> FieldSet {
    let Some(outline) = outline(schema, object, write) else { return find_fields(schema, object, write) };
    let mut known = BY_OUTLINE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(fields) = known.get(&outline) {
        return fields.clone();
    }
    if known.len() >= OUTLINES_MAX {
        known.clear();
    }
    let sorted = FieldSet::from_value(find_fields(schema, object, write).into_value());
    known.insert(outline, sorted.clone());
    sorted
}

fn find_fields(schema: &KindSchema, object: &Map, write: &Write) -> FieldSet {
    let mut fields = write.difference(schema, &Map::new(), object).changed;
    disown_structs(&mut fields.0);
    fields
}

/// Everything that the fields depend on. The bytes from 0xfa on are separators, because no text contains them.
fn outline(schema: &KindSchema, object: &Map, write: &Write) -> Option<Vec<u8>> {
    let KindSchema::Builtin(definition) = schema else { return None };
    let mut outline = Vec::with_capacity(OUTLINE_BYTES_MAX);
    for text in [definition.name].iter().chain(write.ignored) {
        outline.extend_from_slice(text.as_bytes());
        outline.push(0xfc);
    }
    add_map(object, false, &mut outline)?;
    Some(outline)
}

fn add_map(map: &Map, is_element: bool, outline: &mut Vec<u8>) -> Option<()> {
    outline.push(0xfd);
    for (name, value) in map {
        outline.extend_from_slice(name.as_bytes());
        outline.push(0xfe);
        match value {
            Value::Object(inner) => add_map(inner, false, outline)?,
            Value::Array(list) => add_list(list, outline)?,
            // In built-in kinds, the keys of lists are scalar members of their elements.
            scalar if is_element => scalar.write_to(outline),
            _ => {}
        }
        outline.push(0xfe);
        (outline.len() < OUTLINE_BYTES_MAX).then_some(())?;
    }
    outline.push(0xff);
    Some(())
}

fn add_list(list: &[Value], outline: &mut Vec<u8>) -> Option<()> {
    outline.push(0xfa);
    for element in list {
        match element {
            Value::Object(map) => add_map(map, true, outline)?,
            other => other.write_to(outline),
        }
        outline.push(0xfb);
        (outline.len() < OUTLINE_BYTES_MAX).then_some(())?;
    }
    outline.push(0xff);
    Some(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use stead_json::json;

    use super::*;

    /// Objects with few different names, so that outlines repeat.
    fn object() -> impl Strategy<Value = Map> {
        let name = || prop::sample::select(vec!["metadata", "labels", "status", "source", "a", ""]);
        let scalar = prop::sample::select(vec![json!(null), json!(1), json!("x"), json!(""), json!([]), json!(["x"])]);
        let map = move |inner| prop::collection::vec((name(), inner), 0..3).prop_map(Map::from_iter);
        map(scalar.prop_recursive(2, 4, 2, move |inner| map(inner).prop_map(Value::Object)).boxed())
    }

    fn pod() -> impl Strategy<Value = Map> {
        ("[ab]", "[ab]", "[ab]", 1..3i64, prop::option::of("TCP|UDP")).prop_map(|(name, finalizer, claim, port, protocol)| {
            let spec = json!({"containers": [{"name": name, "ports": [{"containerPort": port, "protocol": protocol}]}],
                "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]});
            Map::from_iter([("metadata", json!({"finalizers": [finalizer]})), ("spec", spec)])
        })
    }

    proptest! {
        #[test]
        fn what_is_remembered_changes_no_answer(objects in prop::collection::vec((prop_oneof![object(), pod()], any::<bool>(), any::<bool>()), 50)) {
            for (object, is_pod, has_status) in objects {
                let name = if is_pod { "io.k8s.api.core.v1.Pod" } else { "io.k8s.api.core.v1.Event" };
                let schema = KindSchema::Builtin(crate::schema::definition(name).unwrap());
                let ignored: &[&str] = if has_status { &["status"] } else { &[] };
                let write = Write { manager: "m", api_version: "v1", subresource: "", now: Default::default(), ignored };
                prop_assert_eq!(fields(&schema, &object, &write), find_fields(&schema, &object, &write));
            }
        }
    }
}
