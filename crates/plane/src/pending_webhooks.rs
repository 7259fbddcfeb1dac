//! Controllers' writes that wait for webhooks: the calls leave with the batch, and the key is reconciled again when
//! they are answered.
//!
//! Guarantees: an answer is used once, for the write that caused the call. The repeated plan has the time, names and
//! uids of the first one, so that it causes the same calls. Writes that it no longer contains are dropped. A key waits
//! for a limited time. After a crash nothing waits, and every key is reconciled again.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use stead_api::webhook::{Replay, ReviewRequest, ReviewResponse};
use stead_api::{Request, Target, Verb};
use stead_apiserver::CallPlan;

use crate::queue::Item;

/// How long a call may take: longer than the longest webhook timeout.
const OPEN_MAX: SignedDuration = SignedDuration::from_secs(45);
/// The most Events that may wait. Further ones are dropped, because Events are best effort.
const NOTES_MAX: usize = 256;

/// Identifies a call, for its answer.
pub type CallId = u64;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Waiter {
    Key(Item),
    /// An Event, which is written without another plan.
    Note(CallId),
}

#[derive(Debug)]
enum Pending {
    Waiting { plan: Box<CallPlan>, answers: Vec<Option<ReviewResponse>>, until: Timestamp },
    Answered(Box<Request>),
}

#[derive(Debug, Default)]
pub struct PendingWebhooks {
    pending: BTreeMap<Waiter, Pending>,
    open: BTreeMap<CallId, (Waiter, usize)>,
    /// Calls that have not left with a batch yet.
    calls: Vec<(CallId, ReviewRequest)>,
    last: CallId,
}

impl PendingWebhooks {
    /// Makes a key wait. Returns until when at most.
    pub fn defer(&mut self, item: &Item, plan: Box<CallPlan>, now: Timestamp) -> Timestamp {
        self.add(Waiter::Key(item.clone()), plan, now)
    }

    /// Makes an Event wait.
    pub fn defer_note(&mut self, plan: Box<CallPlan>, now: Timestamp) {
        let notes = self.pending.keys().filter(|waiter| matches!(waiter, Waiter::Note(_))).count();
        if notes < NOTES_MAX {
            let waiter = Waiter::Note(self.last + 1);
            self.add(waiter, plan, now);
        }
    }

    fn add(&mut self, waiter: Waiter, plan: Box<CallPlan>, now: Timestamp) -> Timestamp {
        let until = now.checked_add(OPEN_MAX).unwrap_or(Timestamp::MAX);
        for (index, question) in plan.questions.iter().enumerate() {
            self.last += 1;
            self.open.insert(self.last, (waiter.clone(), index));
            self.calls.push((self.last, question.clone()));
        }
        let answers = vec![None; plan.questions.len()];
        self.pending.insert(waiter, Pending::Waiting { plan, answers, until });
        until
    }

    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty() && self.open.is_empty() && self.calls.is_empty()
    }

    /// Takes the calls for the next batch.
    pub fn take_calls(&mut self) -> Vec<(CallId, ReviewRequest)> {
        std::mem::take(&mut self.calls)
    }

    /// Takes an answer. Returns the key if it has all its answers now.
    pub fn answer(&mut self, id: CallId, answer: ReviewResponse) -> Option<Item> {
        let (waiter, index) = self.open.remove(&id)?;
        let Some(Pending::Waiting { answers, .. }) = self.pending.get_mut(&waiter) else { return None };
        answers[index] = Some(answer);
        if answers.iter().any(Option::is_none) {
            return None;
        }
        let Some(Pending::Waiting { plan, answers, .. }) = self.pending.remove(&waiter) else { return None };
        let request = plan.answered(answers.into_iter().flatten().collect());
        self.pending.insert(waiter.clone(), Pending::Answered(Box::new(request)));
        match waiter {
            Waiter::Key(item) => Some(item),
            Waiter::Note(_) => None,
        }
    }

    /// Until when a key waits for answers, if it does.
    pub fn waits_until(&self, item: &Item) -> Option<Timestamp> {
        match self.pending.get(&Waiter::Key(item.clone()))? {
            Pending::Waiting { until, .. } => Some(*until),
            Pending::Answered(_) => None,
        }
    }

    fn answered(&self, item: &Item) -> Option<&Request> {
        match self.pending.get(&Waiter::Key(item.clone()))? {
            Pending::Answered(request) => Some(request),
            Pending::Waiting { .. } => None,
        }
    }

    /// The time for which an answered key is reconciled again.
    pub fn began(&self, item: &Item) -> Option<Timestamp> {
        self.answered(item)?.replay.as_ref().map(|replay| replay.began)
    }

    /// The answers for a write of this key.
    pub fn replay(&self, item: &Item, verb: Verb, target: &Target) -> Option<Box<Replay>> {
        let request = self.answered(item).filter(|request| request.verb == verb && request.target == *target)?;
        request.replay.clone()
    }

    /// Forgets the answers of a key.
    pub fn forget(&mut self, item: &Item) {
        self.pending.remove(&Waiter::Key(item.clone()));
    }

    /// Drops what has waited too long, and takes the answered Events.
    pub fn due_notes(&mut self, now: Timestamp) -> Vec<Request> {
        if self.pending.is_empty() {
            return Vec::new();
        }
        self.pending.retain(|_, pending| !matches!(pending, Pending::Waiting { until, .. } if *until <= now));
        let pending = &self.pending;
        self.open.retain(|_, (waiter, _)| pending.contains_key(waiter));
        let is_due = |one: &(&Waiter, &Pending)| matches!(one, (Waiter::Note(_), Pending::Answered(_)));
        let due: Vec<Waiter> = self.pending.iter().filter(is_due).map(|(waiter, _)| waiter.clone()).collect();
        let requests = due.iter().filter_map(|waiter| match self.pending.remove(waiter) {
            Some(Pending::Answered(request)) => Some(*request),
            _ => None,
        });
        requests.collect()
    }

    /// Whether an Event can be written now.
    pub fn has_due_notes(&self) -> bool {
        self.pending.iter().any(|one| matches!(one, (Waiter::Note(_), Pending::Answered(_))))
    }
}
