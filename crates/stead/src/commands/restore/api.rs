//! The requests with which a part of a backup is brought into a running cluster.

use std::path::Path;

use anyhow::{Context, Result, bail};
use stead_api::Key;
use stead_client::client;
use stead_json::Value;

/// The field manager of all that a restore creates.
pub const MANAGER: &str = "stead-restore";
const CONFLICTS_MAX: usize = 20;

/// Without an object to go by, kinds are read, patched and deleted in version v1, which all that have to do with
/// volumes have.
#[derive(Clone, Copy)]
pub struct Api<'a> {
    pub data_dir: &'a Path,
}

impl Api<'_> {
    pub fn get(self, key: &Key) -> Result<Option<Value>> {
        self.send("GET", &path_of(key, "v1"), None, "NotFound")
    }

    /// The cluster's object of this name, in the version that the backup has.
    pub fn find(self, key: &Key, old: &Value) -> Result<Option<Value>> {
        self.send("GET", &path_of(key, version_of(old)?), None, "NotFound")
    }

    /// Applies the patch that `change` makes for the cluster's object as it is. Returns whether there was one.
    pub fn change(self, key: &Key, old: &Value, change: impl Fn(&Value) -> Option<Value>) -> Result<bool> {
        for _ in 0..CONFLICTS_MAX {
            let Some(found) = self.find(key, old)? else { return Ok(false) };
            let Some(mut patch) = change(&found) else { return Ok(false) };
            patch["metadata"]["resourceVersion"] = found["metadata"]["resourceVersion"].clone();
            if self.send("PATCH", &path_of(key, version_of(old)?), Some(&patch), "Conflict")?.is_some() {
                return Ok(true);
            }
        }
        bail!("somebody else changes it all the time")
    }

    pub fn list(self, kind: &str, selector: &str) -> Result<Vec<Value>> {
        let list = client::get(self.data_dir, &format!("{}?labelSelector={selector}", collection(kind, "v1", "")))?;
        Ok(list["items"].as_array().cloned().unwrap_or_default())
    }

    /// Returns whether the object was missing.
    pub fn create(self, kind: &str, object: &Value) -> Result<bool> {
        self.post(kind, object, "")
    }

    /// Fails if the object would be refused.
    pub fn check(self, kind: &str, object: &Value) -> Result<()> {
        self.post(kind, object, "&dryRun=All").map(drop)
    }

    pub fn patch(self, key: &Key, patch: &Value) -> Result<()> {
        self.send("PATCH", &path_of(key, "v1"), Some(patch), "NotFound")?
            .map(drop)
            .with_context(|| format!("{key} is gone"))
    }

    pub fn delete(self, key: &Key) -> Result<()> {
        self.send("DELETE", &path_of(key, "v1"), None, "NotFound").map(drop)
    }

    fn post(self, kind: &str, object: &Value, query: &str) -> Result<bool> {
        let path = collection(kind, version_of(object)?, object["metadata"]["namespace"].as_str().unwrap_or_default());
        Ok(self
            .send("POST", &format!("{path}?fieldManager={MANAGER}{query}"), Some(object), "AlreadyExists")?
            .is_some())
    }

    /// `None` for a refusal with the harmless reason.
    fn send(self, method: &str, path: &str, body: Option<&Value>, harmless: &str) -> Result<Option<Value>> {
        let content_type = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        match client::request(
            self.data_dir,
            method,
            path,
            content_type,
            &body.map(Value::to_string).unwrap_or_default(),
        )? {
            (200..=299, answer) => Ok(Some(answer)),
            (_, answer) if answer["reason"] == harmless => Ok(None),
            (_, answer) => bail!("{}", answer["message"].as_str().unwrap_or("the server refused")),
        }
    }
}

fn version_of(object: &Value) -> Result<&str> {
    object["apiVersion"].as_str().and_then(|text| text.rsplit('/').next()).context("it has no apiVersion")
}

fn path_of(key: &Key, version: &str) -> String {
    format!("{}/{}", collection(key.kind, version, &key.namespace), client::encoded(&key.name))
}

fn collection(kind: &str, version: &str, namespace: &str) -> String {
    let place =
        if namespace.is_empty() { String::new() } else { format!("namespaces/{}/", client::encoded(namespace)) };
    match kind.split_once('.') {
        Some((plural, group)) => format!("/apis/{group}/{version}/{place}{plural}"),
        None => format!("/api/{version}/{place}{kind}"),
    }
}
