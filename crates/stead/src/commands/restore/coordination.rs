//! Takes the state that the members of a set keep in the API back with their data.

use std::collections::BTreeSet;

use anyhow::Result;
use stead_api::Key;
use stead_client::Client;
use stead_control::names::STATEFUL_SET;
use stead_json::Value;
use stead_planner::coordination;
use stead_planner::target::SET;

use crate::commands::catalog::assembly::Assembly;
use crate::commands::catalog::local;

/// The objects with today's state of the sets whose members all go back. Members that stay go on with theirs.
pub fn outdated(client: Client, assembly: &Assembly, emptied: &BTreeSet<String>) -> Result<BTreeSet<Key>> {
    let Assembly { catalog, plan, claims, contents, .. } = assembly;
    let namespace = &catalog.query.target.namespace;
    let live = local::read(client, namespace, &[&coordination::KINDS[..], &[STATEFUL_SET]].concat())?;
    let restored = claims.iter().filter(|(name, _)| plan.sources.contains_key(*name));
    let mut all = BTreeSet::new();
    for application in BTreeSet::from_iter(restored.map(|(_, claim)| &claim.application)) {
        let mut members = catalog.live.iter().filter(|(_, claim)| claim.application == *application && !claim.is_spare);
        let key = Key::new(STATEFUL_SET, namespace, &application.name);
        if application.kind == SET
            && members.all(|(name, _)| plan.sources.contains_key(name) || emptied.contains(name))
            && let Some(set) = live.get(&key).or(contents.objects.get(&key))
        {
            all.extend(coordination::of_set(&key, set, &live).into_iter().cloned());
        }
    }
    Ok(all)
}

/// The pods have to be down.
pub fn put_back(client: Client, assembly: &Assembly, key: &Key) -> Result<()> {
    let Some(mut object) = client.object(key)? else { return Ok(()) };
    coordination::put_state(&mut object, assembly.contents.objects.get(key).unwrap_or(&Value::Null));
    client.replace(&format!("/api/v1/namespaces/{}/{}/{}", key.namespace, key.kind, key.name), &object)?;
    Ok(())
}
