//! A model of etcd as its clients see it: keys with their versions, transactions, leases, compaction and the space
//! quota.

use std::collections::BTreeMap;

use bytes::Bytes;
use stead_store_etcd::etcd::{Condition, EtcdRevision, KeyValue, LeaseId, Op, Outcome, Txn};
use stead_store_etcd::{Error, keys};

use super::Sabotage;
use super::server::PART_BYTES;
use super::tasks::Millis;

const LEASE: Millis = 2_000;
/// etcd's limits. That of a request is scaled down like the parts.
const OPS_MAX: usize = 128;
const VALUE_BYTES_MAX: usize = 3 * PART_BYTES;

struct Version {
    revision: EtcdRevision,
    /// `None`: deleted.
    value: Option<Bytes>,
    lease: LeaseId,
}

/// The members of one etcd cluster, which act as one while they have a quorum.
#[derive(Default)]
pub struct Members {
    revision: EtcdRevision,
    compacted: EtcdRevision,
    keys: BTreeMap<String, Vec<Version>>,
    /// Every put of the log's keys, for watches.
    log_puts: Vec<KeyValue>,
    /// When each expires.
    leases: BTreeMap<LeaseId, Millis>,
    last_lease: LeaseId,
    pub no_quorum_until: Millis,
    pub full_until: Millis,
    /// Whether the next write takes effect although it is refused, as the one does that crosses the quota.
    pub is_crossing_quota: bool,
    sabotage: Option<Sabotage>,
}

impl Members {
    pub fn founded(sabotage: Option<Sabotage>) -> Members {
        let mut etcd = Members { sabotage, ..Members::default() };
        let _ = etcd.txn(0, Txn::always(vec![Op::put(keys::HEAD, "0")]));
        etcd
    }

    pub fn heal(&mut self) {
        (self.no_quorum_until, self.full_until) = (0, 0);
    }

    pub fn compact(&mut self) {
        self.compacted = self.revision;
        self.keys.retain(|_, versions| {
            versions.drain(..versions.len() - 1);
            versions[0].value.is_some()
        });
    }

    pub fn grant(&mut self, now: Millis) -> Result<LeaseId, Error> {
        self.begin(now)?;
        if now < self.full_until {
            return Err(Error::NoSpace);
        }
        self.last_lease += 1;
        self.leases.insert(self.last_lease, now + LEASE);
        Ok(self.last_lease)
    }

    pub fn renew(&mut self, now: Millis, lease: LeaseId) -> Result<(), Error> {
        self.begin(now)?;
        self.leases.get_mut(&lease).map(|expires| *expires = now + LEASE).ok_or(Error::LeaseExpired)
    }

    /// What a watch of the log delivers after a revision.
    pub fn log_since(&mut self, now: Millis, after: EtcdRevision) -> Result<(Vec<KeyValue>, EtcdRevision), Error> {
        self.begin(now)?;
        let unseen = &self.log_puts[self.log_puts.partition_point(|put| put.written_at <= after)..];
        if after + 1 < self.compacted { Err(Error::Compacted) } else { Ok((unseen.to_vec(), self.revision)) }
    }

    pub fn txn(&mut self, now: Millis, txn: Txn) -> Result<Outcome, Error> {
        self.begin(now)?;
        // etcd counts the puts of both branches, before it looks at the conditions.
        let needs_space = txn.success.iter().chain(&txn.failure).any(|op| matches!(op, Op::Put { .. }));
        if now >= self.full_until || !needs_space {
            return self.apply(txn);
        }
        if std::mem::take(&mut self.is_crossing_quota) {
            self.apply(txn)?;
        }
        Err(Error::NoSpace)
    }

    fn apply(&mut self, txn: Txn) -> Result<Outcome, Error> {
        let succeeded = txn.conditions.iter().all(|condition| self.holds(condition));
        let ops = if succeeded { txn.success } else { txn.failure };
        assert!(ops.len() <= OPS_MAX, "Bounded: a transaction has {} operations", ops.len());
        for op in &ops {
            match op {
                Op::Put { value, .. } if value.len() > VALUE_BYTES_MAX => {
                    panic!("Bounded: a value has {} bytes", value.len())
                }
                Op::Put { lease, .. } if *lease != 0 && !self.leases.contains_key(lease) => {
                    return Err(Error::LeaseExpired);
                }
                Op::Range { at, .. } if *at != 0 && *at < self.compacted => return Err(Error::Compacted),
                _ => {}
            }
        }
        self.revision += i64::from(ops.iter().any(|op| !matches!(op, Op::Range { .. })));
        let mut outcome = Outcome { revision: self.revision, succeeded, ..Outcome::default() };
        ops.into_iter().for_each(|op| self.perform(op, &mut outcome));
        Ok(outcome)
    }

    fn perform(&mut self, op: Op, outcome: &mut Outcome) {
        let revision = self.revision;
        match op {
            Op::Range { from, to, limit, at } => {
                let at = if at == 0 { revision } else { at };
                let mut found =
                    self.keys.range(from..).take_while(|(key, _)| **key < to).filter_map(|(key, versions)| {
                        let version = versions.iter().rfind(|version| version.revision <= at)?;
                        Some(KeyValue { key: key.clone(), value: version.value.clone()?, written_at: version.revision })
                    });
                // etcd would fill the page, but the protocol must not count on a page's length.
                outcome.found.extend(found.by_ref().take(if limit == 0 { usize::MAX } else { 5 }));
                outcome.has_more |= found.next().is_some();
            }
            Op::Put { key, value, lease } => {
                if key.starts_with(keys::LOG) {
                    self.log_puts.push(KeyValue { key: key.clone(), value: value.clone(), written_at: revision });
                }
                self.keys.entry(key).or_default().push(Version { revision, value: Some(value), lease });
            }
            Op::Delete { from, to } => {
                for (_, versions) in self.keys.range_mut(from..).take_while(|(key, _)| **key < to) {
                    versions.push(Version { revision, value: None, lease: 0 });
                }
            }
        }
    }

    fn holds(&self, condition: &Condition) -> bool {
        let current =
            |key: &String| self.keys.get(key).and_then(|versions| versions.last()).filter(|last| last.value.is_some());
        match condition {
            _ if self.sabotage == Some(Sabotage::NoConditions) => true,
            Condition::WrittenAt(key, _) if key == keys::LEADER && self.sabotage == Some(Sabotage::NoTerm) => true,
            Condition::WrittenAt(key, revision) => current(key).map_or(0, |version| version.revision) == *revision,
            Condition::Value(key, value) => current(key).is_some_and(|version| version.value.as_ref() == Some(value)),
        }
    }

    /// Refuses a call without a quorum, and ends the leases whose time is over. Only the leader's key has one here.
    fn begin(&mut self, now: Millis) -> Result<(), Error> {
        if now < self.no_quorum_until {
            return Err(Error::Unavailable("no leader".into()));
        }
        self.leases.retain(|_, expires| *expires > now);
        if let Some(versions) = self.keys.get_mut(keys::LEADER)
            && versions.last().is_some_and(|last| last.lease != 0 && !self.leases.contains_key(&last.lease))
        {
            self.revision += 1;
            versions.push(Version { revision: self.revision, value: None, lease: 0 });
        }
        Ok(())
    }
}
