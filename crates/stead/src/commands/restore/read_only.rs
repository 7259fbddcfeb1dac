//! Restores from a repository that this cluster may only read. The original runs in another cluster.
//!
//! Guarantee: whatever gets data or objects from there is closed before it can run, and Stead creates nothing that
//! would write to the original's network volumes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Result, bail};
use stead_api::Key;
use stead_backup_format::archive::Contents;
use stead_backup_restic::{Access, Mode};
use stead_client::Client;
use stead_control::names::{CLAIM, POD};
use stead_json::Value;
use stead_kinds::networkpolicy::separation::{Party, Separation};
use stead_kinds::pod::confinement::{NETWORK_VOLUMES, written_volume};
use stead_planner::claims::{KINDS, claims_in, name_of, pod_spec};
use stead_planner::selection::{Objects, controller, is_built_in, reason_to_leave_out};
use stead_planner::target::{self, Target};

use super::claims::{self, Source};
use super::{apart, renaming};
use crate::commands::backup::repository::declared_mode;
use crate::commands::catalog::assembly::Assembly;
use crate::commands::catalog::local;

/// The separation for a restore of the chosen objects. Data has settings too, so it also covers what exists.
pub fn closure(client: Client, assembly: &Assembly, chosen: &Objects) -> Result<Option<Separation>> {
    let entries = assembly.origins.values().copied().chain(assembly.base);
    if !is_read_only(client, entries.filter_map(|entry| entry.repository()))? {
        return Ok(None);
    }
    let target = &assembly.catalog.query.target;
    let claim = assembly.claims.get(&format!("{}/{}", target.namespace, target.name));
    let claim = claim.filter(|_| target.kind == target::CLAIM);
    let separation = closed(claim.map_or(target, |claim| &claim.application));
    apart::require_closable(client, &target.namespace, chosen.keys())?;
    if let Some(danger) = find_danger(client, &assembly.contents, chosen)? {
        bail!(
            "nothing was changed, because the repository is ReadOnly, and {danger}; create that yourself with settings \
             for this cluster and restore again, or run `{}`; if this cluster replaces the original, give the \
             BackupRepository `access: ReadWrite`",
            separation.copy.sandbox_command()
        );
    }
    Ok(Some(separation))
}

/// The separation for a claim that gets its data from this repository.
pub fn closure_of_claim(client: Client, source: &Access, claim: &Key) -> Result<Option<Separation>> {
    if !is_read_only(client, [source])? {
        return Ok(None);
    }
    apart::require_closable(client, &claim.namespace, [claim])?;
    let live = claims_in(&local::read(client, &claim.namespace, &KINDS)?);
    let namespace = Target::namespace(&claim.namespace);
    Ok(Some(closed(live.get(&name_of(claim)).map_or(&namespace, |claim| &claim.application))))
}

/// Only the pods of a StatefulSet are known by their names. Any other application closes its namespace.
fn closed(application: &Target) -> Separation {
    let copy = Party::new(&application.namespace, (application.kind == target::SET).then_some(&application.name));
    Separation { copy, originals: BTreeSet::new(), is_closed: true }
}

fn is_read_only<'a>(client: Client, sources: impl IntoIterator<Item = &'a Access>) -> Result<bool> {
    let mut seen = BTreeSet::new();
    for source in sources {
        if seen.insert(&source.url) && declared_mode(client, source)? == Some(Mode::ReadOnly) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Describes an object that the restore would create, and that a closed network would not keep from the original.
fn find_danger(client: Client, backup: &Contents, chosen: &Objects) -> Result<Option<String>> {
    for (key, object) in chosen.iter().filter(|(key, object)| reason_to_leave_out(key.kind, object).is_none()) {
        let danger = if key.kind == CLAIM {
            danger_of_claim(client, backup, key, object)?
        } else if is_built_in(object) {
            danger_of_pods(object)
        } else {
            pods_of(backup, object).chain([object]).find_map(danger_of_pods)
        };
        if let Some(danger) = danger
            && client.object_like(key, object)?.is_none()
        {
            return Ok(Some(format!("{} {danger}", Target::of(object))));
        }
    }
    Ok(None)
}

/// An operator will make them again as they were.
fn pods_of<'a>(backup: &'a Contents, owner: &'a Value) -> impl Iterator<Item = &'a Value> {
    let pods = backup.objects.iter().filter(|(key, _)| key.kind == POD).map(|(_, pod)| pod);
    pods.filter(|pod| controller(pod).is_some_and(|one| one["uid"] == owner["metadata"]["uid"]))
}

fn danger_of_pods(workload: &Value) -> Option<String> {
    if renaming::uses_host_network(workload) {
        return Some("uses hostNetwork, so nothing could keep it from its original's buckets".into());
    }
    let volume = written_volume(pod_spec(workload), NETWORK_VOLUMES)?;
    Some(format!("would write to its original's files in volume {volume}"))
}

fn danger_of_claim(client: Client, backup: &Contents, key: &Key, claim: &Value) -> Result<Option<String>> {
    let volume = claims::volume_key(claim);
    let takes_old_volume = matches!(claims::source(client, backup, key, claim), Ok(Source::OldVolume));
    if !takes_old_volume || client.object(&volume)?.is_some() {
        return Ok(None);
    }
    let saved = backup.manifest.find(&volume.name).filter(|saved| saved.member.is_some());
    let danger = match saved.and_then(|saved| saved.path.as_ref()) {
        None => Some(format!("would share the volume {} with its original", volume.name)),
        Some(path) if has_entries(path) => Some(format!("would use {}, which may be its original's", path.display())),
        Some(_) => None,
    };
    Ok(danger)
}

fn has_entries(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|entries| entries.flatten().any(|entry| entry.file_name() != "lost+found"))
}
