//! A backup of a cluster in a repository, opened for a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use stead_backup_format::archive::{Contents, parse_manifest};
use stead_backup_format::manifest;
use stead_backup_restic::{Access, Backup, Identity, Kind, Member, RECORD, Run, Task, keep_one_cluster};
use stead_cli::flags::Restore;
use stead_control::facts::cluster;
use stead_store_disk::exported;

use crate::commands::backup::repository::during;
use crate::commands::backup::{identity, repository};
use crate::complain;

pub struct Stored {
    pub access: Access,
    pub id: String,
    pub contents: Contents,
}

impl Stored {
    /// Makes the directory `record`, with the objects, keys and settings.
    pub fn open(asked: &Restore, url: &str, record: &Path) -> Result<Stored> {
        let (access, mut backups) =
            repository::open(&asked.cluster.data_dir, url, asked.credentials.as_deref(), false)?;
        let names: BTreeMap<String, String> =
            backups.iter().map(|backup| (backup.cluster.id.clone(), backup.cluster.name.clone())).collect();
        backups.retain(|backup| backup.set.is_empty());
        backups.retain(|backup| asked.backup.iter().all(|name| [&backup.name, &backup.id].contains(&name)));
        attribute(&access, &mut backups, record)?;
        for cluster in backups.iter_mut().map(|backup| &mut backup.cluster).filter(|cluster| cluster.name.is_empty()) {
            cluster.name = names.get(&cluster.id).cloned().unwrap_or_default();
        }
        choose_cluster(asked, url, &mut backups)?;
        let mut backup = backups.iter().rfind(|backup| asked.backup.is_some() || backup.is_whole());
        if let Some(namespace) = asked.namespace.as_deref().filter(|_| asked.backup.is_none()) {
            backup = newer_with(namespace, &access, &backups, record)?.or(backup);
        }
        let backup = backup.with_context(|| {
            format!(
                "{url} has no such backup of a whole cluster; `stead backup --list {url}` shows what --backup can name"
            )
        })?;
        complain!("restoring {} ({:.0}) of cluster {}", backup.name, backup.time, backup.cluster.label());
        if let Some(newer) = backups.last().filter(|newest| newest.id != backup.id) {
            let flaw = newer.damage.as_deref().unwrap_or("lacks volumes");
            complain!("stead: {} is newer, but {flaw}; --backup chooses it", newer.name);
        }
        Stored::read_record(access, backup, asked.namespace.as_deref(), record)
    }

    pub fn read_record(access: Access, backup: &Backup, namespace: Option<&str>, record: &Path) -> Result<Stored> {
        let mut stored = Stored { access, id: backup.id.clone(), contents: Contents::default() };
        stored.read(vec![Member { name: RECORD.into(), path: record.into(), stamps: None }])?;
        stored.contents.time = Some(backup.time.into());
        stored.contents.manifest = parse_manifest(File::open(record.join(manifest::FILE))?)?;
        stored.contents.read_objects(File::open(record.join(exported::FILE))?, namespace)?;
        Ok(stored)
    }

    pub fn read(&self, members: Vec<Member>) -> Result<()> {
        during("reading the backup", |watcher| {
            self.access.run(&Task::Restore { backup: self.id.clone(), members }, watcher)
        })
    }
}

/// The newest backup, if it is incomplete only because of the volumes of other namespaces.
fn newer_with<'a>(
    namespace: &str,
    access: &Access,
    backups: &'a [Backup],
    scratch: &Path,
) -> Result<Option<&'a Backup>> {
    let Some(newest) = backups.last().filter(|backup| backup.is_incomplete && backup.damage.is_none()) else {
        return Ok(None);
    };
    let stored = Stored::read_record(access.clone(), newest, Some(namespace), scratch);
    if scratch.exists() {
        stead_io::tree::remove(scratch)?;
    }
    // The older, whole backup does not depend on this one.
    let Ok(Stored { contents, .. }) = stored else { return Ok(None) };
    let is_lacking = |volume: &manifest::Volume| {
        volume.of.contains(&format!(" {namespace}/")) && volume.gap().is_some_and(|gap| gap != manifest::Gap::ByDesign)
    };
    let has_namespace = contents.objects.keys().any(|key| *key.namespace == *namespace);
    Ok((has_namespace && !contents.manifest.volumes.iter().any(is_lacking)).then_some(newest))
}

/// Keeps the backups of one cluster, or fails if the user has to choose.
pub fn choose_cluster(asked: &Restore, url: &str, backups: &mut Vec<Backup>) -> Result<()> {
    if let Some(name) = asked.of_cluster.as_ref().filter(|_| !backups.is_empty()) {
        let known: BTreeSet<String> = backups.iter().map(|backup| backup.cluster.label()).collect();
        backups.retain(|backup| backup.cluster.is_called(name));
        ensure!(
            !backups.is_empty(),
            "{url} has no such backup of cluster {name}, only of {}",
            Vec::from_iter(known).join(", ")
        );
    }
    let running = asked.namespace.as_ref().and_then(|_| identity::of_running(&asked.cluster.data_dir).ok());
    keep_one_cluster(backups, running.as_ref()).map_err(|error| anyhow!("{url}: {error}; choose one with --cluster"))
}

/// Backups of earlier releases name no cluster, but the objects of the newest one of each series do.
fn attribute(access: &Access, backups: &mut [Backup], scratch: &Path) -> Result<()> {
    let mut by_series = BTreeMap::<String, Identity>::new();
    for backup in backups.iter_mut().rev().filter(|backup| backup.cluster.id.is_empty()) {
        if !by_series.contains_key(&backup.series) {
            let stored = Stored::read_record(access.clone(), backup, None, scratch);
            if scratch.exists() {
                stead_io::tree::remove(scratch)?;
            }
            let identity = match stored {
                Ok(stored) => {
                    stored.contents.objects.get(&cluster::key()).map(stead_transfer::repository::identity::of)
                }
                Err(error) if Kind::of(&error) == Kind::Damaged => continue,
                Err(error) => return Err(error),
            };
            by_series.insert(backup.series.clone(), identity.unwrap_or_default());
        }
        backup.cluster = by_series[&backup.series].clone();
    }
    Ok(())
}
