//! Rolling updates of a StatefulSet: deletes outdated pods, which are then created at the new revision.
//!
//! Guarantees: starts at the highest ordinal (B-16), and never replaces pods below the partition (S-08, B-21). At most `maxUnavailable` pods,
//! rounded down but at least one (S-09, X-02), are unavailable because of the rollout.
//! Assumes that the replicas are complete and condemned pods are gone. With OrderedReady every replica is available, because the earlier
//! phase waits for that, so a broken pod stops the rollout (B-17).
//!
//! Unavailable pods of the new revision and terminating pods use up the budget. Unavailable pods of an old revision do not, because replacing
//! them can only help. With Parallel a broken pod is therefore replaced after the template was corrected (B-18).

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use stead_api::IntOrPercent;

use super::pods::Pods;
use super::replica;
use super::revision::Revisions;
use super::set::Set;
use crate::plan::Plan;

pub fn replace(set: &Set, pods: &Pods, revisions: &Revisions, plan: &mut Plan) {
    if pods.outdated(set, &revisions.update, 0, 1).is_empty() {
        return;
    }
    let budget = max_unavailable(set).saturating_sub(pods.unavailable(set, &revisions.update));
    for ordinal in pods.outdated(set, &revisions.update, partition(set), budget.min(set.view.writes_max)) {
        if let Some(member) = pods.member(set, ordinal) {
            replica::delete(set, &member, plan);
        }
    }
}

fn partition(set: &Set) -> i64 {
    let rolling = set.spec().and_then(|s| s.update_strategy.as_ref()).and_then(|s| s.rolling_update.as_ref());
    i64::from(rolling.and_then(|r| r.partition).unwrap_or(0).max(0))
}

fn max_unavailable(set: &Set) -> usize {
    let rolling = set.spec().and_then(|s| s.update_strategy.as_ref()).and_then(|s| s.rolling_update.as_ref());
    let given = rolling.and_then(|r| r.max_unavailable.as_ref());
    let one = IntOrString::Int(1);
    let limit = IntOrPercent::try_from(given.unwrap_or(&one)).unwrap_or(IntOrPercent::Int(1));
    let replicas = i32::try_from(set.replicas()).unwrap_or(i32::MAX);
    usize::try_from(limit.of(replicas, false)).unwrap_or(0).max(1)
}
