//! Asks the owner of an application about the claims that have replaced deleted ones, and may lack their data.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use stead_api::Object;
use stead_control::facts::{cluster, volume};
use stead_control::names::{CLAIM, SET_BACKUP, SNAPSHOT_CONTENT, VOLUME};
use stead_control::retained_backup;
use stead_kinds::persistentvolumeclaim::MAY_START_EMPTY;
use stead_kinds::statefulset::EMPTIED;
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::{BackupStatus, RetainedRecord};
use stead_planner::application;
use stead_planner::claims::{Claim, Claims, KINDS, claims_in, key_of, name_of};
use stead_planner::history::{History, RESTORED};
use stead_planner::replacements::{in_question, may_be_empty_at};
use stead_planner::target::Target;
use stead_store::Snapshot;
use stead_transfer::repository::identity;

use crate::{Outcome, Sightings, Verdict};

/// A message names so many claims, and so does its command.
const CLAIMS_NAMED_MAX: usize = 8;

#[derive(Debug)]
pub struct Question {
    pub application: Target,
    /// Without their namespace.
    pub claims: Vec<String>,
    /// When the first of them was created.
    since: Timestamp,
    /// Later backups may be from between the deletion and the new claim, and have neither.
    last_backup: Option<Timestamp>,
    retained: Option<Retained>,
    is_all_retained: bool,
    /// Whether a claim in between has left a volume too, which had started empty.
    has_emptied_volume: bool,
    has_other_replicas: bool,
}

/// The volume with the data of a deleted claim.
#[derive(Debug)]
struct Retained {
    volume: String,
    since: Timestamp,
}

impl Retained {
    /// The volume of an unfinished adoption counts as the latest.
    fn of(object: &Object) -> Option<Retained> {
        let value = object.value();
        let since = volume::adopting_claim(&value).map(|_| Timestamp::MAX).or(volume::retained_since(&value))?;
        Some(Retained { volume: object.key.name.to_string(), since })
    }
}

impl Question {
    /// What has happened.
    pub fn what(&self) -> String {
        let names = self.named_claims().join(", ");
        let since = self.since;
        match self.claims.len() {
            1 => format!("claim {names} was made anew at {since}, and may lack the data of the deleted one"),
            _ => format!("claims {names} were made anew at {since}, and may lack the data of the deleted ones"),
        }
    }

    /// How to get the old data, and how to go on without it.
    pub fn next(&self) -> String {
        let application = self.application.arguments();
        // Such a volume is of a claim before the one that was backed up.
        let is_outdated =
            |retained: &Retained| self.last_backup.is_some_and(|time| retained.since.as_second() < time.as_second());
        let best = self.retained.as_ref().filter(|retained| self.is_all_retained && !is_outdated(retained));
        let mut way_back = if let Some(Retained { volume, .. }) = best {
            format!("`stead volume adopt {volume}` brings back a retained volume")
        } else if let Some(time) = self.last_backup {
            let end = Timestamp::from_second(time.as_second() + 1).unwrap_or(self.since);
            let who = if self.has_other_replicas { "all replicas" } else { "it" };
            format!("`stead restore {application} --before {end}` takes {who} back to its last backup")
        } else {
            format!("`stead backups {application}` shows whether a backup has that")
        };
        if let Some(retained) = self.retained.as_ref().filter(|_| best.is_none()) {
            let flaw = if is_outdated(retained) {
                format!("it was last used at {}, before that backup", retained.since)
            } else {
                "not all claims have one".into()
            };
            way_back +=
                &format!(" (`stead volume adopt {}` brings back a retained volume, but {flaw})", retained.volume);
        }
        if self.has_emptied_volume {
            way_back += "; `stead volume list` also shows volumes that started empty, with what was written since";
        }
        let accept = self.command_to_accept();
        // The other replicas may have writes that no backup has.
        if self.has_other_replicas {
            format!(
                "if another replica has the data, let that one lead and fill the new claim, then run `{accept}` and \
                 back up; otherwise {way_back}"
            )
        } else {
            format!("{way_back}; if you meant to start over, run `{accept}` and back up")
        }
    }

    fn command_to_accept(&self) -> String {
        let names = self.named_claims().join(" ");
        format!("kubectl -n {} annotate --overwrite pvc {names} {MAY_START_EMPTY}=true", self.application.namespace)
    }

    fn named_claims(&self) -> &[String] {
        &self.claims[..self.claims.len().min(CLAIMS_NAMED_MAX)]
    }
}

/// The open questions of a namespace, or with "" of all.
pub fn questions(objects: &Snapshot, namespace: &str, sightings: &Sightings) -> Vec<Question> {
    let backup_times = BackupTimes::of(objects, namespace, sightings);
    let has_earlier_backup = |claim: &Object| backup_times.last_before(claim).is_some();
    let mut namespaces = BTreeSet::new();
    // Finding the applications of a namespace costs more than this look at its claims.
    for claim in objects.list(CLAIM, namespace) {
        let origin = claim.meta.annotation(RESTORED).and_then(|text| History::parse(text).origin());
        let is_heir = origin.is_some_and(|origin| Some(origin) < claim.meta.creation_timestamp);
        let is_answered = is_heir || claim.meta.annotation(MAY_START_EMPTY) == Some("true");
        if !is_answered && (claim.meta.annotation(EMPTIED).is_some() || has_earlier_backup(claim)) {
            namespaces.insert(&*claim.key.namespace);
        }
    }
    let mut all = Vec::new();
    for namespace in namespaces {
        let claims = claims_in(&application::in_namespace(objects, namespace, KINDS));
        let last_backup = |name: &str| backup_times.last_before(objects.get(&key_of(name))?);
        let mut by_application: BTreeMap<&Target, Vec<&str>> = BTreeMap::new();
        for name in in_question(&claims, &|name| last_backup(name).is_some()) {
            by_application.entry(claims[name].whole()).or_default().push(name);
        }
        for (application, names) in by_application {
            let (emptied, with_data): (Vec<&Object>, Vec<&Object>) =
                retained_volumes(objects, &names).into_iter().partition(|one| one.meta.annotation(EMPTIED).is_some());
            let is_retained = |name: &&str| with_data.iter().any(|one| volume::claim_of(one) == Some(key_of(name)));
            all.push(Question {
                application: application.clone(),
                claims: names.iter().map(|name| key_of(name).name.to_string()).collect(),
                since: names.iter().filter_map(|name| claims[*name].created).min().unwrap_or_default(),
                last_backup: names.iter().filter_map(|name| last_backup(name)).min(),
                retained: with_data.last().copied().and_then(Retained::of),
                is_all_retained: names.iter().all(is_retained),
                has_emptied_volume: !emptied.is_empty(),
                has_other_replicas: has_other_replicas(&claims, application, &names),
            });
        }
    }
    all
}

pub(crate) fn doubt_empty_backups(promises: &mut [Verdict], claim: &Claim, is_open: bool) {
    for promise in promises {
        if promise.as_of.is_some_and(|time| may_be_empty_at(time, claim, is_open)) {
            promise.outcome = Outcome::Depends;
            // The age of such a backup says nothing of the loss.
            promise.as_of = None;
            promise.why += "; it may be empty, because the claim was made anew";
        }
    }
}

fn has_other_replicas(claims: &Claims, application: &Target, in_question: &[&str]) -> bool {
    let groups = BTreeSet::from_iter(in_question.iter().map(|name| &claims[*name].group));
    claims.values().any(|claim| claim.whole() == application && !claim.is_spare && !groups.contains(&claim.group))
}

/// The retained volumes of these claims, in the order of their release.
fn retained_volumes<'a>(objects: &'a Snapshot, claims: &[&str]) -> Vec<&'a Object> {
    let mut retained = Vec::new();
    for object in objects.list(VOLUME, "") {
        if volume::claim_of(object).is_some_and(|claim| claims.contains(&name_of(&claim).as_str()))
            && let Some(Retained { since, .. }) = Retained::of(object)
        {
            retained.push((since, &**object));
        }
    }
    retained.sort_by_key(|(since, object)| (*since, object.meta.creation_timestamp));
    retained.into_iter().map(|(_, object)| object).collect()
}

/// The times of the backups with each claim, by `NAMESPACE/NAME`.
#[derive(Default)]
struct BackupTimes(BTreeMap<String, BTreeSet<Timestamp>>);

impl BackupTimes {
    fn of(objects: &Snapshot, namespace: &str, sightings: &Sightings) -> BackupTimes {
        let mut times = BackupTimes::default();
        for backup in objects.list(SET_BACKUP, namespace).filter(|backup| Phase::of(backup) == Phase::Ready) {
            times.add_local(&backup.key.namespace, &BackupStatus::of(backup));
        }
        // Retained backups and those in repositories outlast their namespace.
        for content in objects.list(SNAPSHOT_CONTENT, "") {
            if let Some(record) = content.meta.annotation(retained_backup::RECORD).and_then(RetainedRecord::parse)
                && let Some(namespace) = content.value()["spec"]["volumeSnapshotRef"]["namespace"].as_str()
            {
                times.add_local(namespace, &record.status);
            }
        }
        let own = identity::of(&objects.get(&cluster::key()).map(|one| one.value()).unwrap_or_default());
        let listed = Vec::from_iter(sightings.values().filter_map(|seen| seen.backups.as_deref()).flatten());
        let lineage = own.lineage(&listed);
        for backup in listed.into_iter().filter(|backup| backup.damage.is_none() && lineage.contains(&backup.id)) {
            for claim in backup.claims.keys() {
                times.add(claim.clone(), backup.time);
            }
        }
        times
    }

    fn add_local(&mut self, namespace: &str, status: &BackupStatus) {
        let Some(time) = status.time() else { return };
        for volume in &status.volumes {
            self.add(format!("{namespace}/{}", volume.claim), time);
        }
    }

    fn add(&mut self, claim: String, time: Timestamp) {
        self.0.entry(claim).or_default().insert(time);
    }

    /// The last one that has an earlier claim with this name.
    fn last_before(&self, claim: &Object) -> Option<Timestamp> {
        self.0.get(&name_of(&claim.key))?.range(..claim.meta.creation_timestamp?).next_back().copied()
    }
}
