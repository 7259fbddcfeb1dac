//! Groups the bound claims by their StatefulSets, and gives each group its answer.

use std::collections::BTreeMap;

use stead_api::{Key, Object};
use stead_control::facts;
use stead_control::names::{CLAIM, SET_BACKUP, STATEFUL_SET, VOLUME};
use stead_kinds::persistentvolume::is_reserved_for;
use stead_kinds::stead::drill::DrillPhase;
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus, SetBackup};
use stead_store::Snapshot;

use crate::buckets::NearBuckets;
use crate::copies::Copies;
use crate::fill::Fill;
use crate::verdicts::Facts;
use crate::{Claim, Hazard, Proof, Subject, buckets, steps};

/// The sets and the other claims of a namespace, or with "" of all.
pub fn assess(objects: &Snapshot, namespace: &str, fill_of: &dyn Fn(&Object) -> Option<Fill>) -> Vec<Subject> {
    let mut namespaces: Vec<&str> = objects.list(CLAIM, namespace).map(|claim| &*claim.key.namespace).collect();
    namespaces.dedup();
    let near = buckets::near(objects);
    namespaces.into_iter().flat_map(|namespace| of_namespace(objects, namespace, &near, fill_of)).collect()
}

fn of_namespace(
    objects: &Snapshot,
    namespace: &str,
    near: &NearBuckets,
    fill_of: &dyn Fn(&Object) -> Option<Fill>,
) -> Vec<Subject> {
    let copies = Copies::in_namespace(objects, namespace, near);
    let owners = Owners::in_namespace(objects, namespace);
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
        let set = owners.set_of(&claim.key.name);
        let owner = set.and_then(|set| objects.find(STATEFUL_SET, namespace, set)).map(|set| set.value());
        let selector = &owner.unwrap_or_default()["spec"]["template"]["spec"]["nodeSelector"];
        let facts = Facts::of(objects, claim, volume, selector, copies.of_claim(claim, volume));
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
            subject.steps.extend(steps::of_lone_claim(objects, &subject, claim, &facts));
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
        sum_up(objects, set, &backups.remove(&set.name).unwrap_or_default());
    }
    sets.into_values().chain(others).collect()
}

fn sum_up(objects: &Snapshot, set: &mut Subject, backups: &[&Object]) {
    for index in 0..Hazard::ALL.len() {
        let of_claims = set.claims.iter().map(|claim| &claim.verdicts[index]);
        set.verdicts.extend(of_claims.min_by_key(|verdict| (verdict.outcome, verdict.as_of)).cloned());
    }
    set.proof = proof(backups);
    set.drill_failure = backups.iter().rev().find_map(|backup| failure_since(backup, set.proof.as_ref()));
    let first = steps::of_set(objects, set, backups);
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
    let newest =
        backups.iter().map(|backup| BackupStatus::of(backup)).max_by_key(|one| one.last_proven_restore_time)?;
    let seconds = if newest.drill.phase == Some(DrillPhase::Passed) { newest.drill.restore_seconds } else { None };
    let restore_seconds = seconds.and_then(|seconds| u64::try_from(seconds).ok());
    Some(Proof { time: newest.last_proven_restore_time?, restore_seconds })
}

/// The sets, by the claims that their backups copy. A claim that a scale-down has left is not among them.
#[derive(Default)]
struct Owners<'a> {
    by_claim: BTreeMap<String, &'a str>,
    /// By the name of a template's claims without the ordinal.
    by_prefix: BTreeMap<String, &'a Object>,
}

impl<'a> Owners<'a> {
    fn in_namespace(objects: &'a Snapshot, namespace: &str) -> Owners<'a> {
        let mut owners = Owners::default();
        for set in objects.list(STATEFUL_SET, namespace) {
            let spec = &set.value()["spec"];
            for template in facts::list(&spec["volumeClaimTemplates"]) {
                let name = template["metadata"]["name"].as_str().unwrap_or_default();
                owners.by_prefix.insert(format!("{name}-{}", set.key.name), set);
            }
            // With reserved ordinals, the pods tell what the count does not.
            let pods = objects.owned(&set.meta.uid).map(|pod| pod.value());
            for pod in pods.chain([spec["template"].clone()]) {
                for volume in facts::list(&pod["spec"]["volumes"]) {
                    let claim = volume["persistentVolumeClaim"]["claimName"].as_str();
                    owners.by_claim.extend(claim.map(|claim| (claim.to_owned(), &*set.key.name)));
                }
            }
        }
        owners
    }

    fn set_of(&self, claim: &str) -> Option<&'a str> {
        if let Some(set) = self.by_claim.get(claim) {
            return Some(set);
        }
        let (prefix, ordinal) = claim.rsplit_once('-')?;
        let set = *self.by_prefix.get(prefix)?;
        let spec = &set.value()["spec"];
        let first = spec["ordinals"]["start"].as_u64().unwrap_or(0);
        let ordinals = first..first + spec["replicas"].as_u64()?;
        ordinals.contains(&ordinal.parse::<u64>().ok()?).then_some(&*set.key.name)
    }
}
