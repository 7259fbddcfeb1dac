//! The number of all and of healthy pods by labels and controller, for PodDisruptionBudgets.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use stead_api::{LabelSelector, Object, OwnerRef, TextMap};

use super::labels::{self, LabelIndex};
use super::read_count;
use crate::state;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BudgetPods {
    groups: BTreeMap<Arc<PodGroup>, PodCounts>,
    by_label: LabelIndex<Arc<PodGroup>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct PodGroup {
    controller: Option<ControllerRef>,
    namespace: Arc<str>,
    labels: TextMap,
}

/// The controller of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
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

fn entry(pod: &Object) -> (PodGroup, PodCounts) {
    let (namespace, labels) = (Arc::clone(&pod.key.namespace), labels::shared(&pod.meta.labels));
    (PodGroup { controller: ControllerRef::of(pod), namespace, labels }, PodCounts::of(pod))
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
        if let Some((group, counts)) = new.map(entry) {
            let sum = self.groups.entry(Arc::new(group)).or_insert_with_key(|group| {
                self.by_label.change(&group.namespace, &group.labels, group, true);
                PodCounts::default()
            });
            sum.add(counts);
        }
        if let Some((group, counts)) = old.map(entry)
            && let Some(sum) = self.groups.get_mut(&group)
        {
            sum.all -= counts.all;
            sum.healthy -= counts.healthy;
            if sum.all == 0
                && let Some((group, _)) = self.groups.remove_entry(&group)
            {
                self.by_label.change(&group.namespace, &group.labels, &group, false);
            }
        }
    }

    /// The sets of labels that pods of a controller share.
    pub fn labels_of(&self, uid: &str) -> impl Iterator<Item = &TextMap> {
        let controller = Some(ControllerRef { uid: uid.to_owned(), ..ControllerRef::default() });
        let groups = self.groups.range(PodGroup { controller, ..PodGroup::default() }..);
        groups.map_while(move |(group, _)| (group.controller.as_ref()?.uid == uid).then_some(&group.labels))
    }

    /// The pods of a namespace that match a selector, by controller. The selector must not contain labels whose value differs for each pod
    /// (`selects_single_pods`).
    pub fn selected(&self, namespace: &str, selector: &LabelSelector) -> BTreeMap<Option<ControllerRef>, PodCounts> {
        let groups = self.by_label.candidates(&namespace.into(), selector).inspect(|_| read_count::add(1));
        let mut selected: BTreeMap<Option<ControllerRef>, PodCounts> = BTreeMap::new();
        for group in groups.filter(|group| selector.matches(&group.labels)) {
            selected.entry(group.controller.clone()).or_default().add(self.groups[group]);
        }
        selected
    }
}
