//! Retries a batch for as long as the disk or etcd refuses it.
//!
//! Guarantees (Durable): nothing of the batch is visible meanwhile. Its clients get a timeout after a few seconds,
//! later writes are refused with advice, and reads go on. Only a stop and the end of a leader's term give the batch up,
//! and then it was never acknowledged. On a full disk, a deletion gets reserved space for itself and for the batches
//! before it.

use jiff::Timestamp;
use stead_api::{Request, Status, StoredJson, Verb};
use stead_apiserver::Reply;
use stead_control::facts::after;
use stead_control::names::EVENT;
use stead_json::Value;

use super::{Attempt, Output, WriteLoop};
use crate::Batch;

const RETRY_SECONDS: i64 = 1;
/// How long the clients of applied requests wait before they are told why no reply comes.
const HOLD_SECONDS: i64 = 5;

pub(super) struct Outage<Client> {
    /// `None` during an attempt.
    batch: Option<Box<Batch>>,
    why: String,
    since: Timestamp,
    /// `None` during a retry, which may take longer than the pause after it.
    retry_at: Option<Timestamp>,
    is_announced: bool,
    /// The request for whose sake the reserve is being tried.
    deletion: Option<(Box<Request>, Client)>,
}

impl<Client> Outage<Client> {
    pub fn retry_at(&self) -> Option<Timestamp> {
        self.retry_at.filter(|_| self.batch.is_some())
    }

    /// It has no Retry-After: clients would repeat the request in silence, and nobody would read why.
    fn refusal(&self, client: Client) -> Output<Client> {
        Output::Reply(client, Reply::failure(Status::unavailable(format!("{}; this write was not made", self.why))))
    }
}

impl<Client> WriteLoop<Client> {
    pub(super) fn hold(&mut self, now: Timestamp, batch: Box<Batch>, why: String) {
        let is_first = self.outage.is_none();
        let outage = self.outage.get_or_insert(Outage {
            batch: None,
            why,
            since: now,
            retry_at: None,
            is_announced: false,
            deletion: None,
        });
        if is_first && (self.open.has_deletion || has_deletion(&batch)) {
            return self.outputs.push(Output::Commit(batch, Attempt::WithReserve));
        }
        outage.batch = Some(batch);
        outage.retry_at.get_or_insert(after(now, RETRY_SECONDS));
        if !std::mem::replace(&mut outage.is_announced, true) {
            self.outputs.push(Output::Outage(Some(outage.why.clone())));
        }
        if let Some((_, client)) = outage.deletion.take() {
            self.outputs.push(outage.refusal(client));
        }
        if now >= after(outage.since, HOLD_SECONDS) {
            let why = format!("{}; this write is tried again until then", outage.why);
            self.time_out(&why);
        }
    }

    pub(super) fn tick_in_outage(&mut self, now: Timestamp) {
        let Some(outage) = &mut self.outage else { return };
        let Some(batch) = outage.batch.take() else { return };
        if self.is_stopping {
            return self.give_up();
        }
        if outage.retry_at.take_if(|at| *at <= now).is_some() {
            return self.outputs.push(Output::Commit(batch, Attempt::Retry));
        }
        while let Some((request, client)) = self.lines.pop() {
            if is_deletion(&request) {
                outage.deletion = Some((request, client));
                return self.outputs.push(Output::Commit(batch, Attempt::WithReserve));
            }
            self.outputs.push(outage.refusal(client));
        }
        outage.batch = Some(batch);
    }

    pub(super) fn end_outage(&mut self) {
        self.requeue_deletion();
        if self.outage.take().is_some_and(|outage| outage.is_announced) {
            self.outputs.push(Output::Outage(None));
        }
    }

    pub(super) fn requeue_deletion(&mut self) {
        if let Some((request, client)) = self.outage.as_mut().and_then(|outage| outage.deletion.take()) {
            self.lines.push(request, client);
        }
    }
}

pub(super) fn is_deletion(request: &Request) -> bool {
    matches!(request.verb, Verb::Delete | Verb::DeleteCollection)
}

/// Events expire all the time, and free no disk space.
fn has_deletion(batch: &Batch) -> bool {
    let is_deleted = |json: &StoredJson| {
        serde_json::from_slice::<Value>(&json.bytes()).is_ok_and(|one| one["metadata"]["deletionTimestamp"].is_string())
    };
    batch.packed_writes().iter().any(|(key, json)| key.kind != EVENT && json.as_ref().is_none_or(is_deleted))
}
