//! Each restore, and each recovery of a quorum, forks the history of the objects. Servers that were left behind cannot
//! know that, and may go on by themselves.
//!
//! Guarantees, which `stead_sim::recoveries` checks:
//! - **OneCluster**: if one timeline knows a server of another and reaches it, only one keeps taking writes.
//! - **Accounted**: a server that joins another timeline saves every write of its own that is missing there.
//! - **MajorityStays**: a majority that kept running never gives way to a recovery that nobody confirmed.

use std::net::SocketAddrV4;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// On the namespace of the nodes' Leases: the [`Timeline`].
pub const ANNOTATION: &str = "stead.local/timeline";
/// How long a running server waits for a rival to give way by itself.
pub const RIVAL_TIMEOUT: Duration = Duration::from_secs(20);
/// Servers that were silent for less than this have only restarted.
const PAUSE_MIN: SignedDuration = SignedDuration::from_mins(2);
/// How far the clocks of two servers may differ.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_mins(1);
const PAUSES_MAX: usize = 16;
const FORKS_MAX: usize = 64;
const FORMER_SERVERS_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timeline {
    /// The oldest is first.
    pub forks: Vec<Fork>,
    /// The servers that the cluster had before a fork.
    pub former_servers: Vec<SocketAddrV4>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pauses: Vec<Pause>,
}

/// A time in which the cluster did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub from: Timestamp,
    pub until: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Fork {
    pub time: Timestamp,
    pub id: u32,
    /// The last revision that both sides have.
    pub revision: u64,
    #[serde(default)]
    pub approval: Approval,
}

/// Whether somebody has agreed to give the other servers up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Approval {
    #[default]
    Confirmed,
    Unconfirmed,
}

/// What a server knows of the quorum of its own timeline.
#[derive(Clone, Copy, Debug)]
pub enum Majority {
    Runs,
    RanUntil(Timestamp),
}

impl Timeline {
    /// Adds the forks that a stopped server has noted. Doing it twice changes nothing.
    pub fn extend(&mut self, next: &Timeline) {
        append(&mut self.forks, &next.forks, FORKS_MAX);
        append(&mut self.former_servers, &next.former_servers, FORMER_SERVERS_MAX);
    }

    /// For a server that starts. Returns whether the cluster has paused since its last write.
    pub fn note_start(&mut self, last_write: Timestamp, now: Timestamp) -> bool {
        let has_paused = now.duration_since(last_write) >= PAUSE_MIN;
        if has_paused {
            self.pauses.retain(|pause| pause.from != last_write);
            append(&mut self.pauses, &[Pause { from: last_write, until: now }], PAUSES_MAX);
        }
        has_paused
    }

    pub fn has_unconfirmed_fork(&self) -> bool {
        self.forks.iter().any(|fork| fork.approval == Approval::Unconfirmed)
    }

    /// The forks that the other timeline lacks.
    pub fn forks_beyond(&self, other: &Timeline) -> Vec<Fork> {
        self.forks.iter().filter(|fork| !other.forks.contains(fork)).copied().collect()
    }

    /// Whether the rival has to give way: nobody has confirmed its recovery, and this timeline was running then.
    /// It never holds in both directions.
    pub fn prevails_over(&self, rival: &Timeline, majority: Majority) -> bool {
        let theirs = rival.forks_beyond(self);
        let Some(first) = theirs.first() else { return false };
        let was_paused = self.pauses.iter().any(|pause| (pause.from..pause.until).contains(&first.time));
        let has_gone_on = match majority {
            Majority::Runs => true,
            Majority::RanUntil(last_write) => last_write.duration_since(first.time) > CLOCK_TOLERANCE,
        };
        has_gone_on
            && !was_paused
            && theirs.iter().all(|fork| fork.approval == Approval::Unconfirmed)
            && self.forks_beyond(rival).iter().all(|fork| fork.approval == Approval::Confirmed)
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
    /// it polls one of them, and it is the weaker one. Unless one prevails, that is the one with the older fork.
    pub fn stands_by_for(&self, rival: &Timeline, own_servers: &[SocketAddrV4]) -> bool {
        let is_polled = own_servers.iter().any(|server| rival.former_servers.contains(server));
        let is_rival_weaker = if rival.forks.last() < self.forks.last() {
            !rival.prevails_over(self, Majority::Runs)
        } else {
            self.prevails_over(rival, Majority::Runs)
        };
        let is_rival_stopping = is_polled && is_rival_weaker;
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

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(number: i64) -> Timestamp {
        Timestamp::from_second(60 * number).unwrap()
    }

    fn forked(at: i64, approval: Approval) -> Timeline {
        Timeline { forks: vec![Fork { time: minute(at), id: 1, revision: 1, approval }], ..Timeline::default() }
    }

    #[test]
    fn only_a_majority_that_kept_running_prevails() {
        let rival = forked(10, Approval::Unconfirmed);
        let mut own = Timeline::default();
        assert!(!own.prevails_over(&forked(10, Approval::Confirmed), Majority::Runs));
        assert!(!own.prevails_over(&rival, Majority::RanUntil(minute(9))));
        assert!(own.prevails_over(&rival, Majority::RanUntil(minute(20))));
        own.note_start(minute(10), minute(11));
        own.note_start(minute(20), minute(90));
        assert!(own.prevails_over(&rival, Majority::Runs));
        assert!(!own.prevails_over(&forked(30, Approval::Unconfirmed), Majority::Runs));
    }

    #[test]
    fn of_two_recoveries_exactly_one_stands_by() {
        use Approval::{Confirmed, Unconfirmed};
        let servers: Vec<SocketAddrV4> = vec!["192.0.2.1:6443".parse().unwrap()];
        for (first, second, is_older_waiting) in [
            (Confirmed, Confirmed, true),
            (Unconfirmed, Confirmed, true),
            (Unconfirmed, Unconfirmed, true),
            (Confirmed, Unconfirmed, false),
        ] {
            let older = Timeline { former_servers: servers.clone(), ..forked(1, first) };
            let newer = Timeline { former_servers: servers.clone(), ..forked(2, second) };
            assert_eq!(older.stands_by_for(&newer, &servers), is_older_waiting);
            assert_eq!(newer.stands_by_for(&older, &servers), !is_older_waiting);
        }
    }
}
