//! `stead protect`: gives an application or the cluster a schedule of backups, and a StatefulSet a weekly drill.

pub mod coverage;

use std::path::Path;

use anyhow::{Context, Result, anyhow, bail, ensure};
use jiff::tz::TimeZone;
use stead_api::Key;
use stead_api::document::print_yaml;
use stead_cli::flags::Protect;
use stead_client::{Client, rights};
use stead_control::names::{CUSTOM_RESOURCE, REPLICA_SET, REPOSITORY, STATEFUL_SET};
use stead_json::{Value, json};
use stead_kinds::cronjob::schedule::Schedule;
use stead_kinds::patch;
use stead_kinds::stead::Phase;
use stead_kinds::stead::repository::{BackupRepository, Mode, RepositorySpec, RepositoryStatus};
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus};
use stead_planner::application::{loaded_images, objects_of};
use stead_planner::claims::{KINDS, claims_in, part_of};
use stead_planner::selection::Objects;
use stead_planner::target::{SET, Target};
use stead_safety::protection::{self, Protection};

use super::catalog::local;
use super::restore::arguments;
use crate::tell;

const NEEDS_REPOSITORY: &str = "needs a repository in --to; `kubectl get backuprepositories` lists them, and `stead repository add NAME URL` makes one";
const CONFLICT: u16 = 409;
/// The controller, or a second run of the command, may write the schedule at the same moment.
const ATTEMPTS_MAX: usize = 5;

pub fn run(asked: &Protect) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let client = Client::new(data_dir);
    let target = arguments::target(&asked.set, asked.namespace.as_deref(), data_dir)?;
    let repository = asked.to.as_deref().map(|place| repository_named(client, place)).transpose()?;
    let protection = Protection { target, repository: repository.as_deref() };
    let set = &protection.target.name;
    if let Some(text) = &asked.schedule {
        let times = Schedule::parse(text).map_err(|why| anyhow!("--schedule: {why}"))?;
        ensure!(
            times.next(stead_io::clock::now(), &TimeZone::UTC).is_some(),
            "--schedule {text:?} names no day that exists"
        );
    }
    // A StatefulSet may have this name.
    if asked.set == "cluster"
        && client.object(&Key::new(STATEFUL_SET, &protection.target.namespace, set)).ok().flatten().is_none()
    {
        return protect_cluster(
            asked,
            protection.repository.with_context(|| format!("the cluster {NEEDS_REPOSITORY}"))?,
        );
    }
    if asked.print {
        let mut schedule = protection.schedule();
        customize(&mut schedule, asked, &protection)?;
        tell!("{}", print_yaml(&schedule).trim_end());
        return Ok(());
    }
    rights::check_api(data_dir)?;
    check_targets(client, &protection)?;
    if protection.repository.is_some() {
        coverage::check(client, &protection.target)?;
    }
    let schedule = write_schedule(asked, &protection)?;
    let name = schedule["metadata"]["name"].as_str().unwrap_or_default();
    let absent = if asked.check.is_some() {
        absent_operators(client, &protection.target).unwrap_or_default()
    } else {
        Vec::new()
    };
    start_first_backup(data_dir, &protection, &schedule)?;
    for remark in absent {
        tell!("Its drills fail while {remark}. Then run `stead drill {}`.", protection.target.arguments());
    }
    if asked.prepare.is_some() {
        tell!(
            "Whoever may view the namespace can read these commands, so have them take keys from a Secret of the pod."
        );
    }
    let times = in_words(&BackupSpec::of_value(&schedule)?.schedule.unwrap_or_default());
    tell!("SetBackup {name} backs {set} up {times}. `stead status` shows how much each kind of loss would cost.");
    let objects = objects_of(
        &local::read(client, &protection.target.namespace, &[&KINDS[..], &[REPLICA_SET]].concat()).unwrap_or_default(),
        &protection.target,
        &|_| None,
    );
    super::backup::tell_images(&loaded_images(objects.into_values(), &|_| false));
    if asked.to.is_none() {
        tell!(
            "These backups are on the same disks as the data, and are lost with the machine. To keep them elsewhere, \
             run `stead repository add NAME URL`, and then this command with `--to NAME`."
        );
    }
    Ok(())
}

/// Without its operator, nothing would start the pods of a custom resource in a sandbox.
fn absent_operators(client: Client, target: &Target) -> Result<Vec<String>> {
    let objects = application_objects(client, target)?;
    let mut claims = part_of(&claims_in(&objects), target);
    claims.retain(|_, claim| !claim.application.has_built_in_kind());
    Ok(super::sandbox::operator::Operators::of(Some(client), &objects, &claims)?.absent)
}

fn protect_cluster(asked: &Protect, name: &str) -> Result<()> {
    ensure!(
        !asked.print && asked.check.is_none() && asked.prepare.is_none() && asked.namespace.is_none(),
        "the cluster takes only --to, --schedule and --keep"
    );
    let client = Client::new(&asked.cluster.data_dir);
    let path = format!("/apis/stead.local/v1/backuprepositories/{name}");
    let BackupRepository { spec, status } = BackupRepository::of_value(&repository(client, name)?)?;
    ensure!(spec.namespaces.is_none(), "{name} is only for some namespaces, whose users may know its password");
    check_repository(client, name, "the cluster")?;
    let mut backups = spec.cluster_backups.unwrap_or_else(protection::of_cluster);
    backups.schedule = asked.schedule.clone().unwrap_or(backups.schedule);
    backups.rules.keep = asked.keep.map(|count| count as usize).or(backups.rules.keep);
    let times = in_words(&backups.schedule);
    client.patch(&path, &json!({"spec": Value::from(patch!(RepositorySpec { cluster_backups: Some(backups) }))}))?;
    if status.last_successful_time.is_none() {
        // Times that were missed count once.
        let overdue = patch!(RepositoryStatus { last_schedule_time: Some(jiff::Timestamp::UNIX_EPOCH) });
        client.patch(&format!("{path}/status"), &json!({"status": Value::from(overdue)}))?;
        tell!("The first backup starts now; `stead backups` lists it when it is done.");
    }
    tell!("Stead backs the cluster up to {name} {times}. `stead status` shows how much each kind of loss would cost.");
    coverage::tell_gaps_of_cluster(client);
    Ok(())
}

/// Knows the schedules that `stead protect` writes by default.
fn in_words(schedule: &str) -> String {
    match schedule.split(' ').collect::<Vec<_>>()[..] {
        ["0", "*", "*", "*", "*"] => "each hour".into(),
        ["0", hour, "*", "*", "*"] if hour.parse::<u8>().is_ok() => format!("each day at {hour:0>2}:00 UTC"),
        _ => format!("at {schedule:?} (UTC)"),
    }
}

/// The name of the BackupRepository that has this name or this URL.
pub fn repository_named(client: Client, place: &str) -> Result<String> {
    if stead_api::names::dns1123_subdomain(place).is_empty() {
        return Ok(place.into());
    }
    let all = client.objects_in(REPOSITORY, "").unwrap_or_default();
    let found = all.iter().find(|one| RepositorySpec::of_value(one).is_ok_and(|spec| spec.url == place));
    let found = found.context("--to takes the name of a repository; `stead repository add NAME URL` makes one")?;
    Ok(Target::of(found).name)
}

struct Existing {
    spec: BackupSpec,
    object: Value,
}

/// The schedules and the backups of the whole set in the same place.
fn existing(data_dir: &Path, protection: &Protection) -> Result<Vec<Existing>> {
    let own = BackupSpec::of_value(&protection.backup())?;
    let mut all = Vec::new();
    for object in Client::new(data_dir).list(&protection.collection())? {
        if let Ok(spec) = BackupSpec::of_value(&object)
            && spec.is_like(&own)
        {
            all.push(Existing { spec, object });
        }
    }
    Ok(all)
}

/// In a schedule that exists only the given flags change, so that running this again never shortens the retention.
fn write_schedule(asked: &Protect, protection: &Protection) -> Result<Value> {
    let data_dir = &asked.cluster.data_dir;
    let client = Client::new(data_dir);
    let own_name = protection.name();
    for _ in 0..ATTEMPTS_MAX {
        let schedules = existing(data_dir, protection)?.into_iter().filter(|one| one.spec.schedule.is_some());
        let found = schedules.map(|one| one.object).min_by_key(|one| one["metadata"]["name"] != *own_name);
        let collection = protection.collection();
        let name = found.as_ref().and_then(|found| found["metadata"]["name"].as_str()).map(str::to_owned);
        let mut schedule = found.unwrap_or_else(|| protection.schedule());
        customize(&mut schedule, asked, protection)?;
        let written = match name {
            Some(name) => client.replace(&format!("{collection}/{name}"), &schedule),
            None => client.create(&collection, &schedule),
        };
        match written {
            Err(error) if error.code() == Some(CONFLICT) => {}
            written => return Ok(written?),
        }
    }
    bail!("another SetBackup has the name {own_name}; use --print, and rename it")
}

/// It also follows a first backup that has failed, or whose drill has, so that a corrected `--check` is tried at once.
fn start_first_backup(data_dir: &Path, protection: &Protection, schedule: &Value) -> Result<()> {
    let mut backups = existing(data_dir, protection)?;
    backups.retain(|one| one.spec.schedule.is_none());
    let has_failed = |status: BackupStatus| {
        status.drill_error.is_some() || matches!(status.phase, Phase::Failed | Phase::Unavailable)
    };
    let has_drills = BackupSpec::of_value(schedule)?.drill.is_some();
    let is_first =
        |one: &Existing| one.spec.drill.is_some() == has_drills && !has_failed(BackupStatus::of_value(&one.object));
    if BackupStatus::of_value(schedule).last_successful_time.is_some() || backups.iter().any(is_first) {
        return Ok(());
    }
    let first = Client::new(data_dir).create(&protection.collection(), &protection.first_backup(schedule))?;
    let first = first["metadata"]["name"].as_str().unwrap_or_default();
    let drill = if has_drills { ", and a drill then tries to restore it" } else { "" };
    tell!("SetBackup {first} is the first backup. It starts now{drill}. No schedule removes it.");
    Ok(())
}

fn customize(schedule: &mut Value, asked: &Protect, protection: &Protection) -> Result<()> {
    let mut spec = BackupSpec::of_value(schedule)?;
    if spec.drill.is_none() {
        spec.drill = BackupSpec::of_value(&protection.schedule())?.drill;
    }
    if let Some(times) = &asked.schedule {
        spec.schedule = Some(times.clone());
    }
    if let Some(count) = asked.keep {
        spec.rules.keep = Some(count as usize);
    }
    if let Some(command) = &asked.check {
        spec.drill.get_or_insert_with(stead_safety::protection::weekly_drill).command =
            Some(vec!["sh".into(), "-c".into(), command.clone()]);
    }
    if let Some(command) = &asked.prepare {
        spec.drill.get_or_insert_with(stead_safety::protection::weekly_drill).prepare =
            Some(vec!["sh".into(), "-c".into(), command.clone()]);
    }
    Ok(spec.write_to(schedule)?)
}

/// A schedule with a typing error would fail only at its first time.
pub fn check_targets(client: Client, protection: &Protection) -> Result<()> {
    let Protection { target, repository } = protection;
    if target.kind == SET {
        check_set(client, &target.namespace, &target.name)?;
    } else {
        let advice = if target.kind == "pod" { "; if a workload owns the pod, name that, or pvc/CLAIM" } else { "" };
        let name = target.arguments();
        ensure!(has_claims(client, target)?, "{name} does not exist, or has no claim with a volume{advice}");
        ensure!(repository.is_some(), "{target} {NEEDS_REPOSITORY}");
    }
    repository.map_or(Ok(()), |name| check_repository(client, name, &target.namespace))
}

pub fn has_claims(client: Client, target: &Target) -> Result<bool> {
    Ok(!part_of(&claims_in(&application_objects(client, target)?), target).is_empty())
}

/// The objects that tell which claims a target has. The owners of owners may be of any kind.
pub fn application_objects(client: Client, target: &Target) -> Result<Objects> {
    let mut objects = local::read(client, &target.namespace, &KINDS)?;
    if !target.has_built_in_kind() {
        for definition in client.objects_in(CUSTOM_RESOURCE, "").unwrap_or_default() {
            let kind = stead_api::intern(definition["metadata"]["name"].as_str().unwrap_or_default());
            let (plural, group) = kind.split_once('.').unwrap_or_default();
            let version = definition["status"]["storedVersions"][0].as_str().unwrap_or_default();
            let path = format!("/apis/{group}/{version}/namespaces/{}/{plural}", target.namespace);
            for object in client.list::<Value>(&path).unwrap_or_default() {
                objects.insert(Key::new(kind, &target.namespace, &Target::of(&object).name), object);
            }
        }
    }
    Ok(objects)
}

fn check_set(client: Client, namespace: &str, set: &str) -> Result<()> {
    let found = client.get(&format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{set}"));
    let spec = &found.map_err(|error| super::missing::with_namespace(client, error, namespace, set))?["spec"];
    let mut volumes = spec["template"]["spec"]["volumes"].as_array().into_iter().flatten();
    ensure!(
        spec["volumeClaimTemplates"][0].is_object() || volumes.any(|one| one["persistentVolumeClaim"].is_object()),
        "{set} has no claims to back up; give it a volumeClaimTemplate"
    );
    Ok(())
}

fn repository(client: Client, name: &str) -> Result<Value> {
    let found = client.object(&Key::new(REPOSITORY, "", name))?;
    found.with_context(|| format!("repository {name:?} not found; `stead repository add {name} URL` makes it"))
}

fn check_repository(client: Client, name: &str, namespace: &str) -> Result<()> {
    let repository = match repository(client, name) {
        // A tenant may use a repository without seeing it.
        Err(error) if error.downcast_ref().and_then(stead_client::Error::code) == Some(403) => return Ok(()),
        found => found?,
    };
    if let Some(why) = RepositoryStatus::of_value(&repository).open_error {
        bail!("the repository {name} does not open: {}", json!(why));
    }
    // The server is left to judge a spec of a later release.
    let Ok(spec) = RepositorySpec::of_value(&repository) else { return Ok(()) };
    ensure!(spec.access != Mode::ReadOnly, "the repository {name} takes no backups, because it has `access: ReadOnly`");
    ensure!(spec.is_for(namespace), "the repository {name} takes no backups of {namespace}");
    Ok(())
}
