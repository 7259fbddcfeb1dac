//! The number of all and of healthy pods of each PodDisruptionBudget, and the number of replicas that their workloads
//! want.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdSet;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Pod, ReplicationController};
use stead_api::{Key, LabelSelector, Object};
use stead_json::Name;
use stead_store::Snapshot;

use super::counts::{count_down, count_up};
use super::progress::Progress;
use super::selectors::Selectors;
use super::storage::change;
use crate::facts::names::{DEPLOYMENT, DISRUPTION_BUDGET, POD, REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET};
use crate::facts::selector::selector_of;
use crate::facts::state;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BudgetPods {
    budgets: BTreeMap<Key, Budget>,
    /// The budgets that count each controller.
    by_controller: BTreeMap<ControllerRef, BTreeSet<Key>>,
    /// Of all Deployments, ReplicaSets, ReplicationControllers and StatefulSets.
    sizes: BTreeMap<ControllerRef, Size>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Budget {
    selector: LabelSelector,
    progress: Progress,
    /// How many of its pods, or of their ReplicaSets, each controller has.
    controllers: BTreeMap<ControllerRef, usize>,
    sums: BudgetSums,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BudgetSums {
    pub pods: i64,
    /// Ready and not being deleted.
    pub healthy: i64,
    /// Without a controller.
    pub unmanaged: i64,
    /// What the pods' controllers want, except for `other_controllers`.
    pub replicas: i64,
    /// Those that are gone, or of a kind whose size only the registry can find. Cloning takes constant time.
    pub other_controllers: OrdSet<ControllerRef>,
}

/// The controller of a pod or of a ReplicaSet.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ControllerRef {
    pub uid: String,
    kind: Name,
}

impl ControllerRef {
    pub fn of(object: &Object) -> Option<ControllerRef> {
        object.meta.controller().map(|owner| ControllerRef { uid: owner.uid.clone(), kind: Name::new(&owner.kind) })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Size {
    Replicas(i32),
    /// The ReplicaSets of a Deployment count as that, and only once.
    OfDeployment(ControllerRef),
}

fn size_of(workload: &Object) -> Option<(ControllerRef, Size)> {
    let (kind, replicas) = match workload.key.kind {
        DEPLOYMENT => ("Deployment", workload.view::<Deployment>().spec.as_ref()?.replicas),
        REPLICA_SET => ("ReplicaSet", workload.view::<ReplicaSet>().spec.as_ref()?.replicas),
        REPLICATION_CONTROLLER => {
            ("ReplicationController", workload.view::<ReplicationController>().spec.as_ref()?.replicas)
        }
        STATEFUL_SET => ("StatefulSet", workload.view::<StatefulSet>().spec.as_ref()?.replicas),
        _ => return None,
    };
    let deployment = ControllerRef::of(workload).filter(|owner| kind == "ReplicaSet" && owner.kind == "Deployment");
    let size = deployment.map_or(Size::Replicas(replicas.unwrap_or(0)), Size::OfDeployment);
    Some((ControllerRef { uid: workload.meta.uid.clone(), kind: Name::new(kind) }, size))
}

fn is_healthy(pod: &Object) -> bool {
    !pod.meta.is_deleting() && state::is_ready(&pod.view::<Pod>())
}

impl BudgetPods {
    /// `None` until all pods are counted.
    pub fn of(&self, budget: &Key) -> Option<&BudgetSums> {
        self.budgets.get(budget).filter(|budget| budget.progress == Progress::All).map(|budget| &budget.sums)
    }

    /// The budgets that count a controller.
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
        if key.kind != POD {
            return self.follow_workload(old, new);
        }
        let is_same = |(old, new): (&Object, &Object)| {
            old.meta.labels == new.meta.labels
                && old.meta.controller() == new.meta.controller()
                && is_healthy(old) == is_healthy(new)
        };
        if self.budgets.is_empty() || old.zip(new).is_some_and(is_same) {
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
        for controller in self.budgets.remove(key).into_iter().flat_map(|known| known.controllers.into_keys()) {
            change(&mut self.by_controller, &controller, key.clone(), false);
        }
        self.budgets.extend(selector.map(|selector| {
            (key.clone(), Budget { selector, progress, controllers: BTreeMap::new(), sums: BudgetSums::default() })
        }));
    }

    fn count(&mut self, key: &Key, pod: &Object, is_added: bool) {
        let Some(budget) = self.budgets.get_mut(key) else { return };
        if !budget.progress.has_counted(&pod.key) || !budget.selector.matches(&pod.meta.labels) {
            return;
        }
        let step = if is_added { 1 } else { -1 };
        budget.sums.pods += step;
        budget.sums.healthy += step * i64::from(is_healthy(pod));
        match ControllerRef::of(pod) {
            Some(controller) => self.count_controller(key, &controller, is_added),
            None => budget.sums.unmanaged += step,
        }
    }

    fn count_controller(&mut self, key: &Key, controller: &ControllerRef, is_added: bool) {
        let Some(Budget { controllers, .. }) = self.budgets.get_mut(key) else { return };
        let before = controllers.len();
        match is_added {
            true => count_up(controllers, controller),
            false => count_down(controllers, controller),
        }
        if controllers.len() != before {
            change(&mut self.by_controller, controller, key.clone(), is_added);
            self.count_size(key, controller, is_added);
        }
    }

    fn count_size(&mut self, key: &Key, controller: &ControllerRef, is_added: bool) {
        let Some(Budget { sums, .. }) = self.budgets.get_mut(key) else { return };
        match (self.sizes.get(controller).cloned(), is_added) {
            (Some(Size::OfDeployment(deployment)), _) => self.count_controller(key, &deployment, is_added),
            (Some(Size::Replicas(replicas)), true) => sums.replicas += i64::from(replicas),
            (Some(Size::Replicas(replicas)), false) => sums.replicas -= i64::from(replicas),
            (None, true) => drop(sums.other_controllers.insert(controller.clone())),
            (None, false) => drop(sums.other_controllers.remove(controller)),
        }
    }

    fn follow_workload(&mut self, old: Option<&Object>, new: Option<&Object>) {
        let [before, after] = [old, new].map(|workload| workload.and_then(size_of));
        let Some((workload, _)) = after.as_ref().or(before.as_ref()).filter(|_| before != after) else { return };
        let budgets = self.by_controller.get(workload).cloned().unwrap_or_default();
        budgets.iter().for_each(|budget| self.count_size(budget, workload, false));
        self.sizes.remove(workload);
        self.sizes.extend(after.clone());
        budgets.iter().for_each(|budget| self.count_size(budget, workload, true));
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
