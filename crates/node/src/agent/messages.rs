//! Inputs and outputs of the agent, and the requests that await a reply.

use bytes::Bytes;
use jiff::SignedDuration;
use stead_api::{Key, Request, Status};
use stead_store::Snapshot;

use crate::action::{Action, Observation, PodUid, World};
use crate::token::TokenKey;

/// Matches a reply to its request; unique within one run of the agent.
pub type RequestId = u64;

/// Something that happened.
#[allow(clippy::large_enum_variant, reason = "most inputs are observations, and a box would cost each an allocation")]
pub enum Input {
    /// The published objects, and the keys that changed since the last head: `None` for the first head and after a gap.
    Head {
        snapshot: Snapshot,
        changed: Option<Vec<Key>>,
    },
    /// What the machine has. Comes once, at the start.
    World(World),
    Observed(Observation),
    /// The reply to a request: the body, or why it failed.
    Reply(RequestId, Result<Bytes, Status>),
    /// Shuts the node down: terminates every pod in order and starts nothing any more. `within` is an upper bound for
    /// every pod's grace period; `None` sets no bound.
    ShutDown {
        within: Option<SignedDuration>,
    },
    /// The time of [`wake_at`](crate::NodeAgent::wake_at) has come.
    Wake,
}

/// Something to do for the caller.
#[derive(Debug)]
pub enum Output {
    Request(RequestId, Box<Request>),
    Act(Action),
}

/// What a request that awaits its reply was about.
#[derive(Clone, Debug)]
pub(crate) enum Pending {
    Status(PodUid),
    Deletion(PodUid),
    Token(Box<TokenKey>),
    Event(String),
    Node,
    NodeStatus,
    /// New heartbeat times for the version of the Node object that was checked.
    SameStatus,
    Reclaim(Key),
    Identity,
    Csi,
    Expansion(PodUid),
    FirstMount(PodUid),
    SeenFiles,
}

/// The back-off after a request that failed.
pub(crate) fn request_retry(failures: u32) -> SignedDuration {
    SignedDuration::from_millis(200 << failures.min(8))
}
