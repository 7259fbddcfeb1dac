//! The writes of the pods, and the five rules that are checked against them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use stead_api::{Key, Object};
use stead_control::facts::backup::HOOKS_ONLY;
use stead_control::names::{CLAIM, EVENT, POD, SET_BACKUP, VOLUME, VOLUME_MOVE};
use stead_kinds::persistentvolume::identity::RECORD;
use stead_kinds::persistentvolume::moves::{self, Move};
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::BackupStatus;
use stead_node::volume_store::STAGING_PREFIX;
use stead_transfer::limits::FROZEN_MAX;

use super::machine::Data;
use super::sessions::Pause;
use super::{Checked, REPLICAS, Sabotage, World};

#[derive(Default)]
pub struct History {
    /// The volumes of the set, by ordinal.
    volumes: Vec<Written>,
    /// The time of each write, by its number.
    times: Vec<Timestamp>,
    /// The data that each snapshot had when its SetBackup became Ready.
    snapshots: BTreeMap<String, Data>,
    /// The SetBackups that were not yet Ready at some time since the objects last went back.
    begun: BTreeSet<Key>,
    checked_revision: u64,
    has_whole_backup: bool,
}

struct Written {
    name: String,
    data: Data,
}

impl History {
    /// Restored objects may call a snapshot Ready that was deleted since, until its node has looked.
    pub fn forget_snapshots(&mut self) {
        self.snapshots.clear();
        self.begun.clear();
        self.checked_revision = 0;
    }

    /// Checks the copies of a backup that began at this time. Returns how many volumes of the set they have.
    fn check_copies<'a>(
        &self,
        name: &str,
        began: Timestamp,
        copies: impl Iterator<Item = (usize, &'a Data)>,
    ) -> Result<usize, String> {
        let mut last_copied = 0;
        let mut first_missing = u64::MAX;
        let mut count = 0;
        for (ordinal, copy) in copies {
            let Some(missing) = self.volumes[ordinal].data.strip_prefix(&copy[..]) else {
                return Err(format!("Truthful: {name} has data that replica {ordinal} never had"));
            };
            last_copied = last_copied.max(copy.last().copied().unwrap_or(0));
            first_missing = first_missing.min(missing.first().copied().unwrap_or(u64::MAX));
            count += 1;
        }
        if self.times.get(first_missing as usize).is_some_and(|written| *written < began) {
            return Err(format!("Complete: {name} lacks write {first_missing}, which was made before it"));
        }
        if first_missing < last_copied {
            return Err(format!("OneMoment: {name} has write {last_copied}, and lacks write {first_missing}"));
        }
        Ok(count)
    }

    pub fn check_restored(&self, volume: &Object, data: &Data) -> Checked {
        let claim = volume.value()["spec"]["claimRef"]["name"].as_str().unwrap_or_default().to_owned();
        let copies = ordinal_of(&claim).filter(|_| !self.volumes.is_empty()).map(|ordinal| (ordinal, data));
        self.check_copies(&format!("the restored claim {claim}"), Timestamp::MIN, copies.into_iter())?;
        Ok(())
    }
}

fn ordinal_of(claim: &str) -> Option<usize> {
    claim.rsplit('-').next()?.parse().ok()
}

impl World {
    pub(super) fn let_pods_write(&mut self) -> Checked {
        for machine in &mut self.machines {
            let used = machine.used_volumes();
            for Written { name, data } in self.history.volumes.iter_mut().filter(|one| used.contains(&one.name)) {
                if machine.directories().get(name) != Some(data) {
                    return Err(format!(
                        "Intact: a pod on {} runs without the last writes of {name}",
                        machine.node.name
                    ));
                }
                if machine.pause_of(name) != Pause::Frozen || self.sabotage == Some(Sabotage::SkipFreeze) {
                    let number = self.history.times.len() as u64;
                    self.history.times.push(self.now);
                    data.push(number);
                    machine.disk().directories.entry(name.clone()).or_default().push(number);
                }
            }
        }
        Ok(())
    }

    fn copies_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Data> {
        self.machines.iter().filter_map(move |machine| machine.directories().get(name))
    }

    pub(super) fn check_always(&mut self) -> Checked {
        for Written { name, data } in &self.history.volumes {
            if !data.is_empty() && !self.copies_of(name).any(|copy| copy == data) {
                return Err(format!("Intact: no machine has all writes of {name}"));
            }
        }
        for session in self.machines.iter().flat_map(|machine| machine.sessions.values()) {
            if session.pause == Pause::Frozen && self.now > session.paused_since + FROZEN_MAX + Duration::from_secs(1) {
                return Err("Tidy: pods stay frozen".into());
            }
        }
        self.check_repository()?;
        let objects = self.objects();
        if objects.revision() == self.history.checked_revision {
            return Ok(());
        }
        self.show_changes();
        self.history.checked_revision = objects.revision();
        if let Some(claim) = objects.find(CLAIM, "default", &format!("data-db-{}", self.history.volumes.len()))
            && let Some(name) = claim.value()["spec"]["volumeName"].as_str()
        {
            self.history.volumes.push(Written { name: name.into(), data: Data::new() });
        }
        for backup in objects.list(SET_BACKUP, "default").filter(|backup| !backup.meta.is_deleting()) {
            let status = BackupStatus::of(backup);
            if status.phase == Phase::Pending || status.phase == Phase::Copying && self.outcome.time_jumps == 0 {
                self.history.begun.insert(backup.key.clone());
            } else if status.phase == Phase::Ready && status.id.is_none() && self.history.begun.contains(&backup.key) {
                self.check_snapshots(&backup.key.name, &status)?;
            }
        }
        Ok(())
    }

    fn check_snapshots(&mut self, name: &str, status: &BackupStatus) -> Checked {
        for volume in &status.volumes {
            let content = volume.content.clone().unwrap_or_default();
            let Some(data) = self.copies_of(&content).next().cloned() else {
                return Err(format!("Truthful: backup {name} is Ready, and {content} is missing"));
            };
            if *self.history.snapshots.entry(content).or_insert_with(|| data.clone()) != data {
                return Err(format!("Truthful: a snapshot of backup {name} has changed"));
            }
        }
        let copies = status
            .volumes
            .iter()
            .filter_map(|one| Some((ordinal_of(&one.claim)?, &self.history.snapshots[one.content.as_ref()?])));
        if self.history.check_copies(name, status.start_time.unwrap_or_default(), copies)? < REPLICAS {
            return Err(format!("Complete: backup {name} lacks a volume"));
        }
        Ok(())
    }

    fn check_repository(&mut self) -> Checked {
        for committed in self.repository.committed.values_mut().filter(|one| !one.is_judged) {
            committed.is_judged = true;
            let backup = &committed.backup;
            let ordinal = |member: &str| match member.strip_prefix("claims/") {
                Some(claim) => ordinal_of(claim),
                None => self.history.volumes.iter().position(|volume| member.ends_with(&volume.name)),
            };
            let copies = committed.members.iter().filter_map(|(member, data)| Some((ordinal(member)?, data)));
            if self.history.check_copies(&backup.name, backup.time, copies)? < REPLICAS && !backup.is_incomplete {
                return Err(format!("Complete: backup {} lacks a volume, and does not say so", backup.name));
            }
        }
        let has_whole =
            self.repository.committed.values().any(|one| one.backup.set.is_empty() && one.backup.is_whole());
        let has_corrupt = self.repository.committed.values().any(|one| one.is_corrupt);
        if self.history.has_whole_backup && !has_whole {
            return Err("Intact: the last complete backup of the cluster has expired".into());
        }
        self.history.has_whole_backup = has_whole && !has_corrupt;
        Ok(())
    }

    /// What has to hold some time after the last fault.
    pub(super) fn check_at_rest(&mut self) -> Checked {
        let objects = self.objects();
        let used: BTreeSet<String> = self.machines.iter().flat_map(|machine| machine.used_volumes()).collect();
        if self.history.volumes.iter().filter(|volume| used.contains(&volume.name)).count() < REPLICAS {
            return Err("Stable: the pods do not come back".into());
        }
        if let Some(volume) = self.history.volumes.iter().find(|volume| self.copies_of(&volume.name).count() > 1) {
            return Err(format!("Tidy: a stale copy of {} stays", volume.name));
        }
        if self.machines.iter().flat_map(|one| one.directories().keys()).any(|name| name.starts_with(STAGING_PREFIX)) {
            return Err("Tidy: the partial copy of a move stays".into());
        }
        if let Some(job) = self.runner.jobs.first() {
            return Err(format!("Tidy: the job of {} does not end", job.key));
        }
        for object in objects.list(VOLUME_MOVE, "") {
            let Move { phase, message, end_time, .. } = Move::of(object);
            if end_time.is_none()
                || !object.meta.finalizers.is_empty()
                || phase != moves::Phase::Moved && message.is_empty()
            {
                return Err(format!("Tidy: move {} stays {phase:?}: {message}", object.key.name));
            }
        }
        objects.list(SET_BACKUP, "default").try_for_each(|backup| self.check_ended(backup))
    }

    fn check_ended(&mut self, backup: &Object) -> Checked {
        let name = &backup.key.name;
        let status = BackupStatus::of(backup);
        match (status.phase, &status.id) {
            _ if backup.meta.annotation(HOOKS_ONLY).is_some() => Err(format!("Tidy: the hooks of {name} stay")),
            // A restore that cannot read its backup keeps that object.
            (Phase::Ready | Phase::Unavailable, _) if backup.meta.is_deleting() => Ok(()),
            _ if status.drill.is_running() => Err(format!("Tidy: the drill of {name} does not end")),
            (Phase::Ready, None) => self.check_snapshots(name, &status),
            (Phase::Ready, Some(id)) if self.repository.committed.get(id).is_some_and(|one| !one.is_corrupt) => Ok(()),
            (Phase::Ready, Some(_)) => Err(format!("Truthful: backup {name} is Ready, and cannot be restored")),
            (Phase::Failed | Phase::Unavailable, _) if status.message.is_some() => Ok(()),
            (phase, _) => Err(format!("Tidy: backup {name} stays {phase}: {:?}", status.message)),
        }
    }

    fn show_changes(&self) {
        if !self.is_loud {
            return;
        }
        for object in self.objects().all().filter(|object| object.revision() > self.history.checked_revision) {
            let value = object.value();
            let status = &value["status"];
            let text = match object.key.kind {
                EVENT if value["type"] == "Warning" && self.history.checked_revision > 0 => {
                    value["message"].to_string()
                }
                POD => {
                    format!("{} {} deleting={}", value["spec"]["nodeName"], status["phase"], object.meta.is_deleting())
                }
                VOLUME => format!(
                    "{:?} {}",
                    stead_node::node_of_directory(object),
                    object.meta.annotation(RECORD).unwrap_or("")
                ),
                VOLUME_MOVE => {
                    let Move { from, to, phase, message, .. } = Move::of(object);
                    let claim = moves::MoveSpec::of(object).map_or_else(|why| why.to_string(), |spec| spec.claim);
                    format!("{claim} {from}>{to} {phase:?} {message}")
                }
                SET_BACKUP => format!("{} {:?}", Phase::of(object), BackupStatus::of(object).message),
                _ => continue,
            };
            self.say(|| format!("  {:.24}: {text}", object.key.name));
        }
    }
}
