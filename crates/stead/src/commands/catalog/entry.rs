//! One restore point of the catalogue, and how its objects and its data are read.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use stead_backup_format::archive::{ALL_NAMESPACES, Archive, Contents, manifest_of, parse_manifest};
use stead_backup_format::manifest;
use stead_backup_restic::{Access, Backup, Identity, Kind, Member, RECORD, Run, Task};
use stead_control::facts::cluster;
use stead_control::names::{EVENT, NODE};
use stead_planner::claims::{Claim, key_of};
use stead_planner::point::{Form, Point};
use stead_planner::start::Start;
use stead_planner::target::Target;
use stead_store_disk::exported;
use stead_transfer::saved::Saved;
use stead_transfer_io::repository::{LAYOUT_FILE, set_record_in};

use super::Query;
use super::local::Snapshots;
use crate::commands::backup::repository::during;

pub struct Entry {
    pub point: Point,
    pub holder: Holder,
    /// `None` until its record is read.
    pub saved: Option<Saved>,
}

#[derive(Clone)]
pub enum Holder {
    Repository { access: Box<Access>, backup: Box<Backup> },
    Archive(PathBuf),
    Snapshots(Snapshots),
}

impl Entry {
    pub fn in_repository(access: &Access, backup: Backup) -> Entry {
        let point = Point::of_listing(&backup);
        Entry {
            point,
            holder: Holder::Repository { access: access.clone().into(), backup: backup.into() },
            saved: None,
        }
    }

    pub fn listing(&self) -> Option<&Backup> {
        if let Holder::Repository { backup, .. } = &self.holder { Some(backup) } else { None }
    }

    pub fn repository(&self) -> Option<&Access> {
        if let Holder::Repository { access, .. } = &self.holder { Some(access) } else { None }
    }

    pub fn is_local(&self) -> bool {
        matches!(self.holder, Holder::Snapshots(_))
    }

    /// How the data of a claim in it has started. If it does not tell, any older backup may have more.
    pub fn start_of(&self, claim: &str) -> Start {
        let noted = match &self.holder {
            Holder::Snapshots(all) if self.point.form != Form::Backup => {
                all.of_claims.get(claim).and_then(|one| one.start)
            }
            _ => self
                .saved
                .as_ref()
                .and_then(|saved| saved.objects.get(&key_of(claim)))
                .map(|saved| Claim::alone(saved).start()),
        };
        noted.unwrap_or(Start::EmptyAt(self.point.time))
    }

    pub fn place(&self) -> String {
        match &self.holder {
            Holder::Repository { access, .. } => access.url.clone(),
            Holder::Archive(file) => file.display().to_string(),
            Holder::Snapshots(_) => "the cluster".into(),
        }
    }

    /// The cluster that its objects are of.
    pub fn writer(&self) -> Option<Identity> {
        self.saved.as_ref()?.objects.get(&cluster::key()).map(stead_transfer::repository::identity::of)
    }

    /// Whether it is a backup of all of a namespace or of the cluster, with more in it than a new namespace has.
    pub fn has_objects_of(&self, target: &Target) -> bool {
        let mut keys = self.saved.iter().flat_map(|saved| saved.objects.keys());
        let is_default =
            |key: &stead_api::Key| key.kind == EVENT || ["default", "kube-root-ca.crt"].contains(&&*key.name);
        target.is_wide()
            && self.point.scope.contains(target)
            && keys.any(|key| *key.namespace == *target.namespace && !is_default(key))
    }

    /// A text that is the same for backups with the same volumes, and that needs no record.
    pub fn outline(&self, namespace: &str) -> String {
        match &self.holder {
            Holder::Repository { backup, .. } if backup.claims.is_empty() => {
                format!("{:?}", (&backup.series, backup.volumes, backup.is_incomplete, &backup.has_files))
            }
            Holder::Repository { backup, .. } => {
                let claims = Vec::from_iter(backup.claims.iter().filter(|(claim, _)| claim.starts_with(namespace)));
                format!("{:?}", (claims, backup.is_incomplete))
            }
            Holder::Archive(file) => {
                let volumes = manifest_of(file).unwrap_or_default().volumes.into_iter();
                format!(
                    "{:?}",
                    Vec::from_iter(volumes.filter_map(|volume| Some((volume.member?, volume.claim_created))))
                )
            }
            Holder::Snapshots(_) => self.point.id.clone(),
        }
    }

    pub fn read_record(&mut self, Query { target, scratch, .. }: &Query) -> Result<()> {
        if self.saved.is_some() {
            return Ok(());
        }
        let saved = self.read_into(scratch, if target.is_cluster() { ALL_NAMESPACES } else { &target.namespace });
        if scratch.exists() {
            stead_io::tree::remove(scratch)?;
        }
        self.saved = Some(saved?);
        Ok(())
    }

    /// Finds the claims whose data the repository has lost, so that no plan counts on them.
    pub fn examine(&mut self, target: &Target) -> Result<()> {
        let (Holder::Repository { access, backup }, Some(saved)) = (&self.holder, &self.saved) else { return Ok(()) };
        let mut claims = BTreeMap::new();
        for claim in self.point.held.keys() {
            if target.is_cluster() || *key_of(claim).namespace == *target.namespace {
                claims.extend(
                    saved.volume_of(claim).and_then(|volume| volume.member.clone()).map(|member| (member, claim)),
                );
            }
        }
        if claims.is_empty() {
            return Ok(());
        }
        let task = Task::ExamineMembers { backup: backup.id.clone(), members: claims.keys().cloned().collect() };
        let damaged: BTreeMap<String, String> = during("reading the backup", |watcher| access.run(&task, watcher))?;
        for (member, why) in damaged {
            let claim = claims[&member];
            self.point.damaged_claims.insert(claim.clone(), format!("data of claim {claim} is lost ({why})"));
        }
        Ok(())
    }

    fn read_into(&mut self, scratch: &Path, namespace: &str) -> Result<Saved> {
        let mut contents = Contents::default();
        if let Holder::Archive(file) = &self.holder {
            let mut archive = Archive::open(file, Some(namespace), None)?;
            // An early release has written the objects last.
            if archive.contents.manifest.format == 0 {
                archive.read_volumes(|_| Ok(None))?;
            }
            contents = archive.contents;
            let Contents { objects, manifest, .. } = &mut contents;
            let is_own = |node: &stead_json::Value| node["metadata"]["labels"][stead_kinds::machine::JOINED].is_null();
            let own = objects.iter().filter(|(key, node)| key.kind == NODE && is_own(node)).map(|(key, _)| &*key.name);
            let homes = manifest.volumes.iter().filter_map(|volume| volume.home());
            manifest.own_nodes = homes.chain(own).map(str::to_owned).collect();
            // An archive has the static volumes of its own machine only, and names no node for them.
            for volume in manifest.volumes.iter_mut().filter(|volume| volume.path.is_some()) {
                volume.node = manifest.own_nodes.first().cloned();
            }
        } else {
            self.holder.unpack_record(scratch)?;
            if !self.point.scope.is_cluster() {
                let mut saved = Saved::of_set(&set_record_in(scratch)?, &mut self.point)?;
                saved.manifest.layout =
                    serde_json::from_slice(&fs::read(scratch.join(LAYOUT_FILE)).unwrap_or_default()).ok();
                return Ok(saved);
            }
            contents.manifest = parse_manifest(File::open(scratch.join(manifest::FILE))?)?;
            contents.read_objects(File::open(scratch.join(exported::FILE))?, Some(namespace))?;
        }
        let saved = Saved { objects: contents.objects, manifest: contents.manifest };
        saved.describe(&mut self.point);
        Ok(saved)
    }
}

impl Holder {
    /// Makes the directory `record`. For a backup of the cluster, it has the objects, the keys and the settings.
    pub fn unpack_record(&self, record: &Path) -> Result<()> {
        let Holder::Archive(file) = self else {
            return self.read(vec![Member { name: RECORD.into(), path: record.into() }]);
        };
        fs::create_dir(record)?;
        during("reading the backup", |_| Archive::open(file, None, Some(record))?.read_volumes(|_| Ok(None)))
    }

    /// Makes these directories on this machine.
    pub fn read(&self, members: Vec<Member>) -> Result<()> {
        during("reading the backup", |watcher| match self {
            Holder::Repository { access, backup } => {
                let is_record = members.iter().all(|member| member.name == RECORD);
                match access.run(&Task::Restore { backup: backup.id.clone(), members }, watcher) {
                    Err(error) if Kind::of(&error) == Kind::Damaged && !is_record => Err(error.context(format!(
                        "backup {} is damaged; `stead backups` lists older ones, which --backup names",
                        backup.name
                    ))),
                    outcome => outcome,
                }
            }
            Holder::Archive(file) => {
                let place = |name: &str| Ok(members.iter().find(|one| one.name == name).map(|one| one.path.clone()));
                Archive::open(file, None, None)?.read_volumes(place)?;
                for member in &members {
                    ensure!(member.path.is_dir(), "the archive lacks {}", member.name);
                }
                Ok(())
            }
            Holder::Snapshots(_) => bail!("only its node can read a snapshot"),
        })
    }
}

pub fn is_repository(directory: &Path) -> bool {
    directory.join("keys").is_dir() && directory.join("config").is_file()
}

pub fn require_no_repository(directory: &Path) -> Result<()> {
    ensure!(!is_repository(directory), "name a repository as local:{}", std::path::absolute(directory)?.display());
    Ok(())
}

/// The file itself, or the archives that `stead backup --to` has written into the directory.
pub fn archives_at(place: &Path) -> Result<Vec<Entry>> {
    if !place.is_dir() {
        return Ok(vec![archive(place).with_context(|| format!("read {}", place.display()))?]);
    }
    require_no_repository(place)?;
    let mut entries = Vec::new();
    for file in fs::read_dir(place)? {
        let file = file?.path();
        if time_in_name(&file).is_some() {
            entries.push(archive(&file)?);
        }
    }
    // Passing over it would take an older backup without a word.
    ensure!(!entries.is_empty(), "{} is a directory without any archive; is its disk mounted?", place.display());
    Ok(entries)
}

fn archive(file: &Path) -> Result<Entry> {
    let recorded = manifest_of(file).ok().and_then(|manifest| manifest.time).or(time_in_name(file));
    // Only an archive of an earlier release that the user has named has neither.
    let time = recorded.unwrap_or(file.metadata()?.modified()?.try_into()?);
    let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let point = Point { id: name.clone(), name, time, ..Point::default() };
    Ok(Entry { point, holder: Holder::Archive(file.into()), saved: None })
}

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
}
