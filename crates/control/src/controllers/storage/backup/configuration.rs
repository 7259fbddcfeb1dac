//! The Secrets and ConfigMaps that the pods of a backup name.
//!
//! Guarantees: a status has only their names. The data is in copies of the same kind, which the SetBackup or the
//! SetRestore owns, so the rights to that kind protect it. Nothing is copied beyond the rights that admission has
//! recorded, and nothing that exists is changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use stead_api::{KindName, Object};
use stead_apiserver::admission::MAY_COPY;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::statefulset::overrides;
use stead_kinds::stead::API_VERSION;
use stead_kinds::stead::set_backup::{BackupStatus, ConfigurationEntry};
use stead_store::Snapshot;

use crate::facts;
use crate::facts::names::{CONFIG_MAP, SECRET, SET_BACKUP};
use crate::plan::{Plan, View, lookup};

const COPIES_MAX: usize = 64;
/// Each namespace gets its own.
const ROOT_CERTIFICATE: &str = "kube-root-ca.crt";

/// The kind of an entry of `status.configuration`.
pub fn kind_of(entry: &ConfigurationEntry) -> KindName {
    if entry.resource == SECRET { SECRET } else { CONFIG_MAP }
}

pub fn may_copy(owner: &Object, kind: KindName) -> bool {
    owner.meta.annotation(MAY_COPY).is_some_and(|list| list.split(',').any(|word| word == kind))
}

pub fn find_copy<'a>(snapshot: &'a Snapshot, namespace: &str, entry: &ConfigurationEntry) -> Option<&'a Arc<Object>> {
    snapshot.find(kind_of(entry), namespace, entry.copy.as_ref()?)
}

/// The name of the copy that a SetBackup or a SetRestore has of an entry.
pub fn copy_name(owner: &Object, entry: &ConfigurationEntry) -> String {
    let hash = digest(&SHA256, entry.name.as_bytes());
    let suffix = hash.as_ref()[..8].iter().fold(0u64, |sum, byte| (sum << 8) | u64::from(*byte));
    format!("backup-{}-{suffix:016x}", owner.meta.uid)
}

/// That copy. It has no labels and no type, so no operator acts on it.
pub fn new_copy(owner: &Object, entry: &ConfigurationEntry, original: &Value) -> Value {
    let owner_kind = if owner.key.kind == SET_BACKUP { "SetBackup" } else { "SetRestore" };
    let mut copy = data_of(original);
    copy["immutable"] = json!(true);
    copy["metadata"] = json!({"name": copy_name(owner, entry),
        "namespace": &*owner.key.namespace,
        "ownerReferences": [facts::controller_reference(API_VERSION, owner_kind, owner)]});
    copy
}

pub fn data_of(object: &Value) -> Value {
    let fields = ["apiVersion", "kind", "data", "binaryData"];
    fields.into_iter().filter_map(|field| Some((field, object.get(field)?.clone()))).collect()
}

/// What the pods of a backup's status name, also through the overrides of single replicas.
fn references(status: &BackupStatus) -> BTreeSet<(KindName, String)> {
    let mut all = BTreeSet::new();
    for ordinal in status.replicas() {
        let template = overrides::applied(&status.set_spec()["template"], ordinal);
        all.extend(stead_kinds::pod::references(&Pod::deserialize(&template).unwrap_or_default()));
    }
    all.retain(|(kind, name)| *kind == SECRET || *kind == CONFIG_MAP && name != ROOT_CERTIFICATE);
    all
}

/// Makes the copies and lists them in the status. After a refusal, as by a quota, the backup goes on without the rest.
pub(super) fn take(view: &View, backup: &Object, status: &mut BackupStatus, plan: &mut Plan) {
    let namespace = &*backup.key.namespace;
    let refusal = BackupStatus::of(backup).conditions.refusal();
    let mut entries = Vec::new();
    for (kind, name) in references(status) {
        let mut entry = ConfigurationEntry { resource: kind.into(), name, ..ConfigurationEntry::default() };
        let original = view.get(kind, namespace, &entry.name).map_or(Value::Null, |found| found.value());
        let copy = copy_name(backup, &entry);
        let is_made = view.get(kind, namespace, &copy).is_some();
        if !may_copy(backup, kind) {
            entry.reason = Some(lacks_right(kind));
        } else if original.is_null() {
            entry.reason = Some("it did not exist".into());
        } else if original["type"] == "kubernetes.io/service-account-token" {
            entry.reason = Some("it is the token of a service account".into());
        } else if entries.len() >= COPIES_MAX {
            entry.reason = Some(format!("a backup has at most {COPIES_MAX} Secrets and ConfigMaps"));
        } else if refusal.is_some() && !is_made {
            entry.reason.clone_from(&refusal);
        } else {
            entry.copy = Some(copy);
            entry.r#type = original["type"].as_str().map(str::to_owned);
            if !is_made {
                plan.create(kind, new_copy(backup, &entry, &original));
            }
        }
        entries.push(entry);
    }
    status.configuration = entries;
}

fn lacks_right(kind: KindName) -> String {
    format!("the author's rights in {MAY_COPY} do not include {kind}")
}

pub(super) fn discard(view: &View, owner: &Object, plan: &mut Plan) {
    let all = [CONFIG_MAP, SECRET].into_iter().flat_map(|kind| lookup::controlled(view, kind, owner));
    all.filter(|copy| !copy.meta.is_deleting()).for_each(|copy| plan.delete(copy));
}

fn gap(kind: KindName, name: &str, why: &str) -> String {
    format!("{} {name} is left out: {why}", kind.trim_end_matches('s'))
}

pub(super) fn left_out(status: &BackupStatus) -> impl Iterator<Item = String> {
    status.configuration.iter().filter_map(|entry| Some(gap(kind_of(entry), &entry.name, entry.reason.as_ref()?)))
}

/// Creates what the restore's namespace lacks from the copies in `source`. Returns what is not as in the backup.
pub(super) fn restore(
    view: &View,
    restore: &Object,
    source: &str,
    saved: &BackupStatus,
    plan: &mut Plan,
) -> Vec<String> {
    let namespace = &*restore.key.namespace;
    let mut gaps = Vec::new();
    for (kind, name) in references(saved) {
        let existing = view.get(kind, namespace, &name);
        let Some(entry) = saved.configuration.iter().find(|entry| entry.resource == kind && entry.name == name) else {
            if existing.is_none() {
                gaps.push(gap(kind, &name, "the backup does not have it"));
            }
            continue;
        };
        let copy = find_copy(view.snapshot, source, entry).filter(|_| may_copy(restore, kind));
        match (existing, copy.map(|copy| data_of(&copy.value()))) {
            (Some(known), Some(data)) if data_of(&known.value()) != data => {
                gaps.push(gap(kind, &name, "one with other data exists"));
            }
            (Some(_), _) => {}
            (None, Some(mut data)) => {
                data["metadata"] = json!({"name": name, "namespace": namespace});
                put(&mut data, "type", entry.r#type.clone().map(Value::from));
                plan.create(kind, data);
            }
            (None, None) if !may_copy(restore, kind) => gaps.push(gap(kind, &name, &lacks_right(kind))),
            (None, None) => gaps.push(gap(kind, &name, entry.reason.as_deref().unwrap_or("its copy was deleted"))),
        }
    }
    gaps
}

#[cfg(test)]
mod tests {
    use stead_api::Key;

    use super::*;
    use crate::fixture::World;
    use crate::plan::Action;

    fn owner(world: &mut World, namespace: &str, rights: &str, status: Value) -> Arc<Object> {
        let metadata = json!({"name": "b", "namespace": namespace, "uid": "u", "annotations": {MAY_COPY: rights}});
        world.put(SET_BACKUP, json!({"metadata": metadata, "status": status}));
        world.view().at(&Key::new(SET_BACKUP, namespace, "b")).unwrap().clone()
    }

    fn back_up(rights: &str, before: Value) -> (World, BackupStatus) {
        let mut world = World::of(r#"secret pw {"data": {"k": "c2VzYW1l"}}"#);
        let pod = json!({"containers": [{"name": "c", "envFrom": [{"secretRef": {"name": "pw"}}]}]});
        let stateful_set = json!({"spec": {"template": {"spec": pod}}});
        let mut status = BackupStatus { ordinals: vec![0], stateful_set, ..BackupStatus::default() };
        let backup = owner(&mut world, "default", rights, before);
        let mut plan = Plan::none();
        take(&world.view(), &backup, &mut status, &mut plan);
        for action in plan.actions {
            let Action::Create { kind, value, .. } = action else { panic!("{action:?}") };
            world.put(kind, value);
        }
        (world, status)
    }

    #[test]
    fn a_backup_without_the_right_or_the_quota_names_what_it_lacks() {
        let refused = json!({"conditions": [{"reason": "FailedCreate", "message": "exceeded quota"}]});
        for (rights, before, why) in [("configmaps", json!({}), "include secrets"), ("secrets", refused, "quota")] {
            let (world, status) = back_up(rights, before);
            assert_eq!(world.store.snapshot().count(SECRET), 1);
            assert!(left_out(&status).next().unwrap().ends_with(why));
        }
    }

    #[test]
    fn a_restore_creates_only_what_is_missing_and_allowed() {
        let (mut world, status) = back_up("secrets", json!({}));
        assert!(!json!(status).to_string().contains("c2VzYW1l"));
        world.put(SECRET, json!({"metadata": {"name": "pw", "namespace": "rotated"}, "data": {"k": "eA=="}}));
        for (namespace, rights, created, named) in
            [("new", "secrets", 1, 0), ("new", "", 0, 1), ("default", "secrets", 0, 0), ("rotated", "secrets", 0, 1)]
        {
            let asking = owner(&mut world, namespace, rights, json!({}));
            let mut plan = Plan::none();
            let gaps = restore(&world.view(), &asking, "default", &status, &mut plan);
            assert_eq!((plan.actions.len(), gaps.len()), (created, named), "{namespace} {rights}");
        }
    }
}
