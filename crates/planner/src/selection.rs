//! Which objects of a namespace a restore creates, and in which form.
//!
//! Objects that Stead's controllers derive from others are not created, because they do that again. Neither are those
//! that stand for something that was done once: it would be done again, to the restored data. What an operator owns
//! does come back, because nobody knows whether the operator can make it again.

use std::collections::{BTreeMap, BTreeSet};

use stead_api::{Key, LabelSelector, TextMap};
use stead_json::Value;
use stead_kinds::defaulting::put;
use stead_kinds::names::{
    CLAIM, CONFIG_MAP, ENDPOINT_SLICE, ENDPOINTS, GROUP_SNAPSHOT, JOB, POD, REPLICA_SET, SECRET, SERVICE, SET_BACKUP,
    SET_RESTORE, SNAPSHOT,
};
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::{BackupSpec, SetBackup};

use crate::list;

/// Controllers and clients write these again.
const DERIVED: [&str; 4] = ["events", "events.events.k8s.io", "leases.coordination.k8s.io", "controllerrevisions.apps"];
/// The metadata that a restored object must not keep.
const OLD: [&str; 9] = [
    "uid",
    "resourceVersion",
    "creationTimestamp",
    "generation",
    "managedFields",
    "ownerReferences",
    "selfLink",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
];

pub type Objects = BTreeMap<Key, Value>;

pub struct Selection {
    pub chosen: Objects,
    /// Those that controllers and clients make again.
    pub derived: Vec<Key>,
}

/// The objects that match, those that they own, and the claims that all these use.
pub fn select(all: &Objects, namespace: &str, labels: &LabelSelector) -> Selection {
    let matches = |object: &Value| {
        let pairs = object["metadata"]["labels"].as_object().into_iter().flatten();
        labels.matches(&pairs.filter_map(|(name, value)| Some((name.clone(), value.as_str()?))).collect::<TextMap>())
    };
    let own = all.iter().filter(|(key, _)| *key.namespace == *namespace);
    let (mut found, mut others): (Vec<_>, Vec<_>) = own.partition(|(_, object)| matches(object));
    let mut selection = Selection { chosen: Objects::new(), derived: Vec::new() };
    while !found.is_empty() {
        let uids: BTreeSet<&str> = found.iter().filter_map(|(_, object)| object["metadata"]["uid"].as_str()).collect();
        let follows = |key: &Key, object: &Value| {
            let mut owners = list(&object["metadata"]["ownerReferences"]).iter().filter_map(|one| one["uid"].as_str());
            owners.any(|uid| uids.contains(uid))
                || key.kind == CLAIM && found.iter().any(|(_, user)| uses_claim(user, &key.name))
        };
        let next = others.extract_if(.., |(key, object)| follows(key, object)).collect();
        for (key, object) in std::mem::replace(&mut found, next) {
            if is_derived(all, key, object) {
                selection.derived.push(key.clone());
            } else {
                selection.chosen.insert(key.clone(), object.clone());
            }
        }
    }
    selection
}

/// Whether an object, or a reference to one, is of a kind that Stead itself looks after.
pub fn is_built_in(object: &Value) -> bool {
    let group = object["apiVersion"].as_str().and_then(|text| text.split_once('/')).map_or("", |(group, _)| group);
    // The group of a custom resource has a dot.
    !group.contains('.') || group == "stead.local" || group.ends_with("snapshot.storage.k8s.io")
}

pub fn controller(object: &Value) -> Option<&Value> {
    list(&object["metadata"]["ownerReferences"]).iter().find(|owner| owner["controller"] == true)
}

fn is_derived(all: &Objects, key: &Key, object: &Value) -> bool {
    let owner = controller(object);
    match key.kind {
        // A deleted claim has data for as long as a pod uses it. That of an ephemeral volume goes with its pod.
        CLAIM => owner.is_some_and(|owner| owner["kind"] == "Pod"),
        // Nobody can make a snapshot again. Those of a SetBackup come back with it.
        SNAPSHOT => {
            let group =
                owner.and_then(|owner| all.get(&Key::new(GROUP_SNAPSHOT, &key.namespace, owner["name"].as_str()?)));
            group.map_or(owner, controller).is_some_and(|owner| owner["kind"] == "SetBackup")
        }
        ENDPOINTS => {
            owner.is_some()
                || all
                    .get(&Key::new(SERVICE, &key.namespace, &key.name))
                    .is_some_and(|one| one["spec"]["selector"].is_object())
        }
        // The copies that a SetBackup keeps come back only with it.
        SECRET | CONFIG_MAP => owner.filter(|owner| owner["apiVersion"] == "stead.local/v1").is_some_and(|owner| {
            let backup = all.get(&Key::new(SET_BACKUP, &key.namespace, owner["name"].as_str().unwrap_or_default()));
            owner["kind"] != "SetBackup" || backup.is_none_or(|one| reason_to_leave_out(SET_BACKUP, one).is_some())
        }),
        POD | JOB | REPLICA_SET | ENDPOINT_SLICE => owner.is_some(),
        kind => DERIVED.contains(&kind) || is_built_in(object) && owner.is_some_and(is_built_in),
    }
}

pub fn uses_claim(workload: &Value, claim: &str) -> bool {
    let spec = &workload["spec"];
    let pods = [spec, &spec["template"]["spec"], &spec["jobTemplate"]["spec"]["template"]["spec"]];
    let ordinal_of = |template: &Value| {
        let start = format!("{}-{}-", template["metadata"]["name"].as_str()?, workload["metadata"]["name"].as_str()?);
        claim.strip_prefix(&start)?.parse::<u64>().ok()
    };
    pods.iter()
        .flat_map(|pod| list(&pod["volumes"]))
        .any(|volume| volume["persistentVolumeClaim"]["claimName"] == claim)
        || list(&spec["volumeClaimTemplates"]).iter().any(|template| ordinal_of(template).is_some())
}

/// Why an object is not created again.
pub fn reason_to_leave_out(kind: &str, object: &Value) -> Option<&'static str> {
    let status = &object["status"];
    let is_end = |one: &Value| {
        one["status"] == "True"
            && matches!(one["type"].as_str(), Some("Complete" | "Failed" | "SuccessCriteriaMet" | "FailureTarget"))
    };
    match (kind, status["phase"].as_str().unwrap_or_default()) {
        _ if kind != CLAIM && object["metadata"]["deletionTimestamp"].is_string() => Some("it was being deleted"),
        (POD, "Succeeded" | "Failed") => Some("it had finished"),
        (JOB, _) if list(&status["conditions"]).iter().any(is_end) => Some("it had finished"),
        (JOB, _) if status["succeeded"].as_u64() > Some(0) => {
            Some("some of its pods had finished, and would run again")
        }
        (SET_RESTORE, _) => Some("it would restore its backup again"),
        (GROUP_SNAPSHOT, _) => Some("its VolumeSnapshots come back one by one"),
        (SET_BACKUP, _) => reason_against_backup(object),
        _ => None,
    }
}

fn reason_against_backup(object: &Value) -> Option<&'static str> {
    let Ok(SetBackup { spec, status }) = SetBackup::of_value(object) else {
        return Some("this release cannot read it");
    };
    if status.id.is_some() {
        Some("a SetRestore finds it in its repository")
    } else if spec.schedule.is_none() && !matches!(status.phase, Phase::Ready | Phase::Unavailable) {
        Some("it was not complete")
    } else {
        None
    }
}

pub fn is_schedule(backup: &Value) -> bool {
    BackupSpec::of_value(backup).is_ok_and(|spec| spec.schedule.is_some())
}

/// Whether an object stands for data of a certain moment.
pub fn is_copy(kind: &str, object: &Value) -> bool {
    kind == SNAPSHOT || kind == SET_BACKUP && !is_schedule(object)
}

pub fn is_token(object: &Value) -> bool {
    object["type"] == "kubernetes.io/service-account-token"
}

/// The object without what only the old one had.
pub fn fresh(kind: &str, old: &Value) -> Value {
    let mut object = old.clone();
    if let Some(object) = object.as_object_mut() {
        object.remove("status");
    }
    if let Some(meta) = object["metadata"].as_object_mut() {
        OLD.iter().for_each(|field| drop(meta.remove(field)));
        // The finalizers of a new object are its own controllers'.
        meta.remove("finalizers");
    }
    if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
        annotations
            .retain(|key, _| !key.starts_with("pv.kubernetes.io/") && key != "volume.kubernetes.io/selected-node");
    }
    if let Some(spec) = object["spec"].as_object_mut() {
        match kind {
            "services" if spec.get("clusterIP").is_some_and(|address| address != "None") => {
                ["clusterIP", "clusterIPs", "healthCheckNodePort"].iter().for_each(|field| drop(spec.remove(field)));
            }
            "pods" => ["nodeName", "ephemeralContainers"].iter().for_each(|field| drop(spec.remove(field))),
            "namespaces" => drop(spec.remove("finalizers")),
            _ => {}
        }
    }
    // The old token is of an account that is gone. A controller fills in a new one.
    if is_token(old) {
        put(&mut object, "data", None);
        put(&mut object["metadata"]["annotations"], "kubernetes.io/service-account.uid", None);
    }
    if kind == JOB && old["spec"]["manualSelector"] != true {
        put(&mut object["spec"], "selector", None);
        for label in ["controller-uid", "batch.kubernetes.io/controller-uid"] {
            put(&mut object["metadata"]["labels"], label, None);
            put(&mut object["spec"]["template"]["metadata"]["labels"], label, None);
        }
    }
    object
}
