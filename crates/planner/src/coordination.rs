//! The Endpoints and ConfigMaps in whose annotations the members of a set keep their leader and its position in the
//! log. That state belongs to the data: with a later one no member may lead, and without any a stale member may.

use stead_api::{Key, KindName, LabelSelector};
use stead_json::{Value, json};
use stead_kinds::names::{CONFIG_MAP, ENDPOINTS};

use crate::application::labels_of;
use crate::list;
use crate::selection::Objects;

pub const KINDS: [KindName; 2] = [ENDPOINTS, CONFIG_MAP];

/// Kubernetes leaves annotations without a prefix to users' programs.
fn state_of(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let all = object["metadata"]["annotations"].as_object().into_iter().flatten();
    all.map(|(name, value)| (name.as_str(), value)).filter(|(name, _)| !name.contains('/'))
}

/// Whether an object has such annotations, and besides them at most the addresses of pods.
pub fn has_state(kind: &str, object: &Value) -> bool {
    let is_empty = |field: &str| object[field].as_object().is_none_or(|map| map.is_empty());
    let subsets = list(&object["subsets"]).iter();
    let mut addresses = subsets.flat_map(|one| list(&one["addresses"]).iter().chain(list(&one["notReadyAddresses"])));
    KINDS.contains(&kind)
        && state_of(object).next().is_some()
        && is_empty("data")
        && is_empty("binaryData")
        && addresses.all(|address| address["targetRef"]["kind"] == "Pod")
}

/// Whether the selector of a set matches an object with state.
pub fn is_of(set: &Value, kind: &str, object: &Value) -> bool {
    let Some(selector) = set["spec"].get("selector") else { return false };
    has_state(kind, object)
        && LabelSelector::from_value(Some(selector)).is_ok_and(|selector| selector.matches(&labels_of(object)))
}

pub fn of_set<'a>(key: &Key, set: &Value, objects: &'a Objects) -> Vec<&'a Key> {
    let own =
        objects.iter().filter(|(other, object)| other.namespace == key.namespace && is_of(set, other.kind, object));
    own.map(|(key, _)| key).collect()
}

/// What a backup keeps of such an object. The leader writes its address again.
pub fn outline(object: &Value) -> Value {
    let meta = &object["metadata"];
    let state = Value::from_iter(state_of(object).map(|(name, value)| (name, value.clone())));
    json!({"apiVersion": "v1", "kind": object["kind"],
        "metadata": {"name": meta["name"], "labels": meta["labels"], "annotations": state}})
}

/// The key of an outline. A tenant may have written it.
pub fn key_of(namespace: &str, outline: &Value) -> Key {
    let kind = if outline["kind"] == "ConfigMap" { CONFIG_MAP } else { ENDPOINTS };
    Key::new(kind, namespace, outline["metadata"]["name"].as_str().unwrap_or_default())
}

/// Gives an object the state of another moment, or with `Value::Null` none.
pub fn put_state(object: &mut Value, then: &Value) {
    if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
        annotations.retain(|name, _| name.contains('/'));
    }
    for (name, value) in state_of(then) {
        object["metadata"]["annotations"][name] = value.clone();
    }
    stead_kinds::defaulting::put(object, "subsets", None);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_state_that_members_write_goes_back() {
        let set = json!({"spec": {"selector": {"matchLabels": {"app": "db"}}}});
        let mut lock = json!({"kind": "Endpoints", "subsets": [{"addresses": [{"targetRef": {"kind": "Pod"}}]}],
            "metadata": {"name": "db", "labels": {"app": "db"}, "annotations": {"leader": "db-0", "helm.sh/a": "b"}}});
        assert!(is_of(&set, ENDPOINTS, &lock));
        for (path, other) in [
            ("/metadata/labels/app", json!("web")),
            ("/metadata/annotations", json!({"helm.sh/a": "b"})),
            ("/subsets/0/addresses/0", json!({"ip": "192.0.2.1"})),
        ] {
            let mut changed = lock.clone();
            *changed.pointer_mut(path).unwrap() = other;
            assert!(!is_of(&set, ENDPOINTS, &changed), "{path}");
        }
        let then = outline(&lock);
        lock["metadata"]["annotations"] = json!({"leader": "db-1", "optime": "9", "helm.sh/a": "c"});
        put_state(&mut lock, &then);
        assert_eq!(lock["metadata"]["annotations"], json!({"helm.sh/a": "c", "leader": "db-0"}));
    }
}
