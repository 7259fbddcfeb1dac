//! A model of a repository whose bucket fails now and then, and of the sources from which nodes fill new volumes.

use std::collections::BTreeMap;

use stead_control::names::VOLUME;
use stead_control::stored_backup::SOURCE_PREFIX;
use stead_kinds::persistentvolume::directory::{COPY_FROM_REPOSITORY, COPY_OF};
use stead_kinds::stead::drill::DrillResult;
use stead_planner::point::Point;
use stead_transfer::job::{Record, Task};
use stead_transfer::jobs::set_backup::member;
use stead_transfer::protocol::{Answer, SetRecord};
use stead_transfer::repository::{Access, Backup, Report};
use stead_transfer::saved::Saved;
use stead_transfer::{FailureKind, Result};

use super::machine::Data;
use super::{Checked, Sabotage, World};

#[derive(Default)]
pub struct Repository {
    pub hang: Option<Hang>,
    pub set_backups: usize,
    pub cluster_backups: usize,
    pub checks: usize,
    pub prunings: usize,
    /// In a sandbox, and again when the result is noted.
    pub passed_drills: usize,
    /// The members of each backup by its id, also of those without a record.
    parts: BTreeMap<String, BTreeMap<String, Data>>,
    pub committed: BTreeMap<String, Committed>,
    pub restores: stead_planner::history::Notes,
}

/// The work that gets no answer, and no error.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Hang {
    AllTasks,
    Checks,
    Prunings,
    Drills,
}

impl Repository {
    pub fn hangs_in(&self, task: &Task) -> bool {
        matches!(
            (self.hang, task),
            (Some(Hang::AllTasks), _)
                | (Some(Hang::Checks), Task::Check { .. })
                | (Some(Hang::Prunings), Task::Prune { .. })
        )
    }
}

pub struct Committed {
    pub backup: Backup,
    pub members: BTreeMap<String, Data>,
    /// Only a check finds that.
    pub is_corrupt: bool,
    pub is_judged: bool,
    pub saved: Saved,
    pub point: Point,
    record: Option<SetRecord>,
}

/// As the catalogue of a command does.
fn read(record: &Record, point: &mut Point) -> Result<Saved> {
    match record {
        Record::Set(record) => Saved::of_set(record, point),
        Record::Cluster { objects, manifest } => {
            let objects = stead_planner::application::in_namespace(objects, "", stead_planner::claims::KINDS);
            let saved = Saved { objects, manifest: manifest.clone() };
            saved.describe(point);
            Ok(saved)
        }
    }
}

impl World {
    fn reach_bucket(&mut self) -> Result<()> {
        if self.has_faults && self.rng.percent(4) {
            return Err(FailureKind::Transient.because("the bucket does not answer"));
        }
        Ok(())
    }

    pub(super) fn upload(&mut self, backup: &Backup, member: &str, data: Data) -> Result<()> {
        self.reach_bucket()?;
        self.repository.parts.entry(backup.id.clone()).or_default().insert(member.into(), data);
        Ok(())
    }

    pub(super) fn in_repository(&mut self, access: &Access, task: &Task) -> Result<Answer> {
        self.reach_bucket()?;
        let Repository {
            parts,
            committed,
            restores,
            set_backups,
            cluster_backups,
            checks,
            prunings,
            passed_drills,
            ..
        } = &mut self.repository;
        match task {
            Task::Open { .. } => {
                let mut backups: Vec<Backup> = committed.values().map(|one| one.backup.clone()).collect();
                backups.sort_by_key(|backup| backup.time);
                Ok(Answer::Opened { access: Box::new(Access { id: Some("1".into()), ..access.clone() }), backups })
            }
            // No file vanishes here, and only a check finds a corrupt one.
            Task::Examine => Ok(Answer::Checked(Default::default())),
            Task::AwaitPruning | Task::TryLock => Ok(Answer::Done),
            Task::Commit { backup, members: names, record } => {
                let mut members = parts.remove(&backup.id).unwrap_or_default();
                members.retain(|name, _| names.contains(name));
                if members.len() < names.len() {
                    return Err(FailureKind::Damaged.because("a member is missing"));
                }
                let mut point = Point::of_listing(backup);
                let saved = read(record, &mut point)?;
                let record = if let Record::Set(record) = &**record { Some(record.clone()) } else { None };
                let mut new = Committed {
                    backup: (**backup).clone(),
                    members,
                    is_corrupt: false,
                    is_judged: false,
                    record,
                    saved,
                    point,
                };
                if self.sabotage == Some(Sabotage::ForgetClaims) {
                    new.backup.claims.clear();
                }
                *(if new.point.scope.is_cluster() { cluster_backups } else { set_backups }) += 1;
                committed.insert(backup.id.clone(), new);
                self.outcome.backups += 1;
                Ok(Answer::Count(1))
            }
            Task::ReadSetRecord { backup } => {
                let record = committed.get(backup).and_then(|one| one.record.clone());
                record.map(Answer::SetRecord).ok_or_else(|| FailureKind::Damaged.because("it has no such record"))
            }
            Task::NoteDrill { backup, result, was_checked } => {
                *passed_drills += usize::from(*result == DrillResult::Passed);
                if let Some(one) = committed.get_mut(backup) {
                    one.backup.drill = Some(*result);
                    one.backup.was_checked = *was_checked;
                }
                Ok(Answer::Done)
            }
            // No machine joins during a simulation.
            Task::NoteMachines(_) => Ok(Answer::Done),
            Task::NoteRestores(notes) => {
                restores.extend(notes.iter().cloned());
                Ok(Answer::Done)
            }
            Task::ReadRestores => Ok(Answer::Restores(restores.clone())),
            Task::Prune { forgotten } => {
                *prunings += 1;
                committed.retain(|id, _| !forgotten.contains(id));
                Ok(Answer::Done)
            }
            Task::Check { .. } => {
                *checks += 1;
                let damaged = committed.values().filter(|one| one.is_corrupt).map(|one| one.backup.clone()).collect();
                Ok(Answer::Checked(Report { damaged, unreadable: Vec::new() }))
            }
        }
    }

    /// Fills a new volume from a backup or from a snapshot on any machine, if that can be read now.
    pub(super) fn fetch_source(&mut self, index: usize, name: &str) -> Checked {
        let objects = self.machines[index].objects.clone().unwrap_or_default();
        let Some(volume) = objects.find(VOLUME, "", name) else { return Ok(()) };
        let source = volume.meta.annotation(COPY_OF).unwrap_or_default();
        let data = match volume.meta.annotation(COPY_FROM_REPOSITORY).and_then(|text| text.split_once('/')) {
            Some((_, id)) => {
                let backup = self.repository.committed.get(id).filter(|backup| !backup.is_corrupt);
                backup.and_then(|backup| backup.members.get(&member(source.trim_start_matches(SOURCE_PREFIX))))
            }
            None => self.machines.iter().find_map(|machine| machine.directories().get(source)),
        };
        let Some(data) = data.cloned() else { return Ok(()) };
        self.history.check_restored(volume, &data)?;
        self.outcome.restored_volumes += 1;
        self.machines[index].disk().directories.entry(name.into()).or_insert(data);
        Ok(())
    }
}
