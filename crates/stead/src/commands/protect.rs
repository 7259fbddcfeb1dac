//! `stead protect`: gives a StatefulSet a schedule of backups with retention and a weekly drill.

use std::path::Path;

use anyhow::{Result, anyhow, bail, ensure};
use jiff::tz::TimeZone;
use stead_api::document::print_yaml;
use stead_cli::flags::Protect;
use stead_client::{Client, kubeconfig, rights};
use stead_json::{Value, json};
use stead_kinds::cronjob::schedule::Schedule;
use stead_kinds::stead::Phase;
use stead_kinds::stead::repository::{Mode, RepositorySpec, RepositoryStatus};
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus};
use stead_safety::protection::Protection;

use crate::tell;

const CONFLICT: u16 = 409;
/// The controller, or a second run of the command, may write the schedule at the same moment.
const ATTEMPTS_MAX: usize = 5;

pub fn run(asked: &Protect) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let (kind, set) = asked.set.split_once('/').unwrap_or(("sts", &asked.set));
    ensure!(
        ["sts", "statefulset", "statefulsets"].contains(&kind.to_lowercase().trim_end_matches(".apps")),
        "{} is no StatefulSet such as sts/db; other claims are backed up with the cluster: `stead backup --help`",
        asked.set
    );
    let namespace = asked.namespace.clone().or_else(|| Some(kubeconfig::access::find(None, data_dir).ok()?.namespace));
    let protection =
        Protection { namespace: namespace.as_deref().unwrap_or("default"), set, repository: asked.to.as_deref() };
    ensure!(
        protection.repository.is_none_or(is_name),
        "--to takes the name of a BackupRepository, which has the URL: `kubectl explain backuprepository.spec`"
    );
    for name in [protection.namespace, set] {
        ensure!(is_name(name), "{name:?} is no name of an object");
    }
    if let Some(text) = &asked.schedule {
        let times = Schedule::parse(text).map_err(|why| anyhow!("--schedule: {why}"))?;
        ensure!(
            times.next(stead_io::clock::now(), &TimeZone::UTC).is_some(),
            "--schedule {text:?} names no day that exists"
        );
    }
    if asked.print {
        let mut schedule = protection.schedule();
        customize(&mut schedule, asked, &protection)?;
        tell!("{}", print_yaml(&schedule).trim_end());
        return Ok(());
    }
    rights::check_api(data_dir)?;
    check_targets(asked, &protection)?;
    let schedule = write_schedule(asked, &protection)?;
    let name = schedule["metadata"]["name"].as_str().unwrap_or_default();
    start_first_backup(data_dir, &protection, &schedule)?;
    let times = json!(BackupSpec::of_value(&schedule)?.schedule);
    tell!("SetBackup {name} backs {set} up at {times} (UTC). `stead status` says what {set} survives.");
    if asked.to.is_none() {
        tell!(
            "These backups share the disks of the volumes. Against a lost machine, name a BackupRepository with --to."
        );
    }
    Ok(())
}

fn is_name(text: &str) -> bool {
    stead_api::names::dns1123_subdomain(text).is_empty()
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
    let is_first = |one: &Existing| one.spec.drill.is_some() && !has_failed(BackupStatus::of_value(&one.object));
    if BackupStatus::of_value(schedule).last_successful_time.is_some() || backups.iter().any(is_first) {
        return Ok(());
    }
    let first = Client::new(data_dir).create(&protection.collection(), &protection.first_backup(schedule))?;
    let first = first["metadata"]["name"].as_str().unwrap_or_default();
    tell!(
        "SetBackup {first} is the first backup. It has yet to finish and to pass its drill, and stays until you delete it."
    );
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
        spec.drill.get_or_insert_default().command = Some(vec!["sh".into(), "-c".into(), command.clone()]);
    }
    Ok(spec.write_to(schedule)?)
}

/// A schedule with a typing error would fail only at its first time.
fn check_targets(asked: &Protect, protection: &Protection) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let client = Client::new(data_dir);
    let Protection { namespace, set, repository } = protection;
    let spec = &client.get(&format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{set}"))?["spec"];
    let mut volumes = spec["template"]["spec"]["volumes"].as_array().into_iter().flatten();
    ensure!(
        spec["volumeClaimTemplates"][0].is_object() || volumes.any(|one| one["persistentVolumeClaim"].is_object()),
        "{set} has no claims to back up; give it a volumeClaimTemplate"
    );
    let Some(name) = repository else { return Ok(()) };
    let repository = match client.get(&format!("/apis/stead.local/v1/backuprepositories/{name}")) {
        // A tenant may use a repository without seeing it.
        Err(error) if error.code() == Some(403) => return Ok(()),
        found => found?,
    };
    if let Some(why) = RepositoryStatus::of_value(&repository).open_error {
        bail!("the repository {name} does not open: {}", json!(why));
    }
    // The server is left to judge a spec of a later release.
    let Ok(spec) = RepositorySpec::of_value(&repository) else { return Ok(()) };
    ensure!(
        spec.is_for(namespace) && spec.access != Mode::ReadOnly,
        "the repository {name} takes no backups of {namespace}"
    );
    Ok(())
}
