//! The inputs and outputs of the write loop. Large parts are boxed, because the server's channel allocates all its
//! slots at the start.

use stead_api::webhook::{ReviewRequest, ReviewResponse};
use stead_api::{Key, Request};
use stead_apiserver::{Bootstrap, CallPlan, Cluster, Head, Reply};
use stead_control::{Effect, Measured};

use crate::{Batch, CallId};

pub enum Input<Client> {
    Request(Box<Request>, Client),
    /// The request that completes an effect. Nobody could send it again, so it outlasts an outage.
    EffectResult(Box<Request>),
    WebhookResponse(CallId, Box<ReviewResponse>),
    /// The resource usage of pods.
    Measured(Box<Measured>),
    /// A certificate authority or the list of servers has changed.
    Renewed(Box<(Cluster, Bootstrap)>),
    /// Lets the loop work for one slice of this cost.
    Tick {
        budget: u64,
    },
    Committed(Box<Batch>),
    /// The commit has failed. The text tells users why, and what helps.
    Failed(Box<Batch>, String),
    /// The commit has failed for good, because another server leads.
    Deposed,
    /// Commits the applied requests, unless commits fail, and ends.
    Stop,
}

pub enum Output<Client> {
    /// To be answered with `Committed`, `Failed` or `Deposed`.
    Commit(Box<Batch>, Attempt),
    /// A durable head, and the keys that have changed.
    Publish(Box<Head>, Vec<Key>),
    Reply(Client, Reply),
    /// Ask webhooks, and submit the request again with their responses.
    CallForRequest(Box<CallPlan>, Option<Client>),
    /// Ask a webhook, and answer with `WebhookResponse`.
    CallForController(CallId, Box<ReviewRequest>),
    Effect(Box<Effect>),
    /// To be answered with `Measured`.
    Measure,
    /// Why writes are refused from now on, or `None` when they work again.
    Outage(Option<String>),
    /// The loop takes no further input.
    Stopped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    First,
    Retry,
    /// If the disk is full, use the space that is reserved for deletions. Otherwise fail at once.
    WithReserve,
}
