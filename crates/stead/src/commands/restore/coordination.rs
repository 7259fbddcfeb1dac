//! Takes the state that the members of a set keep in the API back with their data.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use stead_api::Key;
use stead_client::Client;
use stead_control::names::STATEFUL_SET;
use stead_json::Value;
use stead_planner::coordination;
use stead_planner::target::SET;

use crate::commands::catalog::assembly::Assembly;
use crate::commands::catalog::local;

/// An object with today's state of a set whose members all go back. Members that stay go on with theirs.
pub struct Outdated {
    pub key: Key,
    /// The object at the time of the data, if the restore point has it.
    saved: Option<Value>,
    has_several_members: bool,
}

/// `of_claims` gets the objects whose state an undo of each claim has to put back.
pub fn find(
    client: Client,
    assembly: &Assembly,
    emptied: &BTreeSet<String>,
    of_claims: &mut BTreeMap<String, Vec<Key>>,
) -> Result<Vec<Outdated>> {
    let Assembly { catalog, plan, contents, .. } = assembly;
    let namespace = &catalog.query.target.namespace;
    let live = local::read(client, namespace, &[&coordination::KINDS[..], &[STATEFUL_SET]].concat())?;
    let mut all = Vec::new();
    for (application, entries) in assembly.applications() {
        let members = || catalog.live.iter().filter(|(_, claim)| claim.application == application && !claim.is_spare);
        let key = Key::new(STATEFUL_SET, namespace, &application.name);
        if application.kind == SET
            && members().all(|(name, _)| plan.sources.contains_key(name) || emptied.contains(name))
            && let Some(set) = live.get(&key).or(contents.objects.get(&key))
        {
            let keys = Vec::from_iter(coordination::of_set(&key, set, &live).into_iter().cloned());
            of_claims.extend(members().map(|(name, _)| (name.clone(), keys.clone())));
            // The objects of the assembly may be of another point than its data.
            let newest = entries.last().and_then(|entry| entry.saved.as_ref());
            let has_several_members = BTreeSet::from_iter(members().map(|(_, claim)| &claim.group)).len() > 1;
            for key in keys {
                all.push(Outdated {
                    saved: newest.and_then(|saved| saved.objects.get(&key)).cloned(),
                    key,
                    has_several_members,
                });
            }
        }
    }
    Ok(all)
}

impl Outdated {
    /// Whether a member that lagged may lead afterwards, and make the others drop their last writes.
    pub fn forgets_leader(&self) -> bool {
        self.saved.is_none() && self.has_several_members
    }

    pub fn step(&self) -> String {
        let state = match self.saved {
            Some(_) => "the state of that time",
            None => "no state: none was saved, so a member that lagged may take the lead",
        };
        format!("give {}/{}, in which the members coordinate, {state}", self.key.kind, self.key.name)
    }

    /// The pods have to be down.
    pub fn put_back(&self, client: Client) -> Result<()> {
        let key = &self.key;
        let Some(mut object) = client.object(key)? else { return Ok(()) };
        coordination::put_state(&mut object, self.saved.as_ref().unwrap_or(&Value::Null));
        client.replace(&format!("/api/v1/namespaces/{}/{}/{}", key.namespace, key.kind, key.name), &object)?;
        Ok(())
    }
}
