//! Provisioned volumes, each of which is a directory on one node.

use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::core::v1::PersistentVolume;
use stead_api::Object;
use stead_json::json;
use stead_kinds::persistentvolume::directory::FOUND_BY;
use stead_kinds::persistentvolume::disks;
use stead_kinds::persistentvolume::replicas::is_replicated;
use stead_kinds::persistentvolume::{COPY_FROM, SHARED_FROM};

use crate::facts::matching;
use crate::facts::names::{CSI_DRIVER, DIRECTORY_PROVISIONER, HOSTNAME, NODE, VOLUME, VOLUMES_DIRECTORY};
use crate::facts::volume::claim_spec;
use crate::plan::View;
pub use stead_kinds::persistentvolume::directory::{
    COPY_OF, DIRECTORY_ERROR, DIRECTORY_MADE, RESTORED_FOR, error, is_made,
};

/// On volumes of all provisioners: which one has made it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

/// Whether this provisioner, or driver of snapshots, is the built-in one. It also answers to the names that tutorials
/// use: that of minikube's provisioner, and that of the CSI project's example driver unless that driver is installed.
pub fn serves(view: &View, provisioner: &str) -> bool {
    const EXAMPLE: &str = "hostpath.csi.k8s.io";
    match provisioner {
        DIRECTORY_PROVISIONER | "k8s.io/minikube-hostpath" => true,
        EXAMPLE => view.get(CSI_DRIVER, "", EXAMPLE).is_none(),
        _ => false,
    }
}

/// Whether a volume is such a directory.
pub fn is_directory(volume: &Object) -> bool {
    volume.meta.annotation(PROVISIONED_BY) == Some(DIRECTORY_PROVISIONER)
}

/// Whether the contents of a volume are complete: it is no copy, in no NFS share and not replicated, or its node has
/// made it.
pub fn is_complete(volume: &Object) -> bool {
    let is_made_first =
        volume.meta.annotation(COPY_OF).is_some() || super::nfs::is_provisioned(volume) || is_replicated(volume);
    !is_made_first || volume.meta.annotation(DIRECTORY_MADE) == Some("true")
}

/// The volume that a claim is bound to. A claim can name any volume, so that one has to name the claim, too.
pub fn volume_of<'a>(view: &View<'a>, claim: &Object) -> Option<&'a Arc<Object>> {
    let name = claim_spec(claim).volume_name.filter(|_| matching::is_bound(claim))?;
    view.get(VOLUME, "", &name).filter(|volume| matching::is_reserved_for(volume, claim))
}

/// An object that is being bound is no leftover of a restore.
pub fn claim_restored(value: &mut stead_json::Value) {
    if value["metadata"]["labels"].get(RESTORED_FOR).is_some() {
        stead_kinds::defaulting::put(&mut value["metadata"]["labels"], RESTORED_FOR, None);
    }
}

/// The node of a provisioned volume, if it still exists.
pub fn node_of<'a>(view: &View<'a>, volume: &Object) -> Option<&'a Arc<Object>> {
    if let Some(home) = volume.meta.annotation(SHARED_FROM) {
        return view.get(NODE, "", home);
    }
    let typed = volume.view::<PersistentVolume>();
    typed.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?;
    nodes_for(view, volume).next()
}

/// The nodes that a volume's node affinity matches.
pub fn nodes_for<'a>(view: &View<'a>, volume: &Object) -> impl Iterator<Item = &'a Arc<Object>> {
    let hostnames = crate::facts::matching::hostnames(volume);
    let all = hostnames.is_none().then(|| view.list(NODE, "")).into_iter().flatten();
    let names = hostnames.into_iter().flatten().flat_map(|host| view.index.scheduling.nodes.with_hostname(&host));
    let named = names.filter_map(|name| view.get(NODE, "", name));
    all.chain(named).filter(|node| crate::controllers::scheduler::volumes::reaches(volume, node))
}

/// Writes into a volume that its directory is on this node now.
pub fn relocate(volume: &mut stead_json::Value, node: &Object) {
    let directory = Path::new(node.meta.annotation(VOLUMES_DIRECTORY).unwrap_or_default());
    let path = disks::path_of(directory, volume["metadata"]["name"].as_str().unwrap_or_default());
    stead_kinds::persistentvolume::directory::place(
        &mut volume["spec"],
        &path,
        node.meta.label(HOSTNAME).unwrap_or(&node.key.name),
    );
    let annotations = &mut volume["metadata"]["annotations"];
    (annotations[FOUND_BY], annotations[DIRECTORY_MADE]) = (json!(node.meta.uid), json!("true"));
    [COPY_FROM, DIRECTORY_ERROR].iter().for_each(|name| stead_kinds::defaulting::put(annotations, name, None));
}
