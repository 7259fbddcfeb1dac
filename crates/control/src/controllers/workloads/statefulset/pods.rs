//! The pods of a StatefulSet: sums over all pods, and searches for pods that may need a change. The cost does not
//! depend on the number of pods that need none.

use std::borrow::Cow;
use std::ops::Range;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::revision::Revisions;
use super::set::{Member, Set};
use super::{claims, seed};
use crate::facts;
use crate::facts::in_place::UPDATING;
use crate::facts::names::POD;
use crate::facts::owner::OwnerId;
use crate::index::{NumberSet, Phase, PodState, StatefulSetPods, TemplateClaims, selects_single_pods};

/// What a search does with replicas for which nothing can be done now: a claim is about to go or has another
/// controller, the replica to copy has no pod, or a finished pod is too young to be replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Blocked {
    Find,
    Skip,
}

impl Blocked {
    /// A plan reads the first few of them, so that Events tell the reason.
    pub fn after(found: usize) -> Blocked {
        const FOUND_MAX: usize = 8;
        if found < FOUND_MAX { Blocked::Find } else { Blocked::Skip }
    }
}

pub struct Pods<'a> {
    pods: &'a StatefulSetPods,
    states: Vec<(&'a PodState, Cow<'a, NumberSet>)>,
    /// Pods that are ready but not yet available, by the time when they will be.
    waiting: Vec<(Timestamp, &'a NumberSet)>,
    /// The names of the volumeClaimTemplates, with the existing claims.
    claims: Vec<(String, &'a TemplateClaims)>,
}

impl<'a> Pods<'a> {
    pub fn of(set: &Set<'a>) -> Pods<'a> {
        let index = set.view.index;
        let pods = index.statefulset_pods.of(&OwnerId::of(set.object));
        let seconds = i64::from(set.min_ready_seconds());
        // A condition without a time counts as set now.
        let or_now = |since: Timestamp| if since == Timestamp::MAX { set.view.now } else { since };
        let available = |since: Timestamp| facts::after(or_now(since), seconds);
        let not_available = (seconds > 0).then(|| pods.ready_after(facts::after(set.view.now, -seconds)));
        let claims = |template: &str| index.statefulset_claims.of(&set.object.key.namespace, template, set.name());
        let unselected =
            if selects_single_pods(&set.selector) { NumberSet::NONE } else { pods.unselected(&set.selector) };
        let selected = |all: &'a NumberSet| {
            if unselected.is_empty() { Cow::Borrowed(all) } else { Cow::Owned(all.without(&unselected)) }
        };
        Pods {
            pods,
            states: pods
                .states()
                .map(|(state, all)| (state, selected(all)))
                .filter(|(_, ordinals)| !ordinals.is_empty())
                .collect(),
            waiting: not_available
                .into_iter()
                .flatten()
                .map(|(since, ordinals)| (available(since), ordinals))
                .collect(),
            claims: set.claim_templates().map(|(template, _)| (template.to_owned(), claims(template))).collect(),
        }
    }

    pub fn member(&self, set: &Set<'a>, ordinal: i64) -> Option<Member<'a>> {
        let object = set.view.get(POD, set.namespace(), &set.pod_name(ordinal))?;
        if !facts::is_controlled_by(object, &set.object.meta.uid) {
            return None;
        }
        let pod = object.view::<Pod>();
        let availability = match object.meta.annotation(UPDATING) {
            Some(_) => facts::Availability::NotReady,
            None => facts::availability(&pod, set.min_ready_seconds(), set.view.now),
        };
        Some(Member { object, pod, ordinal, availability })
    }

    /// The existing claims, by the name of their template.
    pub fn claims(&self) -> &[(String, &'a TemplateClaims)] {
        &self.claims
    }

    pub fn all(&self) -> &NumberSet {
        self.pods.all()
    }

    /// The ordinals of the pods with a matching state, in no order.
    pub fn with(&self, matches: impl Fn(&PodState) -> bool) -> impl Iterator<Item = i64> {
        self.states.iter().filter(move |(state, _)| matches(state)).flat_map(|(_, ordinals)| ordinals.iter())
    }

    /// The pods that lead the others.
    pub fn leaders(&self, set: &Set) -> NumberSet {
        set.options.leader.as_ref().map_or(NumberSet::NONE, |leader| self.pods.selected(leader))
    }

    /// The number of pods with a matching state.
    pub fn count(&self, matches: impl Fn(&PodState) -> bool) -> usize {
        self.states.iter().filter(|(state, _)| matches(state)).map(|(_, ordinals)| ordinals.len()).sum()
    }

    /// The number of pods that are running and available.
    pub fn available(&self) -> usize {
        let waiting: usize = self.waiting.iter().map(|(_, ordinals)| ordinals.len()).sum();
        self.count(PodState::is_running_and_ready).saturating_sub(waiting)
    }

    /// When the next pod becomes available.
    pub fn next_available(&self) -> Option<Timestamp> {
        self.waiting.iter().map(|(at, _)| *at).min()
    }

    /// The names of the pods' revisions, some of them more than once.
    pub fn revisions(&self) -> impl Iterator<Item = &str> {
        self.states.iter().map(|(state, _)| &*state.revision)
    }

    /// The next replica that may need a change: it is missing or finished, lacks a claim or a part of its identity or,
    /// with OrderedReady, is not healthy.
    pub fn next_in_need(&self, set: &Set, mut from: i64, blocked: Blocked) -> Option<i64> {
        loop {
            from = self.next_ordinal_in_need(set, set.wanted.next(from)?, blocked);
            if set.wanted.contains(from) {
                return Some(from);
            }
        }
    }

    fn next_ordinal_in_need(&self, set: &Set, from: i64, blocked: Blocked) -> i64 {
        // With OrderedReady a missing or finished pod holds up the others, whatever it waits for.
        let skips = blocked == Blocked::Skip && !set.is_ordered();
        let missing = if skips { self.next_creatable(set, from) } else { self.pods.all().next_gap(from) };
        let misowned = self.misowned_claims(set, false, blocked);
        let lacks_identity = |state: &PodState| {
            !state.has_name_label
                || set.needs_all_volumes() && self.claims.iter().any(|(template, _)| !state.claims.contains(template))
        };
        let of_states = self.states.iter().filter_map(|(state, ordinals)| {
            if state.phase == Phase::Finished && !set.is_ordered() {
                let first = ordinals.next(from).filter(|_| state.needs_replacement())?;
                return if skips { self.next_replaceable(set, ordinals, first) } else { Some(first) };
            }
            if set.is_ordered() && !state.is_healthy() || lacks_identity(state) {
                return ordinals.next(from);
            }
            let claims = self.claims.iter().filter(|_| state.phase == Phase::Pending);
            let without_claim = claims.filter_map(|(_, claims)| ordinals.next_without(claims.all(), from));
            without_claim.chain(misowned.iter().filter_map(|claims| ordinals.next_common(claims, from))).min()
        });
        let waiting = self.waiting.iter().filter(|_| set.is_ordered()).filter_map(|(_, ordinals)| ordinals.next(from));
        of_states.chain(waiting).fold(missing, i64::min)
    }

    /// The next ordinal that has no pod, no claim that is about to go, and does not wait for the pod of its
    /// predecessor.
    fn next_creatable(&self, set: &Set, mut from: i64) -> i64 {
        let mut taken = vec![self.pods.all()];
        for (_, claims) in &self.claims {
            taken.push(claims.deleting());
            taken.extend(
                claims.by_owners().filter(|(owners, _)| claims::are_stale(set, owners)).map(|(_, ordinals)| ordinals),
            );
        }
        let copied =
            set.claim_templates().zip(&self.claims).filter(|((_, template), _)| seed::needs_pod(set, template));
        let copied = Vec::from_iter(copied.map(|(_, (_, claims))| claims.all()));
        loop {
            from = NumberSet::next_gap_of_all(taken.iter().copied(), from);
            let lacks_source = set.wanted.previous(from - 1).is_some_and(|before| !self.pods.all().contains(before));
            let Some(claims) = copied.iter().find(|claims| lacks_source && !claims.contains(from)) else { return from };
            let with_own_source = set.view.index.replica_sources.next(&OwnerId::of(set.object), from);
            match [claims.next(from), self.pods.all().next(from), with_own_source].into_iter().flatten().min() {
                Some(next) if next == from => return from,
                Some(next) => from = next,
                None => return i64::MAX,
            }
        }
    }

    /// The next of these finished pods that is old enough to be replaced.
    fn next_replaceable(&self, set: &Set, finished: &NumberSet, mut from: i64) -> Option<i64> {
        loop {
            let next = finished.next(from)?;
            from = NumberSet::next_gap_of_all(self.too_young(set).map(|(_, ordinals)| ordinals), next);
            if from == next {
                return Some(next);
            }
        }
    }

    fn too_young(&self, set: &Set) -> impl Iterator<Item = (&Timestamp, &NumberSet)> + Clone {
        self.pods.replaceable_after(set.view.now)
    }

    /// When the next finished pod is old enough to be replaced.
    pub fn next_replacement(&self, set: &Set) -> Option<Timestamp> {
        self.too_young(set).next().map(|(at, _)| *at)
    }

    /// The claims that do not have the owners that the retention policy requires.
    fn misowned_claims(&self, set: &Set, is_condemned: bool, blocked: Blocked) -> Vec<&'a NumberSet> {
        let all = self.claims.iter().flat_map(|(_, claims)| claims.by_owners());
        all.filter(|(owners, _)| !claims::suits_policy(set, owners, is_condemned))
            .filter(|(owners, _)| blocked == Blocked::Find || !claims::have_conflict(set, owners))
            .map(|(_, ordinals)| ordinals)
            .collect()
    }

    /// The first unhealthy pod: first of the replicas, then of the condemned pods.
    pub fn first_unhealthy(&self, set: &Set) -> Option<i64> {
        let unhealthy = || self.states.iter().filter(|(state, _)| !state.is_healthy()).map(|(_, ordinals)| ordinals);
        let replicas = unhealthy().filter_map(|ordinals| ordinals.next_common(&set.wanted, 0)).min();
        replicas.or_else(|| unhealthy().filter_map(|ordinals| ordinals.next(0)).min())
    }

    /// The highest condemned pod up to an ordinal, that is, a pod outside the range of replicas. With Parallel,
    /// terminating ones do not count.
    pub fn last_condemned(&self, set: &Set, from: i64) -> Option<i64> {
        let states = self.states.iter().filter(|(state, _)| set.is_ordered() || !state.is_terminating);
        states.filter_map(|(_, ordinals)| ordinals.previous_without(&set.wanted, from)).max()
    }

    /// The next condemned pod whose claims do not have the owners that the retention policy requires.
    pub fn next_condemned_with_misowned_claims(&self, set: &Set, mut from: i64, blocked: Blocked) -> Option<i64> {
        let misowned = self.misowned_claims(set, true, blocked);
        loop {
            from = set.wanted.next_gap(from);
            from = misowned.iter().filter_map(|claims| claims.next_common(self.pods.all(), from)).min()?;
            if !set.wanted.contains(from) {
                return Some(from);
            }
        }
    }

    /// Up to `most` of some replicas with a matching state that the rollout has yet to update, the highest ones first.
    pub fn outdated(
        &self,
        set: &Set,
        revisions: &Revisions,
        most: usize,
        among: &NumberSet,
        matches: impl Fn(&PodState) -> bool,
    ) -> Vec<i64> {
        let mut found = Vec::new();
        for (state, ordinals) in
            self.states.iter().filter(|(state, _)| is_outdated(state, &revisions.update) && matches(state))
        {
            let is_withdrawn = revisions.withdrawn.as_deref() == Some(&state.revision);
            let first = set.start() + set.partition().filter(|_| !is_withdrawn).unwrap_or(0);
            let last = std::iter::successors(ordinals.previous_common(among, i64::MAX), |last| {
                ordinals.previous_common(among, last - 1)
            });
            found.extend(last.take_while(|ordinal| *ordinal >= first).take(most));
        }
        found.sort_unstable_by(|a, b| b.cmp(a));
        found.truncate(most);
        found
    }

    /// The number of replicas that are missing, or neither outdated nor available.
    pub fn unavailable(&self, set: &Set, revision: &str) -> usize {
        set.wanted.ranges().map(|(first, last)| self.unavailable_in(first..last + 1, revision)).sum()
    }

    fn unavailable_in(&self, range: Range<i64>, revision: &str) -> usize {
        let missing = (range.end - range.start) as usize - self.pods.all().count_in(&range);
        let others = self.states.iter().filter(|(state, _)| state.is_updating || !is_outdated(state, revision));
        let of_state = |(state, ordinals): &(&PodState, Cow<NumberSet>)| match state.is_healthy() {
            true => self.waiting.iter().map(|(_, waiting)| ordinals.count_common(waiting, &range)).sum(),
            false => ordinals.count_in(&range),
        };
        missing + others.map(of_state).sum::<usize>()
    }
}

fn is_outdated(state: &PodState, revision: &str) -> bool {
    state.revision != revision && !state.is_terminating
}
