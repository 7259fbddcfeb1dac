//! A slice: the amount of work that controllers do before the next requests have their turn.
//!
//! Guarantees (Bounded): a slice ends when its budget is used up. Costs are counted in objects read and written and
//! never in time, so the same requests always have the same result. A plan gets a limit on its actions, and is then
//! applied whole. A plan that has to read more than fits into the slice stops without actions, and continues in the
//! next one from its memory.
//!
//! A slice overruns by its last plan. The longest are those that concern all pods of one node or all volumes of one
//! group snapshot, and the write of an Endpoints object with 1,000 addresses.
//!
//! One write is never divided. The status of a CronJob lists all its active Jobs, and that of an Indexed Job each gap
//! in its completed indexes. Admission compares a write with every webhook and policy, and with every quota and
//! LimitRange of its namespace.

use std::collections::BTreeMap;

use jiff::Timestamp;
use stead_api::Request;
use stead_apiserver::serve_write;
use stead_control::facts::cost::{ACTION_COST, DECODE_COST, WRITE_COST};
use stead_control::plan::memory::Memory;
use stead_control::plan::{Action, Delegation, Note, Plan, Settles, View};

use super::{Applied, Plane, RequestId, is_namespace_terminating, take_notes};
use crate::queue::Item;

/// The cost of a reconciliation in addition to the objects that it reads.
const KEY_COST: u64 = 25;
/// The default budget of a slice.
pub const SLICE_COST: u64 = 512 * WRITE_COST;
/// The share of the controllers that a new pod waits for, compared to others. So pods get their volumes and nodes
/// before more are created. Old Events are deleted with the same share, or that could not keep up with new pods.
const POD_START_SHARE: u64 = 6;
/// The most reconciliations of one key in a slice.
pub const RECONCILES_PER_KEY_MAX: u32 = 256;
/// The most plans of a delegate in a row. A claim needs two to become Bound.
const DELEGATE_PLANS_MAX: usize = 4;

pub struct Budget {
    /// The budget of a slice.
    slice: u64,
    /// The number of reconciliations since the start.
    keys: u64,
    /// The cost of the passes of `startup.rs`, of recounts, and of [`Plan::reading_cost`].
    passes: u64,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { slice: SLICE_COST, keys: 0, passes: 0 }
    }
}

impl Plane {
    /// Sets the budget of the next slices. With none, they only apply requests.
    pub fn set_slice(&mut self, cost: u64) {
        self.budget.slice = cost;
    }

    /// Applies requests and runs controllers for one slice. Returns its cost.
    pub fn work(&mut self, now: Timestamp, requests: impl IntoIterator<Item = (RequestId, Box<Request>)>) -> u64 {
        // Time never goes back, even if the clock does.
        self.now = self.now.max(now);
        self.heartbeat_times.writes.begin(self.store.next_revision(), self.now);
        let before = self.spent();
        for (id, request) in requests {
            let reply = serve_write(&mut self.context(), &request);
            self.replies.push((id, reply));
        }
        self.settle();
        self.spent() - before
    }

    /// The cost of all work since the start.
    pub fn spent(&self) -> u64 {
        let snapshot = self.store.snapshot();
        snapshot.looked_at() + snapshot.revision() * WRITE_COST + self.budget.keys * KEY_COST + self.budget.passes
    }

    /// Reconciles until nothing is queued or the budget is used up.
    pub(super) fn settle(&mut self) {
        self.started.get_or_insert(self.now);
        self.queue.begin(self.now);
        self.continue_next_group();
        self.store.pass(self.now);
        for request in self.pending_webhooks.due_notes(self.now) {
            self.write_note(&request);
        }
        self.dispatch(None);
        if self.budget.slice == 0 {
            return;
        }
        self.budget.passes += self.start_up(self.budget.slice);
        if self.startup.is_counting() {
            return;
        }
        let end = self.spent() + self.budget.slice;
        // Recounts get half of the slice.
        let objects = usize::try_from(self.budget.slice / 2 / DECODE_COST).unwrap_or(usize::MAX);
        self.budget.passes += self.index.recount(self.store.snapshot(), objects) as u64 * DECODE_COST;
        let end = end.max(self.spent() + 1);
        let mut reconciles = BTreeMap::new();
        while self.spent() < end {
            let Some(item) = self.queue.pop() else { return };
            let reconciles = reconciles.entry(item.clone()).or_insert(0u32);
            *reconciles += 1;
            if *reconciles > RECONCILES_PER_KEY_MAX {
                // Two controllers that revert each other's writes must not block the others.
                self.queue.failed(item, self.now);
                continue;
            }
            if let Some(delegation) = self.reconcile(&item, end, None) {
                self.delegate(&item, delegation);
            }
        }
    }

    /// Makes the plan of a key and applies it. `end` is the total cost at which the slice is used up.
    fn reconcile(&mut self, item: &Item, end: u64, selected_node: Option<&str>) -> Option<Delegation> {
        let before = self.spent();
        self.budget.keys += 1;
        if let Some(until) = self.pending_webhooks.waits_until(item) {
            self.queue.wake_later(item.clone(), until);
            return None;
        }
        let now = self.pending_webhooks.began(item).unwrap_or(self.now);
        // With room for a single pod, a set would write its status for each one.
        let writes_max = usize::try_from(end.saturating_sub(before).max(self.budget.slice / 2) / ACTION_COST)
            .unwrap_or(usize::MAX)
            .max(1);
        let view = View { now, memory: self.memory(item), writes_max, selected_node, ..self.view() };
        let is_continued = view.memory.is_some_and(Memory::is_unfinished_plan);
        let mut plan = (self.controllers[item.0].reconcile)(&view, &item.1);
        self.budget.passes += plan.reading_cost;
        if plan.remember.as_ref().is_some_and(Memory::is_unfinished_plan) {
            self.remember(item, plan.remember);
            self.queue.continue_later(item.clone());
            self.charge(item, before);
            return None;
        }
        if is_continued {
            self.memories.forget(item);
        }

        // A plan that asks for the next one at once has work left. Only a plan's final part is rate-limited.
        let is_partial = plan.wake_at.is_some_and(|at| at <= now);
        let settles = self.settles(item, &plan);
        match (settles, is_partial) {
            _ if plan.actions.is_empty() => {}
            (true, true) => {}
            (true, false) => self.queue.wrote_summary(item),
            (false, _) => self.queue.wrote_other(item),
        }

        let delegation = plan.delegation.take();
        self.perform(item, plan);
        // The next part of a partial plan waits for its timer, and so for the next slice.
        self.dispatch((settles || is_partial).then_some(item));
        self.charge(item, before);
        delegation
    }

    /// Charges a key with all work since the total cost was `before`.
    fn charge(&mut self, item: &Item, before: u64) {
        let starts_pods = [
            stead_control::facts::state::SCHEDULER,
            stead_control::controllers::storage::volume::CONTROLLER.name,
            stead_control::controllers::cluster::garbage::expiry::CONTROLLER.name,
        ]
        .contains(&self.controllers[item.0].name);
        let share = if starts_pods { POD_START_SHARE } else { 1 };
        self.queue.charge(item, (self.spent() - before) / share);
    }

    fn delegate(&mut self, item: &Item, Delegation { controller, keys, node }: Delegation) {
        let controller = self.index_of(controller);
        for delegate in keys.into_iter().filter_map(|key| Some((controller?, key))) {
            for plans in 0..DELEGATE_PLANS_MAX {
                if !self.queue.take(&delegate) && plans > 0 {
                    break;
                }
                self.reconcile(&delegate, u64::MAX, Some(&node));
            }
        }
        self.queue.take(item);
        self.reconcile(item, u64::MAX, Some(&node));
    }

    /// Whether the plan's own writes do not have to wake its key.
    fn settles(&self, item: &Item, plan: &Plan) -> bool {
        let is_status = |action: &Action| matches!(action, Action::UpdateStatus { .. });
        match self.controllers[item.0].settles {
            Settles::Never => false,
            Settles::AfterStatus => plan.actions.iter().all(is_status),
            Settles::Always => true,
        }
    }

    /// Applies the actions of a plan until one fails or waits for webhooks.
    fn perform(&mut self, item: &Item, plan: Plan) {
        let mut refused = false;
        let first_write = (!plan.actions.is_empty()).then(|| self.store.next_revision());
        for (applied, mut action) in plan.actions.into_iter().enumerate() {
            let (on_success, on_failure) = take_notes(&mut action);
            match self.apply(item, action, plan.with_status) {
                Ok(Applied::Written) => {
                    if let Some(note) = on_success {
                        self.record_success(item.0, note);
                    }
                }
                Ok(Applied::NeedsWebhooks(call)) => {
                    if applied > 0 {
                        self.record_up_to(item, &plan.events, applied);
                    }
                    let until = self.pending_webhooks.defer(item, call, self.now);
                    return self.queue.wake_later(item.clone(), until);
                }
                Err(status) => {
                    // Creations in a terminating namespace always fail, which needs no Event.
                    if !is_namespace_terminating(&status) {
                        self.record_refusal(item, on_failure, &status);
                        if let Some(on_refusal) = &plan.on_refusal {
                            self.show_refusal(item, on_refusal, &status);
                        }
                    }
                    refused = true;
                    break;
                }
            }
        }
        self.pending_webhooks.forget(item);
        // If admission refuses the first part of a plan or undoes it, the rest has to wait for the back-off.
        let is_stuck = plan.wake_at.is_some_and(|at| at <= self.now)
            && (refused || first_write == Some(self.store.next_revision()));
        self.record_up_to(item, &plan.events, usize::MAX);
        if let Some(at) = plan.wake_at.filter(|_| !is_stuck) {
            self.queue.wake_later(item.clone(), at);
        }
        if let Some(group) = plan.wake_group {
            self.wake_group((item.0, group));
        }
        if plan.measure {
            self.meter.ask(item);
        }
        self.remember(item, plan.remember.filter(|_| !refused));
        if refused || is_stuck || plan.retry {
            self.queue.failed(item.clone(), self.now);
        } else {
            self.queue.succeeded(item);
        }
    }

    /// Records the Events of a plan's first actions. The next plan finds no reason for them any more.
    fn record_up_to(&mut self, item: &Item, events: &[(usize, Note)], actions: usize) {
        events.iter().take_while(|(after, _)| *after <= actions).for_each(|(_, note)| self.record(item.0, note));
    }

    fn remember(&mut self, item: &Item, memory: Option<Memory>) {
        self.memories.keep(item, || self.store.snapshot().get(&item.1).map(AsRef::as_ref), memory);
    }
}
