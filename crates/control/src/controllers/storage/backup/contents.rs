//! What a SetBackup has: the claims of the set's templates, those that its pods mount by name, the set and its Service.

use std::collections::{BTreeMap, BTreeSet};

use stead_api::{Object, Quantity};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::{
    BEING_RESTORED, EXCLUDE_FROM_BACKUP, is_being_restored, is_excluded_from_backup,
};
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::{BackupStatus, CopiedClaim, LeftOut, SetBackup};
use stead_planner::application;
use stead_planner::claims::{claims_in, key_of, part_of};
use stead_planner::selection::uses_claim;

use super::is_under_way;
use crate::controllers::storage::volume::group_snapshot::MEMBERS_MAX;
use crate::controllers::storage::volume::{directory, identity, snapshot};
use crate::controllers::workloads::statefulset::claims;
use crate::controllers::workloads::statefulset::set::Set;
use crate::facts::backup::{made_for, set_of};
use crate::facts::names::{CLAIM, POD, SERVICE, SET_BACKUP, STATEFUL_SET};
use crate::facts::{self, matching};
use crate::plan::View;

/// Writes into the status what is backed up.
///
/// # Errors
/// What the backup has to wait for.
pub fn record(set: &Set, backup: &Object, state: &mut SetBackup) -> Result<(), String> {
    let view = &set.view;
    let ordinals: Vec<i64> = match state.spec.ordinal {
        Some(ordinal) => vec![ordinal],
        None => set.replica_ordinals().take(MEMBERS_MAX + 1).collect(),
    };
    let bound = |name: &str| {
        let claim = view.get(CLAIM, set.namespace(), name);
        claim
            .and_then(|claim| Some((claim, directory::volume_of(view, claim)?)))
            .ok_or_else(|| format!("claim {name} is not bound"))
    };
    let mut volumes = Vec::new();
    let mut left_out = Vec::new();
    for &ordinal in &ordinals {
        for (template, _) in set.claim_templates() {
            let (claim, volume) = bound(&claims::name_of(set, template, ordinal))?;
            let template = Some(template.to_owned());
            volumes.push(CopiedClaim { template, ordinal: Some(ordinal), spec: None, ..copied(claim, volume) });
        }
    }
    // A new replica shares the named claims with the others.
    let named = mounted_claims(&set.value["spec"]).filter(|_| made_for(backup).is_none());
    for name in named.map(|mounted| mounted.claim).collect::<BTreeSet<_>>() {
        let (claim, volume) = bound(name)?;
        if is_excluded_from_backup(claim) {
            let reason = format!("it has the annotation {EXCLUDE_FROM_BACKUP}");
            left_out.push(LeftOut { claim: name.into(), reason });
        } else if !snapshot::can_be_taken(view, volume) {
            left_out.push(LeftOut { claim: name.into(), reason: "no snapshot can be taken of its volume".into() });
        } else if !volumes.iter().any(|known| known.claim == name) {
            volumes.push(copied(claim, volume));
        }
    }
    let lacks_replicas = ordinals.is_empty() && set.claim_templates().next().is_some();
    if lacks_replicas || ordinals.len() > MEMBERS_MAX || !(1..=MEMBERS_MAX).contains(&volumes.len()) {
        return Err(format!("a backup needs between 1 and {MEMBERS_MAX} replicas and claims"));
    }
    if state.spec.repository.is_some() {
        super::repository::of(view.snapshot, backup)?;
        let mut claims = volumes.iter().map(|volume| &volume.claim);
        if let Some(name) = claims.find(|name| !bound(name).is_ok_and(|(_, volume)| directory::is_directory(volume))) {
            return Err(format!("claim {name} has another provisioner, so its data cannot go into a repository"));
        }
    }
    let annotations: BTreeMap<_, _> =
        set.object.meta.annotations.iter().filter(|(name, _)| name.starts_with("stead.local/")).collect();
    let service = view.get(SERVICE, set.namespace(), set.value["spec"]["serviceName"].as_str().unwrap_or_default());
    state.status = BackupStatus {
        addresses: super::addresses::record(set, &ordinals),
        ordinals,
        left_out,
        stateful_set: json!({"metadata": {"annotations": annotations}, "spec": set.value["spec"]}),
        service: service.map_or(Value::Null, |service| service.value()["spec"].clone()),
        ..begin(view, backup, volumes)?
    };
    Ok(())
}

/// The same for `spec.application`. Its objects are read when the data is uploaded.
pub fn record_application(view: &View, backup: &Object, state: &mut SetBackup) -> Result<(), String> {
    let namespace = &*backup.key.namespace;
    let target = application::of_backup(&state.spec, namespace);
    let target = target.ok_or_else(|| format!("application has to be such as deploy/wiki or ns/{namespace}"))?;
    if state.spec.repository.is_some() {
        super::repository::of(view.snapshot, backup)?;
    }
    let objects = application::in_namespace(view.snapshot, namespace, view.snapshot.kinds());
    let mut volumes = Vec::new();
    let mut left_out = Vec::new();
    for claim in part_of(&claims_in(&objects), &target).keys().filter_map(|name| view.at(&key_of(name))) {
        let reason = match directory::volume_of(view, claim) {
            _ if is_excluded_from_backup(claim) => format!("it has the annotation {EXCLUDE_FROM_BACKUP}"),
            _ if is_about_to_vanish(view, claim) => "it is being deleted".into(),
            Some(volume) if directory::is_directory(volume) => {
                volumes.push(copied(claim, volume));
                continue;
            }
            _ => "Stead has not provisioned its volume".into(),
        };
        left_out.push(LeftOut { claim: claim.key.name.to_string(), reason });
    }
    if !(1..=MEMBERS_MAX).contains(&volumes.len()) {
        return Err(format!("a backup needs between 1 and {MEMBERS_MAX} claims, and {target} has {}", volumes.len()));
    }
    state.status = BackupStatus { left_out, ..begin(view, backup, volumes)? };
    Ok(())
}

/// A deleted claim stays as long as a pod uses it, and that is the last chance to back it up.
fn is_about_to_vanish(view: &View, claim: &Object) -> bool {
    let keeps_claim = |pod: &Object| !pod.meta.is_deleting() && uses_claim(&pod.value(), &claim.key.name);
    claim.meta.is_deleting() && !view.list(POD, &claim.key.namespace).any(|pod| keeps_claim(pod))
}

fn copied(claim: &Object, volume: &Object) -> CopiedClaim {
    let annotations = stead_planner::replacements::annotations_to_save(&claim.value());
    CopiedClaim {
        claim: claim.key.name.to_string(),
        created: claim.meta.created(),
        annotations: (!annotations.is_empty()).then_some(annotations),
        size: matching::capacity(volume).to_string(),
        spec: claim.value().get("spec").cloned(),
        ..CopiedClaim::default()
    }
}

/// A claim may have been made anew since the backup began, because the copy has found that its files are gone.
pub fn record_lost_files(view: &View, backup: &Object, status: &mut BackupStatus) {
    // The time of the copies has whole seconds.
    let copied_at = status.data_time.map(|time| time.as_second());
    for one in &mut status.volumes {
        if let Some(claim) = view.get(CLAIM, &backup.key.namespace, &one.claim)
            && let Some(volume) = directory::volume_of(view, claim)
            && claim.meta.annotation(stead_api::creation::MADE_ANEW).is_some()
            && claim.meta.created() > one.created
            && claim.meta.created().map(|time| time.as_second()) <= copied_at
        {
            let now = copied(claim, volume);
            one.created = now.created;
            one.annotations = now.annotations;
        }
    }
}

fn begin(view: &View, backup: &Object, volumes: Vec<CopiedClaim>) -> Result<BackupStatus, String> {
    check_rivals(view, backup, &volumes)?;
    require_settled(view, backup, &volumes)?;
    let sizes = volumes.iter().filter_map(CopiedClaim::capacity);
    let size = Quantity::from_bytes(sizes.fold(0, |sum: i64, size| sum.saturating_add(size.value())));
    Ok(BackupStatus { start_time: Some(view.now), size: Some(size.to_string()), volumes, ..BackupStatus::default() })
}

/// During a restore, some claims have the old data and others the new. A volume in doubt may still get another copy.
pub fn require_settled(view: &View, backup: &Object, volumes: &[CopiedClaim]) -> Result<(), String> {
    for claim in volumes.iter().filter_map(|volume| view.get(CLAIM, &backup.key.namespace, &volume.claim)) {
        let Some(volume) = directory::volume_of(view, claim) else { continue };
        if is_being_restored(volume) {
            return Err(format!("claim {} {BEING_RESTORED}", claim.key.name));
        }
        if let Some(why) = identity::open_question(view, volume) {
            return Err(format!("claim {}: {why}", claim.key.name));
        }
    }
    Ok(())
}

/// The sets whose hooks a backup runs.
pub fn sets_of<'a>(view: &View<'a>, backup: &Object, state: &SetBackup) -> Result<Vec<Set<'a>>, String> {
    let namespace = &backup.key.namespace;
    if state.spec.application.is_some() {
        let sets = view.list(STATEFUL_SET, namespace).filter(|set| uses_any(set, &state.status.volumes));
        return Ok(sets.map(|set| Set::of(*view, set)).collect());
    }
    let name = &state.spec.stateful_set;
    let set = view.get(STATEFUL_SET, namespace, name).ok_or_else(|| format!("statefulset \"{name}\" not found"))?;
    Ok(vec![Set::of(*view, set)])
}

fn uses_any(set: &Object, volumes: &[CopiedClaim]) -> bool {
    let value = set.value();
    volumes.iter().any(|volume| uses_claim(&value, &volume.claim))
}

/// A set, and a claim that sets share, is in one backup at a time.
pub fn check_rivals(view: &View, backup: &Object, volumes: &[CopiedClaim]) -> Result<(), String> {
    let concerns = |one: &Object, volumes: &[CopiedClaim]| {
        set_of(one).and_then(|set| view.at(&set)).is_some_and(|set| uses_any(set, volumes))
    };
    let unfinished = view.index.links.unfinished_in(SET_BACKUP, &backup.key.namespace);
    for other in unfinished.filter_map(|key| view.at(key)).filter(|other| is_under_way(Phase::of(other))) {
        let theirs = BackupStatus::of(other);
        let shares_claim = volumes.iter().any(|own| theirs.volume_of(&own.claim).is_some());
        let shares_set =
            set_of(other) == set_of(backup) || concerns(other, volumes) || concerns(backup, &theirs.volumes);
        if shares_claim || shares_set {
            return Err(format!("backup {} is under way", other.key.name));
        }
    }
    Ok(())
}

pub struct MountedClaim<'a> {
    /// Its place among the volumes of the pod template.
    pub index: usize,
    pub claim: &'a str,
    pub is_read_only: bool,
}

/// The claims that the pod template of a set's spec mounts by name.
pub fn mounted_claims(spec: &Value) -> impl Iterator<Item = MountedClaim<'_>> {
    let is_replaced = |volume: &Value| {
        facts::list(&spec["volumeClaimTemplates"]).iter().any(|one| one["metadata"]["name"] == volume["name"])
    };
    let volumes = facts::list(&spec["template"]["spec"]["volumes"]).iter().enumerate();
    volumes.filter(move |(_, volume)| !is_replaced(volume)).filter_map(|(index, volume)| {
        let source = &volume["persistentVolumeClaim"];
        Some(MountedClaim { index, claim: source["claimName"].as_str()?, is_read_only: source["readOnly"] == true })
    })
}

/// The message about what a backup does not have.
pub fn left_out(status: &BackupStatus) -> Option<String> {
    let mut lines = Vec::new();
    for LeftOut { claim, reason } in &status.left_out {
        // A claim may exclude only some paths.
        let fate = if status.volume_of(claim).is_some() { "is backed up" } else { "is left out" };
        lines.push(format!("claim {claim} {fate}: {reason}"));
    }
    lines.extend(super::configuration::left_out(status));
    lines.extend_from_slice(&status.missed_hooks);
    (!lines.is_empty()).then(|| lines.join("; "))
}
