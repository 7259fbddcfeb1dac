//! A server's copy of the store, which follows the log in etcd.
//!
//! Guarantees (Ordered): entries are applied whole and in order, with the leader's revisions. So the history is the
//! leader's, too. Only a replica that has missed a deleted part of the log starts again from the base; its watchers
//! then get `Expired` and list again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use jiff::Timestamp;
use stead_api::{Key, Object, Revision};
use stead_kinds::Registry;
use stead_store::{Head, Store};

use crate::base::Base;
use crate::etcd::{Etcd, EtcdRevision, KeyValue, Op, Txn};
use crate::records::{self, Codec};
use crate::writer::ENTRY_WEIGHT;
use crate::{Error, keys};

const PARTS_PER_READ: i64 = 128;

/// The revision of the last batch that any server has committed.
pub async fn committed(etcd: &impl Etcd) -> Result<Revision, Error> {
    keys::head_in(&etcd.txn(Txn::always(vec![Op::get(keys::HEAD)])).await?)
}

pub struct Replica {
    store: Store,
    registry: Arc<Registry>,
    /// The parts of entries whose last part has not come yet, by the revision before the entry and the number of the
    /// part.
    parts: BTreeMap<(Revision, u32), Bytes>,
    /// The keys that were written since `take_changed`.
    changed: BTreeSet<Key>,
    /// The base that etcd had at the last `catch_up`, and the weight of the entries that were applied since that base.
    pub base: Base,
    pub log_weight: usize,
}

impl Replica {
    /// Continues from a committed head, which may be empty.
    pub fn new(head: Head, registry: Arc<Registry>) -> Replica {
        let (parts, changed) = (BTreeMap::new(), BTreeSet::new());
        Replica { store: Store::continued(head), registry, parts, changed, base: Base::default(), log_weight: 0 }
    }

    pub fn head(&self) -> &Head {
        self.store.head()
    }

    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    pub fn revision(&self) -> Revision {
        self.store.snapshot().revision()
    }

    /// Drops old events, and limits the memory of the others.
    pub fn trim_history(&mut self, now: Timestamp, bytes: usize) {
        self.store.keep_history_bytes(bytes);
        self.store.pass(now);
    }

    /// The keys that have changed since the last call, in order.
    pub fn take_changed(&mut self) -> Vec<Key> {
        std::mem::take(&mut self.changed).into_iter().collect()
    }

    /// Applies everything that is committed. Returns the etcd revision after which a watch of [`keys::LOG`] has to
    /// continue.
    ///
    /// # Errors
    /// After `Corrupt` the replica must not be used any more.
    pub async fn catch_up(&mut self, etcd: &impl Etcd, codec: &impl Codec) -> Result<EtcdRevision, Error> {
        let next = keys::log_part(self.revision(), 0);
        let outcome = etcd.txn(Txn::always(vec![Op::get(keys::HEAD), Op::get(keys::BASE), Op::get(&next)])).await?;
        // All pages are read at this revision: a new leader may overwrite the parts of an entry that was never
        // committed.
        let (at, head, base) = (outcome.revision, keys::head_in(&outcome)?, Base::in_outcome(&outcome)?);
        if head < self.revision() {
            return Err(Error::WentBack);
        }
        if base != self.base {
            // An estimate for the entries that were applied before the base was known.
            (self.base, self.log_weight) =
                (base, self.revision().saturating_sub(base.revision) as usize * ENTRY_WEIGHT);
        }
        if base.revision > self.revision() && (self.revision() == 0 || outcome.get(&next).is_none()) {
            let (snapshot, registry) = base.read(etcd, codec, at).await?;
            self.changed.extend(self.store.snapshot().all().chain(snapshot.all()).map(|object| object.key.clone()));
            (self.store, self.registry) = (Store::restored(snapshot), registry);
        }
        self.parts.clear();
        let mut from = keys::log_part(self.revision(), 0);
        loop {
            let page = Op::Range { from, to: keys::end_of(keys::LOG), limit: PARTS_PER_READ, at };
            let page = etcd.txn(Txn::always(vec![page])).await?;
            self.apply(codec, &page.found)?;
            match page.found.last().filter(|_| page.has_more) {
                Some(last) => from = format!("{}\0", last.key),
                None if self.revision() == head => return Ok(at),
                None => return Err(gap(self.revision())),
            }
        }
    }

    /// Takes keys of the log, in the order in which a watch or a range has delivered them.
    ///
    /// # Errors
    /// After `Corrupt` the replica must not be used any more.
    pub fn apply(&mut self, codec: &impl Codec, written: &[KeyValue]) -> Result<(), Error> {
        for KeyValue { key, value, .. } in written {
            let mut part = value.clone();
            let place = keys::parse_log_part(key).zip(part.try_get_u32().ok());
            let ((after, number), count) =
                place.ok_or_else(|| Error::Corrupt(format!("{key} in etcd is malformed")))?;
            // What a deposed leader has left of an entry that another one replaced.
            if after < self.revision() {
                continue;
            }
            self.parts.insert((after, number), part);
            if number + 1 == count {
                self.apply_entry(codec, after, count)?;
            }
        }
        Ok(())
    }

    fn apply_entry(&mut self, codec: &impl Codec, after: Revision, count: u32) -> Result<(), Error> {
        let parts = std::mem::take(&mut self.parts);
        let parts: Vec<&[u8]> = parts.range((after, 0)..(after, count)).map(|(_, part)| &part[..]).collect();
        if after != self.revision() || parts.len() != count as usize {
            return Err(gap(self.revision()));
        }
        let weight = records::decode(codec, &parts.concat(), |record, is_deleted| {
            let fields = self.registry.fields(record.key.kind);
            let object = Object::of_json(record.key, record.json, &fields);
            let object = object.map_err(|error| Error::Corrupt(format!("stored object {error}")))?;
            if object.revision() != self.store.next_revision() {
                return Err(gap(self.store.snapshot().revision()));
            }
            let object = if is_deleted { self.store.remove(object) } else { self.store.put(object) };
            stead_apiserver::follow_definitions(&mut self.registry, self.store.snapshot(), &object);
            Ok(())
        })?;
        self.log_weight += if after >= self.base.revision { weight + ENTRY_WEIGHT } else { 0 };
        self.changed.extend(self.store.take_writes().into_iter().map(|(key, _)| key));
        self.store.take_events().iter().filter_map(|event| event.old.as_ref()).for_each(|old| old.forget_decoded());
        Ok(())
    }
}

fn gap(after: Revision) -> Error {
    Error::Corrupt(format!("the log in etcd lacks what follows revision {after}"))
}
