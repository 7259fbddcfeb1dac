//! An unbound claim that waits for its first consumer: which volume it would get on a node, or whether one can be
//! provisioned there.
//!
//! Whatever does not depend on the node is looked up once for each pod. Rows V-06, V-07. Upstream: plugin
//! volumebinding.

use std::sync::Arc;

use k8s_openapi::api::storage::v1::StorageClass;
use stead_api::{Key, Object, Quantity};

use super::context::CandidateNode;
use super::csi;
use super::volumes::reaches;
use crate::controllers::storage::volume::search::{first_available, least_size, promised};
use crate::controllers::storage::volume::{directory, disk_room, replicated, source};
use crate::facts::matching;
use crate::facts::names::HOSTNAME;
use crate::facts::state::SELECTED_NODE;
use crate::facts::volume::class_name;
use crate::index::storage::{BySize, Pool};
use crate::plan::View;
use crate::plan::lookup::class_of;

pub const NO_ROOM: &str = "node(s) did not have enough free storage";

#[derive(Clone)]
pub struct WaitingClaim<'a> {
    pub claim: &'a Arc<Object>,
    volumes: Volumes<'a>,
    /// The claim's class, if it has a provisioner.
    class: Option<Arc<StorageClass>>,
    /// Whether that is the built-in provisioner.
    pub is_directory: bool,
    /// The named disk of that class.
    pub disk: Option<String>,
    /// The node of the volume that the claim copies.
    source_node: Option<Key>,
    /// The class and the size, if the driver's CSIStorageCapacities have to be considered.
    needed_room: Option<(Arc<str>, Quantity)>,
}

/// The volumes that match a claim.
#[derive(Clone)]
enum Volumes<'a> {
    None,
    /// This one refers to the claim.
    Promised(&'a Arc<Object>),
    /// The smallest available one of all, and of those in [`Pool::Shared`].
    Available {
        first: &'a BySize,
        first_shared: Option<&'a BySize>,
    },
}

impl<'a> WaitingClaim<'a> {
    pub fn of(view: &View<'a>, claim: &'a Arc<Object>) -> WaitingClaim<'a> {
        let first_of = |pool, from: &BySize| Some(first_available(view, claim, (pool, from), |_| true)?.0);
        let volumes = match promised(view, claim) {
            Some(volume) if matching::mismatch(volume, claim).is_none() => Volumes::Promised(volume),
            Some(_) => Volumes::None,
            None => match first_of(Pool::All, &least_size(claim)) {
                Some(first) => Volumes::Available { first, first_shared: first_of(Pool::Shared, first) },
                None => Volumes::None,
            },
        };
        let class = class_of(view, claim).map(|(_, class)| class);
        let class = class.filter(|class| class.provisioner != "kubernetes.io/no-provisioner");
        let provisioner = class.as_ref().map(|class| class.provisioner.as_str());
        let is_directory = provisioner.is_some_and(|provisioner| directory::serves(view, provisioner));
        // Whatever is wrong with the source is reported when the volume is provisioned.
        let source_node =
            is_directory.then(|| Some(source::of_claim(view, claim).ok()??.pinned?.key.clone())).flatten();
        // A volume that is being provisioned has taken its share already.
        let needs_capacity = claim.meta.annotation(SELECTED_NODE).is_none()
            && provisioner.is_some_and(|driver| csi::publishes_capacity(view, driver));
        let needed_room =
            needs_capacity.then(|| (class_name(claim).unwrap_or_default().into(), matching::requested(claim)));
        let disk = disk_room::disk_for(view, claim);
        WaitingClaim { claim, volumes, class, is_directory, disk, source_node, needed_room }
    }

    /// The best existing volume on a node, except those that other claims of the pod have taken.
    pub(super) fn volume_on(&self, view: &View<'a>, node: &CandidateNode, taken: &[&Key]) -> Option<&'a Arc<Object>> {
        let suits = |volume: &Object| !taken.contains(&&volume.key) && reaches(volume, node.object());
        match self.volumes {
            Volumes::None => None,
            Volumes::Promised(volume) => suits(volume).then_some(volume),
            Volumes::Available { first, first_shared } => {
                let of_host = node.label(HOSTNAME).map(|host| (Pool::OfHost(host.to_owned()), first));
                let pools = of_host.into_iter().chain(first_shared.map(|first| (Pool::Shared, first)));
                let found = pools.filter_map(|pool| first_available(view, self.claim, pool, suits));
                found.min_by_key(|(place, _)| *place).map(|(_, volume)| volume)
            }
        }
    }

    /// Checks whether a volume can be provisioned for a node.
    pub(super) fn check_provisioning(&self, view: &View, node: &CandidateNode) -> Result<(), &'static str> {
        if !self.class.as_ref().is_some_and(|class| matching::allows_topology(class, node.object()))
            || self.source_node.as_ref().is_some_and(|source| *source != node.object().key)
        {
            return Err("node(s) didn't find available persistent volumes to bind");
        }
        if self.is_directory
            && self.class.as_ref().is_some_and(|class| replicated::is_better_elsewhere(view, class, node.object()))
        {
            return Err("node(s) have no DRBD");
        }
        if self.needed_room.as_ref().is_some_and(|(class, size)| !csi::has_room(view, node.object(), class, *size)) {
            return Err(NO_ROOM);
        }
        Ok(())
    }
}
