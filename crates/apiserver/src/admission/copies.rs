//! Copies of an application beside their original.

use stead_api::{AdmissionOutput, Request, Status};
use stead_kinds::names::{NETWORK_POLICY, SET_BACKUP};
use stead_kinds::networkpolicy::separation::{Party, Separation};
use stead_kinds::stead::set_backup::BackupSpec;
use stead_kinds::stead::set_restore::RestoreSpec;

use crate::Context;
use crate::auth::access;
use crate::auth::attributes::Attributes;
use crate::write::pending_write::PendingWrite;

/// Tells the author of a SetRestore what a copy can still reach. If only a repository knows the backup, its controller
/// does.
pub(super) fn warn(
    ctx: &mut Context,
    request: &Request,
    pending: &mut PendingWrite,
    output: &mut AdmissionOutput,
) -> Result<(), Status> {
    if !pending.is_creation() || request.user.is_controller() {
        return Ok(());
    }
    let Ok(spec) = RestoreSpec::of_value(&pending.new) else { return Ok(()) };
    let home = spec.from_namespace.as_deref().unwrap_or(&pending.key.namespace);
    let backup = ctx.store.snapshot().find(SET_BACKUP, home, &spec.backup);
    let set = backup.and_then(|backup| BackupSpec::of(backup).ok()).map(|backup| backup.stateful_set);
    if *home != *pending.key.namespace || set.as_ref().is_some_and(|set| *set != *pending.key.name) {
        output.warnings.push(Party::new(home, set.as_deref()).warning());
    }
    Ok(())
}

/// A separation also adds rules to the pods of the original's namespace.
pub(super) fn rights_to_separate(
    ctx: &mut Context,
    request: &Request,
    pending: &mut PendingWrite,
    _: &mut AdmissionOutput,
) -> Result<(), Status> {
    let Some(new) = Separation::of_value(&pending.key.namespace, &pending.new) else { return Ok(()) };
    let old = pending.old.as_ref().and_then(|old| Separation::of(old)).map(|old| old.originals).unwrap_or_default();
    for Party { namespace, .. } in new.originals.difference(&old) {
        let wanted = Attributes {
            verb: "create",
            group: "networking.k8s.io",
            resource: "networkpolicies",
            namespace,
            ..Attributes::default()
        };
        if access::allowed(ctx.store.snapshot(), &request.user, &wanted).is_err() {
            return Err(pending
                .forbidden(&format!("it needs the permission to create networkpolicies in namespace {namespace:?}")));
        }
    }
    Ok(())
}

/// No policy applies to a pod in its machine's network, whoever creates it.
pub(super) fn closed_pod(
    ctx: &mut Context,
    _: &Request,
    pending: &mut PendingWrite,
    _: &mut AdmissionOutput,
) -> Result<(), Status> {
    if !pending.is_creation() || pending.new["spec"]["hostNetwork"] != true {
        return Ok(());
    }
    let namespace = &*pending.key.namespace;
    for separation in ctx.store.snapshot().list(NETWORK_POLICY, namespace).filter_map(|policy| Separation::of(policy)) {
        if separation.is_closed && separation.copy.has(namespace, pending.name()) {
            let why = format!("a closed copy cannot use hostNetwork: {}", separation.closure_notice());
            return Err(pending.forbidden(&why));
        }
    }
    Ok(())
}
