//! Finds the backups of a cluster: where the user says, in its BackupRepositories, and where `stead backup --to` wrote.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use stead_backup_format::archive::{Archive, Contents, manifest_of};
use stead_backup_format::inventory::snapshot_of;
use stead_backup_format::manifest::Manifest;
use stead_backup_restic::{Access, Backup, Identity, Member, RECORD, Run, keep_one_cluster};
use stead_cli::flags::Recover;
use stead_control::names::{NODE, VOLUME};
use stead_host::workspace::Workspace;
use stead_json::Value;
use stead_kinds::stead::set_backup::BackupStatus;
use stead_recovery::findings::{Saved, Volume};

use super::objects::Objects;
use crate::commands::backup::repository;
use crate::commands::backup::repository::during;
use crate::commands::restore::stored::Stored;

/// The backups of one set, or of the cluster, that are read in search of a volume.
const SEARCHED_MAX: usize = 30;

#[derive(Default)]
pub struct Catalog {
    /// The newest is first.
    entries: Vec<Entry>,
    /// Why a place or a backup could not be read.
    pub troubles: Vec<String>,
    /// The directory of each volume in the backup that was chosen for it.
    pub(super) members: BTreeMap<String, String>,
}

struct Entry {
    saved: Saved,
    /// `None` for an archive.
    in_repository: Option<InRepository>,
}

struct InRepository {
    access: Access,
    backup: Backup,
}

impl Catalog {
    pub fn open(asked: &Recover, objects: &Objects) -> Result<Catalog> {
        let mut catalog = Catalog::default();
        if let Some(place) = &asked.from {
            catalog.add_place(asked, place, objects)?;
        } else {
            for access in &objects.repositories {
                if asked.credentials.is_some() {
                    let added = catalog.add_place(asked, &access.url, objects);
                    catalog.note(&access.url, added);
                    continue;
                }
                let opened = during("opening the repository", |watcher| access.clone().open(false, watcher));
                let added = opened.and_then(|(access, backups)| catalog.add_backups(asked, access, backups, objects));
                catalog.note(&access.url, added);
            }
            for place in stead_backup_format::schedules::of_archives(&asked.cluster.data_dir) {
                if place.last_success.is_some() && objects.repositories.iter().all(|access| access.url != place.name) {
                    let added = catalog.add_place(asked, &place.name, objects);
                    catalog.note(&place.name, added);
                }
            }
        }
        if let Some(name) = &asked.backup {
            let is_named = |one: &InRepository| one.backup.name == *name || one.backup.id == *name;
            catalog.entries.retain(|entry| entry.in_repository.as_ref().is_some_and(is_named));
            ensure!(!catalog.entries.is_empty(), "no backup {name} was found; see `stead backup --list URL`");
        }
        catalog.entries.sort_by_key(|entry| Reverse(entry.saved.time));
        Ok(catalog)
    }

    fn note(&mut self, place: &str, outcome: Result<()>) {
        if let Err(error) = outcome {
            self.troubles.push(format!("{place} cannot be read: {error:#}"));
        }
    }

    fn add_place(&mut self, asked: &Recover, place: &str, objects: &Objects) -> Result<()> {
        if Access::is_url(place) {
            let (access, backups) =
                repository::open(&asked.cluster.data_dir, place, asked.credentials.as_deref(), false)?;
            return self.add_backups(asked, access, backups, objects);
        }
        for file in archives_at(Path::new(place))? {
            let modified = file.metadata().with_context(|| format!("read {}", file.display()))?.modified()?;
            let time = time_in_name(&file).unwrap_or(modified.try_into()?);
            let saved = Saved { place: file.display().to_string(), time, ..Saved::default() };
            self.entries.push(Entry { saved, in_repository: None });
        }
        Ok(())
    }

    fn add_backups(
        &mut self,
        asked: &Recover,
        access: Access,
        mut backups: Vec<Backup>,
        objects: &Objects,
    ) -> Result<()> {
        backups.retain(|backup| backup.damage.is_none());
        if asked.backup.is_none() || asked.of_cluster.is_some() {
            let known = objects.identity.clone().filter(|_| asked.of_cluster.is_none());
            let Some(cluster) = known.map_or_else(|| choose_cluster(asked, &backups), |own| Ok(Some(own)))? else {
                return Ok(());
            };
            let has_any = !backups.is_empty();
            backups = of_lineage(&backups, &cluster);
            if has_any && backups.is_empty() {
                let way = "bringing one back takes a data directory without a cluster";
                self.troubles.push(format!("{} has only backups of other clusters; {way}", access.url));
            }
        }
        for backup in backups {
            let saved = Saved {
                place: access.url.clone(),
                id: Some(backup.id.clone()),
                time: backup.time,
                is_incomplete: backup.is_incomplete,
            };
            self.entries.push(Entry { saved, in_repository: Some(InRepository { access: access.clone(), backup }) });
        }
        Ok(())
    }

    /// The newest backup of the cluster. The volumes that it lacks come from earlier ones afterwards.
    pub fn of_cluster(&self) -> Option<Saved> {
        self.entries.iter().find(|entry| entry.of_set().is_none()).map(|entry| entry.saved.clone())
    }

    fn in_repository(&self, saved: &Saved) -> Option<&InRepository> {
        self.entries.iter().find(|entry| entry.saved == *saved)?.in_repository.as_ref()
    }

    pub(super) fn access_to(&self, saved: &Saved) -> Option<&Access> {
        Some(&self.in_repository(saved)?.access)
    }

    /// Makes the directory `record`, with the keys and the settings of a backup of the cluster.
    pub fn read_record(&self, saved: &Saved, record: &Path) -> Result<Objects> {
        // With the empty namespace they read all objects that are cluster-wide.
        let contents = match self.in_repository(saved) {
            Some(one) => Stored::read_record(one.access.clone(), &one.backup, Some(""), record)?.contents,
            None => {
                fs::create_dir(record)?;
                let mut archive = Archive::open(Path::new(&saved.place), Some(""), Some(record))?;
                during("reading the backup", |_| archive.read_volumes(|_| Ok(None)))?;
                archive.contents
            }
        };
        let wanted = contents.objects.into_iter().filter(|(key, _)| [NODE, VOLUME].contains(&key.kind));
        let values: Vec<(String, Value)> = wanted.map(|(key, value)| (key.kind.to_owned(), value)).collect();
        Ok(Objects::of_snapshot(snapshot_of(&values)?))
    }

    /// Gives each volume the newest backup that has it.
    pub fn search(&mut self, data_dir: &Path, objects: &Objects, mut wanted: Vec<&mut Volume>) {
        let mut searched = BTreeMap::<_, usize>::new();
        for entry in &self.entries {
            let count = searched.entry(entry.of_set().map(|backup| (&backup.namespace, &backup.set))).or_default();
            if *count >= SEARCHED_MAX || !wanted.iter().any(|volume| entry.may_have(volume, objects)) {
                continue;
            }
            *count += 1;
            let members = entry.members(data_dir).unwrap_or_else(|error| {
                self.troubles.push(format!("{} cannot be read: {error:#}", entry.saved));
                BTreeMap::new()
            });
            for volume in wanted.iter_mut().filter(|volume| entry.may_have(volume, objects)) {
                if let Some(member) = members.get(&volume.name).or(members.get(&volume.claim)) {
                    self.members.insert(volume.name.clone(), member.clone());
                    volume.backup = Some(entry.saved.clone());
                }
            }
            wanted.retain(|volume| volume.backup.is_none());
        }
    }
}

impl Entry {
    fn of_set(&self) -> Option<&Backup> {
        self.in_repository.as_ref().map(|one| &one.backup).filter(|backup| !backup.set.is_empty())
    }

    /// A backup from before the volume can only have an earlier claim of the same name.
    fn may_have(&self, volume: &Volume, objects: &Objects) -> bool {
        let created = objects.snapshot.find(VOLUME, "", &volume.name).and_then(|one| one.meta.creation_timestamp);
        let is_in_namespace = |backup: &Backup| volume.claim.starts_with(&format!("{}/", backup.namespace));
        created <= Some(self.saved.time) && self.of_set().is_none_or(is_in_namespace)
    }

    /// Its directories: by `NAMESPACE/CLAIM` in the backup of a set, and otherwise by the name of the volume.
    fn members(&self, data_dir: &Path) -> Result<BTreeMap<String, String>> {
        let by_volume = |manifest: Manifest| {
            manifest.volumes.into_iter().filter_map(|volume| Some((volume.name, volume.member?))).collect()
        };
        let Some(InRepository { access, backup }) = &self.in_repository else {
            return manifest_of(Path::new(&self.saved.place)).map(by_volume);
        };
        let workspace = Workspace::create(data_dir)?;
        let record = workspace.directory().join(RECORD);
        if backup.set.is_empty() {
            return Ok(by_volume(Stored::read_record(access.clone(), backup, None, &record)?.contents.manifest));
        }
        let stored = Stored { access: access.clone(), id: backup.id.clone(), contents: Contents::default() };
        stored.read(vec![Member { name: RECORD.into(), path: record.clone(), stamps: None }])?;
        let object: Value = serde_json::from_slice(&fs::read(record.join("setbackup.json"))?)?;
        let status = BackupStatus::of_value(&object);
        let claims = status.volumes.iter().map(|volume| volume.claim.as_str());
        Ok(claims.map(|claim| (format!("{}/{claim}", backup.namespace), format!("claims/{claim}"))).collect())
    }
}

fn choose_cluster(asked: &Recover, backups: &[Backup]) -> Result<Option<Identity>> {
    let mut backups = backups.to_vec();
    backups.retain(|backup| asked.of_cluster.iter().all(|name| backup.cluster.is_called(name)));
    if backups.iter().any(|backup| !backup.cluster.id.is_empty()) {
        backups.retain(|backup| !backup.cluster.id.is_empty());
    }
    keep_one_cluster(&mut backups, None)
        .map_err(|error| anyhow!("the repository: {error}; choose one with --cluster"))?;
    let is_ambiguous = |backup: &Backup| backup.cluster.id.is_empty() && backup.set.is_empty();
    let series: BTreeSet<&String> =
        backups.iter().filter(|backup| is_ambiguous(backup)).map(|one| &one.series).collect();
    ensure!(series.len() <= 1, "backups of an earlier release name no cluster; choose one with --backup");
    Ok(backups.pop().map(|backup| backup.cluster))
}

/// The backups of a cluster, and those that each of its ancestors has written before its successor began.
fn of_lineage(backups: &[Backup], cluster: &Identity) -> Vec<Backup> {
    let mut kept: Vec<Backup> = Vec::new();
    for id in std::iter::once(&cluster.id).chain(&cluster.ancestors).chain([&String::new()]) {
        let end = kept.iter().map(|backup| backup.time).min();
        // Earlier releases name no cluster. The name of a volume is unique, but that of a set is not.
        let is_own = |backup: &&Backup| backup.cluster.id == *id && (!id.is_empty() || backup.set.is_empty());
        kept.extend(backups.iter().filter(is_own).filter(|backup| end.is_none_or(|end| backup.time < end)).cloned());
    }
    kept
}

/// The file itself, or the archives that `stead backup --to` has written into the directory.
fn archives_at(place: &Path) -> Result<Vec<PathBuf>> {
    if !place.is_dir() {
        return Ok(vec![place.to_owned()]);
    }
    ensure!(!place.join("keys").is_dir(), "name a repository as local:{}", std::path::absolute(place)?.display());
    let mut files = Vec::new();
    for entry in fs::read_dir(place)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(|name| name.starts_with("stead-") && name.ends_with("Z.tar.gz")) {
            files.push(entry.path());
        }
    }
    Ok(files)
}

/// A copy of a scheduled archive has a new time of modification, but keeps its name.
fn time_in_name(archive: &Path) -> Option<jiff::Timestamp> {
    archive.file_name()?.to_str()?.strip_prefix("stead-")?.strip_suffix(".tar.gz")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scheduled_archive_is_dated_by_its_name() {
        let time = time_in_name(Path::new("/copies/stead-20260304T050607Z.tar.gz"));
        assert_eq!(time.unwrap().to_string(), "2026-03-04T05:06:07Z");
        assert_eq!(time_in_name(Path::new("stead-before.tar.gz")), None);
    }

    #[test]
    fn a_restored_cluster_also_has_the_earlier_backups_of_its_original() {
        let backups = [("original", 1), ("stranger", 2), ("own", 3), ("original", 4)].map(|(id, second)| Backup {
            cluster: Identity { id: id.into(), ..Identity::default() },
            time: jiff::Timestamp::from_second(second).unwrap(),
            ..Backup::default()
        });
        let own = Identity { id: "own".into(), ancestors: vec!["original".into()], ..Identity::default() };
        assert_eq!(of_lineage(&backups, &own), [backups[2].clone(), backups[0].clone()]);
    }
}
