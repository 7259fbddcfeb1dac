//! SetRestores: a new StatefulSet whose claims start as the snapshots of a backup.
//!
//! Guarantees: nothing that exists is changed, and no claim of the original is written to unless the spec says so.
//! A set under a new name gets labels of its own, so that the Services of the original
//! do not send clients to it. The set and its claims outlive the SetRestore. A restore that ends before its set exists
//! deletes its claims.

use stead_api::{Key, LabelSelector, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::directory::EXCLUDE_FROM_BACKUP;
use stead_kinds::stead::Phase;
use stead_store::Event;

use super::contents::mounted_claims;
use super::{configuration, on_refusal, restore_into, show, stored};
use crate::controllers::storage::volume::directory;
use crate::controllers::storage::volume::search::promised;
use crate::facts::backup::{home_of, is_in_drill};
use crate::facts::names::{CLAIM, CONFIG_MAP, SECRET, SERVICE, SET_BACKUP, SET_RESTORE, STATEFUL_SET, VOLUME};
use crate::facts::{self, finalizers, matching};
use crate::index::links::Link;
use crate::plan::{Controller, Plan, Settles, View, Watch};

/// On the set and its claims: the uid of the SetRestore.
const RESTORED_BY: &str = "stead.local/restored-by";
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
    if stored::protect(view, restore, &mut plan) {
        return plan;
    }
    let set = view.get(STATEFUL_SET, &key.namespace, &key.name);
    let own_set = set.filter(|set| is_made_by(set, restore));
    let phase = Phase::of(restore);
    let is_guarded = finalizers::has(restore, CLEAN_UP);
    let has_begun = own_set.is_some() || phase != Phase::Pending;
    if is_guarded && (phase != Phase::Pending || restore.meta.is_deleting()) {
        if !has_begun {
            clean_up(view, restore, &mut plan);
        }
        plan.update(SET_RESTORE, finalizers::without(restore, CLEAN_UP));
        return plan;
    }
    if matches!(phase, Phase::Ready | Phase::Failed) {
        configuration::discard(view, restore, &mut plan);
        return plan;
    }
    if restore.meta.is_deleting() || stored::fetch_record(view, restore, &mut plan) {
        return plan;
    }
    let mut value = restore.value();
    let (next, message) = match own_set {
        Some(set) => progress(view, restore, &set.value()),
        None if has_begun => (Phase::Failed, Some("the StatefulSet was deleted".into())),
        None => match create(view, restore) {
            Ok(_) if !is_guarded => {
                plan.update(SET_RESTORE, finalizers::with(restore, CLEAN_UP));
                return plan;
            }
            Ok((creations, claims)) if value["status"]["claims"] == claims => {
                return Plan { on_refusal: on_refusal(key, "Ready"), ..creations };
            }
            Ok((_, claims)) => {
                value["status"]["claims"] = claims;
                (Phase::Pending, None)
            }
            Err(why) => {
                // Another set of this name may be using them.
                if set.is_none() {
                    clean_up(view, restore, &mut plan);
                }
                (Phase::Pending, Some(why))
            }
        },
    };
    show(view, restore, value, next, message, &mut plan);
    plan
}

/// The phase and the message of a restore whose set exists.
fn progress(view: &View, restore: &Object, set: &Value) -> (Phase, Option<String>) {
    for name in facts::list(&restore.value()["status"]["claims"]).iter().filter_map(Value::as_str) {
        let claim = view.get(CLAIM, &restore.key.namespace, name).filter(|claim| is_made_by(claim, restore));
        let Some(claim) = claim else { return (Phase::Failed, Some(format!("claim {name} was deleted"))) };
        if let Some(why) = promised(view, claim).and_then(|volume| directory::error(volume)) {
            return (Phase::Restoring, Some(format!("claim {name}: {why}")));
        }
    }
    let ready = set["status"]["readyReplicas"].as_i64().unwrap_or(0);
    let wanted = set["spec"]["replicas"].as_i64().unwrap_or(1);
    let mut lines = Vec::from_iter((ready < wanted).then(|| format!("{ready} of {wanted} pods are ready")));
    if let Ok(backup) = backup_of(view, restore) {
        lines.extend(configure(view, restore, &backup["status"], &mut Plan::none()));
    }
    (if ready >= wanted { Phase::Ready } else { Phase::Restoring }, (!lines.is_empty()).then(|| lines.join("; ")))
}

/// Creates the missing Secrets and ConfigMaps, and returns what is left out.
fn configure(view: &View, restore: &Object, saved: &Value, plan: &mut Plan) -> Vec<String> {
    let own = &*restore.key.namespace;
    let source = if stored::has_repository(&restore.value()) { own } else { home_of(view.snapshot, own) };
    configuration::restore(view, restore, source, saved, plan)
}

/// Deletes what a restore has created for a set that will not come. Claims that pods use stay.
fn clean_up(view: &View, restore: &Object, plan: &mut Plan) {
    let namespace = &restore.key.namespace;
    let status = &restore.value()["status"];
    let claims = facts::list(&status["claims"]).iter().filter_map(|name| view.get(CLAIM, namespace, name.as_str()?));
    let unused = claims.filter(|claim| view.index.scheduling.storage.users_of(&claim.key).next().is_none());
    let made = unused.chain(view.get(SERVICE, namespace, &restore.key.name));
    made.filter(|one| is_made_by(one, restore) && !one.meta.is_deleting()).for_each(|one| plan.delete(one));
}

fn is_made_by(object: &Object, restore: &Object) -> bool {
    object.meta.annotation(RESTORED_BY) == Some(&restore.meta.uid)
}

/// Creates the claims and the Service, then the set, which starts its pods in its usual order. Also returns the names
/// of the claims.
fn create(view: &View, restore: &Object) -> Result<(Plan, Value), String> {
    let namespace = &*restore.key.namespace;
    let name = &*restore.key.name;
    let wanted = &restore.value()["spec"]["backup"];
    if let Some(why) = (stead_kinds::statefulset::STATEFULSET.name_rule)(name).first() {
        return Err(format!("a StatefulSet cannot have this name: {why}"));
    }
    if view.get(STATEFUL_SET, namespace, name).is_some() {
        return Err(format!("statefulset \"{name}\" already exists"));
    }
    let mut plan = Plan::none();
    let backup = backup_of(view, restore)?;
    let saved = &backup["status"];
    let mut spec = saved["statefulSet"]["spec"].clone();
    if !spec["template"]["metadata"]["labels"].is_object() || !spec["selector"].is_object() {
        return Err(format!("setbackup {wanted} contains no StatefulSet"));
    }
    if backup["spec"]["statefulSet"] != name {
        rename(view, namespace, name, &mut spec)?;
    }
    if let Some(ordinal) = backup["spec"].get("ordinal") {
        (spec["replicas"], spec["ordinals"]) = (json!(1), json!({"start": ordinal}));
    }
    let mut claims = claims_of_templates(name, &spec, saved)?;
    claims.extend(named_claims(view, restore, &backup, &mut spec)?);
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
    configure(view, restore, saved, &mut plan);
    for claim in &claims {
        if is_missing(view, restore, claim)? {
            let mut value = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": metadata(&claim.name, &claim.template), "spec": claim.template["spec"]});
            restore_into(&mut value, claim.volume);
            if is_in_drill(view.snapshot, restore) {
                value["metadata"]["annotations"][EXCLUDE_FROM_BACKUP] = json!("true");
            }
            plan.create(CLAIM, value);
        }
    }
    let service = spec["serviceName"].as_str().unwrap_or_default();
    if saved["service"]["clusterIP"] == "None" && view.get(SERVICE, namespace, service).is_none() {
        let mut headless = saved["service"].clone();
        put(&mut headless, "selector", Some(labels.clone()));
        plan.create(SERVICE, json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata(service, &Value::Null), "spec": headless}));
    }
    plan.create(STATEFUL_SET, json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata(name, &saved["statefulSet"]), "spec": spec}));
    Ok((plan, claims.iter().map(|claim| json!(claim.name)).collect()))
}

fn backup_of(view: &View, restore: &Object) -> Result<Value, String> {
    let mut backup = find_backup(view, restore)?;
    if is_in_drill(view.snapshot, restore) {
        super::drill::confinement::confine(&mut backup["status"])?;
    }
    Ok(backup)
}

fn find_backup(view: &View, restore: &Object) -> Result<Value, String> {
    if stored::has_repository(&restore.value()) {
        return Ok(stored::backup_in(restore));
    }
    let namespace = home_of(view.snapshot, &restore.key.namespace);
    let wanted = &restore.value()["spec"]["backup"];
    let backup = view
        .get(SET_BACKUP, namespace, wanted.as_str().unwrap_or_default())
        .filter(|backup| !backup.meta.is_deleting())
        .ok_or_else(|| format!("setbackup {wanted} not found"))?;
    if Phase::of(backup) != Phase::Ready {
        return Err(format!("setbackup {wanted} is {}, not Ready", Phase::of(backup)));
    }
    Ok(backup.value())
}

/// A claim to create.
struct Restored<'a> {
    name: String,
    template: Value,
    /// Its entry in the backup's status.
    volume: &'a Value,
}

fn claims_of_templates<'a>(set: &str, spec: &Value, saved: &'a Value) -> Result<Vec<Restored<'a>>, String> {
    let restored = |volume: &'a Value| {
        let name = name_in(set, volume);
        let template =
            facts::list(&spec["volumeClaimTemplates"]).iter().find(|one| one["metadata"]["name"] == volume["template"]);
        Ok(Restored {
            template: template.cloned().ok_or_else(|| format!("claim {name} has no template"))?,
            name,
            volume,
        })
    };
    facts::list(&saved["volumes"]).iter().filter(|volume| volume["template"].is_string()).map(restored).collect()
}

/// The copies of the claims that the pods mount by name. Under a new name the set gets `CLAIM-SET` in the place of
/// each.
fn named_claims<'a>(
    view: &View,
    restore: &Object,
    backup: &'a Value,
    spec: &mut Value,
) -> Result<Vec<Restored<'a>>, String> {
    let set = &*restore.key.name;
    let shared = &restore.value()["spec"]["sharedClaims"];
    let mut claims = Vec::<Restored>::new();
    let original = &backup["status"]["statefulSet"]["spec"];
    let is_renamed = backup["spec"]["statefulSet"] != set;
    let is_mounted = |name: &Value| mounted_claims(original).any(|(_, source)| source["claimName"] == *name);
    if let Some(unknown) = facts::list(shared).iter().find(|name| !is_mounted(name)) {
        return Err(format!("sharedClaims has {unknown}, which the pods do not mount by name"));
    }
    for (index, source) in
        mounted_claims(original).filter(|(_, source)| !facts::list(shared).contains(&source["claimName"]))
    {
        let old = source["claimName"].as_str().unwrap_or_default();
        let mut name = if is_renamed { format!("{old}-{set}") } else { old.to_owned() };
        match facts::list(&backup["status"]["volumes"]).iter().find(|volume| volume["claim"] == old) {
            Some(volume) if volume["template"].is_string() => name = name_in(set, volume),
            Some(_) if claims.iter().any(|claim| claim.name == name) => {}
            Some(volume) => {
                claims.push(Restored { name: name.clone(), template: json!({"spec": volume["spec"]}), volume })
            }
            None if source["readOnly"] == true => continue,
            None if view.get(CLAIM, &restore.key.namespace, &name).is_some() => {}
            None => {
                return Err(format!(
                    "the backup does not have claim {old}: create the claim {name}, or name {old} in sharedClaims"
                ));
            }
        }
        spec["template"]["spec"]["volumes"][index]["persistentVolumeClaim"]["claimName"] = json!(name);
    }
    Ok(claims)
}

/// The name that the claim of a template has in a set.
fn name_in(set: &str, volume: &Value) -> String {
    format!("{}-{set}-{}", volume["template"].as_str().unwrap_or_default(), volume["ordinal"])
}

/// Whether a claim has to be created. Fails if it would have other data than that of the backup.
fn is_missing(view: &View, restore: &Object, claim: &Restored) -> Result<bool, String> {
    let name = &claim.name;
    let key = Key::new(CLAIM, &restore.key.namespace, &claim.name);
    let mut volumes = view.index.scheduling.storage.volumes_for(&key).filter_map(|key| view.at(key));
    let advice =
        if claim.volume["template"].is_null() { "; delete it, or name the original in sharedClaims" } else { "" };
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

/// Gives every label that the selector or a Service of the original looks at the new name as its value.
fn rename(view: &View, namespace: &str, name: &str, spec: &mut Value) -> Result<(), String> {
    let old = spec["template"]["metadata"]["labels"].clone();
    let selector = LabelSelector::from_value(spec.get("selector")).map_err(|error| error.0)?;
    let mut keys: Vec<String> = selector.requirements().iter().map(|one| one.key().to_owned()).collect();
    for (key, value) in old.as_object().into_iter().flatten() {
        let link = Link::Selects(namespace.into(), key.to_string(), value.as_str().unwrap_or_default().to_owned());
        keys.extend(view.index.links.with(&link).next().map(|_| key.to_string()));
    }
    if let Some(key) = keys.iter().find(|key| old[key.as_str()] == name) {
        return Err(format!("the original pods have the label {key}={name}: choose another name"));
    }
    (spec["selector"], spec["serviceName"]) = (json!({}), json!(name));
    for key in &keys {
        spec["selector"]["matchLabels"][key.as_str()] = json!(name);
        spec["template"]["metadata"]["labels"][key.as_str()] = json!(name);
    }
    Ok(())
}
