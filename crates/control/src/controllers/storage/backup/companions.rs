//! What a SetRestore needs so that the set runs under its old name, and so that Helm and kubectl know it again.
//!
//! Guarantee: the status has nothing secret. `kubectl apply` keeps the data of a Secret in an annotation.

use std::collections::BTreeMap;

use stead_api::{KindName, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::stead::set_backup::{BackupStatus, SetBackup};
use stead_planner::coordination;

use super::configuration::{kind_of, may_copy};
use super::restore::RESTORED_BY;
use crate::facts::names::{CONFIG_MAP, SECRET, SERVICE, SERVICE_ACCOUNT, STATEFUL_SET};
use crate::plan::{Action, Plan, View};

/// For all of them. The record of a retained backup has to fit into an annotation.
const BYTES_MAX: usize = 64 << 10;
/// Twice what the annotations of one object can have.
const STATE_BYTES_MAX: usize = 512 << 10;

pub fn record(view: &View, backup: &Object, state: &mut SetBackup) {
    let spec = state.status.set_spec();
    let mut named = vec![
        (SERVICE_ACCOUNT, spec["template"]["spec"]["serviceAccountName"].as_str().unwrap_or_default()),
        (STATEFUL_SET, &state.spec.stateful_set),
        (SERVICE, spec["serviceName"].as_str().unwrap_or_default()),
    ];
    for entry in state.status.configuration.iter().filter(|entry| entry.copy.is_some()) {
        named.push((kind_of(entry), &entry.name));
    }
    let mut companions = Vec::from_iter(super::apart::record(view, &backup.key.namespace, &state.spec.stateful_set));
    let mut bytes = 0;
    for object in named.into_iter().filter_map(|(kind, name)| view.get(kind, &backup.key.namespace, name)) {
        let companion = outline(object);
        bytes += companion.to_bytes().len();
        if bytes <= BYTES_MAX {
            companions.push(companion);
        }
    }
    state.status.companions = companions;
}

/// The state is read before the data, so that it names no position which the volumes lack.
pub fn record_coordination(view: &View, backup: &Object, state: &mut SetBackup) -> Result<(), String> {
    // One replica goes on with the state of the others.
    if state.spec.ordinal.is_some() {
        return Ok(());
    }
    let sets = super::contents::sets_of(view, backup, state).unwrap_or_default();
    let kinds = coordination::KINDS.into_iter().filter(|kind| *kind != CONFIG_MAP || may_copy(backup, CONFIG_MAP));
    let mut all = Vec::new();
    for object in kinds.flat_map(|kind| view.list(kind, &backup.key.namespace)) {
        // A ConfigMap may be large, so it is decoded only if it has labels.
        if !object.meta.labels.is_empty()
            && let value = object.value()
            && sets.iter().any(|set| coordination::is_of(&set.value, object.key.kind, &value))
        {
            all.push(coordination::outline(&value));
        }
    }
    let bytes: usize = all.iter().map(|one| one.to_bytes().len()).sum();
    if bytes > STATE_BYTES_MAX {
        return Err(format!(
            "the Endpoints and ConfigMaps in which the members coordinate have {} KiB of annotations, and a backup takes {}",
            bytes >> 10,
            STATE_BYTES_MAX >> 10
        ));
    }
    state.status.coordination = all;
    Ok(())
}

/// Gives the members of a set that is about to be created the state that belongs to their data.
pub fn restore_coordination(view: &View, restore: &Object, backup: &SetBackup, set: &Value, plan: &mut Plan) {
    // A backup of an earlier release has recorded none. Without any state, a member that lagged could lead.
    if backup.status.coordination.is_empty() {
        return;
    }
    let namespace = &*restore.key.namespace;
    let may_write = |kind: KindName| kind != CONFIG_MAP || may_copy(restore, CONFIG_MAP);
    let mut saved = BTreeMap::new();
    for object in &backup.status.coordination {
        saved.insert(coordination::key_of(namespace, object), coordination::outline(object));
    }
    for object in coordination::KINDS.into_iter().flat_map(|kind| view.list(kind, namespace)) {
        let then = saved.remove(&object.key);
        if may_write(object.key.kind)
            && !object.meta.labels.is_empty()
            && let mut value = object.value()
            && coordination::is_of(set, object.key.kind, &value)
        {
            coordination::put_state(&mut value, &then.unwrap_or_default());
            plan.update(object.key.kind, value);
        }
    }
    for (key, mut value) in saved {
        if may_write(key.kind) && coordination::is_of(set, key.kind, &value) {
            value["metadata"]["namespace"] = json!(namespace);
            plan.create(key.kind, value);
        }
    }
}

fn outline(object: &Object) -> Value {
    let old = object.value();
    let mut new = json!({"metadata": {}});
    for field in ["apiVersion", "kind", "imagePullSecrets", "automountServiceAccountToken"] {
        put(&mut new, field, old.get(field).cloned());
    }
    for field in ["name", "labels", "managedFields"] {
        put(&mut new["metadata"], field, old["metadata"].get(field).cloned());
    }
    let has_data = [SECRET, CONFIG_MAP].contains(&object.key.kind);
    for (name, value) in old["metadata"]["annotations"].as_object().into_iter().flatten() {
        if name.starts_with("meta.helm.sh/") || !has_data && !name.ends_with("/last-applied-configuration") {
            new["metadata"]["annotations"][name.as_str()] = value.clone();
        }
    }
    new
}

/// Completes the creations of a restore. Roles are left to `stead restore`, because the author may lack their rights.
pub fn restore(view: &View, restore: &Object, saved: &BackupStatus, plan: &mut Plan) {
    let namespace = &*restore.key.namespace;
    if let Some(account) = saved.companions.iter().find(|one| one["kind"] == "ServiceAccount")
        && view.get(SERVICE_ACCOUNT, namespace, account["metadata"]["name"].as_str().unwrap_or_default()).is_none()
        && may_copy(restore, SECRET)
    {
        let mut account = account.clone();
        account["metadata"]["namespace"] = json!(namespace);
        plan.create(SERVICE_ACCOUNT, account);
        plan.actions.rotate_right(1);
    }
    for action in &mut plan.actions {
        if let Action::Create { value, .. } = action {
            value["metadata"]["annotations"][RESTORED_BY] = json!(restore.meta.uid);
            saved.add_metadata(value);
        }
    }
}
