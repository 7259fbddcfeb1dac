//! The objects that wait for others: unfinished backups and restores, and workloads with dependencies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::{Key, Object};
use stead_kinds::workload::dependency;

use super::storage::change;
use crate::backup::phase;
use crate::names::{DAEMON_SET, DEPLOYMENT, JOB, SET_BACKUP, SET_RESTORE, STATEFUL_SET};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    /// By namespace.
    backups: BTreeMap<Arc<str>, BTreeSet<Key>>,
    restores: BTreeMap<Arc<str>, BTreeSet<Key>>,
    /// By what they depend on.
    workloads: BTreeMap<Key, BTreeSet<Key>>,
}

impl Waiting {
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        for (object, is_more) in [(old, false), (new, true)] {
            let Some(object @ Object { key, .. }) = object else { continue };
            match key.kind {
                SET_BACKUP | SET_RESTORE if matches!(&*phase(object), "Ready" | "Failed" | "Scheduled") => {}
                SET_BACKUP => change(&mut self.backups, &key.namespace, key.clone(), is_more),
                SET_RESTORE => change(&mut self.restores, &key.namespace, key.clone(), is_more),
                STATEFUL_SET | DEPLOYMENT | DAEMON_SET | JOB => dependency::of(object)
                    .iter()
                    .for_each(|one| change(&mut self.workloads, &one.key, key.clone(), is_more)),
                _ => {}
            }
        }
    }

    pub fn backups_in(&self, namespace: &str) -> impl Iterator<Item = &Key> {
        self.backups.get(namespace).into_iter().flatten()
    }

    pub fn restores_in(&self, namespace: &str) -> impl Iterator<Item = &Key> {
        self.restores.get(namespace).into_iter().flatten()
    }

    pub fn dependents_of(&self, workload: &Key) -> impl Iterator<Item = &Key> {
        self.workloads.get(workload).into_iter().flatten()
    }
}
