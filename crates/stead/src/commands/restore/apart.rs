//! Keeps the pods of a copy apart from its original: after `--into-namespace`, and in a cluster that only reads the
//! original's repository.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use stead_api::Key;
use stead_backup_format::archive::Contents;
use stead_backup_restic::{Access, Mode};
use stead_client::Client;
use stead_control::names::{NETWORK_POLICY, POD, STATEFUL_SET};
use stead_json::{Value, json};
use stead_kinds::networkpolicy::separation::{Party, Separation};
use stead_planner::selection::Objects;
use stead_planner::target;

use super::{MANAGER, renaming};
use crate::commands::backup::repository;
use crate::commands::catalog::assembly::Assembly;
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
            "stead: namespace {namespace} has pods, so only the copy's StatefulSets are kept from the original and its \
             buckets, and no other workload; take a new namespace, or `{}`",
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

/// Creates the separations for the chosen objects of a renamed backup.
pub fn separate(client: Client, backup: &Contents, chosen: &Objects, namespace: &str) -> Result<()> {
    let Some(original) = backup.renamed_from.as_deref() else { return Ok(()) };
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
    if has_others(client, original, namespace)? {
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
    wanted.into_iter().try_for_each(|one| create(client, one)).context("keep the copy apart from the original")
}

/// What keeps data of a repository that this cluster may only read from its original, which runs in another cluster.
/// Data has settings too, so this also applies to an application that exists.
pub fn closure(client: Client, assembly: &Assembly, chosen: &Objects) -> Result<Option<Separation>> {
    let entries = assembly.origins.values().copied().chain(assembly.base);
    let sources = Vec::from_iter(entries.filter_map(|entry| entry.repository()));
    if sources.is_empty() {
        return Ok(None);
    }
    // With --credentials, the sources have neither the cluster's mode nor its spelling of the URL.
    let is_source = |own: &Access| sources.iter().any(|one| one.url == own.url || one.id.is_some() && one.id == own.id);
    if !repository::of_cluster(client.data_dir)?.iter().any(|own| own.mode == Mode::ReadOnly && is_source(own)) {
        return Ok(None);
    }
    let target = &assembly.catalog.query.target;
    let copy = Party::new(&target.namespace, (target.kind == target::SET).then_some(&target.name));
    if let Some((key, _)) = chosen.iter().find(|(_, object)| renaming::uses_host_network(object)) {
        bail!(
            "{}/{} uses hostNetwork, so nothing could keep it from the buckets of its original; nothing was changed; run \
             `{}`, or restore the other applications one by one",
            key.kind,
            key.name,
            copy.sandbox_command()
        );
    }
    Ok(Some(Separation { copy, originals: BTreeSet::new(), is_closed: true }))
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
