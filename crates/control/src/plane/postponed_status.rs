//! Which writes of a workload's status can wait for its next plan.
//!
//! A slice has room for a few new pods, and on a slow processor for one or two. A status with each of them would cost as much as the pods.
//!
//! Guarantees: only counts of pods lag behind, and they are never too high. The new pods cause another plan, and a plan that creates none
//! writes its status.

use stead_api::Key;
use stead_json::Value;
use stead_store::Snapshot;

use crate::names::POD;
use crate::plan::Action;

/// A count may lack one in so many of the workload's dependents. So the status of a smaller workload is never postponed.
const LAG_PART: usize = 32;
const LAG_MAX: usize = 64;

/// Those of ReplicaSets, StatefulSets and Jobs.
const COUNTS: [&str; 8] = [
    "replicas",
    "fullyLabeledReplicas",
    "currentReplicas",
    "updatedReplicas",
    "readyReplicas",
    "availableReplicas",
    "active",
    "ready",
];

/// Whether the first action of a workload's plan is a status that can wait.
pub(super) fn can_wait(snapshot: &Snapshot, workload: &Key, actions: &[Action]) -> bool {
    let [Action::UpdateStatus { kind, value }, rest @ ..] = actions else { return false };
    *kind == workload.kind
        && rest.iter().any(|action| matches!(action, Action::Create { kind: POD, .. }))
        && snapshot.get(workload).is_some_and(|stored| {
            let lag = (snapshot.count_owned(&stored.meta.uid) / LAG_PART).min(LAG_MAX);
            lag > 0 && has_only_grown(&stored.value()["status"], &value["status"], lag as i64)
        })
}

fn has_only_grown(old: &Value, new: &Value, by_at_most: i64) -> bool {
    let mut fields = [old, new].into_iter().filter_map(Value::as_object).flatten().map(|(name, _)| name.as_str());
    fields.all(|field| {
        let growth = || new[field].as_i64().unwrap_or(0) - old[field].as_i64().unwrap_or(0);
        if COUNTS.contains(&field) { (0..=by_at_most).contains(&growth()) } else { old[field] == new[field] }
    })
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::has_only_grown;

    #[test]
    fn a_falling_count_and_any_other_field_cannot_wait() {
        let old = json!({"replicas": 90, "observedGeneration": 1});
        assert!(has_only_grown(&old, &json!({"replicas": 92, "readyReplicas": 1, "observedGeneration": 1}), 2));
        for new in [
            json!({"replicas": 93, "observedGeneration": 1}),
            json!({"replicas": 89, "observedGeneration": 1}),
            json!({"observedGeneration": 1}),
            json!({"replicas": 90, "observedGeneration": 2}),
            json!({"replicas": 90, "observedGeneration": 1, "conditions": [{"type": "Available"}]}),
        ] {
            assert!(!has_only_grown(&old, &new, 2), "{new}");
        }
    }
}
