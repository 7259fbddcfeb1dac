//! Restores from a repository that this cluster may only read. The original runs in another cluster.
//!
//! Guarantee: whatever gets data or objects from there is closed before it can run, and Stead creates nothing that
//! would write to the original's network volumes or to its repository.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use stead_api::Key;
use stead_backup_format::archive::Contents;
use stead_backup_restic::{Access, Mode};
use stead_client::Client;
use stead_control::names::{CLAIM, DIRECTORY_PROVISIONER, POD, SET_BACKUP, STORAGE_CLASS};
use stead_json::Value;
use stead_kinds::networkpolicy::separation::{Party, Separation};
use stead_kinds::pod::confinement::{NETWORK_VOLUMES, written_volume};
use stead_planner::claims::{KINDS, claims_in, name_of, pod_spec};
use stead_planner::definitions;
use stead_planner::selection::{Objects, controller, is_built_in, is_schedule, reason_to_leave_out};
use stead_planner::target::{self, Target};

use super::claims::{self, Source};
use super::{apart, renaming};
use crate::commands::backup::repository::declared_modes;
use crate::commands::catalog::assembly::Assembly;
use crate::commands::catalog::local;

/// The separation for a restore of the chosen objects. Data has settings too, so it also covers what exists.
pub fn closure(client: Client, assembly: &Assembly, chosen: &Objects) -> Result<Option<Separation>> {
    if !is_source_of(client, assembly)? {
        return Ok(None);
    }
    let target = &assembly.catalog.query.target;
    let claim = assembly.claims.get(&format!("{}/{}", target.namespace, target.name));
    let claim = claim.filter(|_| target.kind == target::CLAIM);
    let separation = closed(claim.map_or(target, |claim| &claim.application));
    apart::require_closable(client, &target.namespace, chosen.keys())?;
    let mut dangers = dangers_of_objects(client, &assembly.contents, chosen)?;
    dangers.extend(dangers_of_classes(client, &assembly.contents, chosen)?);
    refuse(&dangers, &separation.copy)?;
    Ok(Some(separation))
}

/// A copy under another name is closed anyway, and lacks shared volumes, but would get the original's classes.
pub fn check_renamed(client: Client, assembly: &Assembly, chosen: &Objects) -> Result<()> {
    if !is_source_of(client, assembly)? {
        return Ok(());
    }
    let original = Party::new(&assembly.catalog.query.target.namespace, None);
    refuse(&dangers_of_classes(client, &assembly.contents, chosen)?, &original)
}

/// Takes the schedules of backups out of the objects, and says so. They would write to the original's repository.
pub fn leave_out_schedules(chosen: &mut Objects) -> Vec<String> {
    let schedules = chosen.extract_if(.., |key, object| key.kind == SET_BACKUP && is_schedule(object));
    schedules
        .map(|(key, _)| format!("the original's schedule {} is left out; `stead protect` makes one", key.name))
        .collect()
}

fn refuse(dangers: &[String], application: &Party) -> Result<()> {
    ensure!(
        dangers.is_empty(),
        "nothing was changed, because the repository is ReadOnly, and\n  {}\nCreate these yourself, with settings for \
         this cluster, and restore again; or run `{}`. If this cluster replaces the original, give the \
         BackupRepository `access: ReadWrite`.",
        dangers.join("\n  "),
        application.sandbox_command()
    );
    Ok(())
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

fn is_source_of(client: Client, assembly: &Assembly) -> Result<bool> {
    let entries = assembly.origins.values().copied().chain(assembly.base);
    is_read_only(client, entries.filter_map(|entry| entry.repository()))
}

fn is_read_only<'a>(client: Client, sources: impl IntoIterator<Item = &'a Access>) -> Result<bool> {
    let mut seen = BTreeSet::new();
    for source in sources {
        if seen.insert(&source.url) && declared_modes(client, source)?.contains(&Mode::ReadOnly) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The parameters of another provisioner's class may name the original's server, and even its directories.
fn dangers_of_classes(client: Client, backup: &Contents, chosen: &Objects) -> Result<Vec<String>> {
    let mut dangers = Vec::new();
    for (key, class) in definitions::needed(&backup.objects, chosen) {
        let has_parameters = class["parameters"].as_object().is_some_and(|all| !all.is_empty());
        let is_foreign = key.kind == STORAGE_CLASS && class["provisioner"] != DIRECTORY_PROVISIONER;
        if is_foreign && has_parameters && client.object_like(&key, &class)?.is_none() {
            dangers.push(format!("storageclass/{} would put new volumes among the original's", key.name));
        }
    }
    Ok(dangers)
}

/// Describes the objects that the restore would create, and that a closed network would not keep from the original.
fn dangers_of_objects(client: Client, backup: &Contents, chosen: &Objects) -> Result<Vec<String>> {
    let mut dangers = Vec::new();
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
            dangers.push(format!("{} {danger}", Target::of(object)));
        }
    }
    Ok(dangers)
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
