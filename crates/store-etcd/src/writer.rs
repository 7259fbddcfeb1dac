//! The leader's side of the log: one entry for each batch.
//!
//! An entry is one transaction, which also moves the head. So etcd's limit of 128 operations never applies. An entry
//! that is too large for one request is cut into parts, and only the transaction of the last part commits it. Each part
//! begins with the number of parts.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use stead_api::Revision;
use stead_store::Event;

use crate::election::{self, Term};
use crate::etcd::{Condition, Etcd, Op, Txn};
use crate::records::{Codec, Encoder};
use crate::{Error, keys};

/// What an entry costs etcd and a starting server besides its bytes, about.
pub(crate) const ENTRY_WEIGHT: usize = 2 << 10;

/// The encoded events of a batch. A commit that is repeated has to use the same entry, because encryption gives other
/// bytes each time.
pub struct Entry {
    parts: Vec<Bytes>,
    revision: Revision,
    weight: usize,
}

impl Entry {
    /// `revision` is the store's after the events. No part is longer than `part_bytes` and four bytes.
    pub fn of(
        codec: &impl Codec,
        events: &[Arc<Event>],
        revision: Revision,
        part_bytes: usize,
    ) -> Result<Entry, Error> {
        let mut encoder = Encoder::default();
        events.iter().try_for_each(|event| encoder.add(codec, &event.object, event.deleted))?;
        encoder.flush();
        let chunks = encoder.out.chunks(part_bytes);
        let count = chunks.len() as u32;
        let part = |chunk: &[u8]| {
            let mut part = Vec::with_capacity(4 + chunk.len());
            part.put_u32(count);
            part.put_slice(chunk);
            Bytes::from(part)
        };
        Ok(Entry { parts: chunks.map(part).collect(), revision, weight: encoder.plain_bytes + ENTRY_WEIGHT })
    }
}

/// Appends to the log during one term.
pub struct Writer {
    pub term: Term,
    /// The revision of the last committed entry.
    revision: Revision,
    /// The weight of the entries since the last base.
    pub log_weight: usize,
}

impl Writer {
    /// For a leader whose replica has caught up after its term began.
    pub fn new(term: Term, revision: Revision, log_weight: usize) -> Writer {
        Writer { term, revision, log_weight }
    }

    /// Commits an entry. For one without events it confirms that this server still leads, because a refusal such as
    /// `AlreadyExists` must not come from an outdated store either.
    ///
    /// # Errors
    /// After `Deposed` the entry may or may not be in the log. After other errors the same entry has to be committed
    /// again.
    pub async fn commit(&mut self, etcd: &impl Etcd, entry: &Entry) -> Result<(), Error> {
        let head = Condition::Value(keys::HEAD.into(), self.revision.to_string().into());
        let guarded = |success| Txn {
            conditions: vec![election::holds(self.term), head.clone()],
            success,
            failure: vec![Op::get(keys::LEADER), Op::get(keys::HEAD)],
        };
        for number in 0..entry.parts.len().max(1) {
            let part = entry.parts.get(number);
            let mut puts =
                Vec::from_iter(part.map(|part| Op::put(keys::log_part(self.revision, number as u32), part.clone())));
            if number + 1 == entry.parts.len() {
                puts.push(Op::put(keys::HEAD, entry.revision.to_string()));
            }
            let outcome = match etcd.txn(guarded(puts)).await {
                Ok(outcome) if outcome.succeeded => continue,
                // A full etcd refuses every repetition, also of an entry that it has. Reads would then wait for a
                // revision that is never published.
                Err(Error::NoSpace) => match etcd.txn(guarded(Vec::new())).await? {
                    unchanged if unchanged.succeeded => return Err(Error::NoSpace),
                    outcome => outcome,
                },
                outcome => outcome?,
            };
            // Nobody else moves the head in this term: an earlier attempt has arrived, although its answer was lost or
            // an error.
            let leads = outcome.get(keys::LEADER).is_some_and(|leader| leader.written_at == self.term);
            if leads && keys::head_in(&outcome)? == entry.revision {
                break;
            }
            return Err(Error::Deposed);
        }
        if entry.revision != self.revision {
            (self.revision, self.log_weight) = (entry.revision, self.log_weight + entry.weight);
        }
        Ok(())
    }
}
