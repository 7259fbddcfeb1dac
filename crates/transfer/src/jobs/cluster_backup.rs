//! Backups of all objects with the volumes: into a repository those of all machines, for an archive the server's own.
//!
//! Guarantees: the volumes and the objects are those of one moment. If a machine is out of reach, is lost meanwhile or
//! cannot upload its live files, the others are backed up, and the backup is marked as incomplete.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use stead_control::facts::state::is_node_ready;
use stead_control::facts::{cluster, time};
use stead_control::names::{NODE, VOLUME};
use stead_json::json;
use stead_kinds::machine::{bar_from_transfers, has_joined};
use stead_kinds::persistentvolume::directory::LAST_BACKUP;
use stead_kinds::persistentvolume::is_reserved_for;
use stead_planner::point::HOOK_FAILED_AT;
use stead_store::Snapshot;

use super::expiry::expire;
use super::hooks::{Failures, Hooks, sets_with_hooks};
use super::opening::cluster_identity;
use crate::context::{Context, Session, order_all, outcomes_of};
use crate::job::{Record, Task};
use crate::manifest::{Gap, Manifest, Volume};
use crate::moment::{Copier, Moment, Scope, objects_for_machines};
use crate::protocol::{Answer, ClusterBackup, Destination, LiveVolumes, Order, unexpected};
use crate::repository::{Access, Backup, Policy, Retention};
use crate::subject::patch;
use crate::{FailureKind, Result};

pub struct Archive {
    pub moment: Moment,
    pub manifest: Manifest,
    /// Where each member is staged.
    pub places: BTreeMap<String, PathBuf>,
}

/// Stages the volumes for `stead backup --volumes`. If one of them is missing, there is no backup.
pub async fn stage_archive(context: &Context, destination: Destination) -> Result<Archive> {
    let machines = [context.connect("").await?];
    let (moment, failures) = copy_between_hooks(context, &machines, destination).await?;
    let Answer::Staged { mut volumes, places } = machines[0].order(Order::Stage).await? else {
        return Err(unexpected());
    };
    for volume in &mut volumes {
        volume.claim_created = lasting_claim(&moment.objects, volume).map(|(_, created)| created);
    }
    Ok(Archive { moment, manifest: failures.manifest(volumes), places })
}

/// The job of `stead backup --to`, whose backups form one series.
pub async fn on_command(context: &Context, access: &Access, retention: Option<Retention>) -> Result<ClusterBackup> {
    let series = context.objects().get(&cluster::key()).map(|namespace| namespace.meta.uid.clone());
    let mut made = back_up(context, access, &series.unwrap_or_default(), retention).await?;
    made.prune_error = expire(context, access, &made.backup).await.err().map(|failure| failure.message);
    Ok(made)
}

pub(super) async fn back_up(
    context: &Context,
    access: &Access,
    series: &str,
    retention: Option<Retention>,
) -> Result<ClusterBackup> {
    context.in_repository(access, Task::AwaitPruning).await?;
    context.retry(&[FailureKind::Unreachable], async || attempt(context, access, series, retention).await).await
}

async fn attempt(
    context: &Context,
    access: &Access,
    series: &str,
    retention: Option<Retention>,
) -> Result<ClusterBackup> {
    let cluster = cluster_identity(context).await?;
    let (machines, absent) = connect_all(context).await?;
    let Preloaded { machines, mut failed_uploads } = preload(context, access, machines).await?;
    let destination = Destination::Repository { id: access.id.clone(), may_leave_out: true };
    let (moment, failures) = copy_between_hooks(context, &machines, destination).await?;

    let name = format!("cluster-{}", moment.time.strftime("%Y%m%d-%H%M%S"));
    let mut backup = Backup::new(context.unique(), &name, series, moment.time);
    backup.cluster = cluster;
    backup.policy = retention.map(Policy::plain);
    let volumes =
        merge(order_all(&machines, |_| Order::Save { access: access.clone(), backup: backup.clone() }).await?)?;
    drop(machines);

    let mut members = Vec::new();
    let mut missed = Vec::new();
    for volume in &volumes {
        members.extend(volume.member.clone());
        backup.bytes += volume.bytes;
        backup.has_files.insert(volume.name.clone(), volume.files > 0);
        backup.claims.extend(lasting_claim(&moment.objects, volume));
        if is_missed(&moment.objects, volume) {
            missed.push(volume.of.clone());
        }
    }
    // Only a machine with data uploads, even if it has only snapshots or orphans.
    if missed.is_empty() && !failed_uploads.is_empty() {
        missed.push("the volumes of a machine".into());
    }
    if !missed.is_empty() {
        failed_uploads.extend(moment.objects.list(NODE, "").filter_map(|node| bar_from_transfers(node)));
    }
    backup.volumes = members.len() as u64;
    backup.is_incomplete = !missed.is_empty();
    let manifest = failures.manifest(volumes);
    let record = Record::Cluster { objects: moment.objects.clone(), manifest: manifest.clone() };
    let commit = Task::Commit { backup: Box::new(backup.clone()), members, record: Box::new(record) };
    let objects = context.in_repository(access, commit).await?.count()? as usize;

    for volume in manifest.volumes.iter().filter(|volume| volume.member.is_some()) {
        if let Some(object) = moment.objects.find(VOLUME, "", &volume.name) {
            let claim = stead_control::facts::volume::claim_of(object);
            let is_unprepared = claim.is_some_and(|claim| failures.has_unprepared(&moment.objects, &claim));
            let note =
                json!({LAST_BACKUP: time(moment.time), HOOK_FAILED_AT: is_unprepared.then(|| time(moment.time))});
            context.write_and_forget(patch(&object.key, "", json!({"metadata": {"annotations": note}})));
        }
    }
    let paused_milliseconds = moment.paused.as_millis() as u64;
    Ok(ClusterBackup {
        backup,
        manifest,
        objects,
        paused_milliseconds,
        missed,
        absent,
        failed_uploads,
        prune_error: None,
    })
}

/// Returns the sessions, and the nodes that are out of reach.
async fn connect_all(context: &Context) -> Result<(Vec<Session>, BTreeSet<String>)> {
    let mut machines = vec![context.connect(context.own_machine()).await?];
    let mut absent = BTreeSet::new();
    for node in context.objects().list(NODE, "") {
        if !has_joined(node) || context.origin.nodes.contains(&*node.key.name) || bar_from_transfers(node).is_some() {
            continue;
        }
        if is_node_ready(&node.view())
            && stead_kinds::persistentvolume::moves::transfers(node)
            && let Ok(machine) = context.connect(&node.key.name).await
        {
            machines.push(machine);
        } else {
            absent.insert(node.key.name.to_string());
        }
    }
    Ok((machines, absent))
}

#[derive(Default)]
struct Preloaded {
    machines: Vec<Session>,
    /// The errors of the machines that take no further part.
    failed_uploads: Vec<String>,
}

async fn preload(context: &Context, access: &Access, machines: Vec<Session>) -> Result<Preloaded> {
    let volumes = LiveVolumes::All { objects: objects_for_machines(&context.objects()) };
    let order = || Order::Preload { access: access.clone(), volumes: volumes.clone() };
    let calls = Vec::from_iter(machines.iter().map(|machine| machine.order(order())));
    let outcomes = outcomes_of(calls).await;
    let mut preloaded = Preloaded::default();
    for (machine, outcome) in machines.into_iter().zip(outcomes) {
        match outcome {
            Ok(_) => preloaded.machines.push(machine),
            // The next attempt connects again, and only this server can write the backup's record.
            Err(failure) if failure.kind == FailureKind::Unreachable || machine.node == context.own_machine() => {
                return Err(failure);
            }
            Err(failure) => preloaded.failed_uploads.push(failure.message),
        }
    }
    Ok(preloaded)
}

async fn copy_between_hooks(
    context: &Context,
    machines: &[Session],
    destination: Destination,
) -> Result<(Moment, Failures)> {
    let copier = Copier { context, machines, scope: Scope::All(destination) };
    // A hook may lock a database, so all slow work comes before it.
    if !sets_with_hooks(&context.objects()).is_empty() {
        copier.prepare().await?;
    }
    let hooks = Hooks::begin(context).await;
    let moment = copier.take().await?;
    Ok((moment, hooks.end().await))
}

/// The name and the creation of the claim whose data this is, unless that is ephemeral.
fn lasting_claim(objects: &Snapshot, volume: &Volume) -> Option<(String, jiff::Timestamp)> {
    volume.member.as_ref()?;
    let object = objects.find(VOLUME, "", &volume.name)?;
    let claim = objects.get(&stead_control::facts::volume::claim_of(object)?)?;
    if !is_reserved_for(object, claim) || claim.meta.controller().is_some_and(|owner| owner.kind == "Pod") {
        return None;
    }
    Some((stead_planner::claims::name_of(&claim.key), claim.meta.created()?))
}

fn is_missed(objects: &Snapshot, volume: &Volume) -> bool {
    match (volume.gap(), objects.find(VOLUME, "", &volume.name)) {
        (Some(Gap::Unreadable), _) => true,
        (Some(Gap::Elsewhere), Some(object)) => {
            match stead_node::node_of_directory(object).and_then(|name| objects.find(NODE, "", &name)) {
                Some(node) => node.meta.label("type") != Some("fake"),
                // A retained volume whose Node is deleted would fail every later backup.
                None => object.value()["status"]["phase"] == "Bound",
            }
        }
        _ => false,
    }
}

/// Each machine lists all volumes, and knows best of its own. One that it does not list has no data yet.
fn merge(answers: Vec<Answer>) -> Result<Vec<Volume>> {
    let machines = answers.len();
    let mut by_name = BTreeMap::<String, Vec<Volume>>::new();
    for answer in answers {
        let Answer::Volumes(volumes) = answer else { return Err(unexpected()) };
        for volume in volumes {
            by_name.entry(volume.name.clone()).or_default().push(volume);
        }
    }
    let is_elsewhere = |volume: &Volume| volume.gap() == Some(Gap::Elsewhere);
    let mut merged = Vec::new();
    for mut entries in by_name.into_values() {
        entries.sort_by_key(|volume| (volume.member.is_none(), is_elsewhere(volume), Reverse(volume.files)));
        if entries.len() >= machines || !is_elsewhere(&entries[0]) {
            merged.push(entries.swap_remove(0));
        }
    }
    Ok(merged)
}
