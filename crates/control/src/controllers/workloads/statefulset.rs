//! The StatefulSet controller: runs pods with a stable identity and their own claims.
//!
//! Phases in this order: adopt and release pods, find the revisions, write the status, create missing replicas, delete
//! surplus pods, roll out the new revision, delete old revisions. A phase can end the plan. Its writes then wake the
//! set again.
//!
//! Guarantees:
//! - **Order** (B-10, B-11, B-13): with OrderedReady one pod is created or deleted at a time. Ordinal n is created only
//!   when all lower ones are available and not terminating. Pods are deleted from the highest ordinal. Scaling comes
//!   before updates.
//! - **AtMostOne** (B-39): a pod is created only if its ordinal has no pod object, not even a terminating or finished
//!   one.
//! - **Kept** (B-29): this controller never deletes claims. A retention policy only sets their owners. For those of a
//!   lost node see `lost_volume.rs`.
//!
//! Upstream: pkg/controller/statefulset; rows S-*, ST-*, B-*, CR-* of docs/behaviour.md.

pub mod address;
pub mod claims;
mod conditions;
pub mod in_place;
pub mod lost_volume;
mod pods;
mod replica;
pub(crate) mod revision;
mod rollout;
pub mod seed;
pub mod set;
mod status;

use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSet;
use pods::{Blocked, Pods};
use revision::Revisions;
use set::{Member, Set, wake_when_available};
use stead_api::{Key, LabelSelector, Object};
use stead_store::Event;

use crate::controllers::workloads::dependencies;
use crate::facts::backup::set_of;
use crate::facts::names::{CLAIM, CONTROLLER_REVISION, POD, SET_BACKUP, STATEFUL_SET};
use crate::facts::owner::OwnerId;
use crate::facts::{self, matching, ordinal};
use crate::index::{Adoptable, StatefulSetPods, read_count};
use crate::plan::{ANY, Controller, Plan, Settles, View, Watch, lookup};
pub(crate) use revision::Fnv32;

/// The most pods that one plan creates or deletes with Parallel (upstream: slow-start batches of up to 500).
const PODS_PER_PLAN_MAX: usize = 100;

pub const CONTROLLER: Controller = Controller {
    name: "statefulset-controller",
    settles: Settles::AfterStatus,
    watches: &[
        Watch { kind: STATEFUL_SET, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: ANY, keys: |view, event| dependencies::dependents(view, event, STATEFUL_SET) },
        Watch { kind: POD, keys: sets_of_pod },
        Watch { kind: CONTROLLER_REVISION, keys: sets_of_revision },
        Watch { kind: CLAIM, keys: sets_of_claim },
        Watch { kind: SET_BACKUP, keys: |_, event| Vec::from_iter(set_of(&event.object)) },
    ],
    group_watches: &[],
    reconcile,
};

/// Wakes the old and the new owner of a pod. Without one, wakes the set whose pod name it has, because the set may
/// adopt the pod or wait for the name.
fn sets_of_pod(view: &View, event: &Event) -> Vec<Key> {
    let mut keys = owners(event);
    if event.object.meta.controller().is_none()
        && let Some((set, _)) = ordinal::parent_and_ordinal(&event.key().name)
        && view.get(STATEFUL_SET, &event.key().namespace, set).is_some()
    {
        keys.push(Key::new(STATEFUL_SET, &event.key().namespace, set));
    }
    keys
}

fn sets_of_revision(view: &View, event: &Event) -> Vec<Key> {
    let keys = owners(event);
    if !keys.is_empty() || event.deleted {
        return keys;
    }
    lookup::selecting(view, STATEFUL_SET, &event.object)
}

/// Wakes the set of a deleted claim, because a pod may wait for the new one (B-08, B-34, B-35). Its status also tells
/// whether claims are ready.
fn sets_of_claim(view: &View, event: &Event) -> Vec<Key> {
    let is_news =
        event.deleted || event.old.as_deref().is_some_and(matching::is_ready) != matching::is_ready(&event.object);
    let Some((stem, _)) = ordinal::parent_and_ordinal(&event.key().name).filter(|_| is_news) else {
        return Vec::new();
    };
    // `a-b-c` can be template `a` of set `b-c`, or `a-b` of `c`.
    let set_of = |(dash, _): (usize, &str)| {
        let (template, name) = (&stem[..dash], &stem[dash + 1..]);
        let set = view.get(STATEFUL_SET, &event.key().namespace, name)?;
        let typed = set.view::<StatefulSet>();
        let templates = typed.spec.as_ref().and_then(|spec| spec.volume_claim_templates.as_ref());
        let has_it = templates.into_iter().flatten().any(|one| one.metadata.name.as_deref() == Some(template));
        has_it.then(|| set.key.clone())
    };
    stem.match_indices('-').filter_map(set_of).collect()
}

fn owners(event: &Event) -> Vec<Key> {
    let mut keys = Vec::new();
    for object in event.old.iter().chain([&event.object]) {
        if let Some(owner) = object.meta.controller().filter(|owner| owner.kind == "StatefulSet") {
            let key = Key::new(STATEFUL_SET, &object.key.namespace, &owner.name);
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
    }
    keys
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let Some(object) = view.at(key) else { return Plan::none() };
    let set = Set::of(*view, object);
    let mut plan = Plan::none();
    if set.selector.is_everything() || set.selector == LabelSelector::Nothing {
        return plan;
    }
    if adopt_and_release(&set, &mut plan) {
        return plan;
    }
    let pods = Pods::of(&set);
    let Some(mut revisions) = revision::revisions(&set, &mut plan) else { return plan };
    let waits_for = (pods.all().is_empty() && set.replicas() > 0).then(|| dependencies::unmet(view, object)).flatten();
    status::write(&set, &pods, &mut revisions, waits_for.as_deref(), &mut plan);
    if let Some(what) = waits_for {
        if !plan.is_empty() {
            plan.note(set::note(&set, true, dependencies::WAITING, what));
        }
    } else if !set.object.meta.is_deleting() {
        if conditions::roll_back(&set, &revisions, &mut plan) {
            return plan;
        }
        let rolls = !set.is_on_delete() && !set.options.is_paused;
        if rolls && rollout::replace_stuck(&set, &pods, &revisions, &mut plan) {
            return plan;
        }
        if keep_replicas(&set, &pods, &revisions, &mut plan) && remove_condemned(&set, &pods, &mut plan) && rolls {
            rollout::replace(&set, &pods, &revisions, &mut plan);
        }
        in_place::finish(&set, &pods, &revisions, &mut plan);
        claims::grow(&set, &pods, &mut plan);
    }
    revision::trim(&set, &pods, &revisions, &mut plan);
    plan
}

/// B-24, B-25, B-28: adopts orphans whose labels and name match, and releases pods that no longer match. Returns
/// whether there were any. The next plan then continues.
fn adopt_and_release(set: &Set, plan: &mut Plan) -> bool {
    let before = plan.actions.len();
    let uid = &set.object.meta.uid;
    plan.add_for_each(&set.view, strangers(set), |plan, pod| plan.update(POD, facts::released(pod, uid)));
    if !set.object.meta.is_deleting() {
        let members = lookup::orphans(
            &set.view,
            (POD, &set.object.key.namespace),
            &set.selector,
            Adoptable::NamedAfter(set.name()),
        );
        plan.add_for_each(&set.view, members, |plan, pod| plan.update(POD, facts::adopted(pod, set.owner_reference())));
    }
    plan.actions.len() > before
}

/// The pods of the set that no longer match it and are not being deleted.
fn strangers<'a>(set: &Set<'a>) -> impl Iterator<Item = &'a Arc<Object>> {
    let pods = set.view.index.statefulset_pods.of(&OwnerId::of(set.object));
    let terminating = pods.states().filter(|(state, _)| state.is_terminating);
    let ordinals = terminating.fold(pods.unselected(&set.selector), |rest, (_, ordinals)| rest.without(ordinals));
    let unselected = std::iter::successors(ordinals.next(0), move |last| ordinals.next(last + 1))
        .map(|ordinal| set.pod_name(ordinal));
    let names = pods.without_ordinal().map(|name| name.to_string()).chain(unselected);
    let found = names.filter_map(|name| set.view.get(POD, set.namespace(), &name));
    // The selector can contain labels whose value differs for each pod.
    let fits = |pod: &Object| {
        set.selector.matches(&pod.meta.labels) && ordinal::ordinal_in(set.name(), &pod.key.name).is_some()
    };
    found.filter(move |pod| !fits(pod))
}

/// Visits the ordinals that `next` finds, until `visit` returns `false` or the slice is full. Returns whether it has
/// visited all.
fn visit_each(
    set: &Set,
    plan: &mut Plan,
    next: impl Fn(i64, Blocked) -> Option<i64>,
    mut visit: impl FnMut(&mut Plan, i64) -> bool,
) -> bool {
    let (mut from, mut changed, mut blocked) = (0, 0, 0);
    while let Some(ordinal) = next(from, Blocked::after(blocked)) {
        read_count::add(1);
        if changed == set.view.writes_max {
            plan.wake(set.view.now);
            return false;
        }
        let before = plan.actions.len();
        if !visit(plan, ordinal) {
            return false;
        }
        match plan.actions.len() > before {
            true => changed += 1,
            false => blocked += 1,
        }
        from = ordinal + 1;
    }
    true
}

/// Creates, replaces and repairs replicas in order (B-10, B-12, B-14, B-38). Returns whether the next phase may run.
fn keep_replicas(set: &Set, pods: &Pods, revisions: &Revisions, plan: &mut Plan) -> bool {
    if let Some(at) = pods.next_replacement(set) {
        plan.wake(at);
    }
    let mut made = 0;
    // Claims take room in the slice, too.
    let actions_max = plan.actions.len().saturating_add(set.view.writes_max);
    let next = |from, blocked| pods.next_in_need(set, from, blocked);
    let has_visited_all = visit_each(set, plan, next, |plan, ordinal| {
        let Some(member) = pods.member(set, ordinal) else {
            // The name may be used again only now that the old pod object is gone (B-39).
            made += usize::from(replica::create(set, ordinal, revisions, plan));
            return !set.is_ordered() && made < PODS_PER_PLAN_MAX && plan.actions.len() < actions_max;
        };
        if facts::is_finished(&member.pod) {
            replace(set, &member, plan);
            // With Parallel the others do not wait for the replacement.
            return !set.is_ordered();
        }
        if facts::phase(&member.pod) == "Pending" {
            claims::create_missing(set, ordinal, plan);
        }
        if set.is_ordered() && (member.is_terminating() || !member.is_running_and_available()) {
            wake_when_available(&member, plan);
            return false;
        }
        replica::repair(set, &member, plan);
        true
    });
    has_visited_all && made == 0
}

/// B-14: deletes a finished pod so that it can be replaced. The minimum age limits the rate if a node rejects each new
/// pod at once.
fn replace(set: &Set, member: &Member, plan: &mut Plan) {
    if !member.is_terminating() && StatefulSetPods::replaceable_at(member.object, &member.pod) <= set.view.now {
        replica::delete(set, member, plan);
    }
}

/// B-11: deletes pods outside the range of ordinals from the highest one (B-26). Returns whether the next phase may
/// run.
fn remove_condemned(set: &Set, pods: &Pods, plan: &mut Plan) -> bool {
    let next = |from, blocked| pods.next_condemned_with_misowned_claims(set, from, blocked);
    let are_owners_set = visit_each(set, plan, next, |plan, ordinal| {
        pods.member(set, ordinal).iter().for_each(|member| claims::retain_all(set, member, true, plan));
        true
    });
    if !are_owners_set {
        return false;
    }
    let mut removed = 0;
    let mut from = i64::MAX;
    while let Some(ordinal) = pods.last_condemned(set, from) {
        from = ordinal - 1;
        let Some(member) = pods.member(set, ordinal) else { continue };
        if member.is_terminating() {
            if set.is_ordered() {
                return false;
            }
            continue;
        }
        if set.is_ordered() && !member.is_running_and_available() && pods.first_unhealthy(set) != Some(ordinal) {
            wake_when_available(&member, plan);
            return false;
        }
        if facts::is_ready(&member.pod) && !rollout::has_handed_over(set, &member, plan) {
            return false;
        }
        replica::delete(set, &member, plan);
        removed += 1;
        if set.is_ordered() || removed == PODS_PER_PLAN_MAX.min(set.view.writes_max) {
            return false;
        }
    }
    removed == 0
}

#[cfg(test)]
mod tests;
