//! The labels of a set that is restored under a new name.

use stead_api::{LabelSelector, TextMap};
use stead_json::{Value, json};

use crate::index::links::Link;
use crate::plan::View;

/// Sets every label that the selector, a placement rule or a Service of the original looks at to the new name.
pub fn rename(view: &View, namespace: &str, name: &str, spec: &mut Value) -> Result<(), String> {
    let old = spec["template"]["metadata"]["labels"].clone();
    let selector = LabelSelector::from_value(spec.get("selector")).map_err(|error| error.0)?;
    let mut keys: Vec<String> = selector.requirements().iter().map(|one| one.key().to_owned()).collect();
    for (key, value) in old.as_object().into_iter().flatten() {
        let link = Link::Selects(namespace.into(), key.to_string(), value.as_str().unwrap_or_default().to_owned());
        keys.extend(view.index.links.with(&link).next().map(|_| key.to_string()));
    }
    let labels = old.as_object().into_iter().flatten();
    let labels: TextMap = labels.filter_map(|(key, value)| Some((key.clone(), value.as_str()?))).collect();
    for selector in placement_selectors(&mut spec["template"]["spec"]) {
        keys.extend(redirect(selector, &labels, name));
    }
    if let Some(key) = keys.iter().find(|key| old[key.as_str()] == name) {
        return Err(format!("the original pods have the label {key}={name}: choose another name"));
    }
    (spec["selector"], spec["serviceName"]) = (json!({}), json!(name));
    for key in &keys {
        spec["selector"]["matchLabels"][key.as_str()] = json!(name);
        spec["template"]["metadata"]["labels"][key.as_str()] = json!(name);
    }
    Ok(())
}

/// The selectors of a pod's affinities and spread constraints.
fn placement_selectors(pod: &mut Value) -> Vec<&mut Value> {
    let mut found = Vec::new();
    for (field, value) in pod.as_object_mut().into_iter().flat_map(|fields| fields.iter_mut()) {
        if matches!(field.as_str(), "affinity" | "topologySpreadConstraints") {
            find_selectors(value, &mut found);
        }
    }
    found
}

fn find_selectors<'a>(value: &'a mut Value, found: &mut Vec<&'a mut Value>) {
    if value["labelSelector"].is_object() {
        found.push(&mut value["labelSelector"]);
        return;
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| find_selectors(item, found)),
        Value::Object(fields) => fields.iter_mut().for_each(|(_, field)| find_selectors(field, found)),
        _ => {}
    }
}

/// Makes a selector of the original's pods one of the copy's. Returns the labels whose values it asks for.
fn redirect(selector: &mut Value, old: &TextMap, name: &str) -> Vec<String> {
    let mut keys = Vec::new();
    if !LabelSelector::from_value(Some(selector)).is_ok_and(|selector| selector.matches(old)) {
        return keys;
    }
    for (key, value) in old.iter() {
        if selector["matchLabels"][key] == value {
            selector["matchLabels"][key] = json!(name);
            keys.push(key.to_owned());
        }
        for expression in selector.get_mut("matchExpressions").and_then(Value::as_array_mut).into_iter().flatten() {
            if expression["key"] == key && expression["operator"] == "In" {
                let values = expression["values"].as_array_mut().into_iter().flatten();
                values.filter(|one| **one == value).for_each(|one| *one = json!(name));
                keys.push(key.to_owned());
            }
        }
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::World;

    #[test]
    fn a_copy_spreads_by_its_own_labels() {
        let set = |name: &str| {
            let own = json!({"labelSelector": {"matchExpressions": [{"key": "tier", "operator": "In", "values": [name, "x"]}]}});
            let foreign = json!({"labelSelector": {"matchLabels": {"app": "cache"}}});
            let rules = json!({"requiredDuringSchedulingIgnoredDuringExecution": [own, foreign],
                "preferredDuringSchedulingIgnoredDuringExecution": [{"podAffinityTerm": own}]});
            let pod = json!({"affinity": {"podAntiAffinity": rules},
                "topologySpreadConstraints": [{"labelSelector": {"matchLabels": {"app": name}}}]});
            json!({"selector": {"matchLabels": {"app": name}},
                "template": {"metadata": {"labels": {"app": name, "tier": name, "team": "db"}}, "spec": pod}})
        };
        let mut spec = set("db");
        rename(&World::of("sts db").view(), "default", "copy", &mut spec).unwrap();
        assert_eq!(spec["template"], set("copy")["template"]);
    }
}
