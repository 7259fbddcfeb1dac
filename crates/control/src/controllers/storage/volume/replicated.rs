//! Volumes with a replica on a second machine: places the replicas, and tells [`Replicas::steer`] of nodes and pods.
//!
//! The volume's node affinity names the primary, so pods, snapshots and backups go there.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::storage::v1::StorageClass;
use stead_api::{Key, Object};
use stead_json::json;
use stead_kinds::persistentvolume::replicas::{
    DETAILS, DRBD, RECORD, REPLICATED, Replicas, STATE, Surroundings, VOLUMES_MAX, damage, has_drbd, is_replicated,
    without_secret,
};
use stead_store::Event;

use super::users::{self, ready_node};
use super::{directory, parameters};
use crate::controllers::cluster::garbage::pods::is_out_of_service;
use crate::facts::names::{CLAIM, NODE, POD, VOLUME};
use crate::facts::volume::{VOLUME_PROTECTION, claim_spec};
use crate::facts::{self, finalizers};
use crate::index::links::Link;
use crate::plan::lookup::claim_of_volume;
use crate::plan::{Controller, Note, Plan, Settles, View, Watch};
use stead_kinds::machine::is_fenced;

/// A node may become ready, get room or be lost for long enough at any time.
pub const LOOK_EVERY_SECONDS: i64 = 5;
/// Keeps a volume until its nodes have deleted their replicas.
const FINALIZER: &str = "stead.local/replicas";

pub const CONTROLLER: Controller = Controller {
    name: "replicated-volume-controller",
    settles: Settles::Never,
    watches: &[
        Watch {
            kind: VOLUME,
            keys: |_, event| Vec::from_iter(is_replicated(&event.object).then(|| event.key().clone())),
        },
        Watch { kind: POD, keys: woken_by_pod },
    ],
    group_watches: &[],
    reconcile,
};

fn woken_by_pod(view: &View, event: &Event) -> Vec<Key> {
    let volumes = view.index.links.with(&Link::Replicated).next().map(|_| users::volumes_of(view, &event.object));
    volumes.iter().flatten().filter(|(_, volume)| is_replicated(volume)).map(|(_, volume)| volume.key.clone()).collect()
}

/// If no node has DRBD, any may be selected, and the claim then says what that node lacks.
pub fn is_better_elsewhere(view: &View, class: &StorageClass, node: &Object) -> bool {
    parameters::switch(class, "replicated") == Ok(Some(true))
        && !has_drbd(node)
        && view.list(NODE, "").any(|other| has_drbd(other))
}

/// Why a claim cannot get a replicated volume on this node.
pub fn check_new(view: &View, claim: &Object, node: &Object) -> Result<(), String> {
    let spec = claim_spec(claim);
    let lack = |node: &Object| {
        Some(format!("node {}: {}", node.key.name, node.meta.annotation(DRBD).filter(|_| !has_drbd(node))?))
    };
    if spec.volume_mode.as_deref() == Some("Block")
        || spec.access_modes.iter().flatten().any(|mode| mode.ends_with("Many"))
    {
        Err("a replicated volume is a file system that one node uses at a time".into())
    } else if free_number(view).is_none() {
        Err(format!("a cluster can have {VOLUMES_MAX} replicated volumes"))
    } else if has_drbd(node) && view.list(NODE, "").any(|other| other.key != node.key && has_drbd(other)) {
        Ok(())
    } else {
        let found =
            lack(node).or_else(|| view.list(NODE, "").find_map(|other| lack(other))).map(|text| format!("; {text}"));
        Err(format!(
            "a replicated volume needs two machines with the kernel module drbd and the package drbd-utils{}",
            found.unwrap_or_default()
        ))
    }
}

fn records(view: &View) -> impl Iterator<Item = Replicas> {
    view.linked(&Link::Replicated).filter_map(|volume| Replicas::of(volume))
}

fn free_number(view: &View) -> Option<u16> {
    let taken: BTreeSet<u16> = records(view).map(|record| record.number).collect();
    (0..VOLUMES_MAX).find(|number| !taken.contains(number))
}

fn first_record(view: &View, volume: &Object) -> Option<Replicas> {
    // A copy is made as a plain directory, and then put into the new file system.
    let is_coming =
        volume.meta.annotation(directory::COPY_OF).is_some() || volume.meta.label(directory::RESTORED_FOR).is_some();
    let is_due = (!is_coming || directory::is_made(volume))
        && volume.meta.annotation(RECORD).is_none()
        && !volume.meta.is_deleting();
    let primary = directory::node_of(view, volume).filter(|_| is_due)?.key.name.to_string();
    let id = format!("{:.8}-{:x}", volume.meta.uid, view.now.as_second());
    Some(Replicas { id, number: free_number(view)?, primary, ..Replicas::default() })
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(volume) = view.at(key).filter(|volume| is_replicated(volume)) else { return plan };
    plan.wake(facts::after(view.now, LOOK_EVERY_SECONDS));
    let mut value = volume.value();
    let is_going = volume.meta.is_deleting() && !finalizers::has(volume, VOLUME_PROTECTION);
    let Some(mut record) = Replicas::of(volume).or_else(|| first_record(view, volume)) else {
        if is_going && finalizers::has(volume, FINALIZER) {
            plan.update(VOLUME, finalizers::without(volume, FINALIZER));
        } else if let Some(why) = damage(volume) {
            let details = format!("Degraded: the annotation {RECORD} of volume {} is damaged: {why}", key.name);
            tell_claim(view, volume, "Degraded", details, true, &mut plan);
        }
        return plan;
    };
    if is_going && value["spec"]["persistentVolumeReclaimPolicy"] == "Delete" {
        record.retired.extend(record.peer.take().into_iter().chain([std::mem::take(&mut record.primary)]));
    }
    record.retired.retain(|name| view.get(NODE, "", name).is_some());
    if !is_going {
        let pods = users::pods_of(view, volume);
        record = record.steer(&surroundings(view, volume, &record, &pods));
        let is_elsewhere = |node: &&Arc<Object>| {
            !directory::is_made(volume) || directory::node_of(view, volume).is_none_or(|own| own.key != node.key)
        };
        if record.is_formatted
            && let Some(node) = view.get(NODE, "", &record.primary).filter(is_elsewhere)
        {
            directory::relocate(&mut value, node);
        }
        // Their node has lost its replica.
        let stranded = pods.iter().filter(|pod| {
            !pod.meta.is_deleting() && users::node_name(pod).is_some_and(|node| Some(node) == record.peer.as_deref())
        });
        stranded.filter(|pod| facts::phase(&pod.view()) == "Running").for_each(|pod| plan.delete(pod));
        show(view, volume, &record, &mut plan);
    } else if record.retired.is_empty() || !record.primary.is_empty() {
        finalizers::remove(&mut value, FINALIZER);
    }
    if !volume.meta.is_deleting() {
        finalizers::add(&mut value, FINALIZER);
    }
    value["metadata"]["annotations"][RECORD] = json!(record.text());
    if value != volume.value() {
        // A failover must not wait for a webhook of claims.
        plan.update(VOLUME, value);
        plan.actions.rotate_right(1);
    }
    plan
}

fn is_gone(view: &View, name: &str) -> bool {
    view.get(NODE, "", name)
        .is_none_or(|node| ready_node(view, name).is_none() && (is_fenced(node) || is_out_of_service(&node.view())))
}

fn is_lost_for_long(view: &View, volume: &Object, name: &str) -> bool {
    let Some(node) = view.get(NODE, "", name) else { return true };
    let seconds = volume.meta.annotation(REPLICATED).and_then(|text| text.parse().ok()).unwrap_or(0);
    users::unready_since(node).is_some_and(|since| facts::after(since, seconds) <= view.now)
}

fn surroundings<'a>(view: &View<'a>, volume: &Object, record: &Replicas, pods: &[&'a Arc<Object>]) -> Surroundings {
    let primary = record.primary.as_str();
    let peer = record.peer.as_deref().unwrap_or_default();
    let siblings =
        || pods.iter().flat_map(|pod| users::volumes_of(view, pod)).filter_map(|(_, other)| Replicas::of(other));
    let wants_peer = |pod: &&'a Arc<Object>| {
        let fits = |name: &str| users::fits(view, pod, name);
        // Volumes of one pod that have come apart meet on the node with the first name.
        users::is_unschedulable(pod)
            && fits(peer)
            && (!fits(primary) || peer < primary && siblings().any(|other| other.primary == peer))
    };
    let new_peer = || {
        let is_able = |node: &Object| {
            has_drbd(node) && !record.is_member(&node.key.name) && ready_node(view, &node.key.name).is_some()
        };
        let all: Vec<Replicas> = records(view).collect();
        let rank = |node: &&Arc<Object>| {
            let name = &node.key.name;
            let fits = pods.iter().all(|pod| users::fits(view, pod, name));
            (
                !siblings().any(|other| other.is_member(name)),
                !fits,
                users::is_cordoned(node),
                all.iter().filter(|other| other.is_member(name)).count(),
            )
        };
        view.list(NODE, "").filter(|node| is_able(node)).min_by_key(rank).map(|node| node.key.name.to_string())
    };
    Surroundings {
        has_pods: pods.iter().any(|pod| users::node_name(pod) == Some(primary)),
        is_primary_fenced: is_gone(view, primary),
        is_peer_ready: ready_node(view, peer).is_some(),
        is_peer_wanted: pods.iter().any(wants_peer),
        new_peer: is_lost_for_long(view, volume, peer).then(new_peer).flatten(),
    }
}

fn show(view: &View, volume: &Object, record: &Replicas, plan: &mut Plan) {
    let primary = record.primary.as_str();
    let peer = record.peer.as_deref().unwrap_or("no node");
    let state = record.state([primary, peer].iter().all(|name| ready_node(view, name).is_some()));
    let troubles: String = record.troubles.iter().map(|(node, why)| format!("; node {node}: {why}")).collect();
    // Nodes of earlier releases leave the secret in their reports.
    let troubles = without_secret(&troubles);
    let details = format!("{state}: the primary is on {primary}, the second replica on {peer}{troubles}");
    tell_claim(view, volume, state, details, !troubles.is_empty(), plan);
}

fn tell_claim(view: &View, volume: &Object, state: &str, details: String, has_trouble: bool, plan: &mut Plan) {
    let Some(claim) = claim_of_volume(view, volume).filter(|claim| claim.meta.annotation(DETAILS) != Some(&details))
    else {
        return;
    };
    let mut value = claim.value();
    value["metadata"]["annotations"][STATE] = json!(state);
    value["metadata"]["annotations"][DETAILS] = json!(details);
    plan.update(CLAIM, value);
    let is_bad =
        state == "Degraded" && claim.meta.annotation(STATE).is_some_and(|before| before != state) || has_trouble;
    plan.note(if is_bad {
        Note::warning(&claim.key, "VolumeDegraded", details)
    } else {
        Note::normal(&claim.key, "VolumeReplication", details)
    });
}
