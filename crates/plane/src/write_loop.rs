//! `WriteLoop`: takes requests, ticks and the outcomes of commits, and says what to commit, publish and reply.
//!
//! A tick applies requests for Leases, then those of users, then those of nodes, and then runs controllers for one
//! slice. One or several slices form a batch. While a batch is being committed, the loop works on the next one.
//!
//! Guarantees (Durable): batches are committed one at a time and in order. A batch's head is published after its
//! commit, and its replies and effects leave after that. `outage.rs` handles commits that fail. The loop counts slices
//! and never measures them, so the simulator reaches every state that the server does.

mod lines;
mod messages;
mod outage;

use jiff::Timestamp;
use stead_api::{Request, Status};
use stead_apiserver::Reply;

use self::lines::Lines;
pub use self::messages::{Attempt, Input, Output};
use self::outage::Outage;
use crate::{Batch, Plane, RequestId, WRITE_COST};

/// How many slices a busy loop collects for one commit. After each commit, writes copy the parts of the snapshot that
/// they change, so fewer commits make writes cheaper.
const SLICES_PER_BATCH: u32 = 4;
/// How many slices the loop works ahead of a slow commit.
const SLICES_AHEAD_MAX: u32 = 8;
/// How many slices in a row controllers skip while requests of nodes queue up. Otherwise they would create pods faster
/// than nodes start them, and every other pod would wait behind those.
const SKIPPED_MAX: u32 = 4;
/// The number of requests that a slice takes from each line.
const REQUESTS_MIN: u64 = 4;
const REQUESTS_MAX: u64 = 64;

/// By request id. A client leaves when it has its reply.
type Clients<Client> = Vec<Option<Client>>;

/// `Client` is whatever the driver needs to deliver a reply.
pub struct WriteLoop<Client> {
    plane: Plane,
    lines: Lines<Client>,
    effect_results: Vec<Request>,
    open: OpenBatch<Client>,
    /// The clients of the batch that is being committed, or that waits for another attempt.
    committing: Option<Clients<Client>>,
    outage: Option<Outage<Client>>,
    skipped: u32,
    /// Whether the plane has changed outside of a slice.
    needs_slice: bool,
    is_stopping: bool,
    outputs: Vec<Output<Client>>,
}

/// The work since the last batch was taken.
struct OpenBatch<Client> {
    clients: Clients<Client>,
    slices: u32,
    has_user: bool,
    has_deletion: bool,
}

impl<Client> Default for OpenBatch<Client> {
    fn default() -> Self {
        OpenBatch { clients: Vec::new(), slices: 0, has_user: false, has_deletion: false }
    }
}

impl<Client> WriteLoop<Client> {
    /// Starts while the plane's first batch is being committed. The driver reports the outcome like that of any
    /// [`Output::Commit`].
    pub fn committing_first_batch(plane: Plane) -> Self {
        WriteLoop {
            plane,
            lines: Lines::default(),
            effect_results: Vec::new(),
            open: OpenBatch::default(),
            committing: Some(Vec::new()),
            outage: None,
            skipped: 0,
            needs_slice: false,
            is_stopping: false,
            outputs: Vec::new(),
        }
    }

    /// The driver has to carry out the outputs in their order.
    #[must_use]
    pub fn step(&mut self, now: Timestamp, input: Input<Client>) -> Vec<Output<Client>> {
        match input {
            Input::Request(request, client) => self.lines.push(request, client),
            Input::EffectResult(request) => self.effect_results.push(*request),
            Input::WebhookResponse(id, response) => self.plane.answer(id, *response),
            Input::Measured(measured) => self.plane.measured(*measured),
            Input::Renewed(facts) => {
                self.plane.renew(now, facts.0, &facts.1);
                self.needs_slice = true;
            }
            Input::Tick { .. } if self.outage.is_some() => self.tick_in_outage(now),
            Input::Tick { budget } => self.tick(now, budget),
            Input::Committed(batch) => self.release(*batch),
            Input::Failed(batch, why) => self.hold(now, batch, why),
            Input::Deposed => self.give_up(),
            Input::Stop => self.is_stopping = true,
        }
        std::mem::take(&mut self.outputs)
    }

    /// When the next tick is due, if no other input comes before.
    pub fn wake_at(&self, now: Timestamp) -> Option<Timestamp> {
        if let Some(outage) = &self.outage {
            return outage.retry_at().map(|at| if self.is_stopping || self.lines.count() > 0 { now } else { at });
        }
        match self.committing {
            Some(_) if !self.may_work() => None,
            None if self.is_stopping || self.open.slices > 0 => Some(now),
            _ if self.has_work(now) => Some(now),
            _ => self.plane.wake_at(),
        }
    }

    pub fn plane(&self) -> &Plane {
        &self.plane
    }

    /// For the plane's memory limits.
    pub fn plane_mut(&mut self) -> &mut Plane {
        &mut self.plane
    }

    /// The number of requests that are not applied yet.
    pub fn queued(&self) -> usize {
        self.lines.count()
    }

    /// After [`Output::Stopped`]: the clients whose requests were not applied.
    pub fn into_unserved(mut self) -> impl Iterator<Item = Client> {
        std::iter::from_fn(move || self.lines.pop()).map(|(_, client)| client)
    }

    fn has_work(&self, now: Timestamp) -> bool {
        let has_requests = self.lines.count() > 0 || !self.effect_results.is_empty();
        has_requests || self.needs_slice || self.plane.wake_at().is_some_and(|at| at <= now)
    }

    fn may_work(&self) -> bool {
        !self.is_stopping && self.open.slices < SLICES_AHEAD_MAX
    }

    fn is_commit_due(&self, now: Timestamp) -> bool {
        if self.committing.is_some() || self.open.slices == 0 {
            return false;
        }
        let has_all_users = self.open.has_user && !self.lines.has_users();
        has_all_users || self.open.slices >= SLICES_PER_BATCH || self.is_stopping || !self.has_work(now)
    }

    fn tick(&mut self, now: Timestamp, budget: u64) {
        if self.may_work() && !self.is_commit_due(now) {
            self.run_slice(now, budget);
        }
        if self.is_commit_due(now) {
            self.committing = Some(std::mem::take(&mut self.open).clients);
            self.outputs.push(Output::Commit(Box::new(self.plane.take_batch()), Attempt::First));
        } else if self.is_stopping && self.committing.is_none() {
            self.outputs.push(Output::Stopped);
        }
    }

    fn run_slice(&mut self, now: Timestamp, budget: u64) {
        let per_line = (budget / WRITE_COST).clamp(REQUESTS_MIN, REQUESTS_MAX) as usize;
        let nodes_lag = self.lines.of_nodes() > per_line && !self.plane.is_starting();
        self.skipped = if nodes_lag && self.skipped < SKIPPED_MAX { self.skipped + 1 } else { 0 };
        self.plane.set_slice(if self.skipped > 0 { 0 } else { budget });
        self.open.slices += 1;
        self.open.has_user |= self.lines.has_users();
        self.needs_slice = false;
        let queued = self.lines.take(per_line).map(|(request, client)| (request, Some(client)));
        let results = self.effect_results.drain(..).map(|request| (Box::new(request), None));
        let OpenBatch { clients, has_deletion, .. } = &mut self.open;
        let requests = queued.chain(results).map(|(request, client)| {
            *has_deletion |= outage::is_deletion(&request);
            clients.push(client);
            (clients.len() as RequestId - 1, request)
        });
        self.plane.work(now, requests);
    }

    fn release(&mut self, batch: Batch) {
        self.end_outage();
        let mut clients = self.committing.take().expect("the driver reports each commit once");
        let keys = batch.keys().cloned().collect();
        let released = batch.synced();
        self.outputs.push(Output::Publish(Box::new(released.head), keys));
        for (id, reply) in released.replies {
            match (reply, clients[id as usize].take()) {
                (Reply::Call(plan), client) => self.outputs.push(Output::CallForRequest(plan, client)),
                (reply, Some(client)) => self.outputs.push(Output::Reply(client, reply)),
                (_, None) => {}
            }
        }
        self.outputs
            .extend(released.calls.into_iter().map(|(id, review)| Output::CallForController(id, Box::new(review))));
        self.outputs.extend(released.effects.into_iter().map(|effect| Output::Effect(Box::new(effect))));
        self.outputs.extend(released.measures.then_some(Output::Measure));
    }

    fn give_up(&mut self) {
        self.time_out("the server has stopped or no longer leads; this write may have been made");
        self.requeue_deletion();
        self.outputs.push(Output::Stopped);
    }

    /// Tells the clients of all applied requests that the outcome is unknown.
    fn time_out(&mut self, why: &str) {
        let status = Status::timeout(format!("{why}, so look before you repeat it"));
        let clients = self.committing.iter_mut().flatten().chain(&mut self.open.clients).filter_map(Option::take);
        self.outputs.extend(clients.map(|client| Output::Reply(client, Reply::failure(status.clone()))));
    }
}

#[cfg(test)]
mod tests;
