//! The links of claims, volumes and snapshots.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use stead_api::{Key, Object};
use stead_kinds::machine::NODE_LEASES;
use stead_kinds::persistentvolume::disks;
use stead_kinds::persistentvolume::identity::{ADOPT, HELD, NOTICE, Record, Report, SUPERSEDED};
use stead_kinds::persistentvolume::moves::{DISPLACED_FROM, Move};
use stead_kinds::persistentvolume::{directory, replicas};
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus};

use super::Link;
use crate::facts::backup::{MANAGED_BY, RETAINED_ID};
use crate::facts::names::{CLAIM, DIRECTORY_PROVISIONER, GROUP_SNAPSHOT, REPOSITORY, SNAPSHOT, VOLUME};
use crate::facts::state::SELECTED_NODE;
use crate::facts::volume::{class_name, volume_name};
use crate::facts::{finalizers, matching};

pub fn of_claim(claim: &Object) -> Vec<Link> {
    let typed = claim.view::<PersistentVolumeClaim>();
    let (spec, status) = (typed.spec.as_ref(), typed.status.as_ref());
    let classes = [
        spec.and_then(|spec| spec.volume_attributes_class_name.clone()),
        status.and_then(|status| status.current_volume_attributes_class_name.clone()),
        status.and_then(|status| status.modify_volume_status.as_ref()?.target_volume_attributes_class_name.clone()),
    ];
    let mut links: Vec<Link> = classes.into_iter().flatten().map(Link::AttributesClass).collect();
    if !matching::is_bound(claim) {
        links.extend(crate::facts::volume::restored_from(claim).map(Link::Source));
        links.extend(crate::facts::volume::cloned_from(claim).map(Link::CloneOf));
        links.extend(claim.meta.annotation(SELECTED_NODE).map(|node| Link::SelectedNode(node.to_owned())));
        links.extend(volume_name(claim).is_none().then(|| Link::Unbound(class_name(claim).unwrap_or_default())));
    }
    links
}

pub fn of_volume(volume: &Object) -> Vec<Link> {
    let typed = volume.view::<PersistentVolume>();
    let Some(spec) = &typed.spec else { return Vec::new() };
    let mut links = Vec::from_iter(spec.volume_attributes_class_name.clone().map(Link::AttributesClass));
    if let Some(csi) = &spec.csi {
        links.extend([Link::Driver(csi.driver.clone()), Link::Handle(csi.driver.clone(), csi.volume_handle.clone())]);
    }
    links.extend(pending_copy(volume).into_iter().chain(replicas::is_replicated(volume).then_some(Link::Replicated)));
    links.extend(volume.meta.annotation(DISPLACED_FROM).map(|_| Link::Displaced));
    links.extend(directory::error(volume).map(|_| Link::DirectoryError));
    if typed.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Released") {
        links.extend(crate::facts::volume::claim_of(volume).map(Link::ReleasedBy));
    }
    let is_marked = [ADOPT, NOTICE].iter().any(|name| volume.meta.annotation(name).is_some());
    if is_marked || Record::of(volume).is_some_and(|record| !record.identity.is_open()) {
        links.push(Link::CopyInDoubt);
    }
    if volume.meta.is_deleting() && finalizers::has(volume, DIRECTORY_PROVISIONER) {
        links.push(Link::DirectoryToDelete);
    }
    links
}

pub fn of_lease(lease: &Object) -> Vec<Link> {
    // Tenants can write the Leases of other namespaces.
    if &*lease.key.namespace != NODE_LEASES {
        return Vec::new();
    }
    let report = Report::of(lease, HELD).unwrap_or_default();
    let mut links = Vec::from_iter(report.copies.values().map(|copy| Link::HoldsCopyOfClaim(copy.claim.clone())));
    links.extend(report.into_volumes().map(Link::HoldsCopy));
    if !links.is_empty() || lease.meta.annotation(SUPERSEDED).is_some() {
        links.push(Link::HoldsCopies);
    }
    links
}

pub fn of_snapshot(snapshot: &Object) -> Vec<Link> {
    let (key, value) = (&snapshot.key, snapshot.value());
    if value["status"]["readyToUse"] == true {
        return Vec::new();
    }
    let claim = value["spec"]["source"]["persistentVolumeClaimName"].as_str();
    let source = match key.kind {
        GROUP_SNAPSHOT => Some(Link::UnfinishedIn(GROUP_SNAPSHOT, Arc::clone(&key.namespace))),
        _ => claim.map(|claim| Link::Source(Key::new(CLAIM, &key.namespace, claim))),
    };
    source.into_iter().chain([Link::Unfinished(key.kind)]).collect()
}

pub fn of_content(content: &Object) -> Vec<Link> {
    let mut links = Vec::from_iter(content.meta.label(RETAINED_ID).map(|id| Link::Retained(id.to_owned())));
    links.extend(pending_copy(content).filter(|_| directory::error(content).is_none()));
    if disks::disk_of(&content.key.name).is_some() {
        links.push(Link::PlainName(disks::plain_name(&content.key.name).to_owned()));
    }
    if let Some(node) = content.meta.label(MANAGED_BY).filter(|_| finalizers::has(content, DIRECTORY_PROVISIONER)) {
        links.extend([Link::SnapshotOn(node.to_owned()), Link::SnapshotDirectory(directory::name(content))]);
    }
    links
}

pub fn of_backup(backup: &Object) -> Vec<Link> {
    let status = BackupStatus::of(backup);
    let names = status.volumes.iter().filter_map(|volume| volume.snapshot.as_deref());
    let repository = BackupSpec::of(backup).ok().and_then(|spec| Some(Key::new(REPOSITORY, "", &spec.repository?)));
    names.map(|name| Key::new(SNAPSHOT, &backup.key.namespace, name)).chain(repository).map(Link::To).collect()
}

pub fn of_move(object: &Object) -> Vec<Link> {
    let state = Move::of(object);
    let mut links: Vec<Link> = state.volumes.iter().map(|name| Link::To(Key::new(VOLUME, "", name))).collect();
    if !state.has_ended() {
        links.push(Link::Moving);
    }
    links
}

fn pending_copy(object: &Object) -> Option<Link> {
    let source = object
        .meta
        .annotation(directory::COPY_OF)
        .filter(|_| !directory::is_made(object) && !object.meta.is_deleting());
    source.map(|name| Link::CopyOf(name.to_owned()))
}
