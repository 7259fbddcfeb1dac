//! Creates and deletes a Job's pods.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::batch::v1::JobSpec;
use stead_api::Object;
use stead_json::{Value, json};

use super::tally::{INDEX_FAILURES, Tally, waits_for_end};
use crate::facts;
use crate::facts::job::{INDEX, TRACKED, is_tracked, untracked};
use crate::facts::names::POD;
use crate::index::NumberSet;
use crate::plan::{Action, Note, Plan, View};

/// The most pods that one plan creates or deletes.
const PODS_PER_PLAN_MAX: usize = 100;

/// Deletes a pod that will be counted when it has ended.
pub fn remove(job: &Arc<Object>, pod: &Arc<Object>, plan: &mut Plan) {
    plan.delete_noted(
        pod,
        Some(Note::normal(&job.key, "SuccessfulDelete", format!("Deleted pod: {}", pod.key.name))),
        Some(Note::warning(&job.key, "FailedDelete", "Error deleting: {error}")),
    );
}

/// Deletes a surplus pod without counting it.
pub fn give_up(job: &Arc<Object>, pod: &Arc<Object>, plan: &mut Plan) {
    if is_tracked(pod) {
        plan.update(POD, untracked(pod));
    }
    remove(job, pod, plan);
}

/// Creates missing pods and deletes surplus ones.
pub fn scale(view: &View, job: &Arc<Object>, spec: &JobSpec, tally: &Tally, plan: &mut Plan) {
    let parallelism = usize::try_from(spec.parallelism.unwrap_or(1)).unwrap_or(0);
    let active = tally.active;
    let wanted = match spec.completions {
        Some(all) => parallelism.min(left(tally, all)),
        None if tally.succeeded > 0 => active.min(parallelism),
        None => parallelism,
    };
    let surplus: Vec<&Arc<Object>> = surplus(tally, active.saturating_sub(wanted).min(PODS_PER_PLAN_MAX))
        .iter()
        .filter_map(|name| view.get(POD, &job.key.namespace, name))
        .collect();
    plan.add_for_each(view, &surplus, |plan, pod| give_up(job, pod, plan));
    let going = if waits_for_end(spec) { usize::try_from(tally.terminating).unwrap_or(0) } else { 0 };
    let missing = wanted.saturating_sub(active - surplus.len() + going).min(PODS_PER_PLAN_MAX).min(view.writes_max);
    if missing == 0 {
        return;
    }
    let is_per_index = tally.is_indexed && spec.backoff_limit_per_index.is_some();
    if let Some(at) = tally.pods.backoff_end().filter(|at| !is_per_index && *at > view.now) {
        return plan.wake(at);
    }
    if tally.is_indexed {
        return make_indexed(view, job, spec, tally, missing, plan);
    }
    (0..missing).for_each(|_| create(job, new_pod(job, None), plan));
}

/// The number of completions that are still needed.
fn left(tally: &Tally, all: i32) -> usize {
    let done = match tally.is_indexed {
        true => tally.completed.len() + tally.failed_indexes.len(),
        false => usize::try_from(tally.succeeded).unwrap_or(0),
    };
    usize::try_from(all).unwrap_or(0).saturating_sub(done)
}

/// Selects surplus pods: first those of indexes that are completed or have several pods, then others, starting with
/// those that have progressed least.
fn surplus(tally: &Tally, too_many: usize) -> BTreeSet<Arc<str>> {
    let pods = tally.pods;
    let mut chosen: BTreeSet<Arc<str>> = BTreeSet::new();
    let index_pods = |number: i64| pods.index(number).into_iter().flat_map(|index_pods| &index_pods.active);
    if tally.is_indexed {
        for done in [&tally.completed, &tally.failed_indexes] {
            let next = |from: i64| pods.active_indexes().next_common(done, from);
            for number in std::iter::successors(next(0), |number| next(number + 1)) {
                chosen.extend(index_pods(number).map(|pod| Arc::clone(&pod.name.0)));
            }
        }
        for number in pods.duplicated_indexes() {
            chosen.extend(index_pods(number).rev().skip(1).map(|pod| Arc::clone(&pod.name.0)));
        }
    }
    let mut others = pods.active().iter().map(|pod| &pod.name.0);
    while chosen.len() < too_many
        && let Some(name) = others.next()
    {
        chosen.insert(Arc::clone(name));
    }
    chosen
}

/// The lowest indexes that need a pod and may have one now.
fn next_indexes(view: &View, spec: &JobSpec, tally: &Tally, most: usize, plan: &mut Plan) -> BTreeSet<i64> {
    let nobody = NumberSet::default();
    let taken = [
        &tally.completed,
        &tally.failed_indexes,
        tally.pods.active_indexes(),
        if waits_for_end(spec) { tally.pods.terminating_indexes() } else { &nobody },
    ];
    let (end, is_per_index) = (i64::from(spec.completions.unwrap_or(0)), spec.backoff_limit_per_index.is_some());
    let failed = if is_per_index { tally.pods.indexes_with_backoff() } else { &nobody };
    let next =
        |from| Some(NumberSet::next_gap_of_all(taken.into_iter().chain([failed]), from)).filter(|next| *next < end);
    let mut lowest = BTreeSet::from_iter(std::iter::successors(next(0), |last| next(last + 1)).take(most));
    for (at, indexes) in tally.pods.indexes_by_backoff_end().take_while(|_| is_per_index) {
        let mut from = 0;
        while let Some(number) = indexes.next(from)
            && number < *lowest.last().filter(|_| lowest.len() == most).unwrap_or(&end)
        {
            from = NumberSet::next_gap_of_all(taken, number);
            if from > number {
                continue;
            }
            if at > view.now {
                plan.wake(at);
                return lowest;
            }
            if lowest.len() == most {
                lowest.pop_last();
            }
            lowest.insert(number);
            from += 1;
        }
    }
    lowest
}

fn make_indexed(view: &View, job: &Arc<Object>, spec: &JobSpec, tally: &Tally, missing: usize, plan: &mut Plan) {
    for number in next_indexes(view, spec, tally, missing, plan) {
        let own = tally.pods.index(number);
        let failed = own.into_iter().flat_map(|index_pods| &index_pods.finished).filter(|pod| pod.has_failed);
        let failed = failed.filter_map(|pod| view.get(POD, &job.key.namespace, &pod.name));
        let failures =
            failed.map(|pod| pod.meta.annotation(INDEX_FAILURES).and_then(|t| t.parse::<i32>().ok()).unwrap_or(0) + 1);
        let failures = failures.max().unwrap_or(0);
        let per_index = spec.backoff_limit_per_index.is_some();
        let number = i32::try_from(number).unwrap_or(i32::MAX);
        create(job, new_pod(job, Some((number, per_index.then_some(failures)))), plan);
    }
}

fn create(job: &Arc<Object>, value: Value, plan: &mut Plan) {
    plan.actions.push(Action::Create {
        kind: POD,
        value,
        on_success: Some(Note::normal(&job.key, "SuccessfulCreate", "Created pod: {name}")),
        on_failure: Some(Note::warning(&job.key, "FailedCreate", "Error creating: {error}")),
    });
}

/// A pod from the template. For an Indexed Job, `index` has the index and its number of failures.
fn new_pod(job: &Arc<Object>, index: Option<(i32, Option<i32>)>) -> Value {
    let value = job.value();
    let template = &value["spec"]["template"];
    let mut metadata = json!({"namespace": &*job.key.namespace, "generateName": format!("{}-", job.key.name),
        "ownerReferences": [facts::controller_reference("batch/v1", "Job", job)], "finalizers": [TRACKED]});
    for field in ["labels", "annotations"] {
        if !template["metadata"][field].is_null() {
            metadata[field] = template["metadata"][field].clone();
        }
    }
    let own = facts::list(&template["metadata"]["finalizers"]).iter().filter(|name| **name != TRACKED);
    let mut finalizers: Vec<Value> = own.cloned().collect();
    finalizers.push(json!(TRACKED));
    metadata["finalizers"] = json!(finalizers);
    let mut spec = template["spec"].clone();
    if let Some((index, failures)) = index {
        metadata["generateName"] = json!(format!("{}-{index}-", job.key.name));
        metadata["labels"][INDEX] = json!(index.to_string());
        metadata["annotations"][INDEX] = json!(index.to_string());
        if let Some(failures) = failures {
            metadata["annotations"][INDEX_FAILURES] = json!(failures.to_string());
        }
        spec["hostname"] = json!(format!("{}-{index}", job.key.name));
        tell_index(&mut spec);
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
}

/// Adds the completion index to the environment of the containers.
fn tell_index(spec: &mut Value) {
    const NAME: &str = "JOB_COMPLETION_INDEX";
    let variable = json!({"name": NAME, "valueFrom": {"fieldRef": {"apiVersion": "v1",
        "fieldPath": format!("metadata.labels['{INDEX}']")}}});
    for field in ["containers", "initContainers"] {
        for container in spec.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten() {
            let env = &mut container["env"];
            match env.as_array_mut() {
                Some(list) if list.iter().any(|one| one["name"] == NAME) => {}
                Some(list) => list.push(variable.clone()),
                None => *env = json!([variable]),
            }
        }
    }
}
