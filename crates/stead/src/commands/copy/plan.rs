//! Decides from the objects of both clusters what a copy does, or why it is refused.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use stead_api::{Key, LabelSelector};
use stead_control::facts::list;
use stead_control::names::{
    CLAIM, CLUSTER_ROLE, CONFIG_MAP, CUSTOM_RESOURCE, NAMESPACE, POD, REPLICA_SET, SECRET, SERVICE_ACCOUNT,
    STORAGE_CAPACITY, STORAGE_CLASS,
};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_planner::selection::{Objects, uses_claim};
use stead_planner::{definitions, selection};

use super::workloads::{Switch, is_helper, is_workload};
use super::{BEFORE_STOP, COPIED_FROM, INCOMPLETE, VERIFIED, annotation, shown, status, text, workloads};

/// Other classes name a driver or a controller of their own cluster.
const PORTABLE: [&str; 3] = [CUSTOM_RESOURCE, CLUSTER_ROLE, "priorityclasses.scheduling.k8s.io"];

pub struct Facts {
    pub namespace: String,
    pub labels: LabelSelector,
    pub classes: BTreeMap<String, String>,
    pub stops: bool,
    pub source: Objects,
    pub target: Objects,
    /// The target's API versions and the names of its resources.
    pub served: BTreeSet<String>,
}

/// All objects are in the form that the target gets.
#[derive(Default)]
pub struct Plan {
    /// The namespace and the other cluster-wide objects that the target lacks.
    pub definitions: Objects,
    /// The claims that have data.
    pub claims: Objects,
    /// The rest, which is created once the data is verified.
    pub objects: Objects,
    pub notes: Vec<String>,
    refusals: BTreeSet<String>,
}

impl Plan {
    pub fn new(facts: &Facts) -> Result<Plan> {
        let mut plan = Plan::default();
        plan.add_namespace(facts)?;
        let mut chosen = selection::select(&facts.source, &facts.namespace, &facts.labels).chosen;
        chosen.extend(helm_releases(facts, &chosen));
        chosen.retain(|key, object| !belongs_to_cluster(key, object));
        chosen.retain(|key, object| {
            let reason = reason_to_leave_out(key, object);
            plan.notes.extend(reason.map(|reason| format!("{} is left out: {reason}", shown(key))));
            reason.is_none()
        });
        ensure!(!chosen.is_empty(), "the source has nothing like that in namespace {}", facts.namespace);
        plan.add_definitions(facts, &chosen);
        for (key, old) in &chosen {
            let mut new = portable(key, old);
            put(&mut new, "status", status::portable(&facts.source, key));
            plan.map_classes(facts, key, &mut new);
            if key.kind == CLAIM && !text(&old["spec"]["volumeName"]).is_empty() {
                plan.refuse(key, claim_obstacle(facts, key, old));
                new["metadata"]["annotations"][INCOMPLETE] = json!("empty");
                plan.claims.insert(key.clone(), new);
            } else {
                plan.add_object(facts, key, new);
            }
        }
        if plan.objects.values().any(|object| object.get("status").is_some()) {
            let note = "custom resources get their status just after their creation; if you can, stop their operators \
                        at the target until the copy has ended";
            plan.notes.push(note.into());
        }
        plan.check_earlier_copies(facts);
        if facts.stops {
            plan.check_stop(facts);
        }
        let refusals: Vec<&str> = plan.refusals.iter().map(String::as_str).collect();
        ensure!(refusals.is_empty(), "the copy is refused:\n  {}", refusals.join("\n  "));
        Ok(plan)
    }

    fn refuse(&mut self, key: &Key, why: Option<impl std::fmt::Display>) {
        self.refusals.extend(why.map(|why| format!("{}: {why}", shown(key))));
    }

    fn add_namespace(&mut self, facts: &Facts) -> Result<()> {
        let key = Key::new(NAMESPACE, "", &facts.namespace);
        ensure!(facts.source.contains_key(&key), "the source has no namespace {}", key.name);
        ensure!(!key.name.starts_with("kube-"), "namespace {} belongs to its cluster, and cannot be copied", key.name);
        let old = &facts.source[&key];
        if let Some(found) = facts.target.get(&key) {
            ensure!(
                found["metadata"]["uid"] != old["metadata"]["uid"],
                "both contexts lead to the same cluster, or one was restored from the other"
            );
            ensure!(found["metadata"]["deletionTimestamp"].is_null(), "the target's namespace is being deleted");
        } else {
            self.definitions.insert(key.clone(), portable(&key, old));
        }
        Ok(())
    }

    fn add_definitions(&mut self, facts: &Facts, chosen: &Objects) {
        for (key, definition) in definitions::needed(&facts.source, chosen) {
            let is_served = key.kind == CUSTOM_RESOURCE && facts.served.contains(&*key.name);
            if key.kind == STORAGE_CLASS || is_served || facts.target.contains_key(&key) {
                continue;
            }
            if definition["spec"]["conversion"]["strategy"] == "Webhook" {
                self.refuse(&key, Some("it needs a conversion webhook; install its operator at the target first"));
            }
            if PORTABLE.contains(&key.kind) {
                self.definitions.insert(key, definition);
            } else {
                self.notes.push(format!("{} is missing at the target; install its controller there", shown(&key)));
            }
        }
        for key in definitions::related(&facts.source, chosen, &facts.namespace).keys() {
            if !facts.target.contains_key(key) {
                self.notes
                    .push(format!("{} names the namespace, and is left out: it affects the whole cluster", shown(key)));
            }
        }
        for class in facts.classes.values() {
            let key = Key::new(STORAGE_CLASS, "", class);
            self.refuse(&key, (!facts.target.contains_key(&key)).then_some("the target does not have it"));
        }
    }

    fn add_object(&mut self, facts: &Facts, key: &Key, new: Value) {
        let is_served = facts.served.contains(key.kind) && facts.served.contains(text(&new["apiVersion"]));
        if !is_served && !self.definitions.contains_key(&Key::new(CUSTOM_RESOURCE, "", key.kind)) {
            self.refuse(key, Some(format!("the target does not serve this kind in {}", text(&new["apiVersion"]))));
        }
        if let Some(found) = facts.target.get(key).filter(|found| !is_copy_of(found, &facts.source[key])) {
            // The data would meet another program or another password.
            let is_other_secret = key.kind == SECRET && !selection::is_token(found) && found["data"] != new["data"];
            if is_workload(key.kind) || key.kind == CLAIM || is_other_secret {
                self.refuse(key, Some("the target has another object of this name"));
            } else if !is_default_account(key) {
                self.notes.push(format!("{} exists at the target and stays as it is", shown(key)));
            }
        }
        if Switch::of(key.kind).is_some_and(|switch| switch.is_off(&new)) && key.kind != REPLICA_SET {
            self.notes.push(format!("{} was stopped before the copy, and stays stopped at the target", shown(key)));
        }
        for volume in list(&workloads::pod_spec(&new)["volumes"]) {
            if volume["hostPath"].is_object() || volume["ephemeral"].is_object() {
                self.notes.push(format!("the data of volume {} of {} is left out", text(&volume["name"]), shown(key)));
            }
        }
        self.objects.insert(key.clone(), new);
    }

    /// An earlier copy's objects are not written again, so new data would meet an old password or old settings.
    fn check_earlier_copies(&mut self, facts: &Facts) {
        let is_finished = |key| facts.target.get(key).is_some_and(|claim| annotation(claim, VERIFIED).is_some());
        let brings_data = !self.claims.keys().all(is_finished);
        for (key, new) in &self.objects {
            let Some(found) = facts.target.get(key).filter(|found| is_copy_of(found, &facts.source[key])) else {
                continue;
            };
            let differs = [SECRET, CONFIG_MAP].contains(&key.kind)
                && !selection::is_token(found)
                && (found["data"] != new["data"] || found["binaryData"] != new["binaryData"]);
            if differs && brings_data {
                self.refusals
                    .insert(format!("{}: an earlier copy at the target has other data; delete it", shown(key)));
            } else if differs || brings_data {
                self.notes.push(format!("{} stays at the target as an earlier copy left it", shown(key)));
            }
        }
    }

    /// Templates and custom resources name classes, too.
    fn map_classes(&mut self, facts: &Facts, key: &Key, object: &mut Value) {
        let mut left: Vec<&mut Value> = object.get_mut("spec").into_iter().collect();
        while let Some(value) = left.pop() {
            for field in ["storageClassName", "storageClass"] {
                let Some(old) = value[field].as_str() else { continue };
                // The shorter name also stands for the tiers of buckets.
                if field == "storageClass" && !facts.source.contains_key(&Key::new(STORAGE_CLASS, "", old)) {
                    continue;
                }
                match target_class(facts, old) {
                    Some(new) => value[field] = json!(new),
                    None => self
                        .refuse(key, Some(format!("the target has no default class; pass --storage-class {old}=NEW"))),
                }
            }
            if value.is_array() {
                left.extend(value.as_array_mut().into_iter().flatten());
            } else if let Some(fields) = value.as_object_mut() {
                left.extend(fields.values_mut());
            }
        }
    }

    /// Whether a pod ends when the workloads are stopped. That of a CronJob ends by itself.
    pub fn ends(&self, all: &Objects, pod: &Value) -> bool {
        workloads::controllers(all, pod)
            .iter()
            .any(|key| Switch::of(key.kind).is_some() && self.objects.contains_key(*key))
    }

    pub fn has_claim_of(&self, workload: &Value) -> bool {
        self.claims.keys().any(|claim| uses_claim(workload, &claim.name))
    }

    fn check_stop(&mut self, facts: &Facts) {
        for (key, pod) in workloads::live_pods(&facts.source) {
            if self.ends(&facts.source, pod) || pod["metadata"]["deletionTimestamp"].is_string() {
                continue;
            }
            if self.has_claim_of(pod) {
                self.refuse(key, Some("it uses a claim, and no copied workload can stop it; stop it yourself"));
            } else if self.objects.contains_key(key) {
                self.notes.push(format!("{} has no controller, and will run in both clusters", shown(key)));
            }
        }
        for (key, set) in &facts.source {
            let deletes = set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete";
            if deletes && self.objects.contains_key(key) {
                self.refuse(key, Some("stopping it would delete its claims; set whenScaled to Retain"));
            }
        }
    }
}

pub fn is_copy_of(found: &Value, original: &Value) -> bool {
    annotation(found, COPIED_FROM) == Some(text(&original["metadata"]["uid"]))
}

pub fn is_default_account(key: &Key) -> bool {
    key.kind == SERVICE_ACCOUNT && &*key.name == "default"
}

/// Helm's records of the releases that these objects belong to. They have none of a chart's labels.
fn helm_releases(facts: &Facts, chosen: &Objects) -> Objects {
    let names: BTreeSet<&str> =
        chosen.values().filter_map(|one| annotation(one, "meta.helm.sh/release-name")).collect();
    let mut records = Objects::new();
    for (key, object) in facts.source.iter().filter(|(key, _)| [SECRET, CONFIG_MAP].contains(&key.kind)) {
        let labels = &object["metadata"]["labels"];
        if labels["owner"] == "helm" && names.contains(text(&labels["name"])) {
            records.insert(key.clone(), object.clone());
        }
    }
    records
}

/// The target makes its own.
fn belongs_to_cluster(key: &Key, object: &Value) -> bool {
    is_helper(object)
        || key.kind == STORAGE_CAPACITY
        || key.kind == CONFIG_MAP && &*key.name == "kube-root-ca.crt"
        || key.kind != CLAIM && list(&object["metadata"]["ownerReferences"]).iter().any(|owner| owner["kind"] == "Pod")
}

fn reason_to_leave_out(key: &Key, object: &Value) -> Option<&'static str> {
    if key.kind.ends_with(".stead.local") || key.kind.ends_with("snapshot.storage.k8s.io") {
        return Some("snapshots, backups and their schedules stay with their cluster");
    }
    selection::reason_to_leave_out(key.kind, object)
}

/// Why no helper pod can mount a claim.
pub fn unmountable(claim: &Value) -> Option<&'static str> {
    if claim["spec"]["volumeMode"] == "Block" {
        Some("block claims are not supported")
    } else if claim["metadata"]["deletionTimestamp"].is_string() {
        Some("it is being deleted")
    } else if claim["status"]["phase"] == "Lost" {
        Some("it has lost its volume")
    } else {
        None
    }
}

fn claim_obstacle(facts: &Facts, key: &Key, old: &Value) -> Option<String> {
    if let Some(why) = unmountable(old) {
        return Some(format!("{why}; leave it out with --selector"));
    }
    if old["spec"]["accessModes"] == json!(["ReadOnlyMany"]) {
        return Some("a ReadOnlyMany claim cannot be filled; leave it out with --selector".into());
    }
    if let Some(found) = facts.target.get(key) {
        if !is_copy_of(found, old) {
            return Some("the target has a claim of this name that is no copy of this one".into());
        }
        if let Some(why) = unmountable(found) {
            return Some(format!("at the target, {why}"));
        }
        if annotation(found, VERIFIED).is_some() {
            let why =
                "its copy is finished, and the source runs again; to start over, delete the copied claims and objects";
            return workloads::user(&facts.source, &key.name).map(|_| why.into());
        }
    }
    let user = user_at_target(&facts.target, &key.name)?;
    Some(format!("{} at the target could start on incomplete data; delete it", shown(user)))
}

fn user_at_target<'a>(target: &'a Objects, claim: &str) -> Option<&'a Key> {
    target.iter().find(|(_, object)| !is_helper(object) && uses_claim(object, claim)).map(|(key, _)| key)
}

fn target_class(facts: &Facts, old: &str) -> Option<String> {
    if let Some(new) = facts.classes.get(old) {
        return Some(new.clone());
    }
    if facts.target.contains_key(&Key::new(STORAGE_CLASS, "", old)) {
        return Some(old.into());
    }
    let defaults = facts.target.iter().filter(|(key, class)| {
        key.kind == STORAGE_CLASS && annotation(class, "storageclass.kubernetes.io/is-default-class") == Some("true")
    });
    // Of several, Kubernetes takes the newest.
    defaults.max_by_key(|(_, class)| text(&class["metadata"]["creationTimestamp"])).map(|(key, _)| key.name.to_string())
}

/// The object without what ties it to the source.
fn portable(key: &Key, old: &Value) -> Value {
    let mut new = selection::fresh(key.kind, old);
    // `fresh` leaves a null here, which strict validation refuses for a kind without a spec.
    if old.get("spec").is_none() {
        put(&mut new, "spec", None);
    }
    if let Some(switch) = Switch::of(key.kind) {
        switch.undo(&mut new);
    }
    let annotations = &mut new["metadata"]["annotations"];
    annotations[COPIED_FROM] = old["metadata"]["uid"].clone();
    if let Some(annotations) = annotations.as_object_mut() {
        annotations.retain(|name, _| {
            ![BEFORE_STOP, INCOMPLETE, VERIFIED].contains(&&**name)
                && !name.starts_with("volume.kubernetes.io/")
                && !name.starts_with("volume.beta.kubernetes.io/")
        });
    }
    if key.kind == CLAIM {
        let spec = &mut new["spec"];
        for field in ["volumeName", "selector", "dataSource", "dataSourceRef", "volumeAttributesClassName"] {
            put(spec, field, None);
        }
        spec["storageClassName"] = json!(text(&old["spec"]["storageClassName"]));
        // The data may fill a volume that is larger than the request.
        if let Some(capacity) = old["status"]["capacity"].get("storage") {
            spec["resources"]["requests"]["storage"] = capacity.clone();
        }
    } else if key.kind == POD {
        // Admission computes it from the target's class.
        put(&mut new["spec"], "priority", None);
    }
    new
}
