//! Rolling updates of a StatefulSet: updates outdated pods in place, or deletes them so that they are created at the
//! new revision.
//!
//! Guarantees: starts at the highest ordinal (B-16), and leaves the pods below the partition (S-08, B-21). At most
//! `maxUnavailable` pods, rounded down but at least one (S-09, X-02), are unavailable because of the rollout. A leader
//! goes alone, and last unless the set says first.
//!
//! Unavailable pods of the new revision and terminating pods use up the budget. Unavailable pods of an old revision do
//! not, because replacing them can only help. With OrderedReady the rollout waits for every pod that is not
//! ready (B-17), unless that is stuck.

use stead_api::IntOrPercent;

use super::pods::{Blocked, Pods};
use super::revision::{Revisions, counts_current};
use super::set::{Member, Set, note};
use super::{in_place, replica};
use crate::facts;
use crate::facts::names::REVISION_LABEL;
use crate::index::PodState;
use crate::plan::Plan;
use crate::plan::hook::{self, Outcome};

const SWITCHOVER_RETRY_SECONDS: i64 = 10;

/// Takes the next step of the rollout. Assumes that the replicas are complete and condemned pods are gone.
pub fn replace(set: &Set, pods: &Pods, revisions: &Revisions, plan: &mut Plan) {
    if pods.outdated(set, revisions, 1, &set.wanted, |_| true).is_empty() {
        return;
    }
    let unavailable = pods.unavailable(set, &revisions.update);
    let budget = max_unavailable(set).saturating_sub(unavailable).min(set.view.writes_max);
    let all_followers = set.wanted.without(&pods.leaders(set));
    let leader = pods.outdated(set, revisions, 1, &set.wanted.without(&all_followers), |_| true);
    let followers = pods.outdated(set, revisions, budget.max(1), &all_followers, |_| true);
    let is_leaders_turn = followers.is_empty() || set.options.is_leader_first && !leader.is_empty();
    let (next, budget) = if is_leaders_turn { (leader, usize::from(unavailable == 0)) } else { (followers, budget) };
    for member in next.into_iter().take(budget).filter_map(|ordinal| pods.member(set, ordinal)) {
        let update = in_place::prepare(set, &member, revisions);
        let keeps_role = set.options.is_leader_first || update.as_ref().is_some_and(|update| !update.restarts);
        if keeps_role || has_handed_over(set, &member, plan) {
            match update {
                Some(update) => update.begin(set, &member, plan),
                None => replica::delete(set, &member, plan),
            }
        }
    }
}

/// X-01, B-18: deletes outdated pods that are stuck. They serve nobody, and the rollout would wait for them for ever.
/// Returns whether there were any.
pub fn replace_stuck(set: &Set, pods: &Pods, revisions: &Revisions, plan: &mut Plan) -> bool {
    let mut stuck = pods.outdated(set, revisions, super::PODS_PER_PLAN_MAX, &set.wanted, |state| state.is_stuck);
    if stuck.is_empty() {
        return false;
    }
    let mut most = set.view.writes_max;
    if set.is_ordered() {
        // One at a time, and only while the set waits for one of them: a pod above another that is not ready would not
        // be created again.
        let is_stuck = |state: &PodState| state.is_stuck && !state.is_terminating && state.revision != revisions.update;
        let Some(first) = pods
            .next_in_need(set, 0, Blocked::Skip)
            .filter(|first| pods.with(is_stuck).any(|ordinal| ordinal == *first))
        else {
            return false;
        };
        if first >= set.start() + set.partition().unwrap_or(0) {
            stuck.push(first);
        } else if !stuck.contains(&first) {
            return false;
        }
        stuck.reverse();
        most = 1;
    }
    let current = pods.count(|state| !state.is_terminating && state.revision == revisions.current) as i64;
    // Deleting a pod that would come back at the same revision (B-15) would go on for ever.
    let changes = |member: &Member| {
        !counts_current(set)
            || member.object.meta.label(REVISION_LABEL) != Some(&revisions.current)
            || member.ordinal >= set.start() + current - 1
    };
    let members: Vec<Member> =
        stuck.into_iter().filter_map(|ordinal| pods.member(set, ordinal)).filter(changes).take(most).collect();
    members.iter().for_each(|member| replica::delete(set, member, plan));
    !members.is_empty()
}

/// Whether a pod may stop as far as its role goes. A leader is asked to hand over until that succeeds or it no longer
/// leads.
pub fn has_handed_over(set: &Set, member: &Member, plan: &mut Plan) -> bool {
    let has_successor = set.replica_ordinals().any(|other| other != member.ordinal);
    let Some(switchover) = set.options.hooks.switchover.as_ref().filter(|_| has_successor) else { return true };
    let occasion = format!("generation {}", set.object.meta.generation);
    match hook::outcome(&set.view, member.object, switchover, &occasion, plan) {
        Outcome::Running => return false,
        Outcome::Succeeded => return true,
        _ if !set.is_leader(&member.object.meta.labels) => return true,
        Outcome::NotRequested => plan.note(note(
            set,
            true,
            "Switchover",
            format!("Asking the leader {} to hand over", member.object.key.name),
        )),
        Outcome::Failed { why, requested_at, .. } => {
            plan.note(note(set, false, "FailedSwitchover", why));
            let again = facts::after(requested_at, SWITCHOVER_RETRY_SECONDS);
            if again > set.view.now {
                plan.wake(again);
                return false;
            }
        }
    }
    hook::request(&set.view, member.object, switchover, &occasion, plan);
    false
}

fn max_unavailable(set: &Set) -> usize {
    let given = set.rolling_update().and_then(|rolling| IntOrPercent::try_from(rolling.max_unavailable.as_ref()?).ok());
    let replicas = i32::try_from(set.replicas()).unwrap_or(i32::MAX);
    given.and_then(|limit| usize::try_from(limit.of(replicas, false)).ok()).unwrap_or(0).max(1)
}
