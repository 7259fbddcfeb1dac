//! SetRestores: a new StatefulSet whose claims start as the snapshots of a backup.
//!
//! Guarantees: nothing that exists is changed or used. A set under a new name gets labels of its own, so that the Services of the original
//! do not send clients to it. The set and its claims outlive the SetRestore.

use stead_api::{Key, LabelSelector, Object};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_store::Event;

use super::{phase, restore_into, show};
use crate::derived::links::Link;
use crate::facts;
use crate::names::{CLAIM, SERVICE, SET_BACKUP, SET_RESTORE, STATEFUL_SET};
use crate::plan::{Controller, Plan, Settles, View, Watch};

/// On the set and its claims: the uid of the SetRestore.
const RESTORED_BY: &str = "stead.local/restored-by";

pub const CONTROLLER: Controller = Controller {
    name: "set-restore-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: SET_RESTORE, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: SET_BACKUP, keys: unfinished },
        Watch { kind: STATEFUL_SET, keys: unfinished },
        Watch { kind: CLAIM, keys: unfinished },
        Watch { kind: SERVICE, keys: unfinished },
    ],
    group_watches: &[],
    reconcile,
};

fn unfinished(view: &View, event: &Event) -> Vec<Key> {
    view.derived.links.unfinished_in(SET_RESTORE, &event.key().namespace).cloned().collect()
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(restore) = view.at(key).filter(|one| !one.meta.is_deleting() && phase(one) != "Ready") else {
        return plan;
    };
    let (next, message) = match view.get(STATEFUL_SET, &key.namespace, &key.name) {
        Some(set) if is_made_by(set, restore) => {
            let set = set.value();
            let (ready, wanted) =
                (set["status"]["readyReplicas"].as_i64().unwrap_or(0), set["spec"]["replicas"].as_i64().unwrap_or(1));
            if ready >= wanted {
                ("Ready", None)
            } else {
                ("Restoring", Some(format!("{ready} of {wanted} pods are ready")))
            }
        }
        _ if phase(restore) == "Restoring" => ("Restoring", Some("the StatefulSet was deleted".into())),
        Some(_) => ("Pending", Some(format!("statefulset \"{}\" already exists", key.name))),
        None => match create(view, restore) {
            Ok(creations) => return creations,
            Err(why) => ("Pending", Some(why)),
        },
    };
    show(view, restore, restore.value(), next, message, &mut plan);
    plan
}

fn is_made_by(object: &Object, restore: &Object) -> bool {
    object.meta.annotation(RESTORED_BY) == Some(&restore.meta.uid)
}

/// Creates the claims and the Service, then the set, which starts its pods in its usual order.
fn create(view: &View, restore: &Object) -> Result<Plan, String> {
    let (namespace, name, wanted) = (&*restore.key.namespace, &*restore.key.name, &restore.value()["spec"]["backup"]);
    if let Some(why) = (stead_kinds::statefulset::STATEFULSET.name_rule)(name).first() {
        return Err(format!("a StatefulSet cannot have this name: {why}"));
    }
    let backup = view
        .get(SET_BACKUP, namespace, wanted.as_str().unwrap_or_default())
        .ok_or_else(|| format!("setbackup {wanted} not found"))?;
    if phase(backup) != "Ready" {
        return Err(format!("setbackup {wanted} is {}, not Ready", phase(backup)));
    }
    let (mut plan, backup) = (Plan::none(), backup.value());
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
    for volume in facts::list(&saved["volumes"]) {
        let claim = format!("{}-{name}-{}", volume["template"].as_str().unwrap_or_default(), volume["ordinal"]);
        let is_its = |one: &&Value| {
            one["metadata"]["name"] == volume["template"] && one["spec"]["resources"]["requests"].is_object()
        };
        let template = facts::list(&spec["volumeClaimTemplates"])
            .iter()
            .find(is_its)
            .ok_or_else(|| format!("claim {claim} has no template"))?;
        match view.get(CLAIM, namespace, &claim) {
            Some(known) if is_made_by(known, restore) => {}
            Some(_) => return Err(format!("persistentvolumeclaim \"{claim}\" already exists")),
            None => {
                let mut value = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata(&claim, template), "spec": template["spec"]});
                restore_into(&mut value, volume);
                plan.create(CLAIM, value);
            }
        }
    }
    let service = spec["serviceName"].as_str().unwrap_or_default();
    if saved["service"]["clusterIP"] == "None" && view.get(SERVICE, namespace, service).is_none() {
        let mut headless = saved["service"].clone();
        put(&mut headless, "selector", Some(labels.clone()));
        plan.create(SERVICE, json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata(service, &Value::Null), "spec": headless}));
    }
    plan.create(STATEFUL_SET, json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata(name, &saved["statefulSet"]), "spec": spec}));
    Ok(plan)
}

/// Gives every label that the selector or a Service of the original looks at the new name as its value.
fn rename(view: &View, namespace: &str, name: &str, spec: &mut Value) -> Result<(), String> {
    let old = spec["template"]["metadata"]["labels"].clone();
    let selector = LabelSelector::from_value(spec.get("selector")).map_err(|error| error.0)?;
    let mut keys: Vec<String> = selector.requirements().iter().map(|one| one.key().to_owned()).collect();
    for (key, value) in old.as_object().into_iter().flatten() {
        let link = Link::Selects(namespace.into(), key.to_string(), value.as_str().unwrap_or_default().to_owned());
        keys.extend(view.derived.links.with(&link).next().map(|_| key.to_string()));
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
