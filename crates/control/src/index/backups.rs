//! The SetBackups of each schedule by their state, and the complete ones of each replica by their age. Those that are
//! being deleted or cannot be read are left out, so they neither expire nor displace another.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_kinds::stead::Phase;
use stead_kinds::stead::drill::DrillResult;
use stead_kinds::stead::set_backup::SetBackup;
use stead_planner::listing::Backup;

use super::storage::change;
use crate::facts::backup::{schedule_of, set_of};
use crate::facts::names::STATEFUL_SET;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BackupState {
    Unfinished,
    Ready,
    Unavailable,
    Failed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backups {
    /// By the schedule, the StatefulSet and the state.
    of_schedule: BTreeMap<(Key, Key, BackupState), BTreeSet<Key>>,
    /// With their start, by the StatefulSet and the ordinal.
    of_replica: BTreeMap<(Key, i64), BTreeSet<(Timestamp, Key)>>,
    /// What retention needs of each complete backup, so that a schedule decodes none of them.
    summaries: BTreeMap<Key, Backup>,
}

impl Backups {
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        for (backup, is_added) in [(old, false), (new, true)] {
            if let Some(backup) = backup.filter(|backup| !backup.meta.is_deleting()) {
                self.change(backup, is_added);
            }
        }
    }

    fn change(&mut self, backup: &Object, is_added: bool) {
        let Ok(SetBackup { spec, status }) = SetBackup::of(backup) else { return };
        let set = Key::new(STATEFUL_SET, &backup.key.namespace, spec.subject());
        let state = match status.phase {
            Phase::Ready => BackupState::Ready,
            Phase::Unavailable => BackupState::Unavailable,
            Phase::Failed => BackupState::Failed,
            _ => BackupState::Unfinished,
        };
        for schedule in schedule_of(backup) {
            change(&mut self.of_schedule, &(schedule, set.clone(), state), backup.key.clone(), is_added);
        }
        if is_added && state == BackupState::Ready {
            let summary = Backup {
                id: backup.key.name.to_string(),
                set: backup.key.name.to_string(),
                // A further whole copy for the last drill that has passed could fill the disk.
                drill: status.drill_result.filter(|result| *result == DrillResult::Failed),
                ..Backup::of_set(&backup.key.namespace, &status)
            };
            self.summaries.insert(backup.key.clone(), summary);
        } else {
            self.summaries.remove(&backup.key);
        }
        let Some(started) = status.time().filter(|_| state == BackupState::Ready) else { return };
        for ordinal in status.volumes.iter().filter_map(|volume| volume.ordinal) {
            change(&mut self.of_replica, &(set.clone(), ordinal), (started, backup.key.clone()), is_added);
        }
    }

    /// The backups that a schedule has made of its StatefulSet, oldest first, because their names sort by time.
    pub fn made_by(
        &self,
        schedule: &Object,
        state: BackupState,
    ) -> impl DoubleEndedIterator<Item = &Key> + ExactSizeIterator + use<'_> {
        let group = set_of(schedule).and_then(|set| self.of_schedule.get(&(schedule.key.clone(), set, state)));
        group.map(BTreeSet::iter).unwrap_or_default()
    }

    pub fn summary(&self, backup: &Key) -> Option<&Backup> {
        self.summaries.get(backup)
    }

    /// The complete backups with volumes of a replica, newest first.
    pub fn of_replica(&self, set: &Key, ordinal: i64) -> impl Iterator<Item = &Key> + use<'_> {
        self.of_replica.get(&(set.clone(), ordinal)).into_iter().flatten().rev().map(|(_, key)| key)
    }
}
