//! Keeps the pods of a copy apart from its original.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use stead_api::Key;
use stead_backup_format::archive::Contents;
use stead_client::Client;
use stead_control::names::{CLAIM, NETWORK_POLICY, POD, STATEFUL_SET};
use stead_json::{Value, json};
use stead_kinds::networkpolicy::separation::{Party, Separation};
use stead_planner::claims::{KINDS, pod_spec};
use stead_planner::selection::{Objects, controller, is_built_in, uses_claim};
use stead_planner::target::Target;

use super::{MANAGER, renaming};
use crate::commands::catalog::local;
use crate::complain;
use crate::terminal::confirm::Consent;

pub fn is_separation(kind: &str, object: &Value) -> bool {
    kind == NETWORK_POLICY && Separation::of_value("", object).is_some()
}

/// Says what the copy can still reach, and asks a person, before anything is read or created.
pub fn confirm(client: Client, original: &str, namespace: &str, consent: Consent) -> Result<()> {
    let source = Party::new(original, None);
    complain!("stead: {}", source.warning());
    let has_others = has_others(client, original, namespace)?;
    if has_others {
        complain!(
            "stead: namespace {namespace} has pods, which the copy can reach, and its workloads other than \
             StatefulSets are left out; take a new namespace, or `{}`",
            source.sandbox_command()
        );
    }
    let consent = if has_others { consent } else { consent.or_given_by_script() };
    ensure!(consent.ask("Make this copy all the same?")?, "nothing was changed; --yes agrees");
    Ok(())
}

/// Whether pods run in the namespace that may be clients of the original, which a restore must not cut off.
fn has_others(client: Client, original: &str, namespace: &str) -> Result<bool> {
    let policies = client.objects_in(NETWORK_POLICY, namespace)?;
    let mut separations = policies.iter().filter_map(|policy| Separation::of_value(namespace, policy));
    let is_apart = separations.any(|one| one.copy.set.is_none() && one.originals.contains(&Party::new(original, None)));
    Ok(!is_apart && !client.objects_in(POD, namespace)?.is_empty())
}

/// Which pods of a restore are kept apart from their original.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cover {
    Namespace,
    Sets,
}

/// Creates the separations for the chosen objects of a backup that was renamed from `original`.
pub fn separate(client: Client, backup: &Contents, chosen: &Objects, original: &str, namespace: &str) -> Result<Cover> {
    let mut originals = BTreeSet::from([Party::new(original, None)]);
    let mut wanted = Vec::new();
    // The original may be a copy itself, or have one beside it.
    let is_policy = |key: &Key| key.kind == NETWORK_POLICY && *key.namespace == *namespace;
    let policies = backup.objects.iter().filter(|(key, _)| is_policy(key));
    for mut earlier in policies.filter_map(|(_, policy)| Separation::of_value(namespace, policy)) {
        let Some(set) = &earlier.copy.set else {
            originals.extend(earlier.originals);
            continue;
        };
        if chosen.contains_key(&Key::new(STATEFUL_SET, namespace, set)) {
            let beside = earlier.originals.iter().filter(|party| party.namespace == original);
            let copied = Vec::from_iter(beside.map(|party| Party::new(namespace, party.set.as_deref())));
            earlier.originals.extend(copied);
            wanted.push(earlier);
        }
    }
    originals.retain(|party| party.namespace != namespace);
    let cover = if has_others(client, original, namespace)? { Cover::Sets } else { Cover::Namespace };
    if cover == Cover::Sets {
        for key in chosen.keys().filter(|key| key.kind == STATEFUL_SET) {
            if client.object(key)?.is_none() {
                wanted.push(Separation {
                    copy: Party::new(namespace, Some(&key.name)),
                    originals: originals.clone(),
                    is_closed: true,
                });
            }
        }
    } else {
        wanted.push(Separation { copy: Party::new(namespace, None), originals, is_closed: true });
    }
    wanted.into_iter().try_for_each(|one| create(client, one)).context("keep the copy apart from the original")?;
    Ok(cover)
}

/// Fails if a workload that exists would run the data of one of these claims where no policy applies.
pub fn require_closable<'a>(client: Client, namespace: &str, keys: impl IntoIterator<Item = &'a Key>) -> Result<()> {
    let mut workloads = local::read(client, namespace, &KINDS)?;
    workloads.retain(|_, object| {
        renaming::uses_host_network(object) && controller(object).is_none_or(|owner| !is_built_in(owner))
    });
    for claim in keys.into_iter().filter(|key| key.kind == CLAIM) {
        if let Some(workload) = workloads.values().find(|workload| uses_claim(workload, &claim.name)) {
            bail!(
                "nothing was changed, because {} uses hostNetwork, so nothing could keep the data of claim {} from its \
                 original's buckets; remove that field, or use `stead sandbox create`",
                Target::of(workload),
                claim.name
            );
        }
    }
    Ok(())
}

/// Whether the object would start pods that the separation of a set does not cover.
pub fn is_other_workload(kind: &str, object: &Value) -> bool {
    is_built_in(object) && kind != STATEFUL_SET && pod_spec(object)["containers"].is_array()
}

pub fn create(client: Client, mut separation: Separation) -> Result<()> {
    let key = separation.key();
    if !client.create_object(key.kind, &separation.object(), MANAGER)? {
        let known = client.object(&key)?.and_then(|policy| Separation::of_value(&key.namespace, &policy));
        let known = known.with_context(|| format!("another NetworkPolicy has the name {}", key.name))?;
        separation.originals.extend(known.originals);
        client.patch_object(&key, &json!({"metadata": separation.object()["metadata"]}))?;
    }
    complain!("{}/{} keeps the copy apart from the original until you delete it", key.kind, key.name);
    if separation.is_closed {
        complain!("stead: {}", separation.closure_notice());
    }
    Ok(())
}
