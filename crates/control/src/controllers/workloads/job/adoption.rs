//! Adoption and release of a Job's pods: matching pods without a controller are adopted, and owned pods that no longer
//! match are released.
//!
//! Upstream: the controller reference manager of the Job controller, which also sets the tracking finalizer.

use std::sync::Arc;

use k8s_openapi::api::batch::v1::JobSpec;
use stead_api::{LabelSelector, Object};

use crate::facts::job::{TRACKED, untracked};
use crate::facts::names::POD;
use crate::facts::owner::OwnerId;
use crate::facts::{self, finalizers};
use crate::index::Adoptable;
use crate::plan::{Plan, View, lookup};

/// The selector of a Job. `None` if it selects nothing or everything.
pub fn selector(spec: &JobSpec) -> Option<LabelSelector> {
    let selector = LabelSelector::from_typed(spec.selector.as_ref()).ok()?;
    Some(selector).filter(|selector| !selector.is_everything() && *selector != LabelSelector::Nothing)
}

/// Adopts and releases pods. Returns whether there is anything to do before the pods can be counted.
pub fn claim(view: &View, job: &Arc<Object>, spec: &JobSpec, plan: &mut Plan) -> bool {
    let Some(selector) = selector(spec) else { return false };
    let uid = &job.meta.uid;
    let unselected = view.index.job_pods.of(&OwnerId::of(job)).unselected(&selector);
    plan.add_for_each(view, unselected.filter_map(|name| view.get(POD, &job.key.namespace, name)), |plan, pod| {
        // The selector may require a label that differs between pods.
        if !selector.matches(&pod.meta.labels) {
            let mut value = untracked(pod);
            value["metadata"]["ownerReferences"] = facts::released(pod, uid)["metadata"]["ownerReferences"].take();
            plan.update(POD, value);
        }
    });
    if !job.meta.is_deleting() {
        let orphans = lookup::orphans(view, (POD, &job.key.namespace), &selector, Adoptable::All);
        plan.add_for_each(view, orphans, |plan, pod| {
            let mut value = facts::adopted(pod, facts::controller_reference("batch/v1", "Job", job));
            finalizers::add(&mut value, TRACKED);
            plan.update(POD, value);
        });
    }
    !plan.actions.is_empty()
}
