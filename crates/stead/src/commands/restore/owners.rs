//! Gives restored objects their owners again, which have new uids.
//!
//! Secrets, ConfigMaps and claims are created before their owners, or an operator would make new ones first. Until they
//! have their references, an annotation tells the next restore that they are its own.
//! Guarantee: a reference names only an owner that exists, because the garbage collector would delete its object.

use std::collections::BTreeMap;

use anyhow::Result;
use stead_api::Key;
use stead_backup_format::archive::Contents;
use stead_client::Client;
use stead_control::facts::list;
use stead_control::names::CLAIM;
use stead_json::{Value, json};
use stead_kinds::defaulting::{put, put_list};
use stead_planner::selection::{Objects, fresh, is_built_in};

const AWAITS_OWNERS: &str = "stead.local/awaits-owners";
/// Owners of owners. References may form a circle.
const DEPTH_MAX: usize = 16;

pub struct Owners<'a> {
    client: Client<'a>,
    objects: &'a Objects,
    /// By their old uid.
    keys: BTreeMap<&'a str, &'a Key>,
}

impl<'a> Owners<'a> {
    pub fn new(client: Client<'a>, backup: &'a Contents) -> Owners<'a> {
        // A cluster-wide owner stays that of the original.
        let possible =
            backup.objects.iter().filter(|(key, _)| backup.renamed_from.is_none() || !key.namespace.is_empty());
        let keys = possible.filter_map(|(key, object)| Some((object["metadata"]["uid"].as_str()?, key))).collect();
        Owners { client, objects: &backup.objects, keys }
    }

    fn owner(&self, reference: &Value) -> Option<&'a Key> {
        self.keys.get(reference["uid"].as_str()?).copied()
    }

    /// The length of the longest chain of owners above each object.
    pub fn depths(&self) -> BTreeMap<&'a Key, usize> {
        let mut depths: BTreeMap<&Key, usize> = self.objects.keys().map(|key| (key, 0)).collect();
        for _ in 0..DEPTH_MAX {
            for (key, object) in self.objects {
                let above = references(key, object).filter_map(|one| Some(depths[self.owner(one)?])).max();
                depths.insert(key, above.map_or(0, |depth| DEPTH_MAX.min(depth + 1)));
            }
        }
        depths
    }

    /// The references to those owners that exist now.
    fn existing(&self, key: &Key, old: &Value) -> Result<Vec<Value>> {
        let mut existing = Vec::new();
        for reference in references(key, old) {
            let Some(owner) = self.owner(reference) else { continue };
            let found = self.client.object_like(owner, &self.objects[owner])?;
            if let Some(found) = found.filter(|found| found["metadata"]["deletionTimestamp"].is_null()) {
                let mut reference = reference.clone();
                reference["uid"] = found["metadata"]["uid"].clone();
                existing.push(reference);
            }
        }
        Ok(existing)
    }

    /// The object as it is to be created now.
    pub fn fresh(&self, key: &Key, old: &Value) -> Result<Value> {
        let mut new = fresh(key.kind, old);
        put(&mut new["metadata"], "managedFields", old["metadata"].get("managedFields").cloned());
        let existing = self.existing(key, old)?;
        if existing.len() < references(key, old).count() {
            new["metadata"]["annotations"][AWAITS_OWNERS] = json!("true");
        }
        put_list(&mut new["metadata"], "ownerReferences", existing);
        Ok(new)
    }

    /// Gives a restored object the owners that have come since. Returns whether it still lacks one.
    pub fn adopt(&self, key: &Key, old: &Value) -> Result<bool> {
        let wanted = references(key, old).count();
        if wanted == 0 {
            return Ok(false);
        }
        let existing = self.existing(key, old)?;
        let is_complete = existing.len() == wanted;
        Ok(self.client.change_object(key, old, |found| adoption(found, &existing, is_complete))? && !is_complete)
    }
}

/// A set decides by its own policy whether it owns its claims.
fn references<'a>(key: &'a Key, object: &'a Value) -> impl Iterator<Item = &'a Value> {
    list(&object["metadata"]["ownerReferences"]).iter().filter(|owner| key.kind != CLAIM || !is_built_in(owner))
}

fn adoption(found: &Value, owners: &[Value], is_complete: bool) -> Option<Value> {
    found["metadata"]["annotations"].get(AWAITS_OWNERS)?;
    let mut all = list(&found["metadata"]["ownerReferences"]).to_vec();
    for owner in owners {
        // An operator may have adopted it first.
        let is_rival =
            |one: &Value| one["uid"] == owner["uid"] || one["controller"] == true && owner["controller"] == true;
        if !all.iter().any(is_rival) {
            all.push(owner.clone());
        }
    }
    let mut patch = json!({"metadata": {"annotations": {AWAITS_OWNERS: (!is_complete).then_some("true")}}});
    put_list(&mut patch["metadata"], "ownerReferences", all);
    Some(patch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_restored_objects_are_adopted_and_by_one_controller() {
        let owners = [json!({"uid": "a", "controller": true}), json!({"uid": "b"})];
        assert_eq!(adoption(&json!({"metadata": {}}), &owners, true), None);
        let first = json!({"uid": "c", "controller": true});
        let found = json!({"metadata": {"annotations": {AWAITS_OWNERS: "true"}, "ownerReferences": [first]}});
        let patch = json!({"metadata": {"annotations": {AWAITS_OWNERS: null}, "ownerReferences": [first, owners[1]]}});
        assert_eq!(adoption(&found, &owners, true), Some(patch));
    }
}
