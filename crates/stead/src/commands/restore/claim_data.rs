//! Finds the data of one claim in a restore point.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use stead_api::Key;
use stead_backup_format::archive::Archive;
use stead_backup_restic::{Access, Member, Run, Task};
use stead_cli::flags::Restore;
use stead_json::Value;
use stead_planner::claims::{Claim, key_of, name_of};
use stead_planner::start::Start;
use stead_planner::target::Target;
use stead_transfer::saved::Saved;

use crate::commands::backup::repository;
use crate::commands::backup::repository::during;
use crate::commands::catalog::entry::{Entry, Holder};
use crate::commands::catalog::local::Snapshot;
use crate::commands::catalog::{Catalog, Query};
use crate::complain;

pub struct ClaimData {
    /// Its directory in the backup.
    pub member: String,
    /// `None` if the point does not tell.
    pub is_block: Option<bool>,
    /// The capacity of its volume.
    pub size: Value,
    pub time: Option<Timestamp>,
    pub start: Start,
    pub reader: Reader,
}

pub enum Reader {
    Archive(Box<Archive>),
    Repository {
        access: Box<Access>,
        backup: String,
    },
    Snapshot(Snapshot),
    /// The claim did not exist yet.
    Nothing,
}

impl ClaimData {
    /// `record` is a free path for the objects of a backup in a repository.
    pub fn find(asked: &Restore, claim: &Key, record: &Path) -> Result<ClaimData> {
        let name = &name_of(claim);
        if let Some(url) = repository::url_in(&asked.file) {
            let catalog = Catalog::of_repository(Query::of(asked, Target::claim(name), record), url)?;
            let plan = catalog.assemble().plan;
            for remark in catalog.remarks(&plan) {
                complain!("stead: {remark}");
            }
            // Without a source, the newest backup says why.
            let entry = plan.sources.get(name).map(|source| catalog.entry_of(source.point)).or(catalog.entries.first());
            let entry = entry.with_context(|| {
                format!("{url} has no such backup; `stead backup --list {url}` shows what --backup can name")
            })?;
            complain!(
                "restoring {} ({:.0}) of cluster {}",
                entry.point.name,
                entry.point.time,
                catalog.cluster.label()
            );
            entry.saved.iter().for_each(|saved| tell_gap(saved, name));
            return ClaimData::of_entry(entry, name);
        }
        let mut archive = Archive::open(&asked.file, Some(&claim.namespace), None)?;
        let mut contents = archive.contents.clone();
        if contents.manifest.format == 0 {
            ensure!(asked.file.is_file(), "an archive of an early release is read twice, so it has to be a file");
            archive.read_volumes(|_| Ok(None))?;
            contents = archive.contents;
            archive = Archive::open(&asked.file, None, None)?;
        }
        let saved = Saved { objects: contents.objects, manifest: contents.manifest };
        tell_gap(&saved, name);
        ClaimData::of_saved(&saved, name, Reader::Archive(Box::new(archive)))
    }

    pub fn nothing_at(time: Timestamp) -> ClaimData {
        ClaimData {
            member: String::new(),
            is_block: None,
            size: Value::Null,
            time: Some(time),
            start: Start::Settled,
            reader: Reader::Nothing,
        }
    }

    pub fn of_entry(entry: &Entry, claim: &str) -> Result<ClaimData> {
        let reader = match &entry.holder {
            Holder::Repository { access, backup } => {
                Reader::Repository { access: access.clone(), backup: backup.id.clone() }
            }
            Holder::Archive(file) => Reader::Archive(Archive::open(file, None, None)?.into()),
            Holder::Snapshots(all) => Reader::Snapshot(all.of_claims[claim].clone()),
        };
        let data = ClaimData::of_saved(entry.saved.as_ref().context("the backup cannot be read")?, claim, reader)?;
        let is_block = if entry.point.form == stead_planner::point::Form::Backup { data.is_block } else { None };
        Ok(ClaimData { time: Some(entry.point.time), is_block, start: entry.start_of(claim), ..data })
    }

    fn of_saved(saved: &Saved, name: &str, reader: Reader) -> Result<ClaimData> {
        let key = key_of(name);
        let claim = saved.objects.get(&key).with_context(|| format!("the backup has no claim {name}"))?;
        ensure!(saved.manifest.has_volumes, "the backup was made without --volumes");
        let volume = saved
            .volume_of(name)
            .with_context(|| format!("claim {} had no data at the time of the backup", key.name))?;
        let Some(member) = volume.member.clone() else { bail!("{volume}") };
        let size = claim["status"]["capacity"]["storage"].clone();
        Ok(ClaimData {
            member,
            is_block: Some(claim["spec"]["volumeMode"] == "Block"),
            size,
            time: saved.manifest.time,
            start: Claim::alone(claim).start(),
            reader,
        })
    }

    /// Makes the directory `to` on this machine: with these paths, or with all if there are none.
    pub fn read(self, to: &Path, paths: &[PathBuf]) -> Result<()> {
        match self.reader {
            Reader::Archive(mut archive) => {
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
            Reader::Repository { access, backup } => {
                let member = Member { name: self.member, path: to.into() };
                let task = match paths {
                    [] => Task::Restore { backup, members: vec![member] },
                    _ => Task::Extract { backup, member, paths: paths.to_vec() },
                };
                during("reading the backup", |watcher| access.run(&task, watcher))
            }
            Reader::Snapshot(_) => bail!("only its node can read a snapshot"),
            Reader::Nothing => Ok(std::fs::create_dir(to)?),
        }
    }
}

fn tell_gap(saved: &Saved, claim: &str) {
    if let Some(volume) = saved.volume_of(claim).filter(|volume| volume.member.is_some() && volume.is_notable()) {
        complain!("stead: {volume}");
    }
}
