//! Keeps the set of a SetRestore apart from its original, whose members' names and addresses are on its volumes.
//!
//! A copy gets a [`Separation`], and beside its original a ServiceAccount without roles. Both stay as long as the set
//! or one of its restored claims. It cannot write to the original's shared volumes. A drill has its own confinement.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_api::{KindName, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::networkpolicy::separation::{Party, Separation};
use stead_kinds::pod::confinement::{NETWORK_VOLUMES, SHARED_VOLUMES, Substitute, protect_shared_volumes};
use stead_kinds::stead::repository::{BackupRepository, Mode};
use stead_kinds::stead::set_backup::SetBackup;
use stead_kinds::stead::set_restore::RestoreSpec;

use super::restore::{RESTORED_BY, is_made_by};
use crate::facts::backup::is_in_drill;
use crate::facts::names::{CLAIM, NETWORK_POLICY, REPOSITORY, SERVICE_ACCOUNT};
use crate::plan::{Note, Plan, View};

/// What a backup of a copy keeps, because its data is as dangerous to the original as the copy's.
pub fn record(view: &View, namespace: &str, set: &str) -> Option<Value> {
    let all = view.list(NETWORK_POLICY, namespace).filter_map(|policy| Separation::of(policy));
    let own = Vec::from_iter(all.filter(|one| one.copy.set.as_ref().is_none_or(|copy| copy == set)));
    let is_closed = own.iter().any(|one| one.is_closed);
    let originals = BTreeSet::from_iter(own.into_iter().flat_map(|one| one.originals));
    (!set.is_empty() && (is_closed || !originals.is_empty()))
        .then(|| Separation { copy: Party::new(namespace, Some(set)), originals, is_closed }.object())
}

/// Creates what has to exist before the set with this spec.
pub fn prepare(
    view: &View,
    restore: &Object,
    asked: &RestoreSpec,
    backup: &SetBackup,
    spec: &mut Value,
    plan: &mut Plan,
) -> Result<(), String> {
    if asked.reach_original == Some(true) || is_in_drill(view.snapshot, restore) {
        return Ok(());
    }
    let namespace = &*restore.key.namespace;
    let copy = Party::new(namespace, Some(&restore.key.name));
    let source = Party::new(asked.from_namespace.as_deref().unwrap_or(namespace), Some(&backup.spec.stateful_set));
    let earlier = backup.status.separation(namespace);
    let is_closed =
        source != copy || is_from_other_cluster(view, asked) || earlier.as_ref().is_some_and(|one| one.is_closed);
    let mut originals = earlier.map(|earlier| earlier.originals).unwrap_or_default();
    if is_closed && spec["template"]["spec"]["hostNetwork"] == true {
        return Err(format!(
            "pods with hostNetwork cannot be kept apart from the original: run `{}`, or set spec.reachOriginal",
            source.sandbox_command()
        ));
    }
    let pod = &mut spec["template"]["spec"];
    if source != copy || is_from_other_cluster(view, asked) {
        let kinds = if source == copy { NETWORK_VOLUMES } else { SHARED_VOLUMES };
        for substitute in protect_shared_volumes(pod, kinds, &format!(".copy.{namespace}.{}", restore.key.name)) {
            plan.note(Note::warning(&restore.key, "SharedVolume", describe(&substitute)));
        }
    }
    if source != copy {
        plan.note(Note::normal(&restore.key, "KeptApart", source.warning()));
        if source.namespace == namespace {
            create(view, restore, SERVICE_ACCOUNT, own_account(view, restore, backup, pod), plan)?;
        }
        originals.insert(source);
    }
    if originals.is_empty() && !is_closed {
        return Ok(());
    }
    let separation = Separation { copy, originals, is_closed };
    if is_closed {
        plan.note(Note::normal(&restore.key, "Closed", separation.closure_notice()));
    }
    create(view, restore, NETWORK_POLICY, separation.object(), plan)
}

fn describe(substitute: &Substitute) -> String {
    match substitute {
        Substitute::OwnDirectory { volume, path } => format!(
            "volume {volume} has the original's files, so the copy gets the new directory {path} instead, which belongs to root; \
             spec.reachOriginal would share them"
        ),
        Substitute::ReadOnly { volume } => format!(
            "volume {volume} has the original's files, so the copy mounts it read-only; if its pods have to write \
             there, give the new StatefulSet another path, or restore with spec.reachOriginal"
        ),
    }
}

/// A cluster that may only read a repository, under any of its names, is not the one whose applications it has.
fn is_from_other_cluster(view: &View, asked: &RestoreSpec) -> bool {
    let named = asked.repository.as_ref().and_then(|name| view.get(REPOSITORY, "", name));
    let Some(Ok(named)) = named.map(|object| BackupRepository::of(object)) else { return false };
    let mut all = view.list(REPOSITORY, "").filter_map(|object| BackupRepository::of(object).ok());
    all.any(|one| one.spec.access == Mode::ReadOnly && one.is_at(&named.spec.url, named.status.id.as_deref()))
}

/// Gives the pods an account that pulls the same images as the original's, and returns it.
fn own_account(view: &View, restore: &Object, backup: &SetBackup, pod: &mut Value) -> Value {
    let namespace = &*restore.key.namespace;
    let live = view.get(SERVICE_ACCOUNT, namespace, pod["serviceAccountName"].as_str().unwrap_or("default"));
    let saved = backup.status.companions.iter().find(|one| one["kind"] == "ServiceAccount");
    let old = live.map(|account| account.value()).or(saved.cloned()).unwrap_or_default();
    let name = Separation::name_for(&restore.key.name);
    let mut account =
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": namespace}});
    for field in ["imagePullSecrets", "automountServiceAccountToken"] {
        put(&mut account, field, old.get(field).cloned());
    }
    pod["serviceAccountName"] = json!(name);
    put(pod, "serviceAccount", None);
    account
}

/// Replaces what an earlier copy of this name has left.
fn create(view: &View, restore: &Object, kind: KindName, mut new: Value, plan: &mut Plan) -> Result<(), String> {
    match view.get(kind, &restore.key.namespace, &Separation::name_for(&restore.key.name)) {
        Some(known) if is_made_by(known, restore) => return Ok(()),
        Some(known) if known.meta.annotation(RESTORED_BY).is_some() || Separation::of(known).is_some() => {
            plan.delete(known)
        }
        Some(known) => return Err(format!("{kind} \"{}\" already exists: choose another name", known.key.name)),
        None => {}
    }
    new["metadata"]["annotations"][RESTORED_BY] = json!(restore.meta.uid);
    plan.create(kind, new);
    Ok(())
}

pub fn made_by<'a>(view: &View<'a>, restore: &Object) -> Vec<&'a Arc<Object>> {
    let name = Separation::name_for(&restore.key.name);
    let found = [NETWORK_POLICY, SERVICE_ACCOUNT].map(|kind| view.get(kind, &restore.key.namespace, &name));
    found.into_iter().flatten().filter(|one| is_made_by(one, restore)).collect()
}

/// Makes the set and its claims the owners. The pods of a deleted set run on for a while, but not beyond their claims.
pub fn hand_over(view: &View, restore: &Object, set: &Object, claims: &[String], plan: &mut Plan) {
    let reference = |version: &str, kind: &str, owner: &Object| json!({"apiVersion": version, "kind": kind, "name": &*owner.key.name, "uid": owner.meta.uid});
    for object in made_by(view, restore).into_iter().filter(|one| one.meta.owner_references.is_empty()) {
        let claims = claims.iter().filter_map(|name| view.get(CLAIM, &restore.key.namespace, name));
        let owners = claims.map(|claim| reference("v1", "PersistentVolumeClaim", claim));
        let mut value = object.value();
        value["metadata"]["ownerReferences"] = owners.chain([reference("apps/v1", "StatefulSet", set)]).collect();
        plan.update(object.key.kind, value);
    }
}

/// Why the pods of a copy may never be ready.
pub fn hint(view: &View, restore: &Object) -> Option<String> {
    let separation = made_by(view, restore).into_iter().find_map(|one| Separation::of(one))?;
    let Some(original) = separation.originals.first() else {
        return separation.is_closed.then(|| separation.closure_notice());
    };
    Some(format!(
        "a copy is kept from the original's peers, roles and files, and from the outside; if its pods fail for that \
         reason, run `{}`",
        original.sandbox_command()
    ))
}
