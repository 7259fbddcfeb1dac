//! Groups the bound claims by their StatefulSets, and gives each group its answer.

use std::collections::BTreeMap;

use stead_api::{Key, Object};
use stead_control::facts;
use stead_control::names::{CLAIM, SET_BACKUP, STATEFUL_SET, VOLUME};
use stead_json::Value;
use stead_kinds::persistentvolume::is_reserved_for;
use stead_kinds::stead::drill::DrillPhase;
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus, SetBackup};
use stead_planner::claims::{KINDS, claims_in, name_of};
use stead_planner::{application, target};
use stead_store::Snapshot;

use crate::buckets::Places;
use crate::fill::Fill;
use crate::mounts::{StrayDirectory, stray_directory};
use crate::verdicts::Facts;
use crate::{Claim, Hazard, Proof, Subject, buckets, points, promises, steps};

/// The sets and the other claims of a namespace, or with "" of all.
pub fn assess(
    objects: &Snapshot,
    namespace: &str,
    now: jiff::Timestamp,
    fill_of: &dyn Fn(&Object) -> Option<Fill>,
) -> Vec<Subject> {
    let mut namespaces: Vec<&str> = objects.list(CLAIM, namespace).map(|claim| &*claim.key.namespace).collect();
    namespaces.dedup();
    let places = buckets::places(objects);
    namespaces.into_iter().flat_map(|namespace| of_namespace(objects, namespace, &places, now, fill_of)).collect()
}

fn of_namespace(
    objects: &Snapshot,
    namespace: &str,
    places: &Places,
    now: jiff::Timestamp,
    fill_of: &dyn Fn(&Object) -> Option<Fill>,
) -> Vec<Subject> {
    let workloads = application::in_namespace(objects, namespace, KINDS);
    let claims = claims_in(&workloads);
    let mut promises = promises::of(objects, &points::in_namespace(objects, namespace, places, now), &claims);
    let new = |kind: &str, name: &str| Subject {
        kind: kind.into(),
        namespace: namespace.into(),
        name: name.into(),
        verdicts: Vec::new(),
        claims: Vec::new(),
        proof: None,
        drill_failure: None,
        steps: Vec::new(),
    };
    let mut sets: BTreeMap<&str, Subject> = BTreeMap::new();
    let mut others = Vec::new();
    for claim in objects.list(CLAIM, namespace) {
        let Some(volume) = lasting_volume(objects, claim) else { continue };
        let name = name_of(&claim.key);
        let Some(role) = claims.get(&name) else { continue };
        // A claim that a scale-down has left is not among those that the set's backups copy.
        let is_left_over = role.is_spare && role.group != name;
        let is_of_set = role.application.kind == target::SET && !is_left_over;
        // A claim names its owner for a moment after that is gone.
        let owner = workloads.get(&Key::new(STATEFUL_SET, namespace, &role.application.name)).filter(|_| is_of_set);
        let set = owner.map(|_| role.application.name.as_str());
        let owner = owner.unwrap_or(&Value::Null);
        let selector = &owner["spec"]["template"]["spec"]["nodeSelector"];
        let mut facts = Facts::of(objects, claim, volume, selector, promises.remove(&name).unwrap_or_default());
        facts.bypass = bypass(owner, fill_of(claim));
        let verdicts = Hazard::ALL.map(|hazard| facts.verdict(hazard)).into();
        let answer =
            Claim { name: claim.key.name.to_string(), nodes: facts.nodes.clone(), verdicts, fill: fill_of(claim) };
        let steps = steps::of_claim(claim, &facts, answer.fill.as_ref());
        if let Some(set) = set {
            let subject = sets.entry(set).or_insert_with(|| new("StatefulSet", set));
            subject.claims.push(answer);
            subject.steps.extend(steps);
        } else {
            let verdicts = answer.verdicts.clone();
            let mut subject =
                Subject { verdicts, claims: vec![answer], steps, ..new("PersistentVolumeClaim", &claim.key.name) };
            subject.steps.extend(steps::of_lone_claim(objects, places, &subject, claim, &facts, &role.application));
            others.push(subject);
        }
    }
    let mut backups: BTreeMap<String, Vec<&Object>> = BTreeMap::new();
    for backup in objects.list(SET_BACKUP, namespace) {
        if let Ok(SetBackup { spec, .. }) = SetBackup::of(backup) {
            backups.entry(spec.stateful_set).or_default().push(backup);
        }
    }
    for set in sets.values_mut() {
        sum_up(objects, places, set, &backups.remove(&set.name).unwrap_or_default());
    }
    sets.into_values().chain(others).collect()
}

fn sum_up(objects: &Snapshot, places: &Places, set: &mut Subject, backups: &[&Object]) {
    for index in 0..Hazard::ALL.len() {
        let of_claims = set.claims.iter().map(|claim| &claim.verdicts[index]);
        set.verdicts.extend(of_claims.min_by_key(|verdict| (verdict.outcome, verdict.as_of)).cloned());
    }
    set.proof = proof(backups);
    set.drill_failure = backups.iter().rev().find_map(|backup| failure_since(backup, set.proof.as_ref()));
    let first = steps::of_set(objects, places, set, backups);
    set.steps.splice(..0, first);
}

fn failure_since(backup: &Object, proof: Option<&Proof>) -> Option<String> {
    let status = BackupStatus::of(backup);
    if status.drill.start_time >= proof.map(|proof| proof.time) { status.drill_error } else { None }
}

/// The backups without a schedule whose drill has failed, with the reason, unless one of their set has passed since.
pub fn failed_single_drills(objects: &Snapshot) -> Vec<(&Key, String)> {
    let mut by_set: BTreeMap<Key, Vec<&Object>> = BTreeMap::new();
    for backup in objects.list(SET_BACKUP, "") {
        let status = BackupStatus::of(backup);
        let has_result = status.drill_error.is_some() || status.last_proven_restore_time.is_some();
        if has_result && let Some(set) = facts::backup::set_of(backup) {
            by_set.entry(set).or_default().push(backup);
        }
    }
    let mut failed = Vec::new();
    for backups in by_set.into_values() {
        let proof = proof(&backups);
        for backup in backups.into_iter().filter(|one| BackupSpec::of(one).is_ok_and(|spec| spec.schedule.is_none())) {
            failed.extend(failure_since(backup, proof.as_ref()).map(|why| (&backup.key, why)));
        }
    }
    failed
}

/// Ephemeral claims and those of drills are meant to be lost.
fn lasting_volume<'a>(objects: &'a Snapshot, claim: &Object) -> Option<&'a Object> {
    let is_ephemeral = claim.meta.controller().is_some_and(|owner| owner.kind == "Pod");
    let volume = objects.find(VOLUME, "", &facts::volume::volume_name(claim)?)?;
    (is_reserved_for(volume, claim) && !is_ephemeral && !facts::backup::is_in_drill(objects, claim)).then_some(volume)
}

fn proof(backups: &[&Object]) -> Option<Proof> {
    let all = backups.iter().filter_map(|backup| SetBackup::of(backup).ok());
    let newest = all.max_by_key(|one| one.status.last_proven_restore_time)?;
    let lacks_check = !newest.is_proven();
    let newest = newest.status;
    let seconds = if newest.drill.phase == Some(DrillPhase::Passed) { newest.drill.restore_seconds } else { None };
    let restore_seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
    Some(Proof { time: newest.last_proven_restore_time?, restore_seconds, lacks_check })
}

fn bypass(set: &Value, fill: Option<Fill>) -> Option<String> {
    if let Some(stray) = stray_directory(set).filter(StrayDirectory::is_certain) {
        return Some(format!("{} is on no volume", stray.variable));
    }
    fill?.is_bypassed.then(|| "the claim is empty, and its pod writes elsewhere".into())
}
