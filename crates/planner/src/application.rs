//! The objects that an application needs to run and to be managed.
//!
//! Guarantee: a workload with claims of another application is never among them, because it would start without its
//! data.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use stead_api::{Key, KindName, LabelSelector, TextMap};
use stead_json::{Value, json};
use stead_kinds::names::{
    AUTOSCALER, CLAIM, CONFIG_MAP, DISRUPTION_BUDGET, EVENT, GROUP_SNAPSHOT, INGRESS, LEASE, NAMESPACE, NETWORK_POLICY,
    POD, REPOSITORY, SECRET, SERVICE, SERVICE_ACCOUNT, SET_BACKUP, SET_RESTORE, SNAPSHOT, VOLUME,
};
use stead_kinds::networkpolicy::separation::Separation;
use stead_kinds::stead::set_backup::BackupSpec;
use stead_store::Snapshot;

use crate::claims::{Domain, claims_in, key_of, part_of, pod_spec};
use crate::selection::{Objects, controller, is_built_in, is_schedule};
use crate::target::Target;
use crate::{coordination, definitions, list};

const ROLE: KindName = "roles.rbac.authorization.k8s.io";
const ROLE_BINDING: KindName = "rolebindings.rbac.authorization.k8s.io";
const HELM_RELEASE: &str = "meta.helm.sh/release-name";
/// These tell of something that has happened, or stand for data that no backup of an application has.
const PASSING: [KindName; 5] = [EVENT, LEASE, SET_RESTORE, SNAPSHOT, GROUP_SNAPSHOT];

/// What a SetBackup in this namespace backs up.
pub fn of_backup(spec: &BackupSpec, namespace: &str) -> Option<Target> {
    Target::parse(spec.subject(), namespace).filter(|target| target.namespace == namespace)
}

/// The objects of a target. `find` supplies its namespace, its volumes, and the classes and definitions that it names.
pub fn objects_of(all: &Objects, target: &Target, find: &dyn Fn(&Key) -> Option<Value>) -> Objects {
    let claims = claims_in(all);
    let own_claims = part_of(&claims, target);
    let mut strangers: BTreeSet<&Target> = claims.values().map(|claim| &claim.application).collect();
    let mut links = Links::default();
    let mut workloads = BTreeSet::new();
    for (name, claim) in &own_claims {
        links.keys.insert(key_of(name));
        if target.kind != crate::target::CLAIM {
            strangers.remove(&claim.application);
            workloads.insert(&claim.application);
        }
    }
    let mut left = Vec::new();
    for (key, object) in all.iter().filter(|(key, _)| *key.namespace == *target.namespace) {
        let name = Target::of(object);
        let is_foreign = if key.kind == CLAIM { !links.keys.contains(key) } else { strangers.contains(&name) };
        if target.contains(&name) || workloads.contains(&name) {
            links.keys.insert(key.clone());
        } else if is_foreign {
            continue;
        }
        if !is_passing(key, object) {
            left.push((key, object));
        }
    }
    let mut chosen = Objects::new();
    loop {
        let found: Vec<_> = left.extract_if(.., |(key, object)| links.lead_to(key, object)).collect();
        if found.is_empty() {
            break;
        }
        for (key, object) in found {
            links.follow(key, object, target);
            chosen.insert(key.clone(), object.clone());
        }
    }
    if !chosen.is_empty() {
        links.keys.insert(Key::new(NAMESPACE, "", &target.namespace));
    }
    links.keys.extend(definitions::named_by(&chosen));
    for key in links.keys.into_iter().filter(|key| key.namespace.is_empty()) {
        chosen.extend(find(&key).map(|object| (key, object)));
    }
    chosen
}

/// The Secrets, ConfigMaps and claims that the pods of a workload name.
pub fn references(workload: &Value) -> Vec<(KindName, String)> {
    let mut all =
        stead_kinds::pod::references(&Pod::deserialize(&json!({"spec": pod_spec(workload)})).unwrap_or_default());
    all.retain(|(kind, name)| [SECRET, CONFIG_MAP, CLAIM].contains(kind) && name != "kube-root-ca.crt");
    all
}

fn is_passing(key: &Key, object: &Value) -> bool {
    PASSING.contains(&key.kind)
        || key.kind == SET_BACKUP && !is_schedule(object)
        || controller(object).is_some_and(|owner| owner["apiVersion"] == stead_kinds::stead::API_VERSION)
}

/// The images of these pods that no registry has: those without a registry's digest, and those that `is_loaded` knows.
pub fn loaded_images(pods: impl IntoIterator<Item = Value>, is_loaded: &dyn Fn(&str) -> bool) -> BTreeSet<String> {
    let mut images = BTreeSet::new();
    for pod in pods {
        for container in
            ["containerStatuses", "initContainerStatuses"].iter().flat_map(|field| list(&pod["status"][*field]))
        {
            let [name, id] = ["image", "imageID"].map(|field| container[field].as_str().unwrap_or_default());
            if !name.starts_with("stead.local/demo") && (id.starts_with("sha256:") || is_loaded(name)) {
                images.insert(name.to_owned());
            }
        }
    }
    images
}

/// The objects of these kinds in a namespace.
pub fn in_namespace(snapshot: &Snapshot, namespace: &str, kinds: impl IntoIterator<Item = KindName>) -> Objects {
    let all = kinds.into_iter().filter(|kind| !PASSING.contains(kind)).flat_map(|kind| snapshot.list(kind, namespace));
    all.map(|object| (object.key.clone(), object.value())).collect()
}

/// What the objects that are chosen so far refer to, and what others may refer to them by.
#[derive(Default)]
struct Links<'a> {
    keys: BTreeSet<Key>,
    names: BTreeSet<Target>,
    uids: BTreeSet<&'a str>,
    owner_uids: BTreeSet<&'a str>,
    releases: BTreeSet<&'a str>,
    pod_labels: Vec<TextMap>,
    selectors: Vec<LabelSelector>,
    /// Those of operators' headless Services.
    domains: Vec<LabelSelector>,
}

pub(crate) fn labels_of(object: &Value) -> TextMap {
    let labels = object["metadata"]["labels"].as_object().into_iter().flatten();
    labels.filter_map(|(label, value)| Some((label.clone(), value.as_str()?))).collect()
}

fn owner_uids(object: &Value) -> impl Iterator<Item = &str> {
    list(&object["metadata"]["ownerReferences"]).iter().filter_map(|owner| owner["uid"].as_str())
}

fn release_of(object: &Value) -> Option<&str> {
    let meta = &object["metadata"];
    if meta["labels"]["owner"] == "helm" {
        return meta["labels"]["name"].as_str();
    }
    meta["annotations"][HELM_RELEASE].as_str()
}

impl<'a> Links<'a> {
    fn follow(&mut self, key: &Key, object: &'a Value, target: &Target) {
        let spec = &object["spec"];
        if key.kind == CLAIM {
            self.keys.extend(spec["volumeName"].as_str().map(|name| Key::new(VOLUME, "", name)));
        }
        if target.kind == crate::target::CLAIM {
            return;
        }
        self.keys.insert(key.clone());
        self.names.insert(Target::of(object));
        self.uids.extend(object["metadata"]["uid"].as_str());
        self.owner_uids.extend(owner_uids(object));
        self.releases.extend(release_of(object));
        self.domains.extend(Domain::of(key, object).map(|domain| domain.members));
        let mut name = |kind: KindName, name: &str| {
            self.keys.insert(Key::new(kind, if kind == REPOSITORY { "" } else { &key.namespace }, name));
        };
        let pod = pod_spec(object);
        if pod["containers"].is_array() {
            for (kind, used) in references(object) {
                name(kind, &used);
            }
            name(SERVICE_ACCOUNT, pod["serviceAccountName"].as_str().unwrap_or("default"));
            name(SERVICE, spec["serviceName"].as_str().unwrap_or_default());
            let holder = if key.kind == POD { object } else { &spec["template"] };
            self.pod_labels.push(labels_of(holder));
            self.selectors.extend(spec.get("selector").and_then(|one| LabelSelector::from_value(Some(one)).ok()));
        }
        match key.kind {
            ROLE_BINDING if object["roleRef"]["kind"] == "Role" => {
                name(ROLE, object["roleRef"]["name"].as_str().unwrap_or_default());
            }
            SET_BACKUP => {
                name(
                    REPOSITORY,
                    &BackupSpec::of_value(object).ok().and_then(|spec| spec.repository).unwrap_or_default(),
                );
            }
            // No schema says which fields of a custom resource name a Secret, but these two usually do.
            _ if [SERVICE_ACCOUNT, INGRESS].contains(&key.kind) || !is_built_in(object) => {
                for secret in ["name", "secretName"].iter().flat_map(|field| definitions::texts(object, field)) {
                    name(SECRET, secret);
                }
            }
            _ => {}
        }
    }

    fn lead_to(&self, key: &Key, object: &Value) -> bool {
        if self.keys.contains(key)
            || object["metadata"]["uid"].as_str().is_some_and(|uid| self.owner_uids.contains(uid))
            || owner_uids(object).any(|uid| self.uids.contains(uid))
            || controller(object).is_none() && release_of(object).is_some_and(|name| self.releases.contains(name))
        {
            return true;
        }
        let spec = &object["spec"];
        let is_chosen = |reference: &Value| {
            let [kind, name] = ["kind", "name"].map(|field| reference[field].as_str().unwrap_or_default());
            self.names.contains(&Target::new(kind, reference["namespace"].as_str().unwrap_or(&key.namespace), name))
        };
        match key.kind {
            // The application itself fills the Endpoints of a Service without a selector.
            SERVICE if spec["selector"].is_null() => self.selectors.iter().any(|one| one.matches(&labels_of(object))),
            SERVICE => self.selects(&json!({"matchLabels": spec["selector"]})),
            DISRUPTION_BUDGET => spec["selector"].is_object() && self.selects(&spec["selector"]),
            NETWORK_POLICY => {
                let keeps_all_apart = Separation::of_value("", object).is_some_and(|one| one.copy.set.is_none());
                keeps_all_apart || self.selects(&spec["podSelector"])
            }
            _ if coordination::has_state(key.kind, object) => {
                self.selectors.iter().any(|one| one.matches(&labels_of(object)))
            }
            ROLE_BINDING => list(&object["subjects"]).iter().any(is_chosen),
            AUTOSCALER => is_chosen(&spec["scaleTargetRef"]),
            INGRESS => {
                definitions::texts(spec, "name").iter().any(|name| is_chosen(&json!({"kind": "Service", "name": name})))
            }
            SET_BACKUP => {
                let subject = BackupSpec::of_value(object).ok().and_then(|spec| of_backup(&spec, &key.namespace));
                subject.is_some_and(|subject| self.names.contains(&subject))
            }
            _ => !is_built_in(object) && self.domains.iter().any(|members| members.matches(&labels_of(object))),
        }
    }

    fn selects(&self, selector: &Value) -> bool {
        let Ok(selector) = LabelSelector::from_value(Some(selector)) else { return false };
        self.pod_labels.iter().any(|labels| selector.matches(labels))
    }
}
