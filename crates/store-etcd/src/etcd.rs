//! The part of etcd's key-value API that the protocol uses: transactions.

use bytes::Bytes;

/// A revision of etcd. It has no relation to the revisions of objects.
pub type EtcdRevision = i64;
pub type LeaseId = i64;

/// An etcd cluster. Each transaction is atomic and linearizable. One that fails as `Unavailable` may still take effect,
/// also later. One that fails as `NoSpace` may have taken effect: etcd applies the transaction that crosses its quota.
pub trait Etcd {
    fn txn(&self, txn: Txn) -> impl Future<Output = Result<Outcome, Error>>;
}

/// Performs `success` if all conditions hold, else `failure`.
#[derive(Clone, Debug, Default)]
pub struct Txn {
    pub conditions: Vec<Condition>,
    pub success: Vec<Op>,
    pub failure: Vec<Op>,
}

impl Txn {
    pub fn always(ops: Vec<Op>) -> Txn {
        Txn { success: ops, ..Txn::default() }
    }
}

#[derive(Clone, Debug)]
pub enum Condition {
    /// The key was last written at this revision. Zero: it does not exist.
    WrittenAt(String, EtcdRevision),
    Value(String, Bytes),
}

/// `to` is the first key behind a range.
#[derive(Clone, Debug)]
pub enum Op {
    /// Zero means no `limit`, and the newest revision for `at`.
    Range {
        from: String,
        to: String,
        limit: i64,
        at: EtcdRevision,
    },
    /// `lease` is zero for a key that stays.
    Put {
        key: String,
        value: Bytes,
        lease: LeaseId,
    },
    Delete {
        from: String,
        to: String,
    },
}

impl Op {
    pub fn get(key: &str) -> Op {
        Op::Range { from: key.into(), to: format!("{key}\0"), limit: 0, at: 0 }
    }

    pub fn put(key: impl Into<String>, value: impl Into<Bytes>) -> Op {
        Op::Put { key: key.into(), value: value.into(), lease: 0 }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct KeyValue {
    pub key: String,
    pub value: Bytes,
    pub written_at: EtcdRevision,
}

#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// etcd's revision after the transaction.
    pub revision: EtcdRevision,
    pub succeeded: bool,
    /// The results of all ranges, in order.
    pub found: Vec<KeyValue>,
    /// Whether a range has reached its limit.
    pub has_more: bool,
}

impl Outcome {
    pub fn get(&self, key: &str) -> Option<&KeyValue> {
        self.found.iter().find(|one| one.key == key)
    }
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// No connection, no quorum or no answer in time.
    #[error("{0}")]
    Unavailable(String),
    #[error("etcd has compacted the revision that was being read")]
    Compacted,
    #[error("etcd has reached its space quota")]
    NoSpace,
    #[error("the server's lease in etcd has expired")]
    LeaseExpired,
    /// Such as a missing permission.
    #[error("{0}")]
    Refused(String),
    #[error("another server leads now")]
    Deposed,
    #[error("etcd is at an earlier revision than this server: it was restored from a snapshot")]
    WentBack,
    /// What is stored cannot be decoded, or a part of it is missing.
    #[error("{0}")]
    Corrupt(String),
}
