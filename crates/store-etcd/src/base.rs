//! A base: all objects at one revision, in parts. It lets the leader delete the log before it.
//!
//! A base counts only once the key [`keys::BASE`] names it, which is written last. The log since the previous base is
//! kept, so that a server which lags a little can still follow event by event.

use std::sync::Arc;

use bytes::Bytes;
use stead_api::Revision;
use stead_kinds::Registry;
use stead_store::Snapshot;

use crate::election::{self, Term};
use crate::etcd::{Condition, Etcd, EtcdRevision, Op, Outcome, Txn};
use crate::records::{self, Codec, Encoder};
use crate::{Error, keys};

const PARTS_PER_READ: i64 = 8;

/// The value of [`keys::BASE`]: these four numbers as decimal text.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Base {
    term: Term,
    pub revision: Revision,
    parts: usize,
    /// The length of its records without compression.
    pub weight: usize,
}

impl Base {
    /// The base among the results of a transaction. A new cluster has an empty one.
    pub(crate) fn in_outcome(outcome: &Outcome) -> Result<Base, Error> {
        let Some(stored) = outcome.get(keys::BASE) else { return Ok(Base::default()) };
        let parse = || {
            let mut words = std::str::from_utf8(&stored.value).ok()?.split(' ');
            Some(Base {
                term: words.next()?.parse().ok()?,
                revision: words.next()?.parse().ok()?,
                parts: words.next()?.parse().ok()?,
                weight: words.next()?.parse().ok()?,
            })
        };
        parse().ok_or_else(|| Error::Corrupt(format!("the key {} in etcd is malformed", keys::BASE)))
    }

    /// Makes this the current base.
    pub fn put(&self) -> Op {
        Op::put(keys::BASE, format!("{} {} {} {}", self.term, self.revision, self.parts, self.weight))
    }

    fn prefix(&self) -> String {
        keys::base_prefix(self.term, self.revision)
    }

    /// Reads its objects as of an etcd revision at which it was the current base.
    pub(crate) async fn read(
        &self,
        etcd: &impl Etcd,
        codec: &impl Codec,
        at: EtcdRevision,
    ) -> Result<(Snapshot, Arc<Registry>), Error> {
        let (prefix, mut blocks, mut parts) = (self.prefix(), Vec::new(), 0);
        while parts < self.parts {
            let (from, to) = (format!("{prefix}{parts:08}"), keys::end_of(&prefix));
            let outcome = etcd.txn(Txn::always(vec![Op::Range { from, to, limit: PARTS_PER_READ, at }])).await?;
            if outcome.found.is_empty() {
                return Err(Error::Corrupt(format!("etcd lacks a part of {prefix}")));
            }
            outcome.found.iter().for_each(|part| blocks.extend_from_slice(&part.value));
            parts += outcome.found.len();
        }
        let mut objects = Vec::new();
        let weight = records::decode(codec, &blocks, |record, _| {
            objects.push(record);
            Ok(())
        })?;
        if weight != self.weight {
            return Err(Error::Corrupt(format!("{prefix} in etcd has {weight} bytes of records, not {}", self.weight)));
        }
        codec.restore(self.revision, objects).map_err(Error::Corrupt)
    }
}

/// Writes the parts of a base, each under the conditions, and returns it. It is not yet the current one.
pub async fn upload(
    etcd: &impl Etcd,
    codec: &impl Codec,
    snapshot: &Snapshot,
    (term, conditions): (Term, &[Condition]),
    part_bytes: usize,
) -> Result<Base, Error> {
    let mut base = Base { term, revision: snapshot.revision(), ..Base::default() };
    let (mut encoder, mut objects, mut is_complete) = (Encoder::default(), snapshot.all(), false);
    while !is_complete {
        match objects.next() {
            Some(object) => encoder.add(codec, object, false)?,
            None => {
                encoder.flush();
                is_complete = true;
            }
        }
        while encoder.out.len() >= part_bytes || is_complete && !encoder.out.is_empty() {
            let part: Vec<u8> = encoder.out.drain(..part_bytes.min(encoder.out.len())).collect();
            let put = Op::put(format!("{}{:08}", base.prefix(), base.parts), Bytes::from(part));
            guarded(etcd, conditions, vec![put]).await?;
            base.parts += 1;
        }
    }
    Ok(Base { weight: encoder.plain_bytes, ..base })
}

/// Replaces the base by one of a committed snapshot, and deletes the log before the old base. With `keeps_log` false it
/// deletes all that the new base covers. Returns the base, and the revision at which etcd can be compacted.
///
/// After an error, the next attempt of the term needs a later snapshot: transactions of this one may still arrive.
pub async fn replace(
    etcd: &impl Etcd,
    codec: &impl Codec,
    snapshot: &Snapshot,
    (term, keeps_log): (Term, bool),
    part_bytes: usize,
) -> Result<(Base, EtcdRevision), Error> {
    let outcome = etcd.txn(Txn::always(vec![Op::get(keys::BASE)])).await?;
    let (old, written_at) = (Base::in_outcome(&outcome)?, outcome.get(keys::BASE).map_or(0, |old| old.written_at));
    if (old.term, old.revision) >= (term, snapshot.revision()) {
        return Ok((old, outcome.revision));
    }
    let while_base_is_of = |written_at| [election::holds(term), Condition::WrittenAt(keys::BASE.into(), written_at)];
    let own = keys::base_prefix(term, snapshot.revision());
    let unfinished = Op::Delete { from: keys::end_of(&old.prefix()), to: own.clone() };
    // Writing the key again fences the earlier attempts: otherwise one could still commit a base whose parts are
    // deleted here.
    let conditions = while_base_is_of(guarded(etcd, &while_base_is_of(written_at), vec![old.put(), unfinished]).await?);
    let new = upload(etcd, codec, snapshot, (term, &conditions), part_bytes).await?;
    let older_bases = Op::Delete { from: keys::BASES.into(), to: own };
    let log_from = if keeps_log { old.revision } else { new.revision };
    let older_log = Op::Delete { from: keys::LOG.into(), to: keys::log_part(log_from, 0) };
    Ok((new, guarded(etcd, &conditions, vec![new.put(), older_bases, older_log]).await?))
}

async fn guarded(etcd: &impl Etcd, conditions: &[Condition], ops: Vec<Op>) -> Result<EtcdRevision, Error> {
    let outcome = etcd.txn(Txn { conditions: conditions.to_vec(), ..Txn::always(ops) }).await?;
    if outcome.succeeded { Ok(outcome.revision) } else { Err(Error::Deposed) }
}
