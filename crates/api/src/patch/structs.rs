//! Kubernetes serializes some empty structs, such as `"status": {}` or a container's `"resources": {}`. This
//! server omits them, so before a JSON patch addresses something inside one, it is created.

use json_patch::PatchOperation;
use json_patch::jsonptr::Pointer;
use serde_json::{Map, Value};

use crate::schema::Schema;

/// Creates the empty structs on an operation's path that Kubernetes would have serialized.
pub(super) fn make_named(document: &mut Value, schema: &Schema, operation: &PatchOperation) {
    // `add`, `copy` and `move` create their target themselves.
    let parent = operation.path().parent();
    match operation {
        PatchOperation::Add(_) => make(document, schema, parent),
        PatchOperation::Copy(copy) => {
            make(document, schema, Some(&copy.from));
            make(document, schema, parent);
        }
        PatchOperation::Move(moved) => {
            make(document, schema, Some(&moved.from));
            make(document, schema, parent);
        }
        PatchOperation::Test(_) | PatchOperation::Remove(_) | PatchOperation::Replace(_) => {
            make(document, schema, Some(operation.path()));
        }
    }
}

fn make(document: &mut Value, schema: &Schema, path: Option<&Pointer>) {
    let (mut at, mut schema) = (document, schema);
    for token in path.into_iter().flat_map(Pointer::tokens) {
        let name = token.decoded();
        let (next, inner) = match at {
            Value::Object(fields) => {
                let Some(field) = schema.field(&name) else { return };
                if field.is_struct && !fields.contains_key(&*name) {
                    fields.insert(name.clone().into_owned(), Value::Object(Map::new()));
                }
                (fields.get_mut(&*name), Some(field))
            }
            Value::Array(items) => (name.parse().ok().and_then(|index: usize| items.get_mut(index)), schema.items()),
            _ => return,
        };
        let (Some(next), Some(inner)) = (next, inner) else { return };
        (at, schema) = (next, inner);
    }
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use crate::patch::json_patch;
    use crate::schema::builtin;

    #[test]
    fn patches_can_address_empty_structs_that_kubernetes_serializes() {
        let pod = builtin("io.k8s.api.core.v1.Pod").unwrap();
        let live = json!({"spec": {"containers": [{"name": "a"}]}});
        let patch = json!([
            {"op": "add", "path": "/status/phase", "value": "Running"},
            {"op": "add", "path": "/spec/containers/0/resources/limits", "value": {"cpu": "1"}},
            {"op": "test", "path": "/spec/containers/0/resources/limits/cpu", "value": "1"},
        ]);
        let made = json!({"spec": {"containers": [{"name": "a", "resources": {"limits": {"cpu": "1"}}}]}, "status": {"phase": "Running"}});
        assert_eq!(json_patch(&live, &patch, pod), Ok(made));
        // Kubernetes omits nil pointers, too.
        let into_pointer = json!([{"op": "add", "path": "/spec/securityContext/runAsUser", "value": 1}]);
        assert_eq!(json_patch(&live, &into_pointer, pod).map_err(|error| error.code), Err(422));
    }
}
