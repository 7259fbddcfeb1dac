//! One backup of the objects and the volumes of all machines.
//!
//! Guarantees: there is a moment at which the pods of all machines are paused, and the objects are those of that moment (OneMoment). If a
//! machine is out of reach, the others are backed up, and the backup is marked as incomplete.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail};
use stead_api::{Key, Object};
use stead_backup::inventory::objects_for_machines;
use stead_backup::manifest::{Gap, Manifest, Volume};
use stead_backup::orders::{Made, Order};
use stead_control::facts::state::is_node_ready;
use stead_control::names::{NODE, SNAPSHOT_CONTENT, VOLUME};
use stead_host::workspace::{Workspace, node_names};
use stead_io::channel::Watcher;
use stead_json::json;
use stead_kinds::machine::has_joined;
use stead_kinds::persistentvolume::directory::{LAST_BACKUP, hindrance, is_made};
use stead_repository::{Access, Backup, Policy, Retention, Run, Task};
use stead_store::Snapshot;

use super::Machines;
use super::hooks::Hooks;
use crate::{Server, api};

/// Each copies only what is new.
const ATTEMPTS_MAX: usize = 20;

pub fn back_up(
    server: &dyn Server,
    access: &Access,
    series: &str,
    retention: Option<Retention>,
    watcher: Watcher,
) -> Result<Made> {
    let cluster = super::identity(server)?;
    access.run::<()>(&Task::AwaitPruning, watcher)?;
    let (mut machines, mut absent) = (Machines::default(), BTreeSet::new());
    machines.add(server, server.hosts().keys().next().map_or("", String::as_str))?;
    for node in server
        .snapshot()
        .list(NODE, "")
        .filter(|node| has_joined(node) && !server.hosts().contains_key(&*node.key.name))
    {
        if !is_node_ready(&node.view()) || machines.add(server, &node.key.name).is_err() {
            absent.insert(node.key.name.to_string());
        }
    }
    let mut hooks = None;
    let (snapshot, time, paused_milliseconds) = copy_volumes(server, access, &machines, &mut hooks, watcher)?;
    let hook_failures = hooks.map(Hooks::end).unwrap_or_default();
    let mut backup =
        Backup::new(stead_io::random::number()?, &format!("cluster-{}", time.strftime("%Y%m%d-%H%M%S")), series, time);
    backup.cluster = cluster;
    backup.policy = retention.map(Policy::plain);
    let volumes = merge(machines.call(|_| Order::Save { access: access.clone(), backup: backup.clone() }, watcher)?);
    drop(machines);

    let is_missed = |volume: &&Volume| {
        let is_bound = snapshot
            .find(VOLUME, "", &volume.name)
            .is_some_and(|one| one.value()["status"]["phase"] == "Bound" && !is_simulated(&snapshot, one));
        volume.gap() == Some(Gap::Unreadable) || is_bound && volume.gap() == Some(Gap::Elsewhere)
    };
    let members: Vec<String> = volumes.iter().filter_map(|volume| volume.member.clone()).collect();
    (backup.volumes, backup.bytes) = (members.len() as u64, volumes.iter().map(|volume| volume.bytes).sum());
    let missed: Vec<String> = volumes.iter().filter(is_missed).map(|volume| volume.of.clone()).collect();
    backup.has_files = volumes.iter().map(|volume| (volume.name.clone(), volume.files > 0)).collect();
    backup.is_incomplete = !missed.is_empty();
    let (workspace, manifest) = (
        Workspace::create(server.data_dir())?,
        Manifest { own_nodes: node_names(server.data_dir()), hook_failures, ..Manifest::new(true, volumes) },
    );
    let objects = stead_backup::staging::write_record(server.data_dir(), &workspace.directory(), &snapshot, &manifest)?;
    server.copy_settings(&workspace.directory())?;
    access.run::<()>(&Task::Commit { backup: backup.clone(), record: workspace.directory(), members }, watcher)?;

    let note = json!({"metadata": {"annotations": {LAST_BACKUP: stead_control::facts::time(time)}}});
    for volume in manifest
        .volumes
        .iter()
        .filter(|volume| volume.member.is_some())
        .filter_map(|volume| snapshot.find(VOLUME, "", &volume.name))
    {
        let _ = server.write(api::patch(&volume.key, "", note.clone()));
    }
    Ok(Made { backup, manifest, objects, paused_milliseconds, missed, absent, prune_error: None })
}

/// For `stead backup --to`, whose backups form one series.
pub fn back_up_on_command(
    server: &dyn Server,
    access: &Access,
    retention: Option<Retention>,
    watcher: Watcher,
) -> Result<Made> {
    let series =
        server.snapshot().get(&stead_control::facts::cluster::key()).map(|namespace| namespace.meta.uid.clone());
    let mut made = back_up(server, access, &series.unwrap_or_default(), retention, watcher)?;
    made.prune_error = super::expiry::expire(server, access, &made.backup, watcher);
    Ok(made)
}

fn is_simulated(snapshot: &Snapshot, volume: &Object) -> bool {
    let node = stead_node::node_of_directory(volume).and_then(|name| snapshot.find(NODE, "", &name));
    node.is_some_and(|node| node.meta.label("type") == Some("fake"))
}

/// Returns the objects of the moment that the copies show, that moment, and the longest pause in milliseconds.
fn copy_volumes<'a>(
    server: &'a dyn Server,
    access: &Access,
    machines: &Machines,
    hooks: &mut Option<Hooks<'a>>,
    watcher: Watcher,
) -> Result<(Snapshot, jiff::Timestamp, u64)> {
    for _ in 0..ATTEMPTS_MAX {
        let before = server.snapshot();
        let (objects, known) = (objects_for_machines(&before), directories(&before));
        let copied = machines.call::<Result<(), String>>(
            |_| Order::Copy { objects: objects.clone(), may_leave_out: true, repository: access.id.clone() },
            watcher,
        )?;
        if let Some(why) = copied.into_iter().find_map(Result::err) {
            // A volume that is missing may just have been deleted or moved.
            if directories(&server.snapshot()) == known {
                bail!(why);
            }
            continue;
        }
        // Most data is copied before the hooks, and what they flush before the pause.
        if hooks.is_none() && !hooks.insert(Hooks::begin(server)).is_empty() {
            continue;
        }
        let are_complete = machines.call::<bool>(|_| Order::Pause, &mut |_| Ok(()))?;
        let (snapshot, time) = (server.snapshot(), stead_io::clock::now());
        let is_settled = !are_complete.contains(&false) && directories(&snapshot) == known;
        let pauses = machines.call::<u64>(|_| Order::Resume { is_settled }, watcher)?;
        if is_settled {
            return Ok((snapshot, time, pauses.into_iter().max().unwrap_or(0)));
        }
    }
    bail!("volumes are made or deleted faster than they can be copied; try again later")
}

/// What decides which directories the machines copy.
fn directories(snapshot: &Snapshot) -> Vec<(Key, Option<String>, [bool; 4])> {
    let describe = |one: &Object| {
        let has_claim = one.key.kind == VOLUME && stead_control::facts::matching::claim_uid(one).is_some();
        (
            one.key.clone(),
            stead_node::node_of_directory(one),
            [is_made(one), stead_node::is_being_reclaimed(one), has_claim, hindrance(one).is_some()],
        )
    };
    [VOLUME, SNAPSHOT_CONTENT].into_iter().flat_map(|kind| snapshot.list(kind, "")).map(|one| describe(one)).collect()
}

/// Each machine lists all volumes, and knows best of its own. One that it does not list has no data yet.
fn merge(lists: Vec<Vec<Volume>>) -> Vec<Volume> {
    let (machines, mut by_name) = (lists.len(), BTreeMap::<String, Vec<Volume>>::new());
    lists.into_iter().flatten().for_each(|volume| by_name.entry(volume.name.clone()).or_default().push(volume));
    let best = |entries: Vec<Volume>| {
        let is_elsewhere = |volume: &Volume| volume.gap() == Some(Gap::Elsewhere);
        let is_listed_by_all = entries.len() >= machines;
        let first = entries
            .into_iter()
            .min_by_key(|volume| (volume.member.is_none(), is_elsewhere(volume), std::cmp::Reverse(volume.files)));
        first.filter(|volume| is_listed_by_all || !is_elsewhere(volume))
    };
    by_name.into_values().filter_map(best).collect()
}
