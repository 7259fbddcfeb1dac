//! `stead drill`: asks for one drill and waits for it. The server finishes it even if the command is killed.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stead_cli::flags::Drill;
use stead_client::{Client, Error, encoded};
use stead_control::facts::backup::DRILL_REQUEST;
use stead_control::names::{CLAIM, SET_BACKUP};
use stead_json::{Value, json};
use stead_kinds::stead::Phase;
use stead_kinds::stead::drill::DrillPhase;
use stead_kinds::stead::set_backup::{BackupStatus, SetBackup};
use stead_planner::history::is_given_up;

use crate::commands::restore::arguments;
use crate::terminal::progress::during;
use crate::{complain, tell};

const LOOK_EVERY: Duration = Duration::from_millis(250);
const REMOVED_WITHIN: Duration = Duration::from_secs(120);

/// Tries the newest backup of an application whose data was not given up, with the check of its schedule.
pub fn of_target(asked: &Drill) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let target = arguments::target(&asked.target, asked.namespace.as_deref(), data_dir)?;
    let namespace = &target.namespace;
    if target.kind.trim_end_matches('s') == "setbackup" {
        return run(data_dir, &format!("{namespace}/{}", target.name));
    }
    let mut own = Vec::new();
    for object in Client::new(data_dir).objects_in(SET_BACKUP, namespace)? {
        if let Ok(backup) = SetBackup::of_value(&object)
            && stead_planner::application::of_backup(&backup.spec, namespace).as_ref() == Some(&target)
        {
            own.push((object["metadata"]["name"].as_str().unwrap_or_default().to_owned(), backup));
        }
    }
    let claims = Client::new(data_dir).objects_in(CLAIM, namespace)?;
    let claim = |name: &str| claims.iter().find(|claim| claim["metadata"]["name"] == name).cloned();
    let ready = own.iter().filter(|(_, one)| one.status.phase == Phase::Ready);
    let newest = ready.max_by_key(|(_, one)| (!is_given_up(&one.status, claim), one.status.time()));
    let newest = newest
        .with_context(|| format!("no backup of {target} is Ready; `stead backup {}` takes one", target.arguments()))?;
    let schedules = own.iter().filter(|(_, one)| one.spec.schedule.is_some() && one.spec.is_like(&newest.1.spec));
    let (name, _) = schedules.max_by_key(|(_, one)| one.spec.drill.is_some()).unwrap_or(newest);
    run(data_dir, &format!("{namespace}/{name}"))
}

pub fn run(data_dir: &Path, backup: &str) -> Result<()> {
    let client = Client::new(data_dir);
    let (namespace, name) = backup.split_once('/').unwrap_or(("default", backup));
    ensure!(!namespace.is_empty() && !name.is_empty(), "name a SetBackup: --drill NAMESPACE/NAME");
    ensure!(
        client.status()?.runs_drills,
        "the server is of an earlier release; `stead down --keep-containers && stead up` replaces it while pods run on"
    );
    let path = format!("/apis/stead.local/v1/namespaces/{}/setbackups/{}", encoded(namespace), encoded(name));
    let patch = json!({"metadata": {"annotations": {DRILL_REQUEST: stead_host::workspace::new_uuid()?}}});
    client.patch(&path, &patch)?;
    let status = during("running the drill", |_| await_result(data_dir, &path))?;
    let drill = &status.drill;
    if let Some(message) = &drill.message {
        complain!("stead: {message}");
    }
    if let Some(namespace) = &drill.namespace {
        during("removing the drill's namespace", |_| await_removal(data_dir, namespace))?;
    }
    if let Some(why) = &status.drill_error {
        bail!("the drill has failed: {why}");
    }
    let name = drill.backup.as_deref().unwrap_or(name);
    let ready = drill.restore_seconds.unwrap_or(0);
    if drill.has_check == Some(false) {
        tell!(
            "backup {name} has started: ready after {ready} s. No check has read its data; `stead protect --check` adds one"
        );
    } else {
        tell!("backup {name} is proven: ready after {ready} s, done after {} s", drill.seconds.unwrap_or(0));
    }
    Ok(())
}

/// If another command has replaced the request, both get the result of that later one.
fn await_result(data_dir: &Path, path: &str) -> Result<BackupStatus> {
    loop {
        let backup = Client::new(data_dir).get(path)?;
        let request = &backup["metadata"]["annotations"][DRILL_REQUEST];
        ensure!(request.is_string(), "the request for the drill was withdrawn");
        let status = BackupStatus::of_value(&backup);
        let has_ended = matches!(status.drill.phase, Some(DrillPhase::Passed | DrillPhase::Failed));
        if has_ended && status.drill.request.as_deref() == request.as_str() {
            return Ok(status);
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

fn await_removal(data_dir: &Path, namespace: &str) -> Result<()> {
    let uid = || match Client::new(data_dir).get(&format!("/api/v1/namespaces/{namespace}")) {
        // It is gone, or the user may not see it.
        Err(Error::Refused(_)) => Ok(Value::Null),
        found => found.map(|found| found["metadata"]["uid"].clone()),
    };
    let began = Instant::now();
    // The next drill has a namespace of the same name.
    let own = uid()?;
    while own.is_string() && uid()? == own {
        if began.elapsed() > REMOVED_WITHIN {
            complain!("stead: namespace {namespace} is still being removed");
            break;
        }
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(())
}
