//! The data that the new claims of a replica start with: that of its predecessor, or after the loss of its node
//! that of a peer or of a backup.
//!
//! A copy of another replica is a SetBackup of that replica, so the set's hooks run and all its volumes show one
//! moment.
//! Guarantee: a replica that has lost its volumes never gets empty ones while its set has a policy for that.

use std::sync::Arc;

use stead_api::Object;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::statefulset::options::LostVolume;
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus, CopiedClaim, SetBackup};
use stead_planner::claims::{Claim, Claims};
use stead_planner::history::{History, RESTORED};
use stead_planner::point::Point;
use stead_planner::replacements::restore_of;

use super::pods::Pods;
use super::set::{Set, note};
use super::{claims, lost_volume};
use crate::controllers::storage::backup::{self, resumption};
use crate::facts;
use crate::facts::backup::SEED_SUFFIX;
use crate::facts::names::{CLAIM, SET_BACKUP};
use crate::index::PodState;
use crate::plan::Plan;

const RETRY_SECONDS: i64 = 30;

/// What a new claim starts with.
pub enum Seed {
    Backup(Box<CopiedClaim>),
    /// A backup of the replica itself.
    Restore {
        volume: Box<CopiedClaim>,
        history: History,
    },
    /// The replica's old volume, which has returned.
    Volume {
        template: String,
        name: String,
    },
}

impl Seed {
    fn of_backup(volumes: Vec<CopiedClaim>) -> Vec<Seed> {
        volumes.into_iter().map(|volume| Seed::Backup(Box::new(volume))).collect()
    }

    pub fn is_for(&self, wanted: &str) -> bool {
        match self {
            Seed::Backup(volume) | Seed::Restore { volume, .. } => volume.has_template(wanted),
            Seed::Volume { template, .. } => template == wanted,
        }
    }

    pub fn apply(&self, set: &Set, claim: &mut Value) {
        match self {
            Seed::Backup(volume) => {
                backup::restore_into(claim, volume);
                if set.options.hooks.after_snapshot.is_some() {
                    claim["metadata"]["annotations"][resumption::RESUMED] = json!(resumption::DUE);
                }
            }
            Seed::Restore { volume, history } => {
                backup::restore_into(claim, volume);
                claim["metadata"]["annotations"][RESTORED] = json!(history.to_string());
            }
            Seed::Volume { name, .. } => {
                let spec = &mut claim["spec"];
                spec["volumeName"] = json!(name);
                put(spec, "dataSource", None);
                put(spec, "dataSourceRef", None);
            }
        }
    }
}

/// The backup that was made to start a replica.
pub fn find<'a>(set: &Set<'a>, ordinal: i64) -> Option<&'a Arc<Object>> {
    set.view
        .get(SET_BACKUP, set.namespace(), &name(set, ordinal))
        .filter(|seed| facts::is_controlled_by(seed, &set.object.meta.uid))
}

fn name(set: &Set, ordinal: i64) -> String {
    set.pod_name(ordinal) + SEED_SUFFIX
}

/// The volumes of a backup that the missing claims of a replica start with. `None` while they have to wait for those.
pub fn volumes(set: &Set, ordinal: i64, plan: &mut Plan) -> Option<Vec<Seed>> {
    let missing = || set.claim_templates().filter(|(name, _)| claims::find(set, name, ordinal).is_none());
    if set.options.lost_volume != LostVolume::Wait
        && missing().next().is_some()
        && !lost_volume::abandoned(set, ordinal).is_empty()
    {
        let returned = lost_volume::returned(set, ordinal);
        let entry = |(template, volume): &(&str, &Arc<Object>)| Seed::Volume {
            template: template.to_string(),
            name: volume.key.name.to_string(),
        };
        plan.wake(facts::after(set.view.now, lost_volume::LOOK_EVERY_SECONDS));
        return if returned.is_empty() {
            replacement(set, ordinal, plan)
        } else {
            Some(returned.iter().map(entry).collect())
        };
    }
    if !has_hooks(set) {
        return Some(Vec::new());
    }
    let copied: Vec<(&str, i64)> =
        missing().filter_map(|(name, template)| Some((name, claims::source(set, template, ordinal)?))).collect();
    let Some(&(_, before)) = copied.first() else { return Some(Vec::new()) };
    let source = Pods::of(set).member(set, before).filter(|member| member.is_running_and_available());
    let mut volumes = copy_of(set, ordinal, source.map(|member| member.ordinal), plan)?;
    volumes.retain(|volume| copied.iter().any(|(name, _)| volume.is_for(name)));
    Some(volumes)
}

/// Without hooks a clone does as well as a backup.
fn has_hooks(set: &Set) -> bool {
    set.options.hooks.before_snapshot.is_some() || set.options.hooks.after_snapshot.is_some()
}

/// Whether a claim of this template has to wait until the pod of its predecessor runs.
pub fn needs_pod(set: &Set, template: &Value) -> bool {
    has_hooks(set) && claims::copies_predecessor(template)
}

/// The replacement for lost volumes. `None` as long as there is nothing.
pub fn replacement(set: &Set, ordinal: i64, plan: &mut Plan) -> Option<Vec<Seed>> {
    if set.options.lost_volume == LostVolume::CloneFromPeer {
        let pods = Pods::of(set);
        let leaders = pods.leaders(set);
        let peers = || pods.with(PodState::is_healthy).filter(|peer| *peer != ordinal);
        return copy_of(set, ordinal, peers().find(|peer| !leaders.contains(*peer)).or(peers().next()), plan);
    }
    let mut wanted = Claims::new();
    for (template, _) in set.claim_templates() {
        let name = claims::name_of(set, template, ordinal);
        let claim = Claim { history: history_of(set, ordinal, &name), ..Claim::default() };
        wanted.insert(format!("{}/{name}", set.namespace()), claim);
    }
    let has_all = |point: &Point| {
        wanted.iter().all(|(name, claim)| point.held.contains_key(name) && !claim.history.gives_up(point.time))
    };
    let mut points = Vec::new();
    for key in set.view.index.backups.of_replica(&set.object.key, ordinal) {
        points.extend(Point::of_set_backup(&key.namespace, &key.name, &SetBackup::of(set.view.at(key)?).ok()?));
        points.last_mut().into_iter().for_each(|point| point.check_date(set.view.now));
        // Nothing speaks against this one, so the planner would take no older one.
        if points.last().is_some_and(|point| !point.has_failed_drill() && !point.is_misdated && has_all(point)) {
            break;
        }
    }
    let chosen = stead_planner::plan::plan(&Vec::from_iter(&points), &wanted, &|_| true);
    let source = chosen.sources.values().next().filter(|_| chosen.lost.is_empty())?;
    let mut volumes = BackupStatus::of(set.view.get(SET_BACKUP, set.namespace(), &source.point.name)?).volumes;
    volumes.retain(|volume| volume.ordinal == Some(ordinal));
    let seed = |volume: CopiedClaim| Seed::Restore {
        history: history_of(set, ordinal, &volume.claim).with(restore_of(&volume, source.point.time, set.view.now)),
        volume: volume.into(),
    };
    Some(volumes.into_iter().map(seed).collect())
}

/// Once a claim is given up, its volume has its history.
fn history_of(set: &Set, ordinal: i64, name: &str) -> History {
    let mut holders = lost_volume::abandoned(set, ordinal);
    holders.retain(|volume| facts::volume::claim_of(volume).is_some_and(|claim| *claim.name == *name));
    holders.extend(set.view.get(CLAIM, set.namespace(), name));
    holders.iter().rev().find_map(|holder| holder.meta.annotation(RESTORED)).map(History::parse).unwrap_or_default()
}

pub fn warn_of_leader(set: &Set, source: i64, ordinal: i64, plan: &mut Plan) {
    if set.options.leader.is_some() && Pods::of(set).leaders(set).contains(source) {
        let [new, leader] = [ordinal, source].map(|ordinal| set.pod_name(ordinal));
        let message = format!("No follower is ready, so {new} starts with the data of the leader {leader}");
        plan.note(note(set, false, "ClonedFromLeader", message));
    }
}

fn copy_of(set: &Set, ordinal: i64, source: Option<i64>, plan: &mut Plan) -> Option<Vec<Seed>> {
    let Some(seed) = find(set, ordinal) else {
        let source = source?;
        warn_of_leader(set, source, ordinal, plan);
        let spec = BackupSpec { ordinal: Some(source), ..BackupSpec::of_set(set.name()) };
        let metadata = json!({"name": name(set, ordinal), "namespace": set.namespace(),
            "ownerReferences": [set.owner_reference()]});
        plan.create(SET_BACKUP, spec.object(metadata));
        plan.note(note(
            set,
            true,
            "Seeding",
            format!("Copying the volumes of {} for {}", set.pod_name(source), set.pod_name(ordinal)),
        ));
        return None;
    };
    let status = SetBackup::of(seed).ok()?.status;
    let again = facts::after(seed.meta.creation_timestamp?, RETRY_SECONDS);
    if seed.meta.is_deleting() {
        return None;
    }
    match status.phase {
        Phase::Ready => return Some(Seed::of_backup(status.volumes)),
        Phase::Failed | Phase::Unavailable if again <= set.view.now => plan.delete(seed),
        Phase::Failed | Phase::Unavailable => {
            plan.note(note(set, false, "FailedSeeding", status.message.unwrap_or_default()));
            plan.wake(again);
        }
        _ => {}
    }
    None
}
