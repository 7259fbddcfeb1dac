//! The fields that the creator of an object owns.
//!
//! They depend only on the object's outline: its names, and the values that may identify the elements of lists. Most new objects are
//! Events or the pods of a set, with the outline of an earlier one, so the result is remembered by it. That never changes an answer.

use stead_json::{Map, Value};

use super::memo::{self, INPUT_BYTES_MAX};
use super::{Operation, Write, disown_structs, managers};
use crate::schema::KindSchema;

/// The managedFields of a new object.
pub(super) fn managed_fields(schema: &KindSchema, object: &Map, write: &Write) -> Option<Value> {
    match outline(schema, object, write) {
        Some(outline) => memo::OF_CREATIONS.get(outline, || compute(schema, object, write)),
        None => compute(schema, object, write),
    }
}

fn compute(schema: &KindSchema, object: &Map, write: &Write) -> Option<Value> {
    let mut fields = write.difference(schema, &Map::new(), object).changed;
    disown_structs(&mut fields.0);
    managers::encode(vec![write.entry(Operation::Update, fields)])
}

/// Everything that the result depends on.
fn outline(schema: &KindSchema, object: &Map, write: &Write) -> Option<Vec<u8>> {
    let KindSchema::Builtin(definition) = schema else { return None };
    let mut outline = memo::inputs_of(write);
    outline.extend_from_slice(definition.name.as_bytes());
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
            // These are owned as a whole, and name another node for each volume and each pod of a DaemonSet.
            Value::Array(_) if name == "nodeSelectorTerms" => {}
            Value::Array(list) => add_list(list, outline)?,
            // In built-in kinds, the keys of lists are scalar members of their elements.
            scalar if is_element => scalar.write_to(outline),
            _ => {}
        }
        outline.push(0xfe);
        (outline.len() < INPUT_BYTES_MAX).then_some(())?;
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
        (outline.len() < INPUT_BYTES_MAX).then_some(())?;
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
                "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
                    {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "values": [claim]}]}]}}},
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
                prop_assert_eq!(managed_fields(&schema, &object, &write), compute(&schema, &object, &write));
            }
        }
    }
}
