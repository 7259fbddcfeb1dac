//! The number of all and of healthy pods of each PodDisruptionBudget, by their controller.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use stead_api::{Key, LabelSelector, Object, OwnerRef};
use stead_store::Snapshot;

use super::progress::Progress;
use super::selectors::Selectors;
use super::storage::change;
use crate::disruption::selector_of;
use crate::names::{DISRUPTION_BUDGET, POD};
use crate::state;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BudgetPods {
    budgets: BTreeMap<Key, Budget>,
    /// The budgets that count pods of each controller.
    by_controller: BTreeMap<ControllerRef, BTreeSet<Key>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Budget {
    selector: LabelSelector,
    progress: Progress,
    pods: PodsByController,
}

pub type PodsByController = BTreeMap<Option<ControllerRef>, PodCounts>;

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
    fn of(pod: &Object) -> Option<ControllerRef> {
        let reference = |controller: &OwnerRef| ControllerRef {
            uid: controller.uid.clone(),
            api_version: controller.api_version.clone(),
            kind: controller.kind.clone(),
            name: controller.name.clone(),
        };
        pod.meta.controller().map(reference)
    }
}

fn is_healthy(pod: &Object) -> bool {
    !pod.meta.is_deleting() && state::is_ready(&pod.view::<Pod>())
}

impl BudgetPods {
    /// `None` until all pods are counted.
    pub fn of(&self, budget: &Key) -> Option<&PodsByController> {
        self.budgets.get(budget).filter(|budget| budget.progress == Progress::All).map(|budget| &budget.pods)
    }

    /// The budgets that count pods of a controller.
    pub fn budgets_of(&self, uid: &str) -> impl Iterator<Item = &Key> {
        let from = self.by_controller.range(ControllerRef { uid: uid.to_owned(), ..ControllerRef::default() }..);
        from.take_while(move |(controller, _)| controller.uid == uid).flat_map(|(_, budgets)| budgets)
    }

    pub(super) fn needs_recount(&self, budget: &Key) -> bool {
        self.budgets.get(budget).is_some_and(|budget| budget.progress != Progress::All)
    }

    /// Such a budget needs no recount.
    pub(super) fn add_before_any_pod(&mut self, budget: &Object) {
        self.follow_budget(&budget.key, Some(budget), Progress::All);
    }

    /// `selectors` has to contain the same write already.
    pub(super) fn follow(&mut self, selectors: &Selectors, old: Option<&Object>, new: Option<&Object>) {
        let Some(Object { key, .. }) = new.or(old) else { return };
        if key.kind == DISRUPTION_BUDGET {
            return self.follow_budget(key, new, Progress::UpTo(None));
        }
        let is_same = |(old, new): (&Object, &Object)| {
            old.meta.labels == new.meta.labels
                && old.meta.controller() == new.meta.controller()
                && is_healthy(old) == is_healthy(new)
        };
        if key.kind != POD || self.budgets.is_empty() || old.zip(new).is_some_and(is_same) {
            return;
        }
        for (pod, is_added) in [(new, true), (old, false)] {
            let Some(pod) = pod else { continue };
            for budget in selectors.of(DISRUPTION_BUDGET, &key.namespace, &pod.meta.labels) {
                self.count(budget, pod, is_added);
            }
        }
    }

    fn follow_budget(&mut self, key: &Key, new: Option<&Object>, progress: Progress) {
        let selector = new.map(selector_of);
        if self.budgets.get(key).map(|known| &known.selector) == selector.as_ref() {
            return;
        }
        for controller in self.budgets.remove(key).into_iter().flat_map(|known| known.pods.into_keys()).flatten() {
            change(&mut self.by_controller, &controller, key.clone(), false);
        }
        self.budgets
            .extend(selector.map(|selector| (key.clone(), Budget { selector, progress, pods: BTreeMap::new() })));
    }

    fn count(&mut self, key: &Key, pod: &Object, is_added: bool) {
        let Some(budget) = self.budgets.get_mut(key) else { return };
        if !budget.progress.has_counted(&pod.key) || !budget.selector.matches(&pod.meta.labels) {
            return;
        }
        let (controller, healthy) = (ControllerRef::of(pod), usize::from(is_healthy(pod)));
        let counts = budget.pods.entry(controller.clone()).or_default();
        *counts = match is_added {
            true => PodCounts { all: counts.all + 1, healthy: counts.healthy + healthy },
            false => PodCounts { all: counts.all - 1, healthy: counts.healthy - healthy },
        };
        if let Some(controller) = &controller {
            change(&mut self.by_controller, controller, key.clone(), counts.all > 0);
        }
        if counts.all == 0 {
            budget.pods.remove(&controller);
        }
    }

    /// Continues the recount of a budget for up to this many pods. Returns their number.
    pub(super) fn recount(&mut self, key: &Key, snapshot: &Snapshot, most: usize) -> usize {
        let Some(budget) = self.budgets.get_mut(key) else { return 0 };
        let Progress::UpTo(last) = &budget.progress else { return 0 };
        let next =
            Vec::from_iter(snapshot.candidates((POD, &key.namespace), &budget.selector, last.as_ref()).take(most));
        budget.progress = next.get(most - 1).map_or(Progress::All, |last| Progress::UpTo(Some(last.key.clone())));
        next.iter().for_each(|pod| self.count(key, pod, true));
        next.len()
    }
}
