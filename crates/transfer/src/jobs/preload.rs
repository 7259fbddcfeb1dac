//! Has the nodes of a SetBackup upload its live files, and tells them that its snapshots need only the later changes.

use std::collections::BTreeMap;

use stead_api::Object;
use stead_control::facts::volume::{claim_of, volume_name};
use stead_control::names::{CLAIM, GROUP_SNAPSHOT, SET_BACKUP, VOLUME};
use stead_control::{Upload, repository};
use stead_kinds::patch;
use stead_kinds::persistentvolume::directory;
use stead_kinds::persistentvolume::exclusions::Exclusions;
use stead_kinds::stead::repository::RepositoryStatus;
use stead_kinds::stead::set_backup::BackupStatus;
use stead_store::Snapshot;

use super::opening::open_for;
use crate::context::order_all;
use crate::protocol::{LiveVolumes, Order};
use crate::subject::{Subject, message_of};
use crate::{FailureKind, Result};

pub(super) async fn run(subject: &Subject<'_>, claims: &[String]) -> Result<()> {
    let attempts = subject.context.retry(&[FailureKind::Unreachable], async || attempt(subject, claims).await);
    let outcome = subject.watch(attempts).await;
    // Another leader may have done it meanwhile.
    if !BackupStatus::of(&*subject.confirmed().await?).is_preloading() {
        return Ok(());
    }
    let status =
        patch!(BackupStatus { preloading: Some(Vec::new()), repository_error: message_of(&outcome), progress: None });
    subject.report(outcome.as_ref().err(), status).await
}

async fn attempt(subject: &Subject<'_>, claims: &[String]) -> Result<()> {
    let Subject { context, object } = subject;
    let access = open_for(context, object).await?.access;
    let objects = context.objects();
    let mut by_node = BTreeMap::<String, BTreeMap<String, Exclusions>>::new();
    for claim in claims.iter().filter_map(|name| objects.find(CLAIM, &object.key.namespace, name)) {
        if let Some(volume) = volume_name(claim).and_then(|name| objects.find(VOLUME, "", &name))
            && stead_kinds::persistentvolume::is_reserved_for(volume, claim)
            && let Some(node) = stead_node::node_of_directory(volume)
        {
            by_node
                .entry(node)
                .or_default()
                .insert(directory::name(volume), Exclusions::of_claim(claim).unwrap_or_default());
        }
    }
    let mut machines = Vec::new();
    for node in by_node.keys() {
        machines.push(context.connect(node).await?);
    }
    let volumes = |node: &str| LiveVolumes::OfNode { node: node.into(), excluded: by_node[node].clone() };
    order_all(&machines, |node| Order::Preload { access: access.clone(), volumes: volumes(node) }).await.map(drop)
}

/// `None` unless the VolumeGroupSnapshotContent is that of a SetBackup with a repository.
pub(super) fn upload_of(objects: &Snapshot, content: &Object, volume: &str) -> Option<Upload> {
    let claim = objects.get(&claim_of(objects.find(VOLUME, "", volume)?)?)?;
    let namespace = &claim.key.namespace;
    let group =
        objects.find(GROUP_SNAPSHOT, namespace, content.value()["spec"]["volumeGroupSnapshotRef"]["name"].as_str()?)?;
    let backup = objects.find(SET_BACKUP, namespace, &group.meta.controller()?.name)?;
    if *group.key.name != format!("backup-{}", backup.meta.uid) {
        return None;
    }
    let repository = RepositoryStatus::of(repository::of(objects, backup).ok()?).id?;
    Some(Upload { repository, excluded: Exclusions::of_claim(claim).unwrap_or_default() })
}
