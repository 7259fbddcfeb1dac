//! SetRestores: a new StatefulSet whose claims start as the snapshots of a backup.
//!
//! Guarantees: no claim of the original is written to unless the spec says so. Nothing that exists is changed, except
//! for the state that the members of a deleted set have left (`companions.rs`).
//! A set under a new name gets labels of its own, so that the Services of the original
//! do not send clients to it. The set and its claims outlive the SetRestore. A restore that ends before its set exists
//! deletes its claims. A copy is kept apart from its original before it has a pod (`apart.rs`).

use k8s_openapi::api::apps::v1::StatefulSet;
use stead_api::{Key, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::directory::EXCLUDE_FROM_BACKUP;
use stead_kinds::stead::Phase;
use stead_kinds::stead::condition::{Condition, READY, UNREADABLE};
use stead_kinds::stead::repository::RepositoryStatus;
use stead_kinds::stead::set_backup::{BackupStatus, CopiedClaim, SetBackup};
use stead_kinds::stead::set_restore::{RestoreSpec, RestoreStatus, SetRestore};
use stead_planner::history::{History, RESTORED};
use stead_planner::replacements::restore_of;
use stead_store::Event;

use super::contents::mounted_claims;
use super::renaming::rename;
use super::{addresses, apart, configuration, on_refusal, restore_into, resumption, show, stored};
use crate::controllers::storage::volume::directory;
use crate::controllers::storage::volume::search::promised;
use crate::facts::backup::{home_of, is_in_drill};
use crate::facts::names::{
    CLAIM, CONFIG_MAP, REPOSITORY, SECRET, SERVICE, SET_BACKUP, SET_RESTORE, STATEFUL_SET, VOLUME,
};
use crate::facts::{self, finalizers, matching};
use crate::plan::{Controller, Plan, Settles, View, Watch};

/// On the set and its claims: the uid of the SetRestore.
pub(super) const RESTORED_BY: &str = "stead.local/restored-by";
/// Keeps a restore while it has claims and no set.
const CLEAN_UP: &str = "stead.local/unfinished-restore";

pub const CONTROLLER: Controller = Controller {
    name: "set-restore-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: SET_RESTORE, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: SET_BACKUP, keys: unfinished },
        Watch { kind: STATEFUL_SET, keys: unfinished },
        Watch { kind: CLAIM, keys: unfinished },
        Watch { kind: CLAIM, keys: |view, event| stored::woken_by_claim(view, event, SET_RESTORE) },
        Watch { kind: VOLUME, keys: woken_by_volume },
        Watch { kind: SERVICE, keys: unfinished },
        Watch { kind: SECRET, keys: unfinished },
        Watch { kind: CONFIG_MAP, keys: unfinished },
    ],
    group_watches: &[],
    reconcile,
};

fn unfinished(view: &View, event: &Event) -> Vec<Key> {
    view.index.links.unfinished_in(SET_RESTORE, &event.key().namespace).cloned().collect()
}

fn woken_by_volume(view: &View, event: &Event) -> Vec<Key> {
    let claim = (view.snapshot.count(SET_RESTORE) > 0).then(|| crate::facts::volume::claim_of(&event.object)).flatten();
    claim.iter().flat_map(|claim| view.index.links.unfinished_in(SET_RESTORE, &claim.namespace)).cloned().collect()
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(restore) = view.at(key) else { return plan };
    let SetRestore { spec: asked, mut status } = match SetRestore::of(restore) {
        Ok(state) => state,
        Err(why) => {
            let mut status = RestoreStatus::of(restore);
            status.conditions.set(Condition::unreadable(&why), view.now);
            plan.set_status(restore, &status);
            return plan;
        }
    };
    if status.conditions.get(READY).is_some_and(|ready| ready.reason == UNREADABLE) {
        status.conditions.set(Condition::of_phase(status.phase), view.now);
        plan.set_status(restore, &status);
        return plan;
    }
    if stored::protect(view, restore, asked.repository.is_some(), &mut plan) {
        return plan;
    }
    let set = view.get(STATEFUL_SET, &key.namespace, &key.name);
    let own_set = set.filter(|set| is_made_by(set, restore));
    let phase = status.phase;
    let is_guarded = finalizers::has(restore, CLEAN_UP);
    let has_begun = own_set.is_some() || phase != Phase::Pending;
    if is_guarded && (phase != Phase::Pending || restore.meta.is_deleting()) {
        if !has_begun {
            clean_up(view, restore, &status.claims, &mut plan);
        }
        plan.update(SET_RESTORE, finalizers::without(restore, CLEAN_UP));
        return plan;
    }
    if matches!(phase, Phase::Ready | Phase::Failed) {
        configuration::discard(view, restore, &mut plan);
        return plan;
    }
    if restore.meta.is_deleting() {
        return plan;
    }
    if asked.repository.is_some() && status.backup.is_none() {
        stored::fetch_record(view, restore, status, &mut plan);
        return plan;
    }
    let (next, message) = match own_set {
        Some(set) => {
            apart::hand_over(view, restore, set, &status.claims, &mut plan);
            progress(view, restore, &asked, &status.claims, &set.view())
        }
        None if has_begun => (Phase::Failed, Some("the StatefulSet was deleted".into())),
        None => match create(view, restore, &asked) {
            Ok(_) if !is_guarded => {
                plan.update(SET_RESTORE, finalizers::with(restore, CLEAN_UP));
                return plan;
            }
            Ok((creations, claims)) if status.claims == claims => {
                return Plan { on_refusal: on_refusal(key, READY), ..creations };
            }
            Ok((_, claims)) => {
                status.claims = claims;
                (Phase::Pending, None)
            }
            Err(why) => {
                // Another set of this name may be using them.
                if set.is_none() {
                    clean_up(view, restore, &status.claims, &mut plan);
                }
                (Phase::Pending, Some(why))
            }
        },
    };
    show(view, restore, status, next, message, &mut plan);
    plan
}

/// The phase and the message of a restore whose set exists.
fn progress(
    view: &View,
    restore: &Object,
    asked: &RestoreSpec,
    claims: &[String],
    set: &StatefulSet,
) -> (Phase, Option<String>) {
    for name in claims {
        let claim = view.get(CLAIM, &restore.key.namespace, name).filter(|claim| is_made_by(claim, restore));
        let Some(claim) = claim else { return (Phase::Failed, Some(format!("claim {name} was deleted"))) };
        if let Some(why) = promised(view, claim).and_then(|volume| directory::error(volume)) {
            return (Phase::Restoring, Some(format!("claim {name}: {why}")));
        }
    }
    let ready = set.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0);
    let wanted = set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
    let mut lines = Vec::from_iter((ready < wanted).then(|| format!("{ready} of {wanted} pods are ready")));
    if let Ok(backup) = backup_of(view, restore, asked) {
        lines.extend(configure(view, restore, asked, &backup.status, &mut Plan::none()));
        if is_in_old_place(view, restore, asked, &backup) {
            lines.extend(addresses::lacking(view, restore, &backup.status));
        }
    }
    if ready < wanted {
        lines.extend(apart::hint(view, restore));
    }
    (if ready >= wanted { Phase::Ready } else { Phase::Restoring }, (!lines.is_empty()).then(|| lines.join("; ")))
}

/// Creates the missing Secrets and ConfigMaps, and returns what is left out.
fn configure(view: &View, restore: &Object, asked: &RestoreSpec, saved: &BackupStatus, plan: &mut Plan) -> Vec<String> {
    let own = &*restore.key.namespace;
    let source = if asked.repository.is_some() { own } else { home_of(view.snapshot, own) };
    configuration::restore(view, restore, source, saved, plan)
}

/// Deletes what a restore has created for a set that will not come. Claims that pods use stay.
fn clean_up(view: &View, restore: &Object, claims: &[String], plan: &mut Plan) {
    let namespace = &restore.key.namespace;
    let claims = claims.iter().filter_map(|name| view.get(CLAIM, namespace, name));
    let unused = claims.filter(|claim| view.index.scheduling.storage.users_of(&claim.key).next().is_none());
    let made = unused.chain(view.get(SERVICE, namespace, &restore.key.name)).chain(apart::made_by(view, restore));
    made.filter(|one| is_made_by(one, restore) && !one.meta.is_deleting()).for_each(|one| plan.delete(one));
}

fn is_in_old_place(view: &View, restore: &Object, asked: &RestoreSpec, backup: &SetBackup) -> bool {
    let namespace = &*restore.key.namespace;
    backup.spec.stateful_set == *restore.key.name
        && asked.from_namespace.as_deref().unwrap_or(home_of(view.snapshot, namespace)) == namespace
}

pub(super) fn is_made_by(object: &Object, restore: &Object) -> bool {
    object.meta.annotation(RESTORED_BY) == Some(&restore.meta.uid)
}

/// Creates the claims and the Service, then the set, which starts its pods in its usual order. Also returns the names
/// of the claims.
fn create(view: &View, restore: &Object, asked: &RestoreSpec) -> Result<(Plan, Vec<String>), String> {
    let namespace = &*restore.key.namespace;
    let name = &*restore.key.name;
    let wanted = &asked.backup;
    if let Some(why) = (stead_kinds::statefulset::STATEFULSET.name_rule)(name).first() {
        return Err(format!("a StatefulSet cannot have this name: {why}"));
    }
    if view.get(STATEFUL_SET, namespace, name).is_some() {
        return Err(format!("statefulset \"{name}\" already exists"));
    }
    let mut plan = Plan::none();
    let backup = backup_of(view, restore, asked)?;
    let saved = &backup.status;
    let mut spec = saved.set_spec().clone();
    if !spec["template"]["metadata"]["labels"].is_object() || !spec["selector"].is_object() {
        return Err(format!(
            "setbackup {wanted:?} contains no StatefulSet; `stead restore` brings other applications back"
        ));
    }
    if backup.spec.stateful_set != name {
        rename(view, namespace, name, &mut spec)?;
    }
    if let Some(ordinal) = backup.spec.ordinal {
        (spec["replicas"], spec["ordinals"]) = (json!(1), json!({"start": ordinal}));
    }
    let is_in_old_place = is_in_old_place(view, restore, asked, &backup);
    apart::prepare(view, restore, asked, &backup, &mut spec, &mut plan)?;
    let mut claims = claims_of_templates(name, &spec, saved)?;
    claims.extend(named_claims(view, restore, asked, &backup, &mut spec)?);
    let labels = &spec["selector"]["matchLabels"];
    let metadata = |name: &str, like: &Value| {
        let map = |field: &str| like["metadata"][field].as_object().cloned().unwrap_or_default();
        let mut metadata =
            json!({"name": name, "namespace": namespace, "labels": map("labels"), "annotations": map("annotations")});
        labels
            .as_object()
            .into_iter()
            .flatten()
            .for_each(|(key, value)| metadata["labels"][key.as_str()] = value.clone());
        metadata["annotations"][RESTORED_BY] = json!(restore.meta.uid);
        metadata
    };
    configure(view, restore, asked, saved, &mut plan);
    for claim in &claims {
        if is_missing(view, restore, claim)? {
            let mut value = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": metadata(&claim.name, &claim.template), "spec": claim.template["spec"]});
            restore_into(&mut value, claim.volume);
            if let Some(to) = saved.time().filter(|_| is_in_old_place) {
                let restored = History::default().with(restore_of(claim.volume, to, view.now));
                value["metadata"]["annotations"][RESTORED] = json!(restored.to_string());
            }
            if saved.stateful_set["metadata"]["annotations"][resumption::HOOK].is_string() {
                value["metadata"]["annotations"][resumption::RESUMED] = json!(resumption::DUE);
            }
            if is_in_drill(view.snapshot, restore) {
                value["metadata"]["annotations"][EXCLUDE_FROM_BACKUP] = json!("true");
            }
            plan.create(CLAIM, value);
        }
    }
    let service = spec["serviceName"].as_str().unwrap_or_default();
    if saved.service["clusterIP"] == "None" && view.get(SERVICE, namespace, service).is_none() {
        let mut headless = saved.service.clone();
        put(&mut headless, "selector", Some(labels.clone()));
        let metadata = metadata(service, &Value::Null);
        plan.create(SERVICE, json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": headless}));
    }
    let metadata = metadata(name, &saved.stateful_set);
    let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec});
    if is_in_old_place {
        addresses::reserve(view, restore, saved, &mut plan);
        super::companions::restore_coordination(view, restore, &backup, &set, &mut plan);
    }
    plan.create(STATEFUL_SET, set);
    // A copy is no part of its original's release.
    if is_in_old_place {
        super::companions::restore(view, restore, saved, &mut plan);
        // Their jobs then note which backups this restore has given up.
        for repository in view.list(REPOSITORY, "") {
            plan.set_status(
                repository,
                &RepositoryStatus { observed_generation: None, ..RepositoryStatus::of(repository) },
            );
        }
    }
    Ok((plan, claims.into_iter().map(|claim| claim.name).collect()))
}

fn backup_of(view: &View, restore: &Object, asked: &RestoreSpec) -> Result<SetBackup, String> {
    let mut backup = find_backup(view, restore, asked)?;
    if is_in_drill(view.snapshot, restore) {
        super::drill::confinement::confine(&mut backup.status)?;
    }
    Ok(backup)
}

fn find_backup(view: &View, restore: &Object, asked: &RestoreSpec) -> Result<SetBackup, String> {
    if asked.repository.is_some() {
        return stored::backup_in(restore);
    }
    let namespace = home_of(view.snapshot, &restore.key.namespace);
    let wanted = &asked.backup;
    let backup = view
        .get(SET_BACKUP, namespace, wanted)
        .filter(|backup| !backup.meta.is_deleting())
        .ok_or_else(|| format!("setbackup {wanted:?} not found"))?;
    if Phase::of(backup) != Phase::Ready {
        return Err(format!("setbackup {wanted:?} is {}, not Ready", Phase::of(backup)));
    }
    stored::backup_in(backup)
}

/// A claim to create.
struct Restored<'a> {
    name: String,
    template: Value,
    /// Its entry in the backup's status.
    volume: &'a CopiedClaim,
}

fn claims_of_templates<'a>(set: &str, spec: &Value, saved: &'a BackupStatus) -> Result<Vec<Restored<'a>>, String> {
    let templates = facts::list(&spec["volumeClaimTemplates"]);
    let mut claims = Vec::new();
    for volume in &saved.volumes {
        let Some(wanted) = volume.template.as_deref() else { continue };
        let name = name_in(set, volume)?;
        let template = templates.iter().find(|one| one["metadata"]["name"] == wanted);
        let template = template.cloned().ok_or_else(|| format!("claim {name} has no template"))?;
        claims.push(Restored { name, template, volume });
    }
    Ok(claims)
}

/// The copies of the claims that the pods mount by name. Under a new name the set gets `CLAIM-SET` in the place of
/// each.
fn named_claims<'a>(
    view: &View,
    restore: &Object,
    asked: &RestoreSpec,
    backup: &'a SetBackup,
    spec: &mut Value,
) -> Result<Vec<Restored<'a>>, String> {
    let set = &*restore.key.name;
    let shared = &asked.shared_claims;
    let mut claims = Vec::<Restored>::new();
    let original = backup.status.set_spec();
    let is_renamed = backup.spec.stateful_set != set;
    let is_mounted = |name: &str| mounted_claims(original).any(|mounted| mounted.claim == name);
    if let Some(unknown) = shared.iter().find(|name| !is_mounted(name)) {
        return Err(format!("sharedClaims has {unknown:?}, which the pods do not mount by name"));
    }
    for mounted in mounted_claims(original).filter(|mounted| shared.iter().all(|name| name != mounted.claim)) {
        let old = mounted.claim;
        let mut name = if is_renamed { format!("{old}-{set}") } else { old.to_owned() };
        match backup.status.volume_of(old) {
            Some(volume) if volume.template.is_some() => name = name_in(set, volume)?,
            Some(_) if claims.iter().any(|claim| claim.name == name) => {}
            Some(volume) => {
                claims.push(Restored { name: name.clone(), template: json!({"spec": volume.spec}), volume })
            }
            None if mounted.is_read_only => continue,
            None if view.get(CLAIM, &restore.key.namespace, &name).is_some() => {}
            None => {
                return Err(format!(
                    "the backup does not have claim {old}: create the claim {name}, or name {old} in sharedClaims \
                     if the copy may change the original's files"
                ));
            }
        }
        spec["template"]["spec"]["volumes"][mounted.index]["persistentVolumeClaim"]["claimName"] = json!(name);
    }
    Ok(claims)
}

/// The name that the claim of a template has in a set.
fn name_in(set: &str, volume: &CopiedClaim) -> Result<String, String> {
    match (&volume.template, volume.ordinal) {
        (Some(template), Some(ordinal)) => Ok(format!("{template}-{set}-{ordinal}")),
        _ => Err(format!("claim {} belongs to no replica", volume.claim)),
    }
}

/// Whether a claim has to be created. Fails if it would have other data than that of the backup.
fn is_missing(view: &View, restore: &Object, claim: &Restored) -> Result<bool, String> {
    let name = &claim.name;
    let key = Key::new(CLAIM, &restore.key.namespace, &claim.name);
    let mut volumes = view.index.scheduling.storage.volumes_for(&key).filter_map(|key| view.at(key));
    let advice = if claim.volume.template.is_none() {
        "; delete it, or name the original in sharedClaims to share its files"
    } else {
        ""
    };
    match view.at(&key) {
        Some(known) if is_made_by(known, restore) && !known.meta.is_deleting() => Ok(false),
        Some(_) => Err(format!("persistentvolumeclaim \"{name}\" already exists{advice}")),
        None if !claim.template["spec"]["resources"]["requests"].is_object() => {
            Err(format!("claim {name} has no template"))
        }
        None => match volumes.find(|volume| !volume.meta.is_deleting() && matching::claim_uid(volume).is_none()) {
            Some(volume) => Err(format!("persistentvolume \"{}\" is reserved for claim {name}", volume.key.name)),
            None => Ok(true),
        },
    }
}
