//! Objects by what they refer to or wait for, so that a change of that finds them without reading all.

mod storage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::rbac::v1::ClusterRole;
use stead_api::{Key, KindName, Object};
use stead_kinds::gateway::{GATEWAYS, Gateway, ROUTES, Reference, Route, RuleSpec};
use stead_kinds::statefulset::addresses;
use stead_kinds::stead::Phase;
use stead_kinds::workload::dependency;
use stead_net::gateway::parent;

use super::storage::{change, keys_after};
use crate::facts;
use crate::facts::names::{
    AUTOSCALER, CLAIM, CLUSTER_ROLE, DEPLOYMENT, GROUP_SNAPSHOT, INGRESS, INGRESS_CLASS, IP_ADDRESS, LEASE, NAMESPACE,
    POD, REPLICA_SET, SECRET, SERVICE, SERVICE_ACCOUNT, SET_BACKUP, SET_RESTORE, SNAPSHOT, SNAPSHOT_CONTENT,
    STATEFUL_SET, VOLUME, VOLUME_MOVE,
};
use crate::facts::service::is_balanced;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Link {
    /// The routes of a Gateway or a Service, the Gateways of a Secret, the Ingresses of an IngressClass, the Secrets of
    /// a ServiceAccount, the autoscalers of a workload, the SetBackups of a VolumeSnapshot or a BackupRepository, and
    /// the VolumeMoves of a volume.
    To(Key),
    /// Objects with an owner of this group and kind, if that may be a custom resource.
    OwnerKind(String, String),
    /// Services in this namespace whose selector has this label and value.
    Selects(Arc<str>, String, String),
    /// Gateways, or Services of type LoadBalancer, that have no address.
    WithoutAddress(KindName),
    /// The IPAddresses of pods in this namespace.
    StableAddressIn(Arc<str>),
    /// Autoscalers in this namespace whose target is of a kind without an index of selectors.
    OtherTargetIn(Arc<str>),
    /// ClusterRoles with an aggregation rule.
    AggregatedRole,
    TerminatingNamespace,
    /// The namespaces of drills.
    Drill,
    /// Claims that wait for any volume of this storage class.
    Unbound(String),
    /// Claims and volumes that name this VolumeAttributesClass.
    AttributesClass(String),
    /// Unbound claims that are to be provisioned on this node.
    SelectedNode(String),
    /// Unbound claims that restore this snapshot or backup, and unfinished snapshots of this claim.
    Source(Key),
    /// Unbound claims that clone this claim.
    CloneOf(Key),
    /// Volumes of this CSI driver.
    Driver(String),
    /// Volumes with this CSI driver and handle.
    Handle(String, String),
    /// The VolumeSnapshotContents of the directory with this name.
    SnapshotDirectory(String),
    /// A VolumeSnapshotContent on a named disk, by its name without that disk.
    PlainName(String),
    /// The VolumeSnapshotContents whose directory is on this node.
    SnapshotOn(String),
    /// The VolumeSnapshotContents of the retained SetBackup with this id.
    Retained(String),
    /// The released volumes of deleted claims with this key.
    ReleasedBy(Key),
    /// Volumes whose node cannot make or find their directory.
    DirectoryError,
    /// Volumes and snapshot contents that are still to be copied from the directory with this name.
    CopyOf(String),
    /// The Leases of the nodes that report a copy of the volume with this name.
    HoldsCopy(String),
    /// The Leases of the nodes that report a copy which the claim `NAMESPACE/NAME` has used.
    HoldsCopyOfClaim(String),
    /// The Leases of the nodes that report any copy, or are told to delete one.
    HoldsCopies,
    /// Volumes whose copy is closed, missing, diverged or being adopted.
    CopyInDoubt,
    /// Volumes that a drain has moved, and that may move again to spread their set.
    Displaced,
    /// The VolumeMoves that have not ended.
    Moving,
    /// Volumes with replicas.
    Replicated,
    /// StatefulSets with a policy for lost volumes.
    ReplacesVolumes,
    /// Deleted volumes whose directory still exists.
    DirectoryToDelete,
    /// Snapshots or group snapshots that are not ready to use.
    Unfinished(KindName),
    /// Unfinished group snapshots, backups or restores in this namespace.
    UnfinishedIn(KindName, Arc<str>),
    /// Workloads that start after this one.
    DependsOn(Key),
    /// Pods with the tracking finalizer of a Job of this name, and the uid of their controller.
    TrackedBy(Key, Option<String>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Links(BTreeMap<Link, BTreeSet<Key>>);

impl Links {
    pub fn with(&self, link: &Link) -> impl Iterator<Item = &Key> + use<'_> {
        self.after(link, None)
    }

    /// The same, starting after a key.
    pub fn after(&self, link: &Link, after: Option<&Key>) -> impl Iterator<Item = &Key> + use<'_> {
        keys_after(self.0.get(link), after)
    }

    pub fn unfinished_in(&self, kind: KindName, namespace: &Arc<str>) -> impl Iterator<Item = &Key> + use<'_> {
        self.with(&Link::UnfinishedIn(kind, Arc::clone(namespace)))
    }

    /// The names of the storage classes that claims wait for.
    pub fn awaited_classes(&self) -> impl Iterator<Item = &str> {
        self.0.range(Link::Unbound(String::new())..).map_while(|(link, _)| match link {
            Link::Unbound(class) => Some(class.as_str()),
            _ => None,
        })
    }

    /// The pods with the tracking finalizer of a Job of this name, by the uid of their controller.
    pub fn tracked_by(&self, job: &Key) -> impl Iterator<Item = (Option<&String>, &BTreeSet<Key>)> {
        self.0.range(Link::TrackedBy(job.clone(), None)..).map_while(move |(link, pods)| match link {
            Link::TrackedBy(key, uid) if key == job => Some((uid.as_ref(), pods)),
            _ => None,
        })
    }

    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let Some(key) = new.or(old).map(|object| &object.key) else { return };
        let [before, after] = [old, new].map(|object| object.map(links_of).unwrap_or_default());
        if before != after {
            before.iter().for_each(|link| change(&mut self.0, link, key.clone(), false));
            after.iter().for_each(|link| change(&mut self.0, link, key.clone(), true));
        }
    }
}

fn links_of(object: &Object) -> Vec<Link> {
    let mut links = match object.key.kind {
        CLAIM => storage::of_claim(object),
        VOLUME => storage::of_volume(object),
        SNAPSHOT | GROUP_SNAPSHOT => storage::of_snapshot(object),
        SNAPSHOT_CONTENT => storage::of_content(object),
        SET_BACKUP => unfinished(object).into_iter().chain(storage::of_backup(object)).collect(),
        NAMESPACE => {
            only_link_of(object).into_iter().chain(facts::backup::drill_of(object).map(|_| Link::Drill)).collect()
        }
        VOLUME_MOVE => storage::of_move(object),
        LEASE => storage::of_lease(object),
        SERVICE => of_service(object),
        GATEWAYS => of_gateway(object),
        kind if ROUTES.contains(&kind) => of_route(object),
        kind if dependency::is_workload(kind) => {
            let policy = object.meta.annotation("stead.local/lost-volume").map(|_| Link::ReplacesVolumes);
            dependency::of(object).into_iter().map(|one| Link::DependsOn(one.key)).chain(policy).collect()
        }
        _ => Vec::from_iter(only_link_of(object)),
    };
    links.extend(object.meta.owner_references.iter().filter_map(|owner| {
        // The group of a CustomResourceDefinition has a dot.
        let (group, _) = owner.api_version.split_once('/').filter(|(group, _)| group.contains('.'))?;
        Some(Link::OwnerKind(group.to_owned(), owner.kind.clone()))
    }));
    links
}

fn only_link_of(object: &Object) -> Option<Link> {
    let Object { key, meta, .. } = object;
    match key.kind {
        AUTOSCALER => Some(link_to_target(object)),
        CLUSTER_ROLE => object.view::<ClusterRole>().aggregation_rule.as_ref().map(|_| Link::AggregatedRole),
        INGRESS => Some(Link::To(Key::new(INGRESS_CLASS, "", &stead_kinds::ingress::class_name(object)?))),
        IP_ADDRESS => Some(Link::StableAddressIn(Arc::clone(&addresses::holder(object)?.namespace))),
        NAMESPACE => meta.is_deleting().then_some(Link::TerminatingNamespace),
        POD => Some(Link::TrackedBy(
            crate::facts::job::tracking_job(object)?,
            meta.controller().map(|owner| owner.uid.clone()),
        )),
        SECRET => Some(Link::To(Key::new(
            SERVICE_ACCOUNT,
            &key.namespace,
            meta.annotation(crate::facts::names::ACCOUNT_OF_TOKEN)?,
        ))),
        SET_RESTORE => unfinished(object),
        _ => None,
    }
}

fn unfinished(backup_or_restore: &Object) -> Option<Link> {
    let key = &backup_or_restore.key;
    let is_settled = matches!(
        Phase::of(backup_or_restore),
        Phase::Ready | Phase::Unavailable | Phase::Failed | Phase::Scheduled | Phase::Suspended
    );
    (!is_settled).then(|| Link::UnfinishedIn(key.kind, Arc::clone(&key.namespace)))
}

fn of_service(service: &Object) -> Vec<Link> {
    let typed = service.view::<Service>();
    let selector = typed.spec.iter().flat_map(|spec| &spec.selector).flatten();
    let labels =
        selector.map(|(name, value)| Link::Selects(Arc::clone(&service.key.namespace), name.clone(), value.clone()));
    let waits = is_balanced(service) && facts::service::of_service(service).is_none();
    labels.chain(waits.then_some(Link::WithoutAddress(SERVICE))).collect()
}

fn of_gateway(gateway: &Object) -> Vec<Link> {
    let typed = gateway.view::<Gateway>();
    let secrets = typed.spec.listeners.iter().flat_map(|one| &one.tls).flat_map(|tls| &tls.certificate_refs);
    let waits = facts::service::of_gateway(gateway).is_empty().then_some(Link::WithoutAddress(GATEWAYS));
    secrets.map(|secret| to_referenced(gateway, SECRET, secret)).chain(waits).collect()
}

fn of_route(route: &Object) -> Vec<Link> {
    let typed = route.view::<Route>();
    let services = typed.spec.rules.iter().flat_map(RuleSpec::services).map(|one| to_referenced(route, SERVICE, one));
    crate::index::links::parents(route).map(Link::To).chain(services).collect()
}

fn to_referenced(from: &Object, kind: KindName, reference: &Reference) -> Link {
    Link::To(Key::new(kind, reference.namespace.as_deref().unwrap_or(&from.key.namespace), &reference.name))
}

/// The targets of `apps/v1` that can be found by the labels of their pods.
pub const INDEXED_TARGETS: [(&str, KindName); 3] =
    [("Deployment", DEPLOYMENT), ("ReplicaSet", REPLICA_SET), ("StatefulSet", STATEFUL_SET)];

/// The link by which the rivals of an autoscaler find it.
pub fn link_to_target(scaler: &Object) -> Link {
    let target = &scaler.view::<HorizontalPodAutoscaler>().spec.scale_target_ref;
    match INDEXED_TARGETS
        .iter()
        .find(|(kind, _)| *kind == target.kind && target.api_version.as_deref() == Some("apps/v1"))
    {
        Some((_, storage)) => Link::To(Key::new(storage, &scaler.key.namespace, &target.name)),
        None => Link::OtherTargetIn(Arc::clone(&scaler.key.namespace)),
    }
}

/// The Gateways that a route names.
pub fn parents(route: &Object) -> impl Iterator<Item = Key> + use<> {
    let typed = route.view::<stead_kinds::gateway::Route>();
    let namespace = Arc::clone(&route.key.namespace);
    (0..typed.spec.parent_refs.len()).filter_map(move |place| parent(&typed.spec.parent_refs[place], &namespace))
}
