//! Backups in repositories. A machine gets the repository's key with an order, and exchanges its data with the repository itself.

pub(crate) mod chores;
mod cluster;
mod exclusions;
pub(crate) mod machine;
pub(crate) mod sets;

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Secret;
use serde::de::DeserializeOwned;
use stead_api::{Object, Verb};
use stead_backup::orders::{Order, Session};
use stead_control::controllers::storage::backup::schedule::KEPT_DEFAULT;
use stead_control::facts::{matching, volume};
use stead_control::names::{CLAIM, REPOSITORY, SECRET, SET_BACKUP};
use stead_control::stored_backup::{SOURCE_PREFIX, backup_in};
use stead_host::Host;
use stead_io::channel::{Channel, Progress, Watcher};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::{COPY_FROM_REPOSITORY, COPY_OF, is_made};
use stead_repository::{Access, Backup, Member, Retention, Task};
use stead_store::Snapshot;

use crate::{Server, api};

fn access_to(snapshot: &Snapshot, repository: &Object) -> Result<Access> {
    let value = repository.value();
    let [namespace, name] =
        ["namespace", "name"].map(|field| value["spec"]["secretRef"][field].as_str().unwrap_or_default());
    let secret = snapshot
        .find(SECRET, namespace, name)
        .with_context(|| format!("secret {namespace}/{name} not found"))?
        .view::<Secret>();
    let settings =
        secret.data.iter().flatten().map(|(key, value)| (key.clone(), String::from_utf8_lossy(&value.0).into_owned()));
    let mut access = Access::new(value["spec"]["url"].as_str().unwrap_or_default(), &settings.collect())?;
    access.id = value["status"]["id"].as_str().map(str::to_owned);
    Ok(access)
}

/// The repository and the backup that a new volume is still to be filled from.
fn source_of(volume: &Object) -> Option<(&str, &str)> {
    volume.meta.annotation(COPY_FROM_REPOSITORY).filter(|_| !is_made(volume))?.split_once('/')
}

/// Needs the objects of a server.
pub fn access_for_volume(snapshot: &Snapshot, volume: &Object) -> Result<Access> {
    let (name, _) = source_of(volume).context("the volume waits for no backup")?;
    access_to(
        snapshot,
        snapshot.find(REPOSITORY, "", name).with_context(|| format!("backuprepository {name:?} not found"))?,
    )
}

pub fn fill_volume(server: &dyn Server, host: &Host, access: &Access, volume: &Object, to: &Path) -> Result<()> {
    let claim = volume.meta.annotation(COPY_OF).and_then(|source| source.strip_prefix(SOURCE_PREFIX));
    let ((_, backup), claim) = source_of(volume).zip(claim).context("the volume names no backup")?;
    let mut is_wanted = |_| {
        server
            .snapshot()
            .get(&volume.key)
            .filter(|now| !now.meta.is_deleting())
            .map(drop)
            .context("the volume was deleted")
    };
    let restore = |place: &Path| {
        let members = vec![Member { name: sets::member(claim), path: place.into(), stamps: None }];
        access
            .run(&Task::Restore { backup: backup.into(), members }, &mut is_wanted)
            .map_err(|error| std::io::Error::other(format!("{error:#}")))
    };
    Ok(host.fill_directory(to, restore)?)
}

fn retention_of(spec: &Value) -> Retention {
    let [last, daily, weekly, monthly] =
        ["keep", "keepDaily", "keepWeekly", "keepMonthly"].map(|field| spec[field].as_u64().unwrap_or(0) as usize);
    let rule = Retention { last, daily, weekly, monthly };
    if rule == Retention::default() { Retention { last: KEPT_DEFAULT as usize, ..rule } } else { rule }
}

/// Removes what the retention does not keep of a new backup's series, with the SetBackups. One that claims wait for stays.
fn expire(server: &dyn Server, access: &Access, new: &Backup, retention: Retention, watcher: Watcher) -> Result<()> {
    let (mut forgotten, snapshot) =
        (retention.expired(&access.open(false, watcher)?.1, &new.series), server.snapshot());
    let id_of = |object: &Object| backup_in(object)["status"]["id"].as_str().map(str::to_owned);
    let waiting = snapshot.list(CLAIM, "").filter(|claim| !matching::is_bound(claim));
    let needed: BTreeSet<String> =
        waiting.filter_map(|claim| id_of(snapshot.get(&volume::restored_from(claim)?)?)).collect();
    // The clock may have been set back, so the new backup need not be the newest.
    forgotten.retain(|id| *id != new.id && !needed.contains(id));
    for object in snapshot
        .list(SET_BACKUP, &new.namespace)
        .filter(|object| id_of(object).is_some_and(|id| forgotten.contains(&id)))
    {
        server.write(api::request(
            Verb::Delete,
            &object.key,
            "",
            json!({"preconditions": {"uid": object.meta.uid}}),
        ))?;
    }
    if forgotten.is_empty() { Ok(()) } else { access.run(&Task::Prune { forgotten }, watcher) }
}

fn progress_status([done, all]: Progress) -> Value {
    json!({"progress": format!("{} of {} MiB", done >> 20, all >> 20)})
}

/// Sessions with several machines, each under the name of one of its nodes.
#[derive(Default)]
struct Machines(Vec<(String, Channel)>);

impl Machines {
    fn add(&mut self, server: &dyn Server, node: &str) -> Result<()> {
        self.0.push((node.into(), crate::open_session(server, node, &Session::Backup)?));
        Ok(())
    }

    /// All work at the same time.
    fn call<T: DeserializeOwned>(&self, order: impl Fn(&str) -> Order, watcher: Watcher) -> Result<Vec<T>> {
        self.0
            .iter()
            .try_for_each(|(node, channel)| channel.send(&order(node)).with_context(|| format!("node {node}")))?;
        let mut sum =
            |_| watcher([0, 1].map(|part| self.0.iter().map(|(_, channel)| channel.peer_progress()[part]).sum()));
        self.0
            .iter()
            .map(|(node, channel)| {
                channel.watch(&mut sum).and_then(|frame| frame.outcome()).with_context(|| format!("node {node}"))
            })
            .collect()
    }
}
