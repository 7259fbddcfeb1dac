//! What the cluster of a sandbox admits. Its network leads nowhere, but it shares its machine's kernel and files.
//!
//! Guarantees: whoever asks, no pod gets privileges or a path of the machine, and no backup leaves. No pod can lift the
//! rules of its namespace, whatever roles its backup has brought along.

use std::path::{Component, Path};

use stead_api::{Request, Status};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::names::{
    DIRECTORY_PROVISIONER, LIMIT_RANGE, NAMESPACE, POD, QUOTA, REPOSITORY, STORAGE_CLASS, VOLUME,
};
use stead_kinds::persistentvolume::ENFORCE_SIZE;
use stead_kinds::persistentvolume::replicas::{RECORD, REPLICATED};
use stead_kinds::pod::confinement::{CONTAINERS, confine, items};

use crate::Context;
use crate::write::pending_write::PendingWrite;

pub(super) fn is_owner(ctx: &Context, request: &Request) -> bool {
    ctx.cluster.sandbox.is_some() && request.user.groups.iter().any(|group| group == "system:masters")
}

/// For writes of every verb.
pub(crate) fn protect_rules(ctx: &Context, request: &Request, kind: &str) -> Result<(), Status> {
    let is_rule = ctx.cluster.sandbox.is_some() && [NAMESPACE, QUOTA, LIMIT_RANGE].contains(&kind);
    if is_rule && !is_owner(ctx, request) && !request.user.is_controller() {
        return Err(Status::new(403, "Forbidden", format!("in a sandbox only its owner may change {kind}")));
    }
    Ok(())
}

/// Lets the manifests of the original apply unchanged.
pub(super) fn adapt(ctx: &Context, pending: &mut PendingWrite) -> Result<(), Status> {
    if ctx.cluster.sandbox.is_none() {
        return Ok(());
    }
    if pending.kind.storage == STORAGE_CLASS {
        pending.new["provisioner"] = json!(DIRECTORY_PROVISIONER);
        put(&mut pending.new, "parameters", None);
        put(&mut pending.new, "mountOptions", None);
    } else if pending.kind.storage == POD {
        confine(&mut pending.new["spec"]).map_err(|why| pending.forbidden(&format!("{why} in a sandbox")))?;
        for field in CONTAINERS {
            for container in items(&mut pending.new["spec"], field).filter(|one| one["imagePullPolicy"] == "Always") {
                container["imagePullPolicy"] = json!("IfNotPresent");
            }
        }
    }
    Ok(())
}

/// Judges the object as webhooks have left it.
pub(super) fn check(ctx: &Context, pending: &PendingWrite) -> Result<(), Status> {
    let Some(data_dir) = &ctx.cluster.sandbox else { return Ok(()) };
    let new = &pending.new;
    let why = match pending.kind.storage {
        POD if !is_confined(&new["spec"]) => "the pods of a sandbox get no privileges, paths or ports of the machine",
        VOLUME if !is_own_directory(new, data_dir) => "a sandbox has only the plain volumes that it provisions itself",
        REPOSITORY => "no backup leaves a sandbox",
        _ => return Ok(()),
    };
    Err(pending.forbidden(why))
}

fn is_confined(pod: &Value) -> bool {
    let mut confined = pod.clone();
    confine(&mut confined).is_ok() && confined == *pod
}

/// Replicas and limits would take devices and project ids of the machine.
fn is_own_directory(volume: &Value, data_dir: &Path) -> bool {
    let path = Path::new(volume["spec"]["hostPath"]["path"].as_str().unwrap_or_default());
    let Ok(inner) = path.strip_prefix(data_dir.join("nodes")) else { return false };
    let parts = Vec::from_iter(inner.components());
    matches!(parts[..], [Component::Normal(_), Component::Normal(middle), Component::Normal(_)] if middle == "volumes")
        && [REPLICATED, RECORD, ENFORCE_SIZE].iter().all(|name| volume["metadata"]["annotations"][*name].is_null())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_cannot_lead_out_of_the_sandbox() {
        let is_own = |path: &str| is_own_directory(&json!({"spec": {"hostPath": {"path": path}}}), "/box".as_ref());
        assert!(is_own("/box/nodes/a/volumes/pvc-1"));
        for path in ["", "/srv", "/box/pki", "/box/nodes/a/volumes/..", "/box/nodes/a/volumes/pvc-1/link"] {
            assert!(!is_own(path), "{path}");
        }
    }
}
