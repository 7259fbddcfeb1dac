//! Counts a Job's pods.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::Pod;
use stead_api::Object;
use stead_json::{Value, json};

use super::indexes;
use super::policy::{self, Action};
use crate::facts;
use crate::facts::job::index_of;
use crate::facts::names::POD;
use crate::facts::owner::OwnerId;
use crate::index::{JobPods, NumberSet};
use crate::plan::View;

/// The number of failures of the index when the pod was created.
pub const INDEX_FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";

/// A plan counts this many pods however little is left of its slice, because they share one write of the status.
const COUNTED_AT_ONCE_MIN: usize = 16;

pub struct Tally<'a> {
    pub is_indexed: bool,
    /// The pods of the Job.
    pub pods: &'a JobPods,
    /// Pods that have not finished and are not being deleted.
    pub active: usize,
    /// Pods that are being deleted and have not finished.
    pub terminating: i32,
    pub ready: i32,
    pub succeeded: i32,
    pub failed: i32,
    pub has_new_failure: bool,
    /// Whether finished pods are left for the next plan. Until they are counted, nobody knows how many pods are
    /// missing.
    pub is_partial: bool,
    pub completed: NumberSet,
    pub failed_indexes: NumberSet,
    /// The message if the pod failure policy fails the Job.
    pub fail_job: Option<String>,
    /// Finished pods whose finalizer is removed after the status that counts them is written.
    pub release: Vec<&'a Arc<Object>>,
    uncounted_succeeded: BTreeSet<String>,
    uncounted_failed: BTreeSet<String>,
}

impl<'a> Tally<'a> {
    pub fn of(view: &View<'a>, object: &Object, job: &Job, spec: &JobSpec) -> Tally<'a> {
        let pods = view.index.job_pods.of(&OwnerId::of(object));
        let status = job.status.clone().unwrap_or_default();
        let is_indexed = spec.completion_mode.as_deref() == Some("Indexed");
        let uncounted = status.uncounted_terminated_pods.unwrap_or_default();
        let count = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
        let mut tally = Tally {
            is_indexed,
            pods,
            active: pods.active().len(),
            terminating: count(pods.terminating()),
            ready: count(pods.ready()),
            succeeded: status.succeeded.unwrap_or(0),
            failed: status.failed.unwrap_or(0),
            has_new_failure: false,
            is_partial: false,
            completed: indexes::parse(status.completed_indexes.as_deref().unwrap_or_default()),
            failed_indexes: indexes::parse(status.failed_indexes.as_deref().unwrap_or_default()),
            fail_job: None,
            release: Vec::new(),
            uncounted_succeeded: uncounted.succeeded.unwrap_or_default().into_iter().collect(),
            uncounted_failed: uncounted.failed.unwrap_or_default().into_iter().collect(),
        };
        // The counters include uncounted pods. A uid leaves the list only when its pod has lost the finalizer.
        tally.uncounted_succeeded.retain(|uid| pods.name_to_count(uid).is_some());
        tally.uncounted_failed.retain(|uid| pods.name_to_count(uid).is_some());
        // The listed pods come first, which keeps the lists short.
        let listed = tally.uncounted_succeeded.iter().chain(&tally.uncounted_failed);
        let listed: BTreeSet<_> = listed.filter_map(|uid| pods.name_to_count(uid)).collect();
        let others = pods.to_count(!waits_for_end(spec)).filter(|name| !listed.contains(name));
        for object in listed.iter().copied().chain(others).filter_map(|name| view.get(POD, &object.key.namespace, name))
        {
            if tally.release.len() == view.writes_max.max(COUNTED_AT_ONCE_MIN) {
                tally.is_partial = true;
                break;
            }
            tally.add(object, spec);
        }
        if is_indexed {
            let wanted = i64::from(spec.completions.unwrap_or(0));
            tally.completed.truncate(wanted);
            tally.failed_indexes.truncate(wanted);
            tally.succeeded = count(tally.completed.len());
        }
        tally
    }

    /// Counts a finished pod that still has its finalizer.
    fn add(&mut self, object: &'a Arc<Object>, spec: &JobSpec) {
        let pod = object.view::<Pod>();
        if facts::phase(&pod) == "Succeeded" {
            self.succeed(object);
        } else if has_failed(&pod, object.meta.is_deleting(), spec) {
            self.fail(object, &pod, spec);
        }
    }

    fn succeed(&mut self, object: &'a Arc<Object>) {
        self.release.push(object);
        match (self.is_indexed, index_of(object)) {
            (true, Some(index)) => self.completed.insert(index.into()),
            (true, None) => {}
            (false, _) if self.uncounted_succeeded.insert(object.meta.uid.clone()) => self.succeeded += 1,
            (false, _) => {}
        }
    }

    fn fail(&mut self, object: &'a Arc<Object>, pod: &Pod, spec: &JobSpec) {
        self.release.push(object);
        if self.uncounted_failed.contains(&object.meta.uid) {
            return;
        }
        let judged = policy::judge(spec, object, pod);
        if judged == Action::Ignore {
            return;
        }
        self.uncounted_failed.insert(object.meta.uid.clone());
        self.failed += 1;
        self.has_new_failure = true;
        let before: i32 = object.meta.annotation(INDEX_FAILURES).and_then(|text| text.parse().ok()).unwrap_or(0);
        let is_last = spec.backoff_limit_per_index.is_some_and(|limit| before >= limit);
        if let Some(index) = index_of(object).filter(|index| !self.completed.contains((*index).into()))
            && (is_last || judged == Action::FailIndex)
        {
            self.failed_indexes.insert(index.into());
        }
        if let Action::FailJob(message) = judged {
            self.fail_job.get_or_insert(message);
        }
    }

    pub fn uncounted_value(&self) -> Value {
        let mut value = json!({});
        for (field, uids) in [("succeeded", &self.uncounted_succeeded), ("failed", &self.uncounted_failed)] {
            if !uids.is_empty() {
                value[field] = json!(uids);
            }
        }
        value
    }

    /// Whether no pod is running and all are counted.
    pub fn is_over(&self) -> bool {
        self.active == 0
            && self.terminating == 0
            && self.release.is_empty()
            && self.uncounted_succeeded.is_empty()
            && self.uncounted_failed.is_empty()
    }
}

/// Whether a deleted pod is replaced only when it has finished.
pub fn waits_for_end(spec: &JobSpec) -> bool {
    spec.pod_replacement_policy.as_deref() == Some("Failed")
}

/// Whether a pod counts as failed. Deleted pods do, unless `podReplacementPolicy` is Failed: then they have to finish
/// first.
fn has_failed(pod: &Pod, is_going: bool, spec: &JobSpec) -> bool {
    match facts::phase(pod) {
        "Failed" => true,
        "Pending" => is_going,
        _ => is_going && !waits_for_end(spec),
    }
}
