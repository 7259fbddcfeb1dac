//! Groups the bound claims by their StatefulSets, and gives each group its answer.

use std::collections::{BTreeMap, BTreeSet};

use stead_api::{Key, Object};
use stead_control::facts;
use stead_control::names::{CLAIM, POD, SET_BACKUP, STATEFUL_SET, VOLUME};
use stead_json::Value;
use stead_kinds::persistentvolume::is_reserved_for;
use stead_kinds::stead::drill::DrillPhase;
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus, SetBackup};
use stead_planner::application;
use stead_planner::claims::{KINDS, SavedClaim, claims_in, name_of};
use stead_planner::selection::{Objects, controller};
use stead_planner::target::{self, Target};
use stead_store::Snapshot;

use crate::buckets::{Places, Sightings};
use crate::fill::Fill;
use crate::mounts::{StrayDirectory, stray_directory};
use crate::replacements::{self, Question};
use crate::verdicts::{Facts, Storage};
use crate::{Claim, Hazard, Outcome, Proof, Subject, buckets, points, promises, steps};

/// The sets and the other claims of a namespace, or with "" of all.
pub fn assess(
    objects: &Snapshot,
    namespace: &str,
    sightings: &Sightings,
    now: jiff::Timestamp,
    fill_of: &dyn Fn(&Object) -> Option<Fill>,
) -> Vec<Subject> {
    let mut namespaces: Vec<&str> = objects.list(CLAIM, namespace).map(|claim| &*claim.key.namespace).collect();
    namespaces.dedup();
    let places = buckets::places(objects, sightings);
    let questions = replacements::questions(objects, namespace, sightings);
    namespaces
        .into_iter()
        .flat_map(|namespace| of_namespace(objects, namespace, &places, sightings, &questions, now, fill_of))
        .collect()
}

fn of_namespace(
    objects: &Snapshot,
    namespace: &str,
    places: &Places,
    sightings: &Sightings,
    questions: &[Question],
    now: jiff::Timestamp,
    fill_of: &dyn Fn(&Object) -> Option<Fill>,
) -> Vec<Subject> {
    let workloads = application::in_namespace(objects, namespace, KINDS);
    let mut claims = claims_in(&workloads);
    for (name, claim) in &mut claims {
        sightings.histories.add_namesakes(name, claim);
    }
    let points = points::in_namespace(objects, namespace, places, sightings, now);
    let mut promises = promises::of(objects, &points, &claims);
    let new = |kind: &str, name: &str| Subject {
        kind: kind.into(),
        namespace: namespace.into(),
        name: name.into(),
        application: None,
        verdicts: Vec::new(),
        claims: Vec::new(),
        proof: None,
        drill_failure: None,
        steps: Vec::new(),
    };
    let mut backups: BTreeMap<Target, Vec<&Object>> = BTreeMap::new();
    for backup in objects.list(SET_BACKUP, namespace) {
        if let Some(scope) = BackupSpec::of(backup).ok().and_then(|spec| application::of_backup(&spec, namespace)) {
            backups.entry(scope).or_default().push(backup);
        }
    }
    let backups_of = |role: &stead_planner::claims::Claim| -> Vec<&Object> {
        let scopes = [&role.application].into_iter().chain(&role.owners);
        scopes.filter_map(|scope| backups.get(scope)).flatten().copied().collect()
    };
    // The drill of a namespace tries all claims that it had by then.
    let drills_of = |claim: &str, role: &stead_planner::claims::Claim| {
        let mut all = backups_of(role);
        for &backup in backups.get(&Target::namespace(namespace)).into_iter().flatten() {
            let tried =
                BackupStatus::of(backup).drill.backup.and_then(|name| objects.find(SET_BACKUP, namespace, &name));
            let saved = tried.and_then(|tried| SavedClaim::in_backup(&BackupStatus::of(tried), claim));
            if saved.is_some_and(|saved| role.owns(saved)) {
                all.push(backup);
            }
        }
        all
    };
    let question_of = |claim: &str| {
        questions.iter().find(|one| one.application.namespace == namespace && one.claims.iter().any(|own| own == claim))
    };
    let mut sets: BTreeMap<&str, Subject> = BTreeMap::new();
    let mut sets_with_own_backups = BTreeSet::new();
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
        let mut own_promises = promises.remove(&name).unwrap_or_default();
        replacements::doubt_empty_backups(&mut own_promises, role, question_of(&claim.key.name).is_some());
        let mut facts = Facts::of(objects, claim, volume, selector, own_promises);
        facts.bypass = bypass(owner, fill_of(claim));
        let verdicts = Hazard::ALL.map(|hazard| facts.verdict(hazard)).into();
        let answer =
            Claim { name: claim.key.name.to_string(), nodes: facts.nodes.clone(), verdicts, fill: fill_of(claim) };
        let steps = steps::of_claim(claim, &facts, answer.fill.as_ref());
        if let Some(set) = set {
            let subject = sets.entry(set).or_insert_with(|| new("StatefulSet", set));
            subject.claims.push(answer);
            if facts.storage != Storage::Fixed {
                sets_with_own_backups.insert(set);
            }
            subject.steps.extend(steps);
        } else {
            let verdicts = answer.verdicts.clone();
            let mut subject =
                Subject { verdicts, claims: vec![answer], steps, ..new("PersistentVolumeClaim", &claim.key.name) };
            let mut own = Vec::new();
            if !role.is_spare && ![target::SET, target::CLAIM].contains(&role.application.kind.as_str()) {
                own = backups_of(role);
                subject.application = Some(role.whole().to_string());
                add_drills(&mut subject, &drills_of(&claim.key.name, role));
            }
            subject.steps.extend(steps::of_lone_claim(objects, places, &subject, claim, &facts, role.whole(), &own));
            others.push(subject);
        }
    }
    let without_claim = sets_without_claim(&workloads);
    for set in sets.values_mut() {
        let role = &claims[&format!("{namespace}/{}", set.claims[0].name)];
        let own = backups_of(role);
        sum_up(set);
        add_missing_claim(set, &without_claim);
        add_drills(set, &drills_of(&set.claims[0].name, role));
        let first = if sets_with_own_backups.contains(set.name.as_str()) {
            steps::of_set(objects, places, set, &own)
        } else {
            steps::of_static_set(objects, places, set)
        };
        set.steps.splice(..0, first);
        // No backup can begin, and the problem of its pod says what to do.
        if without_claim.contains_key(set.name.as_str()) {
            set.steps.clear();
        }
    }
    let mut subjects = Vec::from_iter(sets.into_values().chain(others));
    for subject in &mut subjects {
        if let Some(question) = subject.claims.iter().find_map(|claim| question_of(&claim.name)) {
            // A backup or a drill of what may be an empty database can wait.
            subject.steps = vec![steps::look_back(subject, question)];
        }
    }
    subjects
}

/// Joins the claims of each application into one subject, whose kind is that of [`Subject::application`].
pub fn by_application(subjects: Vec<Subject>) -> Vec<Subject> {
    let mut joined: Vec<Subject> = Vec::new();
    let mut positions: BTreeMap<Target, usize> = BTreeMap::new();
    for mut subject in subjects {
        let Some(target) = subject.application.as_ref().and_then(|text| Target::parse(text, &subject.namespace)) else {
            joined.push(subject);
            continue;
        };
        let position = *positions.entry(target.clone()).or_insert(joined.len());
        let Some(whole) = joined.get_mut(position) else {
            joined.push(Subject { kind: target.kind, name: target.name, ..subject });
            continue;
        };
        subject.steps.retain(|step| whole.steps.iter().all(|known| known.command != step.command));
        whole.steps.extend(subject.steps);
        whole.claims.extend(subject.claims);
        whole.proof = subject.proof.and(whole.proof.take());
        whole.drill_failure = whole.drill_failure.take().or(subject.drill_failure);
    }
    joined.iter_mut().for_each(sum_up);
    joined
}

fn sum_up(subject: &mut Subject) {
    subject.verdicts.clear();
    for index in 0..Hazard::ALL.len() {
        let of_claims = subject.claims.iter().map(|claim| &claim.verdicts[index]);
        let Some(mut worst) = of_claims.clone().min_by_key(|verdict| (verdict.outcome, verdict.as_of)).cloned() else {
            continue;
        };
        // A claim with a certain backup may go back further than one with a doubtful backup.
        worst.as_of = worst.as_of.and(of_claims.filter_map(|verdict| verdict.as_of).min());
        subject.verdicts.push(worst);
    }
}

/// The sets with a running pod whose claim is gone, as after its finalizer was removed, each with that claim's name.
fn sets_without_claim(workloads: &Objects) -> BTreeMap<&str, &str> {
    let mut sets = BTreeMap::new();
    for (key, pod) in workloads.iter().filter(|(key, pod)| key.kind == POD && pod["status"]["phase"] == "Running") {
        let Some(set) = controller(pod).filter(|owner| owner["kind"] == "StatefulSet") else { continue };
        for volume in facts::list(&pod["spec"]["volumes"]) {
            if let Some(claim) = volume["persistentVolumeClaim"]["claimName"].as_str()
                && !workloads.contains_key(&Key::new(CLAIM, &key.namespace, claim))
            {
                sets.insert(set["name"].as_str().unwrap_or_default(), claim);
            }
        }
    }
    sets
}

/// The set's other claims say nothing of that one's data.
fn add_missing_claim(set: &mut Subject, without_claim: &BTreeMap<&str, &str>) {
    let Some(claim) = without_claim.get(set.name.as_str()) else { return };
    for verdict in set.verdicts.iter_mut().filter(|verdict| verdict.outcome != Outcome::Lost) {
        let is_lost = matches!(verdict.hazard, Hazard::Restart | Hazard::Drain);
        verdict.outcome = if is_lost { Outcome::Lost } else { Outcome::Depends };
        verdict.as_of = None;
        verdict.why = format!("claim {claim} is gone");
        verdict.command = None;
    }
}

fn add_drills(subject: &mut Subject, backups: &[&Object]) {
    subject.proof = proof(backups);
    subject.drill_failure = backups.iter().rev().find_map(|backup| failure_since(backup, subject.proof.as_ref()));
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
    let passed = Some(newest.drill).filter(|drill| drill.phase == Some(DrillPhase::Passed)).unwrap_or_default();
    let restore_seconds = passed.restore_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    Some(Proof { time: newest.last_proven_restore_time?, restore_seconds, lacks_check, backup: passed.backup })
}

fn bypass(set: &Value, fill: Option<Fill>) -> Option<String> {
    if let Some(stray) = stray_directory(set).filter(StrayDirectory::is_certain) {
        return Some(format!("{} is on no volume", stray.variable));
    }
    fill?.is_bypassed.then(|| "the claim is empty, and its pod writes elsewhere".into())
}
