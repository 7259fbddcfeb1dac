//! SetBackups, SetRestores and BackupRepositories: what their schemas cannot check.

use stead_api::{AdmissionOutput, Errors, FieldPath, Request, Status};
use stead_kinds::cronjob::schedule::Schedule;

use crate::Context;
use crate::auth::access;
use crate::auth::attributes::Attributes;
use crate::write::pending_write::PendingWrite;

pub(super) fn schedules(
    _: &mut Context,
    _: &Request,
    pending: &mut PendingWrite,
    _: &mut AdmissionOutput,
) -> Result<(), Status> {
    let (spec, at, mut errors) = (&pending.new["spec"], FieldPath::new("spec"), Errors::default());
    for (holder, at) in
        [(&spec["check"], at.child("check")), (&spec["clusterBackups"], at.child("clusterBackups")), (spec, at)]
    {
        if let Some(Err(why)) = holder["schedule"].as_str().map(Schedule::parse) {
            errors.invalid(&at.child("schedule"), holder["schedule"].clone(), why);
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(pending.invalid(errors)) }
}

/// A backup that counts as a schedule's displaces the schedule's older ones from the repository.
pub(super) fn series(
    _: &mut Context,
    request: &Request,
    pending: &mut PendingWrite,
    _: &mut AdmissionOutput,
) -> Result<(), Status> {
    const SCHEDULE: &str = "stead.local/schedule";
    let schedule = pending.new["metadata"]["annotations"][SCHEDULE].as_str();
    let is_new = schedule.is_some() && schedule != pending.old.as_ref().and_then(|old| old.meta.annotation(SCHEDULE));
    let is_administrator = request.user.groups.iter().any(|group| group == "system:masters");
    if is_new && pending.new["spec"]["repository"].is_string() && !is_administrator {
        return Err(
            pending.forbidden(&format!("it has a repository, so only its schedule may set the annotation {SCHEDULE}"))
        );
    }
    Ok(())
}

/// Only somebody who could restore a backup in its own namespace may bring its data into another.
pub(super) fn source_namespace(
    ctx: &mut Context,
    request: &Request,
    pending: &mut PendingWrite,
    _: &mut AdmissionOutput,
) -> Result<(), Status> {
    let Some(namespace) = pending.new["spec"]["fromNamespace"].as_str().filter(|_| pending.is_creation()) else {
        return Ok(());
    };
    let wanted = Attributes {
        verb: "create",
        group: "stead.local",
        resource: "setrestores",
        namespace,
        ..Attributes::default()
    };
    let why = format!("fromNamespace needs the permission to create setrestores in namespace {namespace:?}");
    access::allowed(ctx.store.snapshot(), &request.user, &wanted).map(drop).map_err(|_| pending.forbidden(&why))
}

/// The status names data in a repository, which may be another namespace's.
pub(super) fn stored_status(_: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    if pending.new["spec"]["repository"].is_string() && !request.user.is_controller() {
        return Err(pending.forbidden("it has a repository, so only the cluster's controllers may write its status"));
    }
    Ok(())
}
