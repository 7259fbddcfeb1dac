//! The indexes of the scheduler over nodes, pods, claims and volumes.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_api::{Key, Object};
use stead_store::Snapshot;

use super::nodes::Nodes;
use super::pending_pods::PendingPods;
use super::reservations::Reservations;
use super::storage::Storage;
use super::term_counts::TermCounts;
use crate::facts::names::{CLAIM, NAMESPACE, NODE, POD, VOLUME, VOLUME_MOVE};
use crate::facts::volume::claim_of;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Scheduling {
    pub nodes: Nodes,
    pub term_counts: TermCounts,
    pub pending_pods: PendingPods,
    pub storage: Storage,
    pub reservations: Reservations,
}

impl Eq for Scheduling {}

impl Scheduling {
    /// Continues to count the pods that match new affinity terms, for about this many pods. All writes have to be
    /// applied before.
    pub fn recount(&mut self, snapshot: &Snapshot, pods: usize) {
        self.term_counts.recount(snapshot, &self.nodes, pods);
    }

    /// Applies the creation (no old version), update or deletion (no new version) of an object. The snapshot may be
    /// ahead of it.
    pub fn apply(&mut self, old: Option<&Arc<Object>>, new: Option<&Arc<Object>>, snapshot: &Snapshot) {
        let Some(key) = new.or(old).map(|object| &object.key) else { return };
        let (before, after) = (old.map(Arc::as_ref), new.map(Arc::as_ref));
        match key.kind {
            POD => {
                self.nodes.pod(before, after);
                self.term_counts.pod(old, new, &self.nodes);
                let claims = self.storage.pod(before, after);
                self.pending_pods.pod(key, after, snapshot, &self.storage);
                claims.iter().for_each(|claim| self.pending_pods.claim(claim, snapshot, &self.storage));
            }
            NODE => {
                let old = self.nodes.node(&key.name, before, new);
                let new = self.nodes.get(&key.name).and_then(|info| info.properties.as_ref());
                self.term_counts.node(&key.name, old.as_ref(), new);
            }
            NAMESPACE => self.term_counts.namespace(&key.name, new),
            CLAIM => self.storage.claim(before, after),
            VOLUME => self.storage.volume(before, after),
            VOLUME_MOVE => self.reservations.follow(key, after),
            _ => {}
        }
        if self.pending_pods.has_failed_pods() {
            let claims: BTreeSet<Key> = match key.kind {
                CLAIM => [key.clone()].into(),
                VOLUME => before.into_iter().chain(after).filter_map(claim_of).collect(),
                _ => return,
            };
            claims.iter().for_each(|claim| self.pending_pods.claim(claim, snapshot, &self.storage));
        }
    }
}

#[cfg(test)]
mod tests;
