//! `stead backup sts/db`: takes one backup of an application, and waits for it.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stead_api::Key;
use stead_cli::flags::Backup;
use stead_client::Client;
use stead_control::names::{SET_BACKUP, STATEFUL_SET};
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus};
use stead_planner::application;
use stead_planner::target::{SET, Target};
use stead_safety::protection::Protection;

use crate::commands::protect;
use crate::terminal::progress::during;
use crate::{complain, tell};

const POLL_EVERY: Duration = Duration::from_millis(100);
const BEGINS_WITHIN: Duration = Duration::from_secs(120);

pub fn run(asked: &Backup, target: Target) -> Result<()> {
    let Backup { file, cluster, namespace, to, volumes, .. } = asked.clone();
    ensure!(
        *asked == Backup { file, cluster, namespace, to, volumes, ..Backup::default() },
        "{target} takes only --to and --namespace"
    );
    let client = Client::new(&asked.cluster.data_dir);
    let repository = match &asked.to {
        Some(place) => Some(protect::repository_named(client, &place.to_string_lossy())?),
        None => usual_repository(client, &target)?,
    };
    let protection = Protection { target, repository: repository.as_deref() };
    protect::check_targets(client, &protection)?;
    require_replicas(client, &protection.target)?;
    if repository.is_some() {
        protect::coverage::check(client, &protection.target)?;
    }
    let backup = client.create(&protection.collection(), &protection.backup())?;
    let key =
        Key::new(SET_BACKUP, &protection.target.namespace, backup["metadata"]["name"].as_str().unwrap_or_default());
    let status = during("writing the backup", |_| await_end(client, &key))?;
    let place = repository.as_deref().unwrap_or("the disks of its volumes");
    tell!(
        "wrote {} to {place}: {} claims at {:.0}; no schedule removes it",
        key.name,
        status.volumes.len(),
        status.time().unwrap_or_default()
    );
    if let Some(gaps) = status.message {
        complain!("stead: {gaps}");
    }
    Ok(())
}

/// The backup of a set has the claims of its replicas, and would wait for the first.
pub fn require_replicas(client: Client, target: &Target) -> Result<()> {
    let Target { namespace, kind, name } = target;
    if kind == SET
        && let Some(set) = client.object(&Key::new(STATEFUL_SET, namespace, name))?
    {
        ensure!(
            set["spec"]["replicas"] != 0 || set["spec"]["volumeClaimTemplates"][0].is_null(),
            "{target} is scaled to 0; name ns/{namespace} in its place, which has all claims of the namespace"
        );
    }
    Ok(())
}

/// That of a schedule which covers the target.
fn usual_repository(client: Client, target: &Target) -> Result<Option<String>> {
    for object in client.objects_in(SET_BACKUP, &target.namespace)? {
        if let Ok(spec @ BackupSpec { schedule: Some(_), repository: Some(_), .. }) = BackupSpec::of_value(&object)
            && application::of_backup(&spec, &target.namespace).is_some_and(|scope| scope.contains(target))
        {
            return Ok(spec.repository);
        }
    }
    Ok(None)
}

pub fn await_end(client: Client, key: &Key) -> Result<BackupStatus> {
    let mut idle_since = Instant::now();
    let mut told = String::new();
    loop {
        let status = BackupStatus::of_value(&client.object(key)?.context("the backup was deleted")?);
        let why = status.message.as_deref().unwrap_or_default();
        if status.phase == Phase::Pending && why != told && !why.is_empty() {
            complain!("stead: the backup waits: {why}");
            told = why.into();
        }
        if status.is_preloading() && why.is_empty() {
            idle_since = Instant::now();
        }
        match status.phase {
            Phase::Ready => return Ok(status),
            Phase::Failed | Phase::Unavailable => bail!("backup {} has failed: {why}", key.name),
            Phase::Pending if idle_since.elapsed() > BEGINS_WITHIN => bail!(
                "backup {name} still waits: {why}. It begins by itself when it can; `kubectl -n {} delete setbackup {name}` \
                 cancels it",
                key.namespace,
                name = key.name
            ),
            _ => std::thread::sleep(POLL_EVERY),
        }
    }
}
