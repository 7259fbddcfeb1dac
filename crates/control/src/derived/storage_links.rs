//! Claims, volumes and snapshots by what they refer to or wait for, so that a change of that finds them without reading all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use stead_api::{Key, KindName, Object};

use super::storage::change;
use crate::finalizers;
use crate::names::{CLAIM, DIRECTORY_PROVISIONER, GROUP_SNAPSHOT, SNAPSHOT, VOLUME};
use crate::state::SELECTED_NODE;
use crate::volume::matching;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Link {
    /// Claims and volumes that name this VolumeAttributesClass.
    AttributesClass(String),
    /// Unbound claims that are to be provisioned on this node.
    SelectedNode(String),
    /// Unbound claims that restore this snapshot, and unfinished snapshots of this claim.
    Source(Key),
    /// Volumes of this CSI driver.
    Driver(String),
    /// Volumes with this CSI driver and handle.
    Handle(String, String),
    /// Deleted volumes whose directory still exists.
    DirectoryToDelete,
    /// Snapshots or group snapshots that are not ready to use.
    Unfinished(KindName),
    /// Unfinished group snapshots in this namespace.
    GroupIn(Arc<str>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageLinks(BTreeMap<Link, BTreeSet<Key>>);

impl StorageLinks {
    pub fn with(&self, link: &Link) -> impl Iterator<Item = &Key> + use<'_> {
        self.0.get(link).into_iter().flatten()
    }

    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let Some(key) = new.or(old).map(|object| &object.key) else { return };
        let links = match key.kind {
            CLAIM => of_claim,
            VOLUME => of_volume,
            SNAPSHOT | GROUP_SNAPSHOT => of_snapshot,
            _ => return,
        };
        let [before, after] = [old, new].map(|object| object.map(links).unwrap_or_default());
        if before != after {
            before.iter().for_each(|link| change(&mut self.0, link, key.clone(), false));
            after.iter().for_each(|link| change(&mut self.0, link, key.clone(), true));
        }
    }
}

fn of_claim(claim: &Object) -> Vec<Link> {
    let typed = claim.view::<PersistentVolumeClaim>();
    let (spec, status) = (typed.spec.as_ref(), typed.status.as_ref());
    let classes = [
        spec.and_then(|spec| spec.volume_attributes_class_name.clone()),
        status.and_then(|status| status.current_volume_attributes_class_name.clone()),
        status.and_then(|status| status.modify_volume_status.as_ref()?.target_volume_attributes_class_name.clone()),
    ];
    let mut links: Vec<Link> = classes.into_iter().flatten().map(Link::AttributesClass).collect();
    if !matching::is_bound(claim) {
        let source = spec.and_then(|spec| spec.data_source_ref.as_ref()).filter(|one| one.kind == "VolumeSnapshot");
        links.extend(source.map(|source| Link::Source(Key::new(SNAPSHOT, &claim.key.namespace, &source.name))));
        links.extend(claim.meta.annotation(SELECTED_NODE).map(|node| Link::SelectedNode(node.to_owned())));
    }
    links
}

fn of_volume(volume: &Object) -> Vec<Link> {
    let typed = volume.view::<PersistentVolume>();
    let Some(spec) = &typed.spec else { return Vec::new() };
    let mut links = Vec::from_iter(spec.volume_attributes_class_name.clone().map(Link::AttributesClass));
    if let Some(csi) = &spec.csi {
        links.extend([Link::Driver(csi.driver.clone()), Link::Handle(csi.driver.clone(), csi.volume_handle.clone())]);
    }
    if volume.meta.is_deleting() && finalizers::has(volume, DIRECTORY_PROVISIONER) {
        links.push(Link::DirectoryToDelete);
    }
    links
}

fn of_snapshot(snapshot: &Object) -> Vec<Link> {
    let (key, value) = (&snapshot.key, snapshot.value());
    if value["status"]["readyToUse"] == true {
        return Vec::new();
    }
    let claim = value["spec"]["source"]["persistentVolumeClaimName"].as_str();
    let source = match key.kind {
        GROUP_SNAPSHOT => Some(Link::GroupIn(Arc::clone(&key.namespace))),
        _ => claim.map(|claim| Link::Source(Key::new(CLAIM, &key.namespace, claim))),
    };
    source.into_iter().chain([Link::Unfinished(key.kind)]).collect()
}
