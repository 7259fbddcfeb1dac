//! Each restore, and each recovery of a quorum, forks the history of the objects. Servers that were left behind cannot
//! know that, and may go on by themselves.
//!
//! Guarantees, which `stead_sim::recoveries` checks:
//! - **OneCluster**: if one timeline knows a server of another and reaches it, only one keeps taking writes.
//! - **Accounted**: a server that joins another timeline saves every write of its own that is missing there.

use std::net::SocketAddrV4;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// On the namespace of the nodes' Leases: the [`Timeline`].
pub const ANNOTATION: &str = "stead.local/timeline";
/// How long a running server waits for a rival to give way by itself.
pub const RIVAL_TIMEOUT: Duration = Duration::from_secs(20);
const FORKS_MAX: usize = 64;
const FORMER_SERVERS_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timeline {
    /// The oldest is first.
    pub forks: Vec<Fork>,
    /// The servers that the cluster had before a fork.
    pub former_servers: Vec<SocketAddrV4>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fork {
    pub time: Timestamp,
    pub id: u32,
    /// The last revision that both sides have.
    pub revision: u64,
}

impl Timeline {
    /// Adds the forks that a stopped server has noted. Doing it twice changes nothing.
    pub fn extend(&mut self, next: &Timeline) {
        append(&mut self.forks, &next.forks, FORKS_MAX);
        append(&mut self.former_servers, &next.former_servers, FORMER_SERVERS_MAX);
    }

    pub fn is_same(&self, other: &Timeline) -> bool {
        self.forks.last() == other.forks.last()
    }

    /// The revision after which the two may differ. `None` if they are the same.
    pub fn divergence(&self, other: &Timeline) -> Option<u64> {
        let is_shared = |fork: &Fork| self.forks.contains(fork) && other.forks.contains(fork);
        self.forks.iter().chain(&other.forks).filter(|fork| !is_shared(fork)).map(|fork| fork.revision).min()
    }

    /// Whether running servers stop for a rival that does not give way. They go on only if the rival is sure to stop:
    /// it polls one of them, and its fork is the older one.
    pub fn stands_by_for(&self, rival: &Timeline, own_servers: &[SocketAddrV4]) -> bool {
        let is_polled = own_servers.iter().any(|server| rival.former_servers.contains(server));
        let is_rival_stopping = is_polled && rival.forks.last() < self.forks.last();
        !self.is_same(rival) && !is_rival_stopping
    }
}

fn append<T: Copy + PartialEq>(list: &mut Vec<T>, more: &[T], length_max: usize) {
    for item in more {
        list.retain(|known| known != item);
        list.push(*item);
    }
    list.drain(..list.len().saturating_sub(length_max));
}
