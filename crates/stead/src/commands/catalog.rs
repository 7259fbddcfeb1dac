//! Finds all restore points of a target: in repositories, in archives and on the cluster's own disks. It only reads;
//! `stead_planner` chooses among them, and `catalog/assembly.rs` puts its choice together.

pub mod assembly;
pub mod entry;
pub mod local;
pub mod notes;
mod passed_by;
mod retained;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, ensure};
use jiff::Timestamp;
use stead_backup_format::restore_notes::{self, Stored};
use stead_backup_restic::{Access, Backup, Identity, Kind, Run, Task, keep_one_cluster};
use stead_cli::flags::Restore;
use stead_planner::claims::{Claims, part_of};
use stead_planner::clusters::newer_of_successor;
use stead_planner::history::{Histories, Notes};
use stead_planner::machines::Machines;
use stead_planner::point::{Form, Point};
use stead_planner::target::Target;
use stead_planner::traces::{ArchivedClaims, Traces};

use self::entry::{Entry, Holder};
use super::backup::repository::{self, during};

/// The records of one application, or of the cluster, that are read for one plan.
const RECORDS_MAX: usize = 100;
pub const RISK_OF_UNREADABLE: &str = "a place that cannot be read may have a newer backup";
pub const RISK_TO_OTHER_REPLICAS: &str = "a replica that is restored alone can damage the others";

#[derive(Clone, Default)]
pub struct Query {
    pub target: Target,
    pub data_dir: PathBuf,
    pub credentials: Option<PathBuf>,
    /// The name or the id of the only point that counts.
    pub backup: Option<String>,
    pub before: Option<Timestamp>,
    /// The name or the id of the cluster whose backups count.
    pub cluster: Option<String>,
    /// The cluster on this machine. Its backups go before those of others.
    pub own: Option<Identity>,
    /// Whether the claims go to another cluster, which gets the files of snapshots and not their names.
    pub reads_snapshots: bool,
    /// A free path, where records are unpacked.
    pub scratch: PathBuf,
}

impl Query {
    pub fn of(asked: &Restore, target: Target, scratch: &Path) -> Query {
        let data_dir = asked.cluster.data_dir.clone();
        Query {
            own: if target.is_cluster() { None } else { super::backup::identity::of_running(&data_dir).ok() },
            target,
            data_dir,
            credentials: asked.credentials.clone(),
            backup: asked.backup.clone(),
            before: None,
            reads_snapshots: false,
            cluster: asked.of_cluster.clone(),
            scratch: scratch.into(),
        }
    }
}

#[derive(Default)]
pub struct Catalog {
    pub query: Query,
    /// The newest is first.
    pub entries: Vec<Entry>,
    /// Why a place could not be read.
    pub troubles: Vec<String>,
    /// Those places.
    pub unreadable: Vec<String>,
    /// The directories of archives that were read, each with the time of its newest one.
    pub directories: BTreeMap<PathBuf, Timestamp>,
    /// If only these places may supply the backup of the whole cluster.
    pub base_places: Option<BTreeSet<String>>,
    /// Whose backups these are.
    pub cluster: Identity,
    /// The newest backup of a cluster that has replaced the one that the user has named.
    successor: Option<Backup>,
    /// The claims that the running cluster has in the target's namespace.
    pub live: Claims,
    retained: retained::ByClaim,
    traces: Traces,
    /// What the data directory has noted of archives.
    archived: ArchivedClaims,
    /// The backups in the same repositories that do not count.
    of_other_clusters: Vec<Backup>,
    /// The restores that the places have noted.
    notes: Notes,
    /// A file of such notes that is damaged.
    damaged_notes: Option<PathBuf>,
    machines: Vec<Machines>,
}

impl Catalog {
    pub fn new(query: Query) -> Catalog {
        Catalog { query, ..Catalog::default() }
    }

    /// The catalogue of one repository, ready for a plan.
    pub fn of_repository(query: Query, url: &str) -> Result<Catalog> {
        let mut catalog = Catalog::new(query);
        catalog.add_place(url)?;
        catalog.choose_cluster().map_err(|why| anyhow!("{url}: {why}"))?;
        catalog.read_records()?;
        Ok(catalog)
    }

    /// Adds a repository, an archive or a directory of archives.
    pub fn add_place(&mut self, place: &str) -> Result<()> {
        if Access::is_url(place) {
            let Query { data_dir, credentials, .. } = &self.query;
            let (access, backups) = repository::open(data_dir, place, credentials.as_deref(), false)?;
            return self.add_repository(&access, backups);
        }
        let path = Path::new(place);
        ensure!(
            place.contains(['/', '.']) || path.exists(),
            "there is no repository or file {place}; `kubectl get backuprepositories` lists the names, and without a \
             cluster it takes a URL such as local:/DIRECTORY or s3://BUCKET/PATH"
        );
        let archives = entry::archives_at(path)?;
        let newest = archives.iter().map(|archive| archive.point.time).max().unwrap_or_default();
        self.add(archives);
        if path.is_dir() {
            self.directories.insert(std::path::absolute(path)?, newest);
            self.add_notes_in(path)?;
        }
        Ok(())
    }

    fn add_notes_in(&mut self, directory: &Path) -> Result<()> {
        match restore_notes::read(directory)? {
            Stored::Notes(notes) => self.notes.extend(notes),
            Stored::Damaged(file) => self.damaged_notes = Some(file),
        }
        Ok(())
    }

    pub fn add_repository(&mut self, access: &Access, backups: Vec<Backup>) -> Result<()> {
        self.notes.extend(notes::in_repository(access)?);
        if self.query.target.is_cluster() {
            let machines: Vec<Machines> =
                during("opening the repository", |watcher| access.run(&Task::ReadMachines, watcher))?;
            self.machines.extend(machines);
        }
        self.add(backups.into_iter().map(|backup| Entry::in_repository(access, backup)));
        Ok(())
    }

    /// Whoever names a time wants the data that the claim had then, whatever was restored later.
    pub fn histories(&self) -> Histories {
        let writer = || self.entries.iter().find_map(Entry::writer).filter(|_| self.cluster.id.is_empty());
        let heir = self.query.own.clone().filter(|own| own.ancestors.contains(&self.cluster.id));
        let cluster = heir.or_else(writer).unwrap_or_else(|| self.cluster.clone());
        let mut notes = self.notes.clone();
        if self.query.own.as_ref().is_some_and(|own| own.id == cluster.id) {
            notes.extend(self.live.iter().flat_map(|(name, claim)| claim.history.clone().notes(&cluster.id, name)));
        }
        notes.retain(|note| self.query.before.is_none_or(|end| note.restore.at < end));
        Histories::of(&notes, &cluster)
    }

    /// The machines that one of these clusters has noted last, if that was after the time.
    pub fn machines_after(&self, time: Timestamp, clusters: &[&Identity]) -> Option<&Machines> {
        let mut notes = Vec::new();
        for Identity { id, ancestors, has_taken_over, .. } in clusters {
            // A successor writes under the id of its predecessor until it has a backup.
            let ids = ancestors.iter().filter(|_| *has_taken_over).chain([id]);
            notes.extend(ids.filter_map(|id| Machines::newest(&self.machines, id)));
        }
        notes.into_iter().max_by_key(|note| note.time).filter(|note| time < note.time)
    }

    /// Adds these BackupRepositories, and the places to which `stead backup --to` has written from this machine.
    pub fn add_known_places(&mut self, repositories: &[Access]) {
        for access in repositories {
            // The file may have newer keys than the Secret, or those of another repository.
            if self.query.credentials.is_some() && self.add_place(&access.url).is_ok() {
                continue;
            }
            let opened = during("opening the repository", |watcher| access.open(false, watcher));
            if let Err(error) = opened.and_then(|(access, backups)| self.add_repository(&access, backups)) {
                self.note_unreadable(&access.url, &error);
            }
        }
        for place in other_places(&self.query.data_dir, repositories) {
            // An earlier build has written archives into such a directory by mistake.
            if entry::is_repository(Path::new(&place)) {
                continue;
            }
            if let Err(error) = self.add_place(&place) {
                self.note_unreadable(&place, &error);
            }
        }
    }

    fn note_unreadable(&mut self, place: &str, error: &anyhow::Error) {
        self.troubles.push(format!("{place} cannot be read: {error:#}"));
        self.unreadable.push(place.into());
    }

    fn add(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let Query { target, backup, before, .. } = &self.query;
        let known: BTreeSet<String> = self.entries.iter().filter_map(|one| Some(one.listing()?.id.clone())).collect();
        for mut entry in entries {
            entry.point.check_date(stead_io::clock::now());
            let Point { scope, name, id, time, .. } = &entry.point;
            if (target.is_cluster() || scope.is_cluster() || scope.namespace == target.namespace)
                && backup.as_ref().is_none_or(|named| named == name || named == id)
                && before.is_none_or(|end| *time < end)
                && !known.contains(id)
            {
                self.entries.push(entry);
            }
        }
        self.entries.sort_by_key(|entry| entry.point.age());
    }

    /// Keeps the backups of one cluster and of its ancestors, or fails if the user has to choose.
    pub fn choose_cluster(&mut self) -> Result<()> {
        self.attribute()?;
        let mut backups: Vec<Backup> = self.entries.iter().rev().filter_map(|one| one.listing().cloned()).collect();
        if backups.iter().any(|backup| !backup.cluster.id.is_empty()) {
            backups.retain(|backup| !backup.cluster.id.is_empty());
        }
        if let Some(name) = self.query.cluster.as_ref().filter(|_| !backups.is_empty()) {
            let known: BTreeSet<String> = backups.iter().map(|backup| backup.cluster.label()).collect();
            let last = backups.iter().rfind(|backup| backup.cluster.is_called(name));
            self.successor = last.and_then(|last| newer_of_successor(&backups, last)).cloned();
            backups.retain(|backup| backup.cluster.is_called(name));
            let known = Vec::from_iter(known).join(", ");
            ensure!(!backups.is_empty(), "it has no such backup of cluster {name}, only of {known}");
        }
        keep_one_cluster(&mut backups, self.query.own.as_ref())
            .map_err(|why| anyhow!("{why}; choose one with --cluster"))?;
        let namespaces: BTreeSet<&String> = backups.iter().map(|backup| &backup.namespace).collect();
        if let Some(name) = self.query.backup.as_ref().filter(|_| backups.iter().any(|one| !one.set.is_empty())) {
            let count = backups.len();
            ensure!(namespaces.len() == count, "{count} backups have the name {name}; `stead backups` shows their ids");
        }
        self.keep_lineage(backups.pop().map(|backup| backup.cluster).or(self.query.own.clone()).unwrap_or_default())
    }

    pub fn keep_lineage(&mut self, cluster: Identity) -> Result<()> {
        self.attribute()?;
        let kept = cluster.lineage(&Vec::from_iter(self.entries.iter().filter_map(Entry::listing)));
        let is_other = |entry: &mut Entry| entry.listing().is_some_and(|backup| !kept.contains(&backup.id));
        let others = self.entries.extract_if(.., is_other);
        self.of_other_clusters.extend(others.filter_map(|entry| entry.listing().cloned()));
        self.cluster = cluster;
        Ok(())
    }

    /// Backups of earlier releases name no cluster, but the objects of the newest one of each series do.
    fn attribute(&mut self) -> Result<()> {
        let named = self.entries.iter().filter_map(Entry::listing);
        let by_id: BTreeMap<String, Identity> =
            named.map(|one| (one.cluster.id.clone(), one.cluster.clone())).collect();
        let mut by_series = BTreeMap::<String, Identity>::new();
        for entry in self.entries.iter_mut().filter(|entry| entry.point.scope.is_cluster()) {
            let Some(backup) = entry.listing().filter(|backup| backup.cluster.id.is_empty()) else { continue };
            let series = backup.series.clone();
            if !by_series.contains_key(&series) {
                read_or_mark(entry, &self.query)?;
                let writer = entry.writer().map(|writer| by_id.get(&writer.id).cloned().unwrap_or(writer));
                by_series.extend(writer.map(|writer| (series.clone(), writer)));
            }
            if let Holder::Repository { backup, .. } = &mut entry.holder {
                backup.cluster = by_series.get(&series).cloned().unwrap_or_default();
            }
        }
        Ok(())
    }

    /// Reads the record of each backup, unless a newer one with the same volumes and no failed drill has been read.
    /// No plan would take such a backup, so the cost follows the changes of an application and not its backups.
    pub fn read_records(&mut self) -> Result<()> {
        // Only the objects in an archive tell whose notes count.
        if let Some(newest) = self.entries.first_mut().filter(|_| self.cluster.id.is_empty()) {
            read_or_mark(newest, &self.query)?;
        }
        let histories = self.histories();
        // The repositories may have only the backups of an ancestor, and the archives those of today's cluster.
        let heir = self.query.own.as_ref().filter(|own| own.ancestors.contains(&self.cluster.id));
        let heir = heir.filter(|_| self.query.cluster.is_none());
        let target = &self.query.target;
        let mut counts = BTreeMap::<(Target, bool), usize>::new();
        let mut settled = BTreeSet::new();
        for entry in &mut self.entries {
            let scope = entry.point.scope.clone();
            // Unlike a repository, a directory has no listing that would show the claims of the archives left unread.
            let count = counts.entry((scope.clone(), matches!(entry.holder, Holder::Archive(_)))).or_default();
            let given_up = histories.given_up_at(entry.point.time);
            let is_current = given_up.is_empty();
            let outline = (scope.clone(), entry.outline(&target.namespace), given_up);
            if *count >= RECORDS_MAX || settled.contains(&outline) {
                continue;
            }
            *count += usize::from(entry.saved.is_none());
            read_or_mark(entry, &self.query)?;
            // Whoever names a damaged backup wants what is left of it.
            if self.query.backup.is_none() && entry.point.any_damage().is_none() {
                entry.examine(target)?;
            }
            let Identity { id, ancestors, .. } = heir.unwrap_or(&self.cluster);
            let is_stranger = |writer: Identity| {
                self.query.backup.is_none() && !id.is_empty() && writer.id != *id && !ancestors.contains(&writer.id)
            };
            if matches!(entry.holder, Holder::Archive(_)) && entry.writer().is_some_and(is_stranger) {
                entry.point.damage = Some("it is of another cluster".into());
            }
            let point = &entry.point;
            let shows_target =
                !scope.is_wide() || entry.has_objects_of(target) || !part_of(&point.claims, target).is_empty();
            if point.any_damage().is_none() && !point.has_failed_drill() && shows_target && !entry.is_local() {
                settled.insert(outline);
                if target.is_cluster()
                    && scope.is_cluster()
                    && is_current
                    && entry.listing().is_some_and(Backup::is_whole)
                {
                    *count = RECORDS_MAX;
                }
            }
        }
        Ok(())
    }

    /// Keeps `stead backup --keep` from removing the archives that were read, for as long as the files are open.
    pub fn hold_archives(&self) -> Vec<File> {
        let mut files = Vec::new();
        for entry in self.entries.iter().filter(|entry| entry.saved.is_some()) {
            if let Holder::Archive(path) = &entry.holder {
                files.extend(File::open(path).ok().filter(|file| file.try_lock_shared().is_ok()));
            }
        }
        files
    }

    /// What the planner chooses from.
    pub fn points(&self) -> Vec<&Point> {
        let points = self.entries.iter().map(|entry| &entry.point);
        points.filter(|point| point.form != Form::Undo || self.query.backup.is_some()).collect()
    }

    pub fn entry_of(&self, point: &Point) -> &Entry {
        self.entries.iter().find(|entry| std::ptr::eq(&entry.point, point)).expect("plans have the catalogue's points")
    }
}

/// Where `stead backup --to` has written from this machine, besides these repositories.
fn other_places(data_dir: &Path, repositories: &[Access]) -> Vec<String> {
    let places = stead_backup_format::schedules::of_archives(data_dir).into_iter();
    let names = places.filter(|place| place.last_success.is_some()).map(|place| place.name);
    names.filter(|name| repositories.iter().all(|access| access.url != *name)).collect()
}

/// An outage is an error, because it must not make a restore take an older backup.
pub fn read_or_mark(entry: &mut Entry, query: &Query) -> Result<()> {
    // Whoever names a damaged backup wants what is left of it.
    if query.backup.is_some() && entry.listing().is_some() {
        entry.point.damage = None;
        return entry.read_record(query);
    }
    match entry.read_record(query) {
        Err(error) if entry.listing().is_none() || Kind::of(&error) == Kind::Damaged => {
            entry.point.damage = Some(format!("{error:#}"));
            Ok(())
        }
        outcome => outcome,
    }
}
