//! Backups in repositories. A machine gets the repository's key with an order, and exchanges its data with the repository itself.

pub(crate) mod chores;
mod cluster;
mod exclusions;
mod expiry;
pub mod hooks;
pub(crate) mod machine;
pub(crate) mod sets;

use std::path::Path;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Secret;
use serde::de::DeserializeOwned;
use stead_api::Object;
use stead_backup::orders::{Order, Session};
use stead_control::facts;
use stead_control::names::{REPOSITORY, SECRET};
use stead_control::stored_backup::SOURCE_PREFIX;
use stead_host::Host;
use stead_io::channel::{Channel, Progress, Watcher};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::{COPY_FROM_REPOSITORY, COPY_OF, is_made};
use stead_repository::{Access, Identity, Member, Mode, Run, Spelling, Task};
use stead_store::Snapshot;
use stead_transfer::repository::identity;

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
    let mut access =
        Access::new(value["spec"]["url"].as_str().unwrap_or_default(), &settings.collect(), Spelling::EnvFile)?;
    access.id = value["status"]["id"].as_str().map(str::to_owned);
    access.mode = match value["spec"]["access"].as_str() {
        Some("ReadOnly") => Mode::ReadOnly,
        Some("AppendOnly") => Mode::AppendOnly,
        _ => Mode::ReadWrite,
    };
    Ok(access)
}

/// The repository and the backup that a new volume is still to be filled from.
fn source_of(volume: &Object) -> Option<(&str, &str)> {
    volume.meta.annotation(COPY_FROM_REPOSITORY).filter(|_| !is_made(volume))?.split_once('/')
}

/// Needs the objects of a server.
pub fn access_for_volume(snapshot: &Snapshot, volume: &Object) -> Result<Access> {
    let (name, _) = source_of(volume).context("the volume waits for no backup")?;
    let repository =
        snapshot.find(REPOSITORY, "", name).with_context(|| format!("backuprepository {name:?} not found"))?;
    let mut access = access_to(snapshot, repository)?;
    let value = volume.value();
    let namespace = value["spec"]["claimRef"]["namespace"].as_str().unwrap_or_default();
    access.checks_room_first = facts::backup::home_of(snapshot, namespace) != namespace;
    Ok(access)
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

/// A cluster without a name gets that of this machine, and keeps it when another server leads.
fn identity(server: &dyn Server) -> Result<Identity> {
    let key = facts::cluster::key();
    let mut identity = identity::of(&server.snapshot().get(&key).context("namespace kube-system not found")?.value());
    if identity.name.is_empty() {
        identity.name = identity::word(&rustix::system::uname().nodename().to_string_lossy());
        server.write(api::patch(
            &key,
            "",
            json!({"metadata": {"annotations": {facts::cluster::NAME: identity.name}}}),
        ))?;
    }
    Ok(identity)
}

fn progress_status(Progress { done, total: all }: Progress) -> Value {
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
        let each = || self.0.iter().map(|(_, channel)| channel.peer_progress());
        let mut sum =
            |_| watcher(Progress { done: each().map(|one| one.done).sum(), total: each().map(|one| one.total).sum() });
        self.0
            .iter()
            .map(|(node, channel)| {
                channel.watch(&mut sum).and_then(|frame| frame.outcome()).with_context(|| format!("node {node}"))
            })
            .collect()
    }
}
