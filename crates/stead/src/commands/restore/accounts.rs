//! The ServiceAccount `default`, which a controller makes before a restore can.

use stead_json::Value;

/// A patch with the settings that the account had and does not have now. What it has now stays.
pub fn lost_settings(old: &Value, found: &Value) -> Option<Value> {
    let mut patch = Value::Null;
    for field in ["imagePullSecrets", "secrets", "automountServiceAccountToken"] {
        if found[field].is_null() && !old[field].is_null() {
            patch[field] = old[field].clone();
        }
    }
    for field in ["labels", "annotations"] {
        for (name, value) in old["metadata"][field].as_object().into_iter().flatten() {
            if found["metadata"][field][&**name].is_null() {
                patch["metadata"][field][&**name] = value.clone();
            }
        }
    }
    patch.is_object().then_some(patch)
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn newer_settings_stay() {
        let old = json!({"imagePullSecrets": [{"name": "old"}], "automountServiceAccountToken": false,
            "metadata": {"labels": {"a": "old", "b": "old"}}});
        let found = json!({"imagePullSecrets": [{"name": "new"}], "metadata": {"labels": {"a": "new"}}});
        let patch = json!({"automountServiceAccountToken": false, "metadata": {"labels": {"b": "old"}}});
        assert_eq!(lost_settings(&old, &found), Some(patch));
        assert_eq!(lost_settings(&old, &old), None);
    }
}
