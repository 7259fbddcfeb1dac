//! Finds the settings of a bucket in an application's objects.
//!
//! The copy of a database that archives its log into a bucket would write into the archive of its original, and expire
//! the original's backups there. No NetworkPolicy of a copy prevents that, so such a copy needs its author's consent.

use k8s_openapi::ByteString;
use serde::Deserialize;
use stead_json::Value;

/// In lower case and with `_` for `-`, because many programs take a setting as an option and as a variable.
const MARKS: [&str; 11] = [
    "s3://",
    "gs://",
    "azure://",
    "aws_access_key_id",
    "s3_bucket",
    "gs_bucket",
    "gcs_bucket",
    "azure_container",
    "azure_storage_",
    "barmanobjectstore",
    "barman_cloud",
];
/// Custom resources name a bucket in such a field.
const FIELDS: [&str; 2] = ["bucket", "bucketName"];

/// What shows that the pods of this object can reach a bucket. It is never a value of the object, which may be secret.
pub fn setting_in(object: &Value) -> Option<&'static str> {
    if object["kind"] != "Secret" {
        return in_value(&object["spec"]).or_else(|| in_value(&object["data"]));
    }
    for (name, encoded) in object["data"].as_object()?.iter() {
        let bytes = ByteString::deserialize(encoded).unwrap_or_default().0;
        if !bytes.is_empty()
            && let Some(mark) = in_text(name).or_else(|| in_text(&String::from_utf8_lossy(&bytes)))
        {
            return Some(mark);
        }
    }
    None
}

fn in_value(value: &Value) -> Option<&'static str> {
    match value {
        Value::Array(items) => items.iter().find_map(in_value),
        Value::Object(_) if is_empty_variable(value) => None,
        Value::Object(fields) => fields.iter().find_map(|(name, field)| in_field(name, field)),
        _ => in_text(value.as_str()?),
    }
}

/// Charts list the variables of features that are off. The API server drops an empty `value`.
fn is_empty_variable(value: &Value) -> bool {
    let is_unset = |name: &str, field: &Value| name == "name" || name == "value" && *field == "";
    let is_variable = value["name"].as_str().is_some_and(|name| !name.contains(char::is_lowercase));
    is_variable && value.as_object().is_some_and(|fields| fields.iter().all(|(name, field)| is_unset(name, field)))
}

fn in_field(name: &str, value: &Value) -> Option<&'static str> {
    if value.is_null() || *value == "" {
        return None;
    }
    let named = FIELDS.into_iter().find(|field| *field == name && value.as_str().is_some());
    named.or_else(|| in_text(name)).or_else(|| in_value(value))
}

fn in_text(text: &str) -> Option<&'static str> {
    for line in text.lines().filter(|line| !line.trim_start().starts_with(['#', ';'])) {
        let line = line.to_lowercase().replace('-', "_");
        if let Some(mark) = MARKS.into_iter().find(|mark| line.contains(mark)) {
            return Some(mark);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn the_usual_archivers_are_found() {
        let pod = |variable: Value| json!({"spec": {"containers": [{"env": [variable]}]}});
        let key = json!({"secretKeyRef": {"name": "a", "key": "b"}});
        let secret = |name: &str, encoded: &str| json!({"kind": "Secret", "data": {name: encoded}});
        for (object, mark) in [
            (pod(json!({"name": "WALG_S3_PREFIX", "value": "s3://wal/shop"})), Some("s3://")),
            (pod(json!({"name": "AWS_ACCESS_KEY_ID", "valueFrom": key})), Some("aws_access_key_id")),
            (pod(json!({"name": "WAL_S3_BUCKET"})), None),
            (pod(json!({"name": "DOCKER_INFLUXDB_INIT_BUCKET", "value": "metrics"})), None),
            (json!({"data": {"pgbackrest.conf": "[global]\r\nrepo1-s3-bucket=wal\r\n"}}), Some("s3_bucket")),
            (json!({"data": {"pgbackrest.conf": "# repo1-s3-bucket=wal\nrepo1-path=/archive"}}), None),
            (json!({"data": {"S3_BUCKET": ""}}), None),
            (json!({"spec": {"backup": {"barmanObjectStore": {}}}}), Some("barmanobjectstore")),
            (json!({"spec": {"plugins": [{"name": "barman-cloud.cloudnative-pg.io"}]}}), Some("barman_cloud")),
            (json!({"spec": {"backup": {"storages": {"far": {"s3": {"bucket": "b"}}}}}}), Some("bucket")),
            (secret("url", "Z3M6Ly93YWw="), Some("gs://")),
            (secret("AZURE_STORAGE_KEY", "eA=="), Some("azure_storage_")),
            (secret("AZURE_STORAGE_KEY", ""), None),
            (secret("password", "not base64"), None),
        ] {
            assert_eq!(setting_in(&object), mark, "{object}");
        }
    }
}
