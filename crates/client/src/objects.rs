//! Requests for objects by their key.
//!
//! Without an object to go by, kinds are read, patched and deleted in version v1, which all that have to do with
//! volumes have.

use anyhow::{Context, bail};
use stead_api::Key;
use stead_json::Value;

use crate::{Client, Error, Result, encoded};

const CONFLICTS_MAX: usize = 20;

impl Client<'_> {
    pub fn object(self, key: &Key) -> Result<Option<Value>> {
        unless("NotFound", self.get(&path_of(key, "v1")))
    }

    /// The cluster's object of this name, in the version that `like` has.
    pub fn object_like(self, key: &Key, like: &Value) -> anyhow::Result<Option<Value>> {
        Ok(unless("NotFound", self.get(&path_of(key, version_of(like)?)))?)
    }

    /// The objects of all namespaces. The selector of labels is percent-encoded, or empty.
    pub fn objects(self, kind: &str, selector: &str) -> Result<Vec<Value>> {
        self.list(&format!("{}?labelSelector={selector}", collection(kind, "v1", "")))
    }

    /// The objects of a namespace, or with "" of all. There are none of a kind that is not served.
    pub fn objects_in(self, kind: &str, namespace: &str) -> Result<Vec<Value>> {
        Ok(unless("NotFound", self.list(&collection(kind, "v1", namespace)))?.unwrap_or_default())
    }

    /// Gives an object the status of `like`, whether or not its kind has a subresource for that.
    pub fn replace_status(self, key: &Key, like: &Value) -> anyhow::Result<()> {
        let whole = path_of(key, version_of(like)?);
        let part = format!("{whole}/status");
        let path = if self.find(&part)?.is_some() { part } else { whole };
        for _ in 0..CONFLICTS_MAX {
            let mut object = self.get(&path)?;
            object["status"] = like["status"].clone();
            if unless("Conflict", self.replace(&path, &object))?.is_some() {
                return Ok(());
            }
        }
        bail!("somebody else changes it all the time")
    }

    /// Returns whether the object was missing.
    pub fn create_object(self, kind: &str, object: &Value, manager: &str) -> anyhow::Result<bool> {
        Ok(self.post_object(kind, object, &format!("fieldManager={manager}"))?.is_some())
    }

    /// Creates an object with its status, generation and field managers. A server of an earlier release drops them.
    pub fn restore_object(self, kind: &str, object: &Value, manager: &str) -> anyhow::Result<Option<Value>> {
        self.post_object(kind, object, &format!("fieldManager={manager}&restored=true"))
    }

    /// Fails if the object would be refused.
    pub fn check_object(self, kind: &str, object: &Value, manager: &str) -> anyhow::Result<()> {
        self.post_object(kind, object, &format!("fieldManager={manager}&dryRun=All")).map(drop)
    }

    pub fn patch_object(self, key: &Key, patch: &Value) -> anyhow::Result<()> {
        unless("NotFound", self.patch(&path_of(key, "v1"), patch))?.with_context(|| format!("{key} is gone"))
    }

    /// Applies the patch that `change` makes for the cluster's object as it is. Returns whether there was one.
    pub fn change_object(
        self,
        key: &Key,
        like: &Value,
        change: impl Fn(&Value) -> Option<Value>,
    ) -> anyhow::Result<bool> {
        for _ in 0..CONFLICTS_MAX {
            let Some(found) = self.object_like(key, like)? else { return Ok(false) };
            let Some(mut patch) = change(&found) else { return Ok(false) };
            patch["metadata"]["resourceVersion"] = found["metadata"]["resourceVersion"].clone();
            if unless("Conflict", self.patch(&path_of(key, version_of(like)?), &patch))?.is_some() {
                return Ok(true);
            }
        }
        bail!("somebody else changes it all the time")
    }

    /// It may be gone already.
    pub fn delete_object(self, key: &Key) -> Result<()> {
        unless("NotFound", self.delete(&path_of(key, "v1"))).map(drop)
    }

    /// Fails if the server would refuse to delete the object.
    pub fn check_deletion(self, key: &Key) -> Result<()> {
        unless("NotFound", self.delete(&format!("{}?dryRun=All", path_of(key, "v1")))).map(drop)
    }

    fn post_object(self, kind: &str, object: &Value, query: &str) -> anyhow::Result<Option<Value>> {
        let path = collection(kind, version_of(object)?, object["metadata"]["namespace"].as_str().unwrap_or_default());
        Ok(unless("AlreadyExists", self.create(&format!("{path}?{query}"), object))?)
    }
}

/// `None` for a refusal with this reason.
fn unless<T>(reason: &str, outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(Error::Refused(status)) if status.reason == reason => Ok(None),
        outcome => outcome.map(Some),
    }
}

fn version_of(object: &Value) -> anyhow::Result<&str> {
    object["apiVersion"].as_str().and_then(|text| text.rsplit('/').next()).context("it has no apiVersion")
}

fn path_of(key: &Key, version: &str) -> String {
    format!("{}/{}", collection(key.kind, version, &key.namespace), encoded(&key.name))
}

fn collection(kind: &str, version: &str, namespace: &str) -> String {
    let place = if namespace.is_empty() { String::new() } else { format!("namespaces/{}/", encoded(namespace)) };
    match kind.split_once('.') {
        Some((plural, group)) => format!("/apis/{group}/{version}/{place}{plural}"),
        None => format!("/api/{version}/{place}{kind}"),
    }
}
