//! Finds the data of one claim in an archive, or in a repository's backup of a cluster or a set.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use stead_api::Key;
use stead_backup_format::archive::{Archive, Contents};
use stead_backup_restic::{Member, RECORD, Run, Task};
use stead_cli::flags::Restore;
use stead_control::facts::list;
use stead_json::Value;
use stead_kinds::stead::set_backup::BackupStatus;

use super::claims::volume_key;
use super::stored::{Stored, choose_cluster};
use crate::commands::backup::repository;
use crate::commands::backup::repository::during;
use crate::complain;

pub struct ClaimData {
    /// Its directory in the backup.
    pub member: String,
    pub is_block: bool,
    /// The capacity of its volume.
    pub size: Value,
    pub holder: Holder,
}

pub enum Holder {
    Archive(Box<Archive>),
    Repository(Box<Stored>),
}

impl ClaimData {
    /// `record` is a free path for the objects of a backup in a repository.
    pub fn find(asked: &Restore, claim: &Key, record: &Path) -> Result<ClaimData> {
        if let Some(url) = repository::url_in(&asked.file) {
            if let Some(stored) = backup_of_set(asked, url, &claim.namespace)? {
                return ClaimData::of_set(stored, claim, record);
            }
            let mut stored = Stored::open(asked, url, record)?;
            let contents = std::mem::take(&mut stored.contents);
            return ClaimData::of_cluster(&contents, claim, Holder::Repository(Box::new(stored)));
        }
        let mut archive = Archive::open(&asked.file, Some(&claim.namespace), None)?;
        let mut contents = archive.contents.clone();
        if contents.manifest.format == 0 {
            ensure!(asked.file.is_file(), "an archive of an early release is read twice, so it has to be a file");
            archive.read_volumes(|_| Ok(None))?;
            contents = archive.contents;
            archive = Archive::open(&asked.file, None, None)?;
        }
        ClaimData::of_cluster(&contents, claim, Holder::Archive(Box::new(archive)))
    }

    fn of_cluster(backup: &Contents, key: &Key, holder: Holder) -> Result<ClaimData> {
        let claim = backup.objects.get(key).with_context(|| lacks(key))?;
        ensure!(backup.manifest.has_volumes, "the backup was made without --volumes");
        // A claim that is not bound may name the volume of another.
        let volume = backup.manifest.find(&volume_key(claim).name).filter(|_| claim["status"]["phase"] == "Bound");
        let volume = volume.with_context(|| format!("claim {} had no data at the time of the backup", key.name))?;
        let Some(member) = volume.member.clone() else { bail!("{volume}") };
        if volume.is_notable() {
            complain!("stead: {volume}");
        }
        let size = claim["status"]["capacity"]["storage"].clone();
        Ok(ClaimData { member, is_block: claim["spec"]["volumeMode"] == "Block", size, holder })
    }

    fn of_set(stored: Stored, key: &Key, record: &Path) -> Result<ClaimData> {
        stored.read(vec![Member { name: RECORD.into(), path: record.into(), stamps: None }])?;
        let backup: Value = serde_json::from_slice(&std::fs::read(record.join("setbackup.json"))?)?;
        let status = BackupStatus::of_value(&backup);
        if let Some(gap) = status.left_out.iter().find(|one| one.claim == *key.name) {
            complain!("stead: claim {}: {}", key.name, gap.reason);
        }
        let volume = status.volume_of(&key.name).with_context(|| lacks(key))?;
        let templates = list(&status.set_spec()["volumeClaimTemplates"]);
        let template = templates.iter().find(|one| one["metadata"]["name"].as_str() == volume.template.as_deref());
        let spec = template.map(|template| &template["spec"]).or(volume.spec.as_ref());
        Ok(ClaimData {
            member: format!("claims/{}", key.name),
            is_block: spec.is_some_and(|spec| spec["volumeMode"] == "Block"),
            size: volume.size.as_str().into(),
            holder: Holder::Repository(Box::new(stored)),
        })
    }

    /// Makes the directory `to` on this machine: with these paths, or with all if there are none.
    pub fn read(self, to: &Path, paths: &[PathBuf]) -> Result<()> {
        match self.holder {
            Holder::Archive(mut archive) => {
                archive.only = paths.to_vec();
                let place = |member: &str| Ok((member == self.member).then(|| to.to_owned()));
                during("reading the backup", |_| archive.read_volumes(place))?;
                ensure!(to.is_dir(), "the archive lacks {}", self.member);
                for path in paths {
                    ensure!(
                        to.join(path).symlink_metadata().is_ok(),
                        "the backup has no {} in this volume",
                        path.display()
                    );
                }
                Ok(())
            }
            Holder::Repository(stored) => {
                let member = Member { name: self.member, path: to.into(), stamps: None };
                if paths.is_empty() {
                    return stored.read(vec![member]);
                }
                let task = Task::Extract { backup: stored.id.clone(), member, paths: paths.to_vec() };
                during("reading the backup", |watcher| stored.access.run(&task, watcher))
            }
        }
    }
}

fn lacks(claim: &Key) -> String {
    format!("the backup has no claim {}/{}", claim.namespace, claim.name)
}

/// The backup that `--backup` names, if that is one of a set.
fn backup_of_set(asked: &Restore, url: &str, namespace: &str) -> Result<Option<Stored>> {
    let Some(name) = &asked.backup else { return Ok(None) };
    let (access, mut backups) = repository::open(&asked.cluster.data_dir, url, asked.credentials.as_deref(), false)?;
    backups.retain(|backup| backup.set.is_empty() || backup.namespace == namespace);
    backups.retain(|backup| [&backup.name, &backup.id].contains(&name));
    if backups.iter().any(|backup| !backup.set.is_empty()) {
        choose_cluster(asked, url, &mut backups)?;
    }
    let Some(backup) = backups.iter().find(|backup| !backup.set.is_empty()) else { return Ok(None) };
    ensure!(
        backups.len() == 1,
        "{} backups have the name {name}; `stead backup --list {url}` shows their ids",
        backups.len()
    );
    complain!("restoring {} ({:.0}) of cluster {}", backup.name, backup.time, backup.cluster.label());
    Ok(Some(Stored { access, id: backup.id.clone(), contents: Contents::default() }))
}
