//! The index terms of CustomResourceDefinitions, by which conflicts between their names are found.

use stead_json::Value;

/// The terms of the definitions of a group that have been given one of these names. Other groups may share them.
pub fn of_names(group: &str, names: &Value) -> Vec<String> {
    // A long group would multiply the size of many short names.
    let group = stead_api::digest(group);
    let short = names["shortNames"].as_array().into_iter().flatten();
    let all = ["plural", "singular", "kind", "listKind"].into_iter().map(|field| &names[field]).chain(short);
    all.filter_map(Value::as_str).map(|name| format!("{group:x}/{name}")).collect()
}

/// The term of the definitions of a group that wait for their names.
pub fn waiting_in(group: &str) -> String {
    format!("{group} waiting")
}

/// Whether another definition had one of its names when it was written.
pub fn waits_for_names(definition: &Value) -> bool {
    let mut conditions = definition["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|one| one["type"] == "NamesAccepted" && one["status"] == "False")
}

pub(super) fn of(definition: &Value) -> Vec<String> {
    let group = definition["spec"]["group"].as_str().unwrap_or_default();
    let mut terms = of_names(group, &definition["status"]["acceptedNames"]);
    terms.extend(waits_for_names(definition).then(|| waiting_in(group)));
    terms
}
