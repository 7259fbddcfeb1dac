//! ResourceQuota: rejects writes that would exceed the quota of their namespace.
//!
//! Admission updates the quota's status in the same transaction as it stores the object, so that concurrent writes
//! cannot exceed the limit together. The quota controller recalculates the usage when objects are deleted. `usage.rs`
//! determines what an object uses.

mod scopes;
mod usage;

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_api::{Object, Request, Resource, Status, User, Verb};
use stead_json::{Value, json};
use stead_kinds::Kind;
use stead_kinds::pod::resource_list::{ResourceList, of_map};
use stead_store::Snapshot;

use crate::write::pending_write::PendingWrite;
use crate::{Context, Head};

pub use scopes::matches;
pub use usage::{of_object, required};

pub const QUOTAS: &str = "resourcequotas";
/// Admission counts at most this many objects itself, because all other writes wait meanwhile.
const COUNTED_MAX: usize = 1000;
/// The same for a write of a controller, which has to fit into a slice. Controllers retry within milliseconds.
const COUNTED_FOR_CONTROLLERS_MAX: usize = 64;

/// Whether a request may raise the usage of a quota that is not counted yet. The shell holds such a request back for a
/// moment.
pub fn awaits_count(head: &Head, request: &Request) -> bool {
    let is_write = matches!(request.verb, Verb::Create | Verb::Update | Verb::Patch(_));
    let may_raise = |of: &&Resource| is_write && matches!(&*of.subresource, "" | "resize") && !of.namespace.is_empty();
    let Some(of) = request.resource().filter(may_raise) else { return false };
    let mut uncounted =
        head.store.snapshot.list(QUOTAS, &of.namespace).map(|quota| quota.value()).filter(|quota| !is_counted(quota));
    uncounted.any(|quota| {
        head.registry.find(&of.group, &of.version, &of.plural).is_some_and(|kind| concerns(kind, &quota["spec"]))
    })
}

fn is_counted(quota: &Value) -> bool {
    quota["spec"]["hard"]
        .as_object()
        .into_iter()
        .flatten()
        .all(|(name, _)| quota["status"]["used"][name.as_str()].is_string())
}

/// Checks a write against the quotas of its namespace. Updates their status unless it is a dry run.
pub(crate) fn charge(ctx: &mut Context, user: &User, pending: &PendingWrite, dry_run: bool) -> Result<(), Status> {
    let namespace = &*pending.key.namespace;
    if namespace.is_empty() || pending.new["metadata"]["deletionTimestamp"].is_string() {
        return Ok(());
    }
    let quotas: Vec<Arc<Object>> = ctx.store.snapshot().list(QUOTAS, namespace).cloned().collect();
    if quotas.is_empty() {
        return Ok(());
    }
    let kind = pending.kind;
    let uses = |value: &Value| if value.is_null() { ResourceList::new() } else { of_object(&kind, value, ctx.now) };
    let (before, after) = (uses(&pending.old_value), uses(&pending.new));
    let mut charged = Vec::new();
    for quota in quotas.into_iter().filter(|quota| quota.key != pending.key) {
        let value = quota.value();
        if !matches(&value["spec"], &kind, &pending.new) {
            continue;
        }
        let covers_old = !pending.is_creation() && matches(&value["spec"], &kind, &pending.old_value);
        let nothing = ResourceList::new();
        let change = increase(if covers_old { &before } else { &nothing }, &after);
        let hard = of_map(&value["spec"]["hard"]);
        if pending.is_creation() {
            check_required(pending, &quota, &hard)?;
        }
        let change: ResourceList = change.into_iter().filter(|(name, _)| hard.contains_key(name)).collect();
        if change.is_empty() {
            continue;
        }
        let used = match is_counted(&value) {
            true => of_map(&value["status"]["used"]),
            false => count(ctx.store.snapshot(), ctx.registry, &value["spec"], namespace, user, ctx.now)
                .ok_or_else(|| not_counted_yet(&quota))?,
        };
        check(pending, &quota, &change, &used, &hard)?;
        charged.push((quota, value, change, used));
    }
    if !dry_run {
        charged.into_iter().for_each(|(quota, value, change, used)| store(ctx, &quota, value, change, used));
    }
    Ok(())
}

/// kubectl and client-go repeat a request after this status.
fn not_counted_yet(quota: &Object) -> Status {
    Status::too_many_requests(format!("status unknown for quota: {}, please try again", quota.key.name), 1)
}

/// The amounts by which the usage grows.
fn increase(before: &ResourceList, after: &ResourceList) -> ResourceList {
    let mut change = ResourceList::new();
    for (name, amount) in after {
        let more = *amount - before.get(name).copied().unwrap_or(stead_api::Quantity::ZERO);
        if more.sign() > 0 {
            change.insert(name.clone(), more);
        }
    }
    change
}

/// A quota for cpu or memory requires that every container sets it.
fn check_required(pending: &PendingWrite, quota: &Object, hard: &ResourceList) -> Result<(), Status> {
    let names: BTreeSet<&str> = hard.keys().map(String::as_str).collect();
    let missing = required(&pending.kind, &pending.new, &names);
    if missing.is_empty() {
        return Ok(());
    }
    let parts: Vec<String> =
        missing.into_iter().map(|(name, containers)| format!("{name} for: {}", containers.join(","))).collect();
    Err(pending.forbidden(&format!("failed quota: {}: must specify {}", quota.key.name, parts.join("; "))))
}

fn check(
    pending: &PendingWrite,
    quota: &Object,
    change: &ResourceList,
    used: &ResourceList,
    hard: &ResourceList,
) -> Result<(), Status> {
    let zero = stead_api::Quantity::ZERO;
    let of = |amounts: &ResourceList, name: &str| amounts.get(name).copied().unwrap_or(zero);
    let exceeded: Vec<&String> =
        change.iter().filter(|(name, more)| of(used, name) + **more > of(hard, name)).map(|(name, _)| name).collect();
    if exceeded.is_empty() {
        return Ok(());
    }
    let show = |amounts: &ResourceList| {
        let parts: Vec<String> = exceeded.iter().map(|name| format!("{name}={}", of(amounts, name))).collect();
        parts.join(",")
    };
    let why = format!(
        "exceeded quota: {}, requested: {}, used: {}, limited: {}",
        quota.key.name,
        show(change),
        show(used),
        show(hard)
    );
    Err(pending.forbidden(&why))
}

fn store(ctx: &mut Context, quota: &Object, mut value: Value, change: ResourceList, mut used: ResourceList) {
    stead_kinds::pod::resource_list::add(&mut used, &change);
    value["status"] = status(&value["spec"], &used);
    value["metadata"]["resourceVersion"] = json!(ctx.store.next_revision().to_string());
    let Some(kind) = ctx.registry.stored(QUOTAS) else { return };
    if let Ok(object) = Object::of_value(quota.key.clone(), &value, &kind.stored_fields()) {
        ctx.store.put(object);
    }
}

/// The status of a quota: its hard limits and the usage of each.
pub fn status(spec: &Value, used: &ResourceList) -> Value {
    let mut shown = json!({});
    for (name, _) in spec["hard"].as_object().into_iter().flatten() {
        shown[name] = json!(used.get(name.as_str()).copied().unwrap_or(stead_api::Quantity::ZERO).to_string());
    }
    match spec["hard"].is_null() {
        true => json!({}),
        false => json!({"hard": spec["hard"], "used": shown}),
    }
}

/// The usage of all objects of a namespace, for the resources that a quota limits. For a write that comes before the
/// quota has a status. `None` if they are too many.
fn count(
    snapshot: &Snapshot,
    registry: &stead_kinds::Registry,
    spec: &Value,
    namespace: &str,
    user: &User,
    now: jiff::Timestamp,
) -> Option<ResourceList> {
    let names: BTreeSet<&str> = spec["hard"].as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
    let mut used = ResourceList::new();
    let kinds =
        snapshot.kinds().filter_map(|kind| registry.stored(kind)).filter(|kind| usage::counts_for(kind, &names));
    let objects = kinds.flat_map(|kind| snapshot.list(kind.storage, namespace).map(move |object| (kind, object)));
    let most = if user.is_controller() { COUNTED_FOR_CONTROLLERS_MAX } else { COUNTED_MAX };
    let objects: Vec<_> = objects.take(most + 1).collect();
    if objects.len() > most {
        return None;
    }
    for (kind, object) in objects {
        let value = object.value();
        if matches(spec, kind, &value) {
            stead_kinds::pod::resource_list::add(&mut used, &of_object(kind, &value, now));
        }
    }
    used.retain(|name, _| names.contains(name.as_str()));
    Some(used)
}

/// Whether a quota may limit something of this kind.
pub fn concerns(kind: &Kind, spec: &Value) -> bool {
    let names: BTreeSet<&str> = spec["hard"].as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
    usage::counts_for(kind, &names)
}
