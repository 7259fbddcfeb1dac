//! Conditions of a status.

use stead_json::{Value, json};

/// Puts a condition in place of the one of its type; an unchanged status keeps its transition time.
pub(crate) fn set_condition(status: &mut Value, condition: Value) {
    if !status.is_object() {
        *status = json!({});
    }
    if !status["conditions"].is_array() {
        status["conditions"] = json!([]);
    }
    if let Some(list) = status["conditions"].as_array_mut() {
        put_condition(list, condition);
    }
}

/// The same in a list of conditions.
pub fn put_condition(list: &mut Vec<Value>, mut condition: Value) {
    let Some(old) = list.iter_mut().find(|one| one["type"] == condition["type"]) else { return list.push(condition) };
    if old["status"] == condition["status"] && !old["lastTransitionTime"].is_null() {
        condition["lastTransitionTime"] = old["lastTransitionTime"].clone();
    }
    *old = condition;
}
