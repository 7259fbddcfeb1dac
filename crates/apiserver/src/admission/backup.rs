//! SetBackups, SetRestores and BackupRepositories: what their schemas cannot check.
//!
//! A spec that does not decode gains no right. The guards compare fields as JSON, so that they also see a change that
//! the types would read over.

use stead_api::{AdmissionOutput, Errors, FieldPath, Object, Request, Status};
use stead_json::json;
use stead_kinds::cronjob::schedule::Schedule;
use stead_kinds::names::{GROUP_CONTENT, GROUP_SNAPSHOT, SNAPSHOT, SNAPSHOT_CONTENT};
use stead_kinds::statefulset::addresses::POD_ADDRESSES;
use stead_kinds::stead::repository::RepositorySpec;
use stead_kinds::stead::set_backup::BackupSpec;
use stead_kinds::stead::set_restore::RestoreSpec;

use crate::Context;
use crate::auth::access;
use crate::auth::attributes::Attributes;
use crate::write::pending_write::{Part, PendingWrite};

/// On a SetBackup or a SetRestore: which of `configmaps,secrets` its author may copy.
pub const MAY_COPY: &str = "stead.local/may-copy";
/// On a SetBackup: each new value causes one drill.
pub const DRILL_REQUEST: &str = "stead.local/drill-request";
/// On the namespace of a drill: its SetBackup, as `NAMESPACE/NAME`.
pub const DRILL_OF: &str = "stead.local/drill-of";
/// On a SetBackup that only runs a set's hooks for a backup of the cluster: when that has asked for them.
pub const HOOKS_ONLY: &str = "stead.local/hooks-for-cluster-backup";
/// The label of the contents: the id of their backup.
pub const RETAINED_ID: &str = "stead.local/retained-backup";

const BACKUPS: &str = "setbackups.stead.local";
const RESTORES: &str = "setrestores.stead.local";

fn may_have_repository(pending: &PendingWrite) -> bool {
    let repository = match pending.kind.storage {
        RESTORES => RestoreSpec::of_value(&pending.new).map(|spec| spec.repository),
        _ => BackupSpec::of_value(&pending.new).map(|spec| spec.repository),
    };
    repository != Ok(None)
}

pub(super) fn schedules(
    _: &mut Context,
    _: &Request,
    pending: &mut PendingWrite,
    _: &mut AdmissionOutput,
) -> Result<(), Status> {
    let mut errors = Errors::default();
    let mut check = |holder: &FieldPath, schedule: Option<String>| {
        if let Some(Err(why)) = schedule.as_deref().map(Schedule::parse) {
            errors.invalid(&holder.child("schedule"), json!(schedule), why);
        }
    };
    let at = FieldPath::new("spec");
    if pending.kind.storage == BACKUPS {
        let Ok(spec) = BackupSpec::of_value(&pending.new) else { return Ok(()) };
        check(&at.child("drill"), spec.drill.and_then(|drill| drill.schedule));
        check(&at, spec.schedule);
    } else if let Ok(spec) = RepositorySpec::of_value(&pending.new) {
        check(&at.child("check"), spec.check.and_then(|check| check.schedule));
        check(&at.child("clusterBackups"), spec.cluster_backups.map(|backups| backups.schedule));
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
    if is_new && may_have_repository(pending) && !is_administrator {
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
    if !pending.is_creation() {
        return Ok(());
    }
    let spec = RestoreSpec::of_value(&pending.new).map_err(|why| pending.forbidden(&why.to_string()))?;
    let Some(namespace) = &spec.from_namespace else { return Ok(()) };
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
    if may_have_repository(pending) && !request.user.is_controller() {
        return Err(pending.forbidden("it has a repository, so only the cluster's controllers may write its status"));
    }
    Ok(())
}

/// Controllers act later and with all rights, so the object records those of its author, who may also ask for fewer.
pub(super) fn rights_to_copy(ctx: &mut Context, request: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    if request.user.is_controller() {
        return Ok(());
    }
    let old = pending.old.as_ref().and_then(|old| old.meta.annotation(MAY_COPY));
    let asked = pending.new["metadata"]["annotations"][MAY_COPY].as_str().or(old);
    if asked == old && pending.new["spec"] == pending.old_value["spec"] {
        if let Some(old) = old {
            pending.new["metadata"]["annotations"][MAY_COPY] = json!(old);
        }
        return Ok(());
    }
    let target = &*pending.key.namespace;
    let is_restore = pending.kind.storage == RESTORES;
    let source = if is_restore {
        RestoreSpec::of_value(&pending.new).ok().map(|spec| spec.from_namespace.unwrap_or_else(|| target.into()))
    } else {
        Some(target.into())
    };
    let mut granted = Vec::new();
    for resource in asked.unwrap_or("configmaps,secrets").split(',').map(str::trim).filter(|word| !word.is_empty()) {
        if !matches!(resource, "configmaps" | "secrets") {
            return Err(pending.forbidden(&format!("the annotation {MAY_COPY} can list only configmaps and secrets")));
        }
        let may = |verb, namespace| {
            let wanted = Attributes { verb, resource, namespace, ..Attributes::default() };
            access::allowed(ctx.store.snapshot(), &request.user, &wanted).is_ok()
        };
        if let Some(source) = source.as_deref()
            && may("get", source)
            && (!is_restore || may("create", target))
        {
            granted.push(resource);
        }
    }
    pending.new["metadata"]["annotations"][MAY_COPY] = json!(granted.join(","));
    Ok(())
}

/// A restored or exported SetBackup brings the request along, but not the status that says it is answered.
pub(super) fn forget_drill_request(_: &mut Context, _: &Request, pending: &mut PendingWrite) -> Result<(), Status> {
    if pending.is_creation() && pending.new["metadata"].get("annotations").is_some() {
        stead_kinds::defaulting::put(&mut pending.new["metadata"]["annotations"], DRILL_REQUEST, None);
    }
    Ok(())
}

/// Protects what controllers rely on. It runs for subresources too, because those can change annotations.
pub(super) fn guard(ctx: &Context, request: &Request, pending: &PendingWrite) -> Result<(), Status> {
    let reserved = match pending.kind.storage {
        "namespaces" => DRILL_OF,
        BACKUPS => HOOKS_ONLY,
        SNAPSHOT => return guard_addresses(ctx, request, pending),
        _ => return Ok(()),
    };
    if request.user.is_controller() {
        return Ok(());
    }
    let new = &pending.new;
    let old = &pending.old_value;
    let is_changed = |name: &str| new["metadata"]["annotations"][name] != old["metadata"]["annotations"][name];
    if is_changed(reserved) {
        return Err(pending.forbidden(&format!("only the cluster's controllers may change the annotation {reserved}")));
    }
    if reserved == DRILL_OF {
        return Ok(());
    }
    for field in [
        "addresses",
        "configuration",
        "drill",
        "drillError",
        "drillResult",
        "companions",
        "coordination",
        "preloading",
        "lastProvenRestoreTime",
        "wasChecked",
        "check",
    ] {
        if pending.part == Part::Status && new["status"][field] != old["status"][field] {
            return Err(pending.forbidden(&format!("only the cluster's controllers may change status.{field}")));
        }
    }
    let is_requested = is_changed(DRILL_REQUEST) && new["metadata"]["annotations"][DRILL_REQUEST].is_string();
    if is_requested || new["spec"]["drill"].is_object() && new["spec"]["drill"] != old["spec"]["drill"] {
        return rights_to_drill(ctx, request, pending);
    }
    Ok(())
}

/// Uninstalling a chart that has brought the definitions of snapshots would delete the data of local backups with them.
pub fn guard_definition(objects: &stead_store::Snapshot, deleted: &Object) -> Result<(), Status> {
    let name = &*deleted.key.name;
    if deleted.key.kind != crate::custom::DEFINITIONS
        || deleted.meta.is_deleting()
        || ![SNAPSHOT, SNAPSHOT_CONTENT, GROUP_SNAPSHOT, GROUP_CONTENT].contains(&name)
    {
        return Ok(());
    }
    let is_local = |spec: BackupSpec| spec.repository.is_none() && spec.schedule.is_none();
    let mut backups = objects.list(BACKUPS, "").filter(|one| BackupSpec::of(one).is_ok_and(is_local));
    let mut retained = objects.list(SNAPSHOT_CONTENT, "").filter(|one| one.meta.label(RETAINED_ID).is_some());
    let Some(holder) = backups.next().or_else(|| retained.next()) else { return Ok(()) };
    let why =
        format!("that would delete backups which are in no repository, such as {}; delete those first", holder.key);
    Err(Status::forbidden("apiextensions.k8s.io", "customresourcedefinitions", name, &why))
}

/// A restore from the snapshot reserves these addresses.
fn guard_addresses(ctx: &Context, request: &Request, pending: &PendingWrite) -> Result<(), Status> {
    let new = pending.new["metadata"]["annotations"][POD_ADDRESSES].as_str();
    if new.is_none() || new == pending.old.as_ref().and_then(|old| old.meta.annotation(POD_ADDRESSES)) {
        return Ok(());
    }
    let wanted =
        Attributes { verb: "create", group: "networking.k8s.io", resource: "ipaddresses", ..Attributes::default() };
    let why = format!("the annotation {POD_ADDRESSES} needs the permission to create ipaddresses");
    access::allowed(ctx.store.snapshot(), &request.user, &wanted).map(drop).map_err(|_| pending.forbidden(&why))
}

/// A drill does nothing that its author could not do by hand in the set's namespace.
fn rights_to_drill(ctx: &Context, request: &Request, pending: &PendingWrite) -> Result<(), Status> {
    for (verb, group, name) in [
        ("create", "stead.local", "setrestores"),
        ("create", "apps", "statefulsets"),
        ("create", "", "pods/exec"),
        ("get", "", "secrets"),
        ("get", "", "configmaps"),
    ] {
        let (resource, subresource) = name.split_once('/').unwrap_or((name, ""));
        let namespace = &*pending.key.namespace;
        let wanted = Attributes { verb, group, resource, subresource, namespace, ..Attributes::default() };
        if access::allowed(ctx.store.snapshot(), &request.user, &wanted).is_err() {
            return Err(pending.forbidden(&format!("a drill needs the permission to {verb} {name}")));
        }
    }
    Ok(())
}
