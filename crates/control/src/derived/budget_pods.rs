//! The number of all and of healthy pods by labels and controller, for PodDisruptionBudgets.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use stead_api::{LabelSelector, Object, OwnerRef, TextMap};

use super::labels;
use crate::state;

/// By namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BudgetPods(BTreeMap<Arc<str>, BTreeMap<PodGroup, PodCounts>>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PodGroup {
    controller: Option<ControllerRef>,
    labels: TextMap,
}

/// The controller of a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ControllerRef {
    pub uid: String,
    pub api_version: String,
    pub kind: String,
    pub name: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PodCounts {
    pub all: usize,
    /// Ready and not being deleted.
    pub healthy: usize,
}

impl ControllerRef {
    pub fn of(pod: &Object) -> Option<ControllerRef> {
        let reference = |controller: &OwnerRef| ControllerRef {
            uid: controller.uid.clone(),
            api_version: controller.api_version.clone(),
            kind: controller.kind.clone(),
            name: controller.name.clone(),
        };
        pod.meta.controller().map(reference)
    }
}

impl PodCounts {
    pub fn of(pod: &Object) -> PodCounts {
        PodCounts { all: 1, healthy: usize::from(!pod.meta.is_deleting() && state::is_ready(&pod.view::<Pod>())) }
    }

    pub fn add(&mut self, more: PodCounts) {
        self.all += more.all;
        self.healthy += more.healthy;
    }
}

type Entry<'o> = (&'o Arc<str>, PodGroup, PodCounts);

fn entry(pod: &Object) -> Entry<'_> {
    let group = PodGroup { controller: ControllerRef::of(pod), labels: labels::shared(&pod.meta.labels) };
    (&pod.key.namespace, group, PodCounts::of(pod))
}

impl BudgetPods {
    pub(super) fn follow(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let is_same = |(old, new): (&Object, &Object)| {
            old.meta.labels == new.meta.labels
                && old.meta.controller() == new.meta.controller()
                && PodCounts::of(old) == PodCounts::of(new)
        };
        if old.zip(new).is_some_and(is_same) {
            return;
        }
        let (old, new) = (old.map(entry), new.map(entry));
        if let Some((namespace, group, counts)) = old
            && let Some(groups) = self.0.get_mut(namespace)
        {
            if let Some(sum) = groups.get_mut(&group) {
                sum.all -= counts.all;
                sum.healthy -= counts.healthy;
                if sum.all == 0 {
                    groups.remove(&group);
                }
            }
            if groups.is_empty() {
                self.0.remove(namespace);
            }
        }
        if let Some((namespace, group, counts)) = new {
            self.0.entry(Arc::clone(namespace)).or_default().entry(group).or_default().add(counts);
        }
    }

    /// The pods of a namespace that match a selector, by controller. The selector must not contain labels whose value differs for each pod
    /// (`selects_single_pods`).
    pub fn selected(&self, namespace: &str, selector: &LabelSelector) -> BTreeMap<Option<ControllerRef>, PodCounts> {
        let groups = self.0.get(namespace).into_iter().flatten();
        let mut selected: BTreeMap<Option<ControllerRef>, PodCounts> = BTreeMap::new();
        for (group, counts) in groups.filter(|(group, _)| selector.matches(&group.labels)) {
            selected.entry(group.controller.clone()).or_default().add(*counts);
        }
        selected
    }
}
