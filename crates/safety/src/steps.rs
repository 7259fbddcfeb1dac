//! The next step for each gap: a command for the terminal, and the same request for a button.

use serde::{Deserialize, Serialize};
use stead_api::{Object, Quantity};
use stead_control::facts::backup::{self, DRILL_REQUEST};
use stead_control::names::{REPOSITORY, SET_BACKUP};
use stead_json::{Value, json};
use stead_kinds::patch;
use stead_kinds::persistentvolume::directory::is_excluded_from_backup;
use stead_kinds::persistentvolume::moves::FOLLOW_POD;
use stead_kinds::stead::Phase;
use stead_kinds::stead::condition::HEALTHY;
use stead_kinds::stead::repository::{Mode, RepositorySpec};
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus, SetBackup};
use stead_planner::plan::Doubt;
use stead_planner::point::{Fate, Loss};
use stead_planner::target::{self, Target};
use stead_store::Snapshot;

use crate::buckets::Places;
use crate::fill::{self, Fill, GROW_UP_TO};
use crate::protection::Protection;
use crate::replacements::Question;
use crate::verdicts::{Facts, Storage};
use crate::{Hazard, Subject};

#[derive(Debug, Serialize, Deserialize)]
pub struct Step {
    pub verb: String,
    pub subject: String,
    pub effect: String,
    pub command: String,
    /// Empty if the step needs something that only a person has, such as a bucket.
    pub writes: Vec<Write>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Write {
    pub method: String,
    pub url: String,
    pub body: Value,
}

fn annotation(url: String, name: &str, value: &str) -> Write {
    Write { method: "PATCH".into(), url, body: json!({"metadata": {"annotations": {name: value}}}) }
}

pub fn of_claim(claim: &Object, facts: &Facts, fill: Option<&Fill>) -> Vec<Step> {
    let namespace = &claim.key.namespace;
    let name = &claim.key.name;
    let annotate = |verb: &str, effect: String, key: &str, value: &str| Step {
        verb: verb.into(),
        subject: name.to_string(),
        effect,
        command: format!("kubectl -n {namespace} annotate --overwrite pvc {name} {key}={value}"),
        writes: vec![annotation(format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}"), key, value)],
    };
    let mut all = Vec::new();
    if claim.meta.is_deleting() {
        return all;
    }
    if fill.is_some_and(|fill| fill::is_outgrown(claim, fill)) && fill::bound(claim) <= Some(fill::requested(claim)) {
        let bound = Quantity::from_bytes(fill::requested(claim).saturating_mul(4).try_into().unwrap_or(i64::MAX));
        all.push(annotate(
            "Grow",
            format!("Lets {name} grow by itself up to {bound}."),
            GROW_UP_TO,
            &bound.to_string(),
        ));
    }
    if facts.storage == Storage::Staying && facts.has_other_node && claim.meta.annotation(FOLLOW_POD).is_none() {
        all.push(annotate(
            "Follow",
            format!("Moves {name} with its pod when the node is drained."),
            FOLLOW_POD,
            "true",
        ));
    }
    all
}

/// The best repository that a namespace may write to.
fn repository_for<'a>(objects: &Snapshot, places: &Places<'a>, namespace: &str) -> Option<&'a str> {
    let is_usable = |name: &&str| {
        let spec = objects.find(REPOSITORY, "", name).and_then(|object| RepositorySpec::of(object).ok());
        spec.is_some_and(|spec| spec.access != Mode::ReadOnly && spec.is_for(namespace))
    };
    let risk = |name: &&str| [Loss::Site, Loss::Machine].map(|loss| places[name].fate(loss) != Fate::Survives);
    places.keys().copied().filter(is_usable).min_by_key(risk)
}

fn has_copy_against(subject: &Subject, hazard: Hazard) -> bool {
    subject.verdicts.iter().any(|verdict| verdict.hazard == hazard && verdict.as_of.is_some())
}

fn advice(subject: &Subject, effect: &str, command: String) -> Step {
    Step { verb: "Read".into(), subject: subject.name.clone(), effect: effect.into(), command, writes: Vec::new() }
}

fn add_repository(objects: &Snapshot, subject: &Subject) -> Step {
    let mut name = "offsite".to_owned();
    let mut number = 1;
    while objects.find(REPOSITORY, "", &name).is_some() {
        number += 1;
        name = format!("offsite-{number}");
    }
    let effect = "Names a bucket for backups, against the loss of a machine or the site.";
    advice(subject, effect, format!("stead repository add {name} s3://BUCKET/PATH"))
}

/// A claim outside of a StatefulSet is backed up with its workload, or with the whole cluster.
pub fn of_lone_claim(
    objects: &Snapshot,
    places: &Places,
    subject: &Subject,
    claim: &Object,
    facts: &Facts,
    application: &Target,
    backups: &[&Object],
) -> Vec<Step> {
    if facts.storage == Storage::Foreign || is_excluded_from_backup(claim) {
        return Vec::new();
    }
    if facts.storage != Storage::Fixed
        && let Some(schedule) = schedule_among(backups, true)
    {
        return Vec::from_iter(follow_up(objects, subject, schedule, backups));
    }
    let has_copy = has_copy_against(subject, Hazard::LostSite);
    if let Some(steps) = await_cluster_backup(objects, subject) {
        return steps;
    }
    if has_wider_schedule(objects, application) {
        return Vec::new();
    }
    if ![target::SET, target::CLAIM].contains(&application.kind.as_str())
        && facts.storage != Storage::Fixed
        && let Some(repository) = repository_for(objects, places, &subject.namespace)
    {
        return vec![protect(&Protection { target: application.clone(), repository: Some(repository) })];
    }
    // A repository for some namespaces may be a tenant's, who must not get the keys of the cluster.
    if let Some(repository) = repository_for(objects, places, "") {
        return vec![back_up_cluster(subject, repository)];
    }
    let mut all = Vec::new();
    if facts.storage != Storage::Fixed && !has_copy_against(subject, Hazard::Delete) {
        all.push(snapshot(subject));
    }
    all.extend((!has_copy).then(|| add_repository(objects, subject)));
    all
}

/// `None` if the cluster has no schedule.
fn await_cluster_backup(objects: &Snapshot, subject: &Subject) -> Option<Vec<Step>> {
    let has_schedule = |one: &Object| RepositorySpec::of(one).is_ok_and(|spec| spec.cluster_backups.is_some());
    let repository = objects.list(REPOSITORY, "").find(|one| has_schedule(one))?;
    let command = format!("kubectl describe backuprepository {}", repository.key.name);
    let effect = "The next backup of the cluster that succeeds will have this claim.";
    Some(Vec::from_iter((!has_copy_against(subject, Hazard::LostSite)).then(|| advice(subject, effect, command))))
}

/// Only backups of the cluster copy static volumes.
pub fn of_static_set(objects: &Snapshot, places: &Places, set: &Subject) -> Vec<Step> {
    if let Some(steps) = await_cluster_backup(objects, set) {
        return steps;
    }
    match repository_for(objects, places, "") {
        Some(repository) => vec![back_up_cluster(set, repository)],
        None => Vec::from_iter((!has_copy_against(set, Hazard::LostSite)).then(|| add_repository(objects, set))),
    }
}

/// Whether a schedule with `spec.application` covers it.
fn has_wider_schedule(objects: &Snapshot, application: &Target) -> bool {
    let namespace = &application.namespace;
    let specs = objects.list(SET_BACKUP, namespace).filter_map(|one| BackupSpec::of(one).ok());
    let mut scopes = specs.filter_map(|spec| Target::parse(&spec.schedule.and(spec.application)?, namespace));
    scopes.any(|scope| scope.contains(application))
}

fn back_up_cluster(claim: &Subject, repository: &str) -> Step {
    let cluster_backups = Some(crate::protection::of_cluster());
    let body = Value::from_iter([("spec", patch!(RepositorySpec { cluster_backups }))]);
    let url = format!("/apis/stead.local/v1/backuprepositories/{repository}");
    Step {
        verb: "Protect".into(),
        subject: claim.name.clone(),
        effect: format!("Backs the whole cluster up to {repository} each night, with all claims, Secrets and keys."),
        command: format!("stead protect cluster --to {repository}"),
        writes: vec![Write { method: "PATCH".into(), url, body }],
    }
}

fn snapshot(claim: &Subject) -> Step {
    let Subject { namespace, name, .. } = claim;
    let body = json!({"apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
        "metadata": {"namespace": namespace, "generateName": format!("{name}-")},
        "spec": {"source": {"persistentVolumeClaimName": name}}});
    let url = format!("/apis/snapshot.storage.k8s.io/v1/namespaces/{namespace}/volumesnapshots");
    Step {
        verb: "Snapshot".into(),
        subject: name.clone(),
        effect: format!("Keeps a copy of {name} on its own disk."),
        command: format!("echo '{body}' | kubectl create -f -"),
        writes: vec![Write { method: "POST".into(), url, body }],
    }
}

pub fn of_set(objects: &Snapshot, places: &Places, set: &Subject, backups: &[&Object]) -> Vec<Step> {
    let repository = repository_for(objects, places, &set.namespace);
    let mut all = Vec::new();
    let target = Target::new(target::SET, &set.namespace, &set.name);
    match schedule_among(backups, repository.is_some()) {
        None if has_wider_schedule(objects, &target) => {}
        None => all.push(protect(&Protection { target, repository })),
        Some(schedule) => all.extend(follow_up(objects, set, schedule, backups)),
    }
    if repository.is_none() && !has_copy_against(set, Hazard::LostSite) {
        all.push(add_repository(objects, set));
    }
    all
}

pub fn look_back(subject: &Subject, question: &Question) -> Step {
    let effect = format!("The {}; {}.", question.what(), question.next());
    advice(subject, &effect, format!("stead backups {}", question.application.arguments()))
}

fn schedule_among<'a>(backups: &[&'a Object], needs_repository: bool) -> Option<&'a Object> {
    let suits = |spec: BackupSpec| spec.schedule.is_some() && (spec.repository.is_some() || !needs_repository);
    backups.iter().copied().find(|object| BackupSpec::of(object).is_ok_and(suits))
}

fn creation(protection: &Protection, body: Value) -> Write {
    Write { method: "POST".into(), url: protection.collection(), body }
}

fn protect(protection: &Protection) -> Step {
    let Protection { target, repository } = protection;
    let name = &target.name;
    let proof = if protection.has_drills() { ", and tries a restore each week" } else { "" };
    let when = repository.map_or("each night on its own disks".into(), |name| format!("each hour to {name}"));
    let flag = repository.map(|name| format!(" --to {name}")).unwrap_or_default();
    Step {
        verb: "Protect".into(),
        subject: name.clone(),
        effect: format!("Backs {name} up now and {when}{proof}."),
        command: format!("stead protect {}{flag}", target.arguments()),
        writes: vec![
            creation(protection, protection.schedule()),
            creation(protection, protection.first_backup(&protection.schedule())),
        ],
    }
}

/// What is left to do for an application that has a schedule.
fn follow_up(objects: &Snapshot, set: &Subject, schedule: &Object, backups: &[&Object]) -> Option<Step> {
    let namespace = &set.namespace;
    let SetBackup { spec, status } = SetBackup::of(schedule).ok()?;
    let protection = Protection {
        target: stead_planner::application::of_backup(&spec, namespace)?,
        repository: spec.repository.as_deref(),
    };
    let application = &protection.target.name;
    if status.phase == Phase::Suspended || status.conditions.why_not(HEALTHY).is_some() {
        let command = format!("kubectl -n {namespace} describe setbackup {}", schedule.key.name);
        return Some(advice(set, "The schedule takes no backups at present.", command));
    }
    let is_busy = |backup: &&Object| {
        matches!(Phase::of(backup), Phase::Preparing | Phase::Copying | Phase::Resuming | Phase::Uploading)
            || BackupStatus::of(backup).is_preloading()
            || BackupStatus::of(backup).drill.is_running()
    };
    if backups.iter().any(is_busy) {
        return None;
    }
    let hazard = if spec.repository.is_some() { Hazard::LostSite } else { Hazard::Delete };
    let is_given_up = set.verdicts.iter().any(|verdict| verdict.why.ends_with(&Doubt::Undone.to_string()));
    // The drill of a backup that was given up would prove nothing of today's data.
    let has_own = backups.iter().any(|one| Phase::of(one) == Phase::Ready && !backup::is_given_up(objects, one));
    if (is_given_up || !has_own || !has_copy_against(set, hazard)) && spec.ordinal.is_none() {
        return Some(Step {
            verb: "Back up".into(),
            subject: application.clone(),
            effect: format!("Backs {application} up now, without waiting for its schedule."),
            command: format!("stead backup {}", protection.target.arguments()),
            writes: vec![creation(&protection, protection.backup())],
        });
    }
    let needs_no_drill = set.proof.is_some() || spec.drill.is_none() && !protection.has_drills();
    if needs_no_drill && set.drill_failure.is_none() {
        return None;
    }
    // The result on a schedule outlasts the backup that it has tried.
    let ready = backups.iter().copied().filter(|backup| Phase::of(backup) == Phase::Ready);
    let is_of_all = |one: &Object| BackupSpec::of(one).is_ok_and(|spec| spec.ordinal.is_none());
    let newest =
        ready.max_by_key(|one| (!backup::is_given_up(objects, one), is_of_all(one), one.meta.creation_timestamp))?;
    let tried = if status.last_successful_time.is_some() || status.drill_error.is_some() { schedule } else { newest };
    let name = &tried.key.name;
    let version = tried.value()["metadata"]["resourceVersion"].clone();
    Some(Step {
        verb: "Drill".into(),
        subject: application.clone(),
        effect: "Tries the newest backup by restoring it into a sandbox that is then removed.".into(),
        command: format!("stead drill setbackup/{name} -n {namespace}"),
        writes: vec![annotation(format!("{}/{name}", protection.collection()), DRILL_REQUEST, version.as_str()?)],
    })
}
