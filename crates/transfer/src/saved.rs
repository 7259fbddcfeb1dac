//! What a backup has saved, in one form for those of the cluster and those of applications.
//!
//! A local SetBackup, and one of an earlier release, has only parts of its objects. What is made of those parts has no
//! uid, and never takes the place of a whole object.

use stead_api::time::rfc3339;
use stead_api::{Key, KindName, intern};
use stead_control::configuration;
use stead_control::facts::list;
use stead_control::names::{
    CLAIM, DIRECTORY_PROVISIONER, NAMESPACE, POD, SERVICE, SERVICE_ACCOUNT, STATEFUL_SET, VOLUME,
};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::statefulset::EMPTIED;
use stead_kinds::stead::Phase;
use stead_kinds::stead::set_backup::{BackupStatus, CopiedClaim, SetBackup};
use stead_planner::claims::{claims_in, key_of};
use stead_planner::coordination;
use stead_planner::history::RESTORED;
use stead_planner::point::{Extent, Point};
use stead_planner::selection::{Objects, uses_claim};

use crate::Result;
use crate::jobs::set_backup::member;
use crate::manifest::{Manifest, Volume};
use crate::protocol::SetRecord;

#[derive(Clone)]
pub struct Saved {
    pub objects: Objects,
    pub manifest: Manifest,
}

pub fn volume_key(claim: &Value) -> Key {
    Key::new(VOLUME, "", claim["spec"]["volumeName"].as_str().unwrap_or_default())
}

pub fn node_of(volume: &Value) -> Option<&str> {
    let term = &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0];
    let shared_from = &volume["metadata"]["annotations"][stead_kinds::persistentvolume::SHARED_FROM];
    shared_from.as_str().or(term["matchExpressions"][0]["values"][0].as_str())
}

pub fn is_whole(object: &Value) -> bool {
    object["metadata"]["uid"].is_string()
}

/// Lets an object of a later moment take the place of the one with its name.
pub fn overlay(objects: &mut Objects, key: &Key, newer: &Value) {
    let Some(known) = objects.get_mut(key).filter(|known| is_whole(known) && !is_whole(newer)) else {
        objects.insert(key.clone(), newer.clone());
        return;
    };
    if coordination::has_state(key.kind, newer) {
        return coordination::put_state(known, newer);
    }
    let fields: &[&str] = if key.kind == STATEFUL_SET { &["spec"] } else { &["data", "binaryData"] };
    for field in fields {
        put(known, field, newer.get(*field).cloned());
    }
}

impl Saved {
    /// The entry of the manifest for the claim `NAMESPACE/NAME`.
    pub fn volume_of(&self, claim: &str) -> Option<&Volume> {
        // A claim that is not bound may name the volume of another.
        let claim = self.objects.get(&key_of(claim)).filter(|claim| claim["status"]["phase"] == "Bound")?;
        self.manifest.find(&volume_key(claim).name)
    }

    /// Whether the claim had started empty in the place of a deleted one, and no restore had filled it.
    pub fn has_started_empty(&self, claim: &str) -> bool {
        let Some(claim) = self.objects.get(&key_of(claim)) else { return false };
        let annotations = &claim["metadata"]["annotations"];
        annotations[EMPTIED].is_string() && annotations[RESTORED].is_null()
    }

    pub fn has_unready_pod(&self, claim: &str) -> bool {
        let key = key_of(claim);
        let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
        let mut pods = self.objects.iter().filter(|(other, _)| other.kind == POD && other.namespace == key.namespace);
        pods.any(|(_, pod)| uses_claim(pod, &key.name) && !list(&pod["status"]["conditions"]).iter().any(is_ready))
    }

    /// Tells the point of a backup of the cluster what that has.
    pub fn describe(&self, point: &mut Point) {
        point.claims = claims_in(&self.objects);
        // No pod had used the others yet.
        point.claims.retain(|name, _| !self.manifest.has_volumes || self.volume_of(name).is_some());
        for (name, claim) in &point.claims {
            if let Some(volume) = self.volume_of(name).filter(|volume| volume.member.is_some()) {
                point
                    .held
                    .insert(name.clone(), if volume.excluded.is_empty() { Extent::Whole } else { Extent::Partial });
            } else if !claim.is_spare {
                point.lacking.insert(name.clone());
            }
        }
    }

    /// Reads the record of a SetBackup, and tells its point what that has.
    pub fn of_set(record: &SetRecord, point: &mut Point) -> Result<Saved> {
        let mut backup = SetBackup::of_value(&record.backup)?;
        let namespace = &point.scope.namespace;
        let mut saved = Saved { objects: Objects::new(), manifest: Manifest::new(true, Vec::new()) };
        saved.manifest.loaded_images.clone_from(&record.loaded_images);
        saved.manifest.addresses = backup.status.addresses_in(namespace);
        for (kind, object) in &record.objects {
            let [namespace, name] =
                ["namespace", "name"].map(|field| object["metadata"][field].as_str().unwrap_or_default());
            saved.objects.insert(Key::new(intern(kind), namespace, name), object.clone());
        }
        saved.add_parts(namespace, &backup, &record.configuration);
        for volume in &backup.status.volumes {
            saved.add_claim(namespace, &backup.status, volume);
        }
        // The record is written before the backup is Ready.
        backup.status.phase = Phase::Ready;
        let Point { held, lacking, is_fragment, .. } = Point::of_set_backup(namespace, "", &backup).unwrap_or_default();
        let mut claims = claims_in(&saved.objects);
        if point.scope.is_claim() {
            // The backup has the claims of one pod, but not the pod that would show this.
            let group = format!("{namespace}/{}", point.scope.name);
            for claim in claims.values_mut() {
                claim.application = point.scope.clone();
                claim.group = group.clone();
            }
        }
        *point = Point { held, lacking, is_fragment, claims, ..point.clone() };
        Ok(saved)
    }

    fn add_parts(&mut self, namespace: &str, SetBackup { spec, status }: &SetBackup, configuration: &Value) {
        let mut add = |kind: KindName, name: &str, mut object: Value| {
            let key = Key::new(kind, if kind == NAMESPACE { "" } else { namespace }, name);
            object["metadata"]["name"] = json!(name);
            object["metadata"]["namespace"] = json!(&*key.namespace);
            status.add_metadata(&mut object);
            overlay(&mut self.objects, &key, &object);
        };
        add(NAMESPACE, namespace, json!({"apiVersion": "v1", "kind": "Namespace"}));
        if status.set_spec().is_object() {
            let metadata = &status.stateful_set["metadata"];
            let set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": status.set_spec()});
            add(STATEFUL_SET, &spec.stateful_set, set);
        }
        if let Some(name) = status.set_spec()["serviceName"].as_str().filter(|_| status.service.is_object()) {
            add(SERVICE, name, json!({"apiVersion": "v1", "kind": "Service", "spec": status.service}));
        }
        if let Some(separation) = status.separation(namespace) {
            let key = separation.key();
            add(key.kind, &key.name, separation.object());
        }
        for account in status.companions.iter().filter(|one| one["kind"] == "ServiceAccount") {
            add(SERVICE_ACCOUNT, account["metadata"]["name"].as_str().unwrap_or_default(), account.clone());
        }
        for object in &status.coordination {
            let key = coordination::key_of(namespace, object);
            add(key.kind, &key.name, object.clone());
        }
        for (entry, data) in status.configuration.iter().zip(list(configuration)).filter(|(_, data)| data.is_object()) {
            let mut object = configuration::data_of(data);
            put(&mut object, "type", entry.r#type.clone().map(Value::from));
            add(configuration::kind_of(entry), &entry.name, object);
        }
    }

    pub fn add_claim(&mut self, namespace: &str, status: &BackupStatus, copied: &CopiedClaim) {
        let key = Key::new(CLAIM, namespace, &copied.claim);
        // The objects were read a moment after the data, so the claim may be gone or another.
        let is_known = self.objects.get(&key).is_some_and(|claim| {
            stead_api::creation::of(claim).map(rfc3339) == copied.created.map(rfc3339)
                && self.objects.contains_key(&volume_key(claim))
        });
        if !is_known {
            let claim = claim_from_parts(&key, status, copied);
            self.objects.insert(volume_key(&claim), volume_for(&claim));
            self.objects.insert(key.clone(), claim);
        }
        let volume = volume_key(&self.objects[&key]);
        // A restore keeps the volumes of a node that is gone together, and so it spreads these by their replica.
        let no_node = format!("replica {}", copied.ordinal.unwrap_or(0));
        self.manifest.volumes.push(Volume {
            name: volume.name.to_string(),
            of: format!("claim {namespace}/{}", copied.claim),
            member: Some(member(&copied.claim)),
            node: Some(node_of(&self.objects[&volume]).map_or(no_node, str::to_owned)),
            warning: status.left_out.iter().find(|gap| gap.claim == copied.claim).map(|gap| gap.reason.clone()),
            ..Volume::default()
        });
    }
}

fn claim_from_parts(key: &Key, status: &BackupStatus, copied: &CopiedClaim) -> Value {
    let mut templates = list(&status.set_spec()["volumeClaimTemplates"]).iter();
    let template = templates.find(|one| one["metadata"]["name"].as_str() == copied.template.as_deref());
    let like = template.cloned().unwrap_or(json!({"spec": copied.spec}));
    let size = json!({"storage": copied.size});
    // Without "-on-" in it, the name of the volume names no disk.
    let volume = format!("pvc-{}", stead_planner::claims::name_of(key).replace('-', "_").replace('/', "."));
    let mut claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"namespace": &*key.namespace, "name": &*key.name, "creationTimestamp": copied.created},
        "spec": {"volumeName": volume, "resources": {"requests": size}}, "status": {"phase": "Bound", "capacity": size}});
    for field in ["accessModes", "storageClassName", "volumeMode"] {
        put(&mut claim["spec"], field, like["spec"].get(field).cloned());
    }
    put(&mut claim["metadata"], "annotations", like["metadata"].get("annotations").cloned());
    // A tenant may be able to write the status, and must not set other annotations through it.
    for (name, value) in copied.annotations.iter().flatten() {
        if stead_planner::replacements::ANNOTATIONS.contains(&name.as_str()) {
            claim["metadata"]["annotations"][name.as_str()] = json!(value);
        }
    }
    for labels in [&like["metadata"]["labels"], &status.set_spec()["selector"]["matchLabels"]] {
        for (name, value) in labels.as_object().into_iter().flatten() {
            claim["metadata"]["labels"][name.as_str()] = value.clone();
        }
    }
    claim
}

fn volume_for(claim: &Value) -> Value {
    let meta = &claim["metadata"];
    let mut spec = json!({"capacity": claim["status"]["capacity"], "claimRef": {"namespace": meta["namespace"], "name": meta["name"]}});
    for field in ["accessModes", "storageClassName", "volumeMode"] {
        put(&mut spec, field, claim["spec"].get(field).cloned());
    }
    json!({"metadata": {"annotations": {"pv.kubernetes.io/provisioned-by": DIRECTORY_PROVISIONER}}, "spec": spec})
}
