//! Gives the pods of restored sets the addresses that they had at the time of their data.
//!
//! Guarantees: no pod that keeps running loses its address. Reserving again changes nothing.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use stead_api::{Cidr, Key, Object};
use stead_backup_format::manifest::Manifest;
use stead_client::{Client, profile};
use stead_control::facts::ordinal::parent_and_ordinal;
use stead_control::names::{IP_ADDRESS, POD, STATEFUL_SET};
use stead_json::json;
use stead_kinds::statefulset::addresses::{Addresses, RESTORED_FOR, Return, held_by, in_use_by, of_replica, restored};
use stead_planner::claims::pod_spec;
use stead_planner::selection::{Objects, uses_claim};
use stead_store::Snapshot;

use super::MANAGER;
use crate::commands::catalog::local;
use crate::complain;

const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_EVERY: Duration = Duration::from_millis(20);

/// The addresses in a backup of the pods that belong to a StatefulSet, or that use a claim.
pub fn saved_for(objects: &Objects, manifest: &Manifest, subject: &Key) -> Addresses {
    let is_near = |pod: &Key| pod.kind == POD && pod.namespace == subject.namespace;
    let first = Key::new(POD, &subject.namespace, "");
    let pods = objects.range(&first..).take_while(|(pod, _)| is_near(pod));
    let shown = pods.filter_map(|(pod, value)| Some((pod, of_replica(value)?)));
    let recorded = manifest.addresses.range(&first..).take_while(|(pod, _)| is_near(pod)).map(|(pod, ip)| (pod, *ip));
    shown
        .chain(recorded)
        .filter(|(pod, _)| belongs_to(objects, pod, subject))
        .map(|(pod, ip)| (pod.clone(), ip))
        .collect()
}

fn belongs_to(objects: &Objects, pod: &Key, subject: &Key) -> bool {
    let Some((set, _)) = parent_and_ordinal(&pod.name) else { return false };
    if subject.kind == STATEFUL_SET {
        return *set == *subject.name;
    }
    let claim = &*subject.name;
    let has_its_name = claim.strip_suffix(&*pod.name).is_some_and(|template| template.ends_with('-'));
    match objects.get(&Key::new(STATEFUL_SET, &pod.namespace, set)) {
        Some(set) if has_its_name => uses_claim(set, claim),
        Some(set) => uses_claim(&json!({"spec": pod_spec(set)}), claim),
        None => has_its_name,
    }
}

pub fn of_replicas(pods: &Objects) -> Addresses {
    pods.iter().filter_map(|(key, pod)| Some((key.clone(), of_replica(pod)?))).collect()
}

/// Changes nothing. Pods that have an address are left out, unless they are among those that the restore stops.
pub fn plan(client: Client, mut wanted: Addresses, stopping: &Objects) -> Result<Return> {
    if wanted.is_empty() {
        return Ok(Return::default());
    }
    let live = snapshot_of(&local::read(client, "", &[POD, IP_ADDRESS])?);
    wanted.retain(|key, _| stopping.contains_key(key) || live.get(key).and_then(|pod| in_use_by(pod)).is_none());
    Ok(Return::plan(&live, pod_range(client.data_dir)?, &wanted))
}

/// Reserves what [`plan`] grants, and prints the rest.
pub fn reserve(client: Client, wanted: Addresses, stopping: &Objects) -> Result<()> {
    let Return { granted, refusals } = plan(client, wanted.clone(), stopping)?;
    for refusal in refusals {
        complain!("stead: {refusal}");
    }
    for (pod, ip) in &granted {
        take(client, pod, *ip, &wanted).with_context(|| format!("reserve {ip} for pod {}", pod.name))?;
    }
    let live = snapshot_of(&local::read(client, "", &[IP_ADDRESS])?);
    for (pod, ip) in &granted {
        for other in held_by(&live, pod).iter().filter(|address| address.key.name.parse() != Ok(*ip)) {
            client.delete_object(&other.key)?;
        }
    }
    Ok(())
}

fn take(client: Client, pod: &Key, ip: Ipv4Addr, restarting: &Addresses) -> Result<()> {
    let key = Key::new(IP_ADDRESS, "", &ip.to_string());
    let wanted = restored(pod, ip);
    let begun = Instant::now();
    while !client.create_object(IP_ADDRESS, &wanted, MANAGER)? {
        ensure!(begun.elapsed() < HANDOVER_TIMEOUT, "the server does not hand it over");
        let Some(found) = client.object(&key)? else { continue };
        let [namespace, name] =
            ["namespace", "name"].map(|field| found["spec"]["parentRef"][field].as_str().unwrap_or_default());
        let holder = Key::new(POD, namespace, name);
        ensure!(restarting.contains_key(&holder), "another pod has taken it meanwhile; run this again");
        let patch = json!({"metadata": {"annotations": {RESTORED_FOR: &*pod.name}}});
        let is_marked =
            client.change_object(&key, &wanted, |now| (now["spec"] == found["spec"]).then(|| patch.clone()))?;
        if is_marked && holder == *pod {
            break;
        }
        std::thread::sleep(POLL_EVERY);
    }
    Ok(())
}

/// The IPAddresses to add to a restored store that has these pods and IPAddresses. `record` has its settings.
pub fn for_store(objects: &Objects, record: &Path) -> Result<Objects> {
    let store = snapshot_of(objects);
    let mut wanted = of_replicas(objects);
    wanted.retain(|pod, _| held_by(&store, pod).is_empty());
    let mut added = Objects::new();
    if wanted.is_empty() {
        return Ok(added);
    }
    let Return { granted, refusals } = Return::plan(&store, pod_range(record)?, &wanted);
    for refusal in refusals {
        complain!("stead: {refusal}");
    }
    for (pod, ip) in granted {
        let mut address = restored(&pod, ip);
        address["metadata"]["uid"] = json!(stead_host::workspace::new_uuid()?);
        for field in ["resourceVersion", "creationTimestamp"] {
            address["metadata"][field] = objects[&pod]["metadata"][field].clone();
        }
        added.insert(Key::new(IP_ADDRESS, "", &ip.to_string()), address);
    }
    Ok(added)
}

fn pod_range(data_dir: &Path) -> Result<Cidr> {
    let settings = profile::description(data_dir);
    settings["podCidr"].as_str().and_then(|text| text.parse().ok()).context("the cluster's settings have no pod range")
}

fn snapshot_of(objects: &Objects) -> Snapshot {
    let registry = stead_kinds::Registry::with([]);
    let read =
        objects.iter().filter_map(|(key, value)| Object::of_value(key.clone(), value, &registry.fields(key.kind)).ok());
    let read = Vec::from_iter(read);
    Snapshot::restored(read.iter().map(Object::revision).max().unwrap_or(0), read.into_iter())
}
