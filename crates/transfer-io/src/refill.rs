//! A node's part in `stead restore --claim`: it replaces the files of a volume that no pod uses, in one step.

use std::io;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use stead_api::Object;
use stead_control::names::{CLAIM, POD, VOLUME};
use stead_host::Host;
use stead_kinds::persistentvolume::directory::COPY_OF;
use stead_kinds::persistentvolume::replicas::is_replicated;
use stead_kinds::persistentvolume::{SHARED_FROM, directory};
use stead_store::Snapshot;
use stead_transfer::protocol::Refill;

pub fn require_plain_directory(volume: &Object) -> Result<()> {
    ensure!(
        stead_control::is_directory(volume) && !is_replicated(volume) && volume.meta.annotation(SHARED_FROM).is_none(),
        "its volume is static, replicated, shared between nodes or a driver's; `stead backup --extract` gives the \
         files, and a restore creates the claim anew if you delete it with its workload. A static volume \
         gets files only if its directory is empty"
    );
    if let Some(why) = directory::hindrance(volume) {
        bail!("its volume {why}");
    }
    ensure!(
        directory::is_made(volume) || volume.meta.annotation(COPY_OF).is_none(),
        "its volume is still being filled"
    );
    Ok(())
}

/// Fails unless the files of the volume may be replaced now. The objects are those that its node acts on.
pub fn check(refill: &Refill, host: &Host, objects: &Snapshot) -> Result<()> {
    let volume = objects.find(VOLUME, "", &refill.volume).context("its volume is gone")?;
    let claim = &volume.value()["spec"]["claimRef"];
    let is_same =
        claim["uid"] == *refill.claim_uid && stead_node::node_of_directory(volume).as_ref() == Some(&refill.node);
    ensure!(is_same && !stead_node::is_being_reclaimed(volume), "its volume was moved or deleted meanwhile");
    require_plain_directory(volume)?;
    // The node mounts no volume that is being restored, so the pods that wait for it are no obstacle.
    let pods = objects.list(POD, claim["namespace"].as_str().unwrap_or_default());
    for pod in pods.filter(|pod| !directory::is_being_restored(volume) || pod.field("status.phase") != Some("Pending"))
    {
        let has_ended = matches!(pod.value()["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
        let named = stead_kinds::pod::references(&pod.view());
        let uses_it = named.iter().any(|(kind, name)| *kind == CLAIM && claim["name"] == **name);
        ensure!(
            has_ended || !uses_it,
            "pod {} uses it; `stead restore pvc/{} -n {}` stops and starts its pods",
            pod.key.name,
            claim["name"].as_str().unwrap_or_default(),
            pod.key.namespace
        );
    }
    if let Some(identity) = host.identity(&refill.volume)? {
        let is_own = identity.uid.is_empty() || identity.uid == volume.meta.uid;
        ensure!(is_own, "its directory has the data of another volume, of claim {}", identity.claim);
        ensure!(identity.is_open(), "another node may have a newer copy; `stead volume adopt` chooses one");
    }
    let path = host.volume_path(&refill.volume)?;
    let has_files = path.try_exists()? && path.read_dir()?.next().is_some();
    ensure!(refill.may_overwrite || !has_files, "it has files; --overwrite deletes them");
    Ok(())
}

/// The node's part. Afterwards `fresh` has the old files.
pub fn perform(refill: &Refill, host: &Host, fresh: &Path, objects: impl Fn() -> Snapshot) -> Result<()> {
    let check = || check(refill, host, &objects()).map_err(io::Error::other);
    Ok(host.exchange_volume(&refill.volume, fresh, check)?)
}
