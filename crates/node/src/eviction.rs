//! Node-pressure eviction for the disk: the agent measures it, reports pressure, removes unused images and finally
//! evicts pods.
//!
//! `eviction/disk.rs` decides about pressure and images, `eviction/thresholds.rs` has the thresholds,
//! `eviction/ranking.rs` selects the pod to evict, and `eviction/storage_limits.rs` finds pods that exceed limits of
//! their own.
//! `eviction/memory.rs` does the same for memory.

pub mod disk;
pub mod gauge;
pub mod memory;
pub mod poll;
mod ranking;
pub mod storage_limits;
pub mod thresholds;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use crate::action::{Action, Failure, FsStats, PodDisk, PodUid};
use crate::agent::NodeAgent;
use crate::agent::messages::Output;
use crate::event::{Event, InvolvedObject};
use crate::pod::state::{EVICTED, PodState};

/// The node's decision to end a pod.
#[derive(Clone, Debug)]
pub struct Eviction {
    /// The message in the pod's status.
    pub message: String,
    /// The most that it gets of its grace period.
    pub grace_seconds: u32,
}

impl NodeAgent {
    pub(crate) fn look_at_disk(&mut self, now: Timestamp) {
        // A retired node runs no pods, and it does not know which images the other nodes of the machine use.
        if self.config.retired.is_none() && self.disk.ask(now) {
            self.outputs.push(Output::Act(Action::LookAtDisk));
        }
    }

    pub(crate) fn disk_seen(&mut self, now: Timestamp, stats: &FsStats) {
        let mut used: BTreeSet<&str> = self.images.keys().map(String::as_str).collect();
        for pod in self.pods.values().take_while(|_| !stats.images.is_empty()) {
            used.extend(pod.containers.values().flat_map(|all| all.values()).map(|one| one.image_id.as_str()));
            used.extend(pod.runs.values().filter_map(|run| run.image_found()).map(|image| image.id.as_str()));
        }
        let judged = self.disk.seen(now, stats, &self.config.eviction_hard, &used);
        if judged.is_turn {
            let turn = if self.disk.is_under_pressure() { "NodeHasDiskPressure" } else { "NodeHasNoDiskPressure" };
            self.record_turn(now, turn);
        }
        for event in &judged.events {
            self.record_node_event(event, now);
        }
        let has_dead = (judged.is_turn || self.disk.is_under_pressure()) && self.free_ended(now);
        let is_one_going = || self.pods.values().any(|pod| pod.evicted.is_some() && !pod.is_emptied);
        self.eviction_signal = judged.must_evict.filter(|_| !is_one_going() && !has_dead);
        let mut pods: Vec<PodUid> = match self.eviction_signal {
            Some(_) => self.pods.keys().cloned().collect(),
            None => self.with_storage_limit.iter().cloned().collect(),
        };
        pods.retain(|uid| self.pods.get(uid).is_some_and(|pod| ranking::is_evictable(pod, now)));
        if !pods.is_empty() {
            self.disk.look_soon(now);
            self.outputs.push(Output::Act(Action::MeasurePods { pods }));
        }
        self.outputs.extend(judged.remove.into_iter().map(|image| Output::Act(Action::RemoveImage { image })));
    }

    /// Under disk pressure, frees the storage of ended pods and removes dead containers. Returns whether there is any,
    /// because then the next measurement has to show whether it was enough.
    fn free_ended(&mut self, now: Timestamp) -> bool {
        let is_short = self.disk.is_under_pressure();
        let mut has_dead = false;
        for (uid, pod) in &mut self.pods {
            let has_ended =
                |pod: &PodState| pod.spec().is_some_and(|typed| crate::pod::outcome(pod, typed, now).is_some());
            let is_news = is_short && !pod.reclaims_storage;
            pod.reclaims_storage = is_short;
            if is_news && (has_ended(pod) && !pod.is_emptied && pod.sandbox.is_some() || pod.has_dead_containers()) {
                self.dirty.insert(uid.clone());
                has_dead = true;
            }
        }
        has_dead
    }

    /// Evicts the pods that exceed their storage limits. If there are none and the node needs space, evicts one pod;
    /// the next measurement shows whether that was enough.
    pub(crate) fn evict_for_disk(&mut self, now: Timestamp, found: &BTreeMap<PodUid, PodDisk>) {
        let wanted = self.eviction_signal.take();
        let measured = || found.iter().filter_map(|(uid, disk)| Some((&**self.pods.get(uid)?, disk)));
        let going_on = measured().filter(|(pod, _)| pod.evicted.is_none() && ranking::is_evictable(pod, now));
        let beyond = going_on.filter_map(|(pod, disk)| {
            Some((pod.pod.uid.clone(), storage_limits::exceeded(ranking::spec(pod)?, disk)?))
        });
        let going: Vec<(PodUid, String)> = beyond.collect();
        if let Some(shortage) = wanted.filter(|_| going.is_empty()) {
            let helpful = measured().filter_map(|(pod, disk)| Some((pod, ranking::helpful_usage(disk, &shortage)?)));
            if let Some((uid, message)) = ranking::select(helpful, &shortage, now) {
                self.evict(now, &uid, message, shortage.pod_grace_seconds);
            }
        }
        for (uid, message) in going {
            self.evict(now, &uid, message, 0);
        }
    }

    fn evict(&mut self, now: Timestamp, uid: &str, message: String, grace_seconds: u32) {
        if let Some(state) = self.pods.get_mut(uid) {
            state.evicted = Some(Box::new(Eviction { message: message.clone(), grace_seconds }));
        }
        self.dirty.insert(uid.to_owned());
        self.record_pod_event(uid, &Event::warning(EVICTED, message), now);
    }

    /// Has the node's conditions written again, and records the Event that goes with the change.
    pub(crate) fn record_turn(&mut self, now: Timestamp, reason: &str) {
        self.heartbeat.look_again();
        let text = format!("Node {} status is now: {reason}", self.config.name);
        self.record_node_event(&Event::normal(reason, text), now);
    }

    pub(crate) fn image_not_removed(&mut self, now: Timestamp, failure: &Failure) {
        if let Some(event) = self.disk.failed(&failure.message) {
            self.record_node_event(&event, now);
        }
    }

    pub(crate) fn record_node_event(&mut self, event: &Event, now: Timestamp) {
        let name = self.config.name.clone();
        let object_ref =
            InvolvedObject { kind: "Node", namespace: String::new(), name: name.clone(), uid: name, field_path: None };
        self.record_event(object_ref, event, now);
    }
}
