//! The status of a custom resource whose claims go back in time. An operator may keep there which member leads, or
//! the id that is also on the volumes, so the status goes back with the data.

use std::collections::BTreeMap;

use anyhow::Result;
use stead_api::{Key, intern};
use stead_client::Client;
use stead_control::names::CUSTOM_RESOURCE;
use stead_json::Value;
use stead_planner::target::Target;

use crate::commands::catalog::entry::{Entry, Holder};

pub struct OwnerStatus {
    pub owner: Target,
    key: Key,
    /// Its `apiVersion` and its `status`.
    saved: Value,
}

/// The statuses to put back for these claims. `today` gets what an undo of each claim has to put back.
pub fn find(
    client: Client,
    sources: &BTreeMap<String, &Entry>,
    today: &mut BTreeMap<String, Value>,
) -> Result<Vec<OwnerStatus>> {
    let mut all = Vec::<OwnerStatus>::new();
    for (claim, entry) in sources {
        for (key, saved) in saved_owners(claim, entry) {
            let is_custom = client.object(&Key::new(CUSTOM_RESOURCE, "", key.kind))?.is_some();
            if !is_custom || stead_planner::selection::is_built_in(&saved) || !saved["status"].is_object() {
                continue;
            }
            let Some(now) = client.object_like(&key, &saved)? else { continue };
            let kept = Value::from_iter(["apiVersion", "status"].map(|field| (field, now[field].clone())));
            today.entry(claim.clone()).or_default()[format!("{}/{}", key.kind, key.name).as_str()] = kept;
            if all.iter().all(|known| known.key != key) {
                all.push(OwnerStatus { owner: Target::of(&now), key, saved });
            }
        }
    }
    Ok(all)
}

fn saved_owners(claim: &str, entry: &Entry) -> Vec<(Key, Value)> {
    let mut owners = Vec::new();
    let Some(role) = entry.point.claims.get(claim) else { return owners };
    if let Holder::Snapshots(snapshots) = &entry.holder {
        for (name, saved) in snapshots.of_claims[claim].owner_status.iter().filter_map(Value::as_object).flatten() {
            let (kind, name) = name.split_once('/').unwrap_or_default();
            if stead_api::names::dns1123_subdomain(kind).is_empty() {
                owners.push((Key::new(intern(kind), &role.application.namespace, name), saved.clone()));
            }
        }
    }
    for (key, object) in entry.saved.iter().flat_map(|saved| &saved.objects) {
        if role
            .owners
            .iter()
            .chain([&role.application])
            .any(|owner| owner.name == *key.name && *owner == Target::of(object))
        {
            owners.push((key.clone(), object.clone()));
        }
    }
    owners
}

impl OwnerStatus {
    pub fn write(&self, client: Client) -> Result<()> {
        client.replace_status(&self.key, &self.saved)
    }
}
