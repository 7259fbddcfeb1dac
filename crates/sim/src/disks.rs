//! NoOldCopy: the real rules of nodes and restores for one volume on named disks.
//!
//! An administrator copies and swaps disks, reinstalls the machine, resets the cluster and restores backups, and the
//! node dies between any two steps. The machine never remembers its disks, so only identities and stamps protect the
//! pod. Writes are numbered across all disks, and the checks go by those numbers alone.

use std::collections::BTreeMap;
use std::io::{Error, Result};

use jiff::Timestamp;
use stead_kinds::persistentvolume::identity::{Identity, State};
use stead_node::volume_store::{Expected, FakeVolumes, Opening, VolumeStore};
use stead_planner::copies::{Arrival, SavedCopy, Survivor, judge_survivor};

use crate::rng::Rng;

const NAME: &str = "volume";
const EVENTS: u64 = 40;

/// A defect, to show that the check finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sabotage {
    /// A copy of a higher generation than the record passes.
    TrustGenerations,
    /// The copy of a disk goes on under the identity of its original.
    KeepToken,
    /// A restore always prefers its backup to the disk.
    PreferBackup,
    /// A restore does not look at the stamp of the disk.
    IgnoreStamps,
    /// A reinstalled machine takes any image for its disk.
    TrustImages,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Outcome {
    pub starts: u64,
    pub waits: u64,
    pub restores: u64,
}

/// The record in the PersistentVolume, and the data that the pod had at that time.
#[derive(Clone, Default)]
struct Moment {
    record: Option<Identity>,
    data: Vec<u64>,
}

struct World {
    rng: Rng,
    sabotage: Option<Sabotage>,
    disk: FakeVolumes,
    shelf: Vec<FakeVolumes>,
    known: Moment,
    backups: Vec<Moment>,
    outcome: Outcome,
}

/// Runs one seed.
///
/// # Errors
/// The rule that was broken, and how.
pub fn run(seed: u64, sabotage: Option<Sabotage>) -> std::result::Result<Outcome, String> {
    let mut world = World {
        rng: Rng::of(seed),
        sabotage,
        disk: FakeVolumes::new(0),
        shelf: Vec::new(),
        known: Moment::default(),
        backups: Vec::new(),
        outcome: Outcome::default(),
    };
    world.disk.directories.insert(NAME.into(), Vec::new());
    for event in 0..EVENTS {
        let outcome = world.start_pod().and_then(|()| world.cause_event());
        outcome.map_err(|violation| format!("seed {seed}, event {event}: {violation}"))?;
    }
    Ok(world.outcome)
}

fn require(holds: bool, violation: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(Error::other(violation)) }
}

/// The pod writes once an hour.
fn time_of(data: &[u64]) -> Option<Timestamp> {
    Timestamp::from_second(*data.last()? as i64 * 3600).ok()
}

impl World {
    fn cause_event(&mut self) -> Result<()> {
        if self.backups.is_empty() || self.rng.percent(30) {
            self.backups.push(self.known.clone());
        }
        match self.rng.below(8) {
            0 => self.move_to_copy(),
            1 | 2 => self.swap_disk(),
            3 => self.reset(),
            4 => self.disk.begin_refill(NAME)?,
            5 => {
                self.swap_disk();
                self.known = self.any_backup();
            }
            6 => self.reinstall_machine(),
            _ => self.restore_cluster()?,
        }
        Ok(())
    }

    fn any_backup(&mut self) -> Moment {
        self.rng.pick(&self.backups).cloned().unwrap_or_default()
    }

    fn move_to_copy(&mut self) {
        let mut copy = FakeVolumes::new(self.rng.word());
        copy.directories.clone_from(&self.disk.directories);
        copy.identities.clone_from(&self.disk.identities);
        if self.sabotage != Some(Sabotage::KeepToken) {
            copy.arrivals.insert(NAME.into(), Arrival::Unchecked);
        }
        self.shelf.push(std::mem::replace(&mut self.disk, copy));
    }

    /// Adds any disk, which may be the present one. It may have lost its identity, or have one of an earlier release.
    fn swap_disk(&mut self) {
        let index = self.rng.below(self.shelf.len() as u64 + 1) as usize;
        if let Some(other) = self.shelf.get_mut(index) {
            std::mem::swap(&mut self.disk, other);
        }
        match self.rng.below(10) {
            0 => self.disk.identities.clear(),
            1 => self.disk.identities.values_mut().for_each(|identity| identity.replaced.clear()),
            _ => {}
        }
        let generation = |identity: Option<&Identity>| identity.map(|identity| identity.generation);
        let is_higher = generation(self.disk.identities.get(NAME)) > generation(self.known.record.as_ref());
        if self.sabotage != Some(Sabotage::TrustGenerations) || !is_higher {
            self.disk.arrivals.insert(NAME.into(), Arrival::Unchecked);
        }
    }

    /// Returns the identity in the backup.
    fn restore_objects(&mut self) -> Identity {
        self.outcome.restores += 1;
        self.known = self.any_backup();
        let saved = self.known.record.clone().unwrap_or_default();
        self.known.record = Some(Identity { state: State::Restored, ..saved.clone() });
        saved
    }

    fn reset(&mut self) {
        self.known = self.any_backup();
        self.disk.identities.values_mut().for_each(|identity| *identity = Identity::default().replacing(identity));
        self.disk.directories.insert(NAME.into(), self.known.data.clone());
    }

    /// The disk may be an image from before its last write.
    fn maybe_take_image(&mut self) {
        if let Some(data) = self.disk.directories.get_mut(NAME).filter(|data| data.len() > 1)
            && self.rng.percent(20)
        {
            data.pop();
        }
    }

    fn reinstall_machine(&mut self) {
        self.maybe_take_image();
        let arrival = match time_of(&self.disk.directories[NAME]) {
            Some(last_use) if self.sabotage != Some(Sabotage::TrustImages) => {
                Arrival::Unfamiliar { last_use, added: Timestamp::MAX }
            }
            _ => Arrival::Unchecked,
        };
        self.disk.arrivals.insert(NAME.into(), arrival);
    }

    fn restore_cluster(&mut self) -> Result<()> {
        self.swap_disk();
        let saved = self.restore_objects();
        self.maybe_take_image();
        let survivor = Survivor {
            identity: self.disk.identity(NAME)?.unwrap_or_default(),
            arrival: self.disk.arrival(NAME)?,
            last_use: time_of(&self.disk.directories[NAME]),
        };
        let time = if self.sabotage == Some(Sabotage::IgnoreStamps) { None } else { time_of(&self.known.data) };
        if let Some(arrival) = judge_survivor(&survivor, &SavedCopy { identity: saved.clone(), time })
            && self.sabotage != Some(Sabotage::PreferBackup)
        {
            self.disk.arrivals.insert(NAME.into(), arrival);
            return Ok(());
        }
        require(self.is_disk_old(), "Intact: a backup takes the place of newer data")?;
        self.disk.make_orphan(NAME)?;
        self.disk.forget_arrival(NAME)?;
        self.disk.directories.insert(NAME.into(), self.known.data.clone());
        self.disk.write(NAME, &Identity { state: State::Restored, ..saved })
    }

    fn is_disk_old(&self) -> bool {
        self.disk.directories[NAME].last() < self.known.data.last()
    }

    /// The first attempt may die half way. Returns whether the node asks for a choice.
    fn inspect(&mut self, choice: Expected) -> Result<bool> {
        let expected = Expected {
            uid: "v".into(),
            recorded: self.known.record.clone(),
            in_use_until: time_of(&self.known.data).filter(|_| self.rng.percent(80)),
            opening: Opening::Any,
            ..choice
        };
        let volumes = BTreeMap::from([(NAME.to_owned(), Some(expected))]);
        let count = self.disk.directories.len();
        self.disk.steps_left = Some(self.rng.below(6) as u32);
        self.disk.inspect(&volumes, false)?;
        self.disk.steps_left = None;
        let inspection = self.disk.inspect(&volumes, false)?;
        require(self.disk.directories.len() == count, "Intact: the node has deleted a copy")?;
        Ok(inspection.undecided.contains(NAME))
    }

    /// The administrator does only what the messages say.
    fn start_pod(&mut self) -> Result<()> {
        let is_old = self.is_disk_old();
        let is_undecided = self.inspect(Expected::default())?;
        let may_start = self.disk.require_open(NAME).is_ok();
        require(!is_old || !may_start, "NoOldCopy: a pod starts on a copy that the cluster has left")?;
        require(is_old || self.disk.has_directory(NAME)?, "Intact: the current copy has become an orphan")?;
        if is_undecided {
            self.outcome.waits += 1;
            let is_adopted = self.rng.percent(50);
            let token = self.disk.identity(NAME)?.unwrap_or_default().token;
            self.inspect(Expected { is_adopted, dismissed: (!is_adopted).then_some(token), ..Expected::default() })?;
        }
        if !self.disk.has_directory(NAME)? {
            self.known.record = self.disk.find(NAME)?;
            let backup = self.any_backup();
            self.disk.directories.insert(NAME.into(), backup.data);
            self.inspect(Expected { is_adopted: true, ..Expected::default() })?;
        }
        require(self.disk.require_open(NAME).is_ok(), "Stable: the pod does not start after the advice was taken")?;
        self.outcome.starts += 1;
        self.disk.directories.entry(NAME.into()).or_default().push(self.outcome.starts);
        self.known = Moment { record: self.disk.identity(NAME)?, data: self.disk.directories[NAME].clone() };
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_pod_starts_on_an_old_copy() {
        let waits: u64 = (0..100).map(|seed| run(seed, None).unwrap().waits).sum();
        assert!(waits > 0);
    }

    #[test]
    fn the_checks_find_each_missing_guard() {
        for (sabotage, rule) in [
            (Sabotage::TrustGenerations, "NoOldCopy"),
            (Sabotage::KeepToken, "NoOldCopy"),
            (Sabotage::PreferBackup, "Intact"),
            (Sabotage::IgnoreStamps, "NoOldCopy"),
            (Sabotage::TrustImages, "NoOldCopy"),
        ] {
            assert!((0..40).any(|seed| run(seed, Some(sabotage)).is_err_and(|why| why.contains(rule))), "{sabotage:?}");
        }
    }
}
