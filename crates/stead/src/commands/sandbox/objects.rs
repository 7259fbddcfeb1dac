//! Makes the objects of a backup fit for a sandbox.

use anyhow::{Result, anyhow};
use stead_api::{Key, intern};
use stead_backup_format::archive::Contents;
use stead_client::Client;
use stead_control::facts::list;
use stead_control::names::{
    CLAIM, CONFIG_MAP, CRON_JOB, DIRECTORY_PROVISIONER, EVENT, GROUP_SNAPSHOT, POD, SECRET, SET_BACKUP, SNAPSHOT,
};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::machine::FENCE;
use stead_kinds::persistentvolume::SHARED_FROM;
use stead_kinds::pod::confinement::confine;
use stead_kinds::workload::dependency::DEPENDS_ON;
use stead_planner::application::{objects_of, references};
use stead_planner::claims::pod_spec;
use stead_planner::coordination;
use stead_planner::history::RESTORED;
use stead_planner::selection::{Objects, controller, is_built_in};
use stead_planner::target::Target;
use stead_transfer::saved::{is_whole, overlay, volume_key};

/// The objects of an application as they are now.
pub fn of_running(client: Client, target: &Target) -> Result<Objects> {
    let groups = client.get("/apis")?;
    let versions = list(&groups["groups"]).iter().filter_map(|one| one["preferredVersion"]["groupVersion"].as_str());
    let mut all = Objects::new();
    for version in versions.chain(["v1"]) {
        let group = version.split_once('/').map(|(group, _)| format!(".{group}")).unwrap_or_default();
        let path = if group.is_empty() { "/api/v1".into() } else { format!("/apis/{version}") };
        // The server of an extension may be down, and no backup has its objects.
        for resource in list(&client.get(&path).unwrap_or_default()["resources"]) {
            let plural = resource["name"].as_str().unwrap_or_default();
            if resource["namespaced"] != true || plural == EVENT || !list(&resource["verbs"]).contains(&json!("watch"))
            {
                continue;
            }
            for mut object in client.list::<Value>(&format!("{path}/namespaces/{}/{plural}", target.namespace))? {
                object["apiVersion"] = json!(version);
                object["kind"] = resource["kind"].clone();
                let name = object["metadata"]["name"].as_str().unwrap_or_default();
                all.insert(Key::new(intern(&format!("{plural}{group}")), &target.namespace, name), object);
            }
        }
    }
    Ok(objects_of(&all, target, &|key| client.object(key).ok()?))
}

/// A backup on the cluster's disks has only the set and its configuration. A restore finds the rest in place, so a
/// sandbox gets that as it is today. A drill has to show what the backup lacks of the configuration.
pub fn add_running(saved: &mut Objects, mut running: Objects, is_drill: bool) {
    // Today's leader does not fit the data.
    running.retain(|key, object| !coordination::has_state(key.kind, object) || saved.contains_key(key));
    if is_drill {
        let named = Vec::from_iter(saved.values().flat_map(references));
        running.retain(|key, _| {
            ![SECRET, CONFIG_MAP].contains(&key.kind) || !named.contains(&(key.kind, key.name.to_string()))
        });
    }
    for (key, object) in saved.iter_mut().filter(|(key, _)| key.kind == CLAIM) {
        if let Some(now) = running.remove(key).filter(|_| !is_whole(object)) {
            let history = object["metadata"]["annotations"].get(RESTORED).cloned();
            object["metadata"] = now["metadata"].clone();
            put(&mut object["metadata"]["annotations"], RESTORED, history);
        }
    }
    for (key, object) in saved.iter() {
        overlay(&mut running, key, object);
    }
    *saved = running;
}

/// The pods and the built-in workloads.
pub fn with_pods(objects: &Objects) -> impl Iterator<Item = (&Key, &Value)> {
    objects.iter().filter(|(_, object)| is_built_in(object) && pod_spec(object)["containers"].is_array())
}

/// Returns what differs from the original.
///
/// # Errors
/// If the target itself cannot run in a sandbox.
pub fn adapt(contents: &mut Contents, target: &Target) -> Result<Vec<String>> {
    let objects = &mut contents.objects;
    objects.retain(|key, _| key.namespace.is_empty() || *key.namespace == *target.namespace);
    objects.retain(|key, _| ![SET_BACKUP, SNAPSHOT, GROUP_SNAPSHOT, EVENT].contains(&key.kind));
    let mut remarks = Vec::new();
    let mut refused = Vec::new();
    for (key, object) in with_pods(objects).filter(|(_, one)| controller(one).is_none_or(|owner| !is_built_in(owner))) {
        let name = Target::of(object);
        match confine(&mut pod_spec(object).clone()) {
            Ok(emptied) => remarks.extend(emptied.iter().map(|volume| format!("volume {volume} of {name} is empty"))),
            Err(why) if name == *target => return Err(anyhow!("{name}: {why}")),
            Err(why) => {
                remarks.push(format!("{name} does not start: {why}"));
                refused.extend((key.kind == POD).then(|| key.clone()));
            }
        }
    }
    objects.retain(|key, _| !refused.contains(key));
    for (key, object) in objects.iter_mut() {
        // It could change the data before anybody has looked at it.
        if key.kind == CRON_JOB {
            object["spec"]["suspend"] = json!(true);
            remarks.push(format!("cronjob/{} is suspended", key.name));
        }
        // These would wait for workloads and machines that are not there.
        for (path, name) in [("/metadata/annotations", DEPENDS_ON), ("/spec/template/metadata/annotations", FENCE)] {
            if let Some(annotations) = object.pointer_mut(path) {
                put(annotations, name, None);
            }
        }
    }
    remarks.extend(make_volumes_plain(contents));
    Ok(remarks)
}

/// Each claim gets a directory of the sandbox, whatever its volume was.
fn make_volumes_plain(Contents { objects, manifest, .. }: &mut Contents) -> Vec<String> {
    let mut remarks = Vec::new();
    let mut volumes = Objects::new();
    for (key, claim) in objects.clone().into_iter().filter(|(key, _)| key.kind == CLAIM) {
        let name = volume_key(&claim);
        let has_data = manifest.find(&name.name).is_some_and(|entry| entry.member.is_some());
        let Some(mut volume) = objects.get(&name).filter(|_| has_data).cloned() else {
            remarks.extend(
                controller(&claim)
                    .is_none_or(|owner| owner["kind"] != "Pod")
                    .then(|| format!("claim {} is empty", key.name)),
            );
            objects.insert(key, without_data(claim));
            continue;
        };
        let mut annotations = json!({"pv.kubernetes.io/provisioned-by": DIRECTORY_PROVISIONER});
        put(&mut annotations, SHARED_FROM, volume["metadata"]["annotations"].get(SHARED_FROM).cloned());
        volume["metadata"]["annotations"] = annotations;
        put(&mut volume["spec"], "mountOptions", None);
        volumes.insert(name, volume);
    }
    objects.extend(volumes);
    remarks
}

pub fn without_data(mut claim: Value) -> Value {
    for field in ["volumeName", "dataSource", "dataSourceRef", "selector", "storageClassName"] {
        put(&mut claim["spec"], field, None);
    }
    put(&mut claim["metadata"], "annotations", None);
    put(&mut claim, "status", None);
    claim
}
