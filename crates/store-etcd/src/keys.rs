//! The keys in etcd. Numbers in keys are padded with zeros, so that keys sort by them.

use stead_api::Revision;

use crate::Error;
use crate::etcd::{EtcdRevision, Outcome};

/// All keys begin with this.
pub const PREFIX: &str = "/stead/";
/// What all servers of the cluster have in common: address ranges and keys.
pub const SETTINGS: &str = "/stead/settings";
/// The prefix of the leader's key and of the servers' keys. Each lives as long as its server's lease.
pub const MEMBERS: &str = "/stead/members/";
pub const LEADER: &str = "/stead/members/leader";
pub const SERVERS: &str = "/stead/members/servers/";
/// The revision of the last committed batch, as decimal text.
pub const HEAD: &str = "/stead/head";
/// The prefix of the log. The next segment is the revision that an entry follows, and the last one the number of the
/// part.
pub const LOG: &str = "/stead/log/";
/// Names the current base.
pub const BASE: &str = "/stead/base";
/// The prefix of the bases' parts.
pub const BASES: &str = "/stead/bases/";

/// The first key behind all that begin with a prefix, which ends with a slash.
pub fn end_of(prefix: &str) -> String {
    format!("{}0", prefix.trim_end_matches('/'))
}

pub(crate) fn log_part(after: Revision, part: u32) -> String {
    format!("{LOG}{after:020}/{part:06}")
}

pub(crate) fn parse_log_part(key: &str) -> Option<(Revision, u32)> {
    let (after, part) = key.strip_prefix(LOG)?.split_once('/')?;
    Some((after.parse().ok()?, part.parse().ok()?))
}

/// Later terms and revisions sort later, and no two attempts to write a base share a key.
pub(crate) fn base_prefix(term: EtcdRevision, revision: Revision) -> String {
    format!("{BASES}{term:020}-{revision:020}/")
}

/// The value of [`HEAD`] among the results of a transaction.
pub(crate) fn head_in(outcome: &Outcome) -> Result<Revision, Error> {
    let head = outcome.get(HEAD).and_then(|head| std::str::from_utf8(&head.value).ok()?.parse().ok());
    head.ok_or_else(|| Error::Corrupt(format!("etcd has no valid key {HEAD}")))
}
