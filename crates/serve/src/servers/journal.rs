//! The leader's journal: commits batches to etcd, and replaces the log by a base when it has grown long.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Result;
use stead_plane::Batch;
use stead_store::Snapshot;
use stead_store_etcd::base::{self, Base};
use stead_store_etcd::election::Term;
use stead_store_etcd::{Entry, Error, Replica, Writer};
use tokio::runtime::Handle;

use super::codec::StoreCodec;
use super::{PART_BYTES, Servers};
use crate::store::journal::Journal;

/// Writers do not notice an outage of etcd that is shorter than this, such as an election.
const OUTAGE_HIDDEN: Duration = Duration::from_secs(4);
const RETRY: Duration = Duration::from_millis(20);
/// The log is replaced when it is longer than this and than the base.
const LOG_WEIGHT_MIN: usize = 32 << 20;

pub(super) struct EtcdJournal {
    servers: Arc<Servers>,
    runtime: Handle,
    codec: StoreCodec,
    writer: Writer,
    /// The entry of a batch whose commit has failed so far.
    pending: Option<Entry>,
    is_deposed: bool,
    base_weight: usize,
    /// Whether etcd has values that the first encryption key has not written. The next base replaces them all.
    is_outdated: bool,
    new_base: Option<JoinHandle<Result<Base, Error>>>,
}

impl EtcdJournal {
    pub fn new(
        servers: &Arc<Servers>,
        runtime: &Handle,
        codec: &StoreCodec,
        term: Term,
        replica: &Replica,
    ) -> EtcdJournal {
        EtcdJournal {
            servers: Arc::clone(servers),
            runtime: runtime.clone(),
            codec: codec.clone(),
            writer: Writer::new(term, replica.revision(), replica.log_weight),
            pending: None,
            is_deposed: false,
            base_weight: replica.base.weight,
            is_outdated: codec.take_outdated(),
            new_base: None,
        }
    }
}

impl Journal for EtcdJournal {
    fn is_needed_for(&self, batch: &Batch) -> bool {
        batch.has_writes() || batch.has_replies()
    }

    fn commit(&mut self, batch: &Batch) -> Result<()> {
        let encode = || Entry::of(&self.codec, batch.events(), batch.revision(), PART_BYTES);
        let (entry, begun) = (self.pending.take().map_or_else(encode, Ok)?, Instant::now());
        loop {
            match self.runtime.block_on(self.writer.commit(&*self.servers.etcd, &entry)) {
                Ok(()) => return Ok(()),
                Err(Error::Unavailable(_)) if begun.elapsed() < OUTAGE_HIDDEN => std::thread::sleep(RETRY),
                Err(error) => {
                    (self.pending, self.is_deposed) = (Some(entry), error == Error::Deposed);
                    return Err(error.into());
                }
            }
        }
    }

    fn reopen(&mut self) -> Result<()> {
        Ok(())
    }

    fn refusal(&self, error: &anyhow::Error) -> Option<String> {
        (!self.is_deposed).then(|| format!("{error}: {}", error.downcast_ref().map_or("", advice)))
    }

    fn shorten(&mut self, snapshot: &Snapshot) -> Result<()> {
        if let Some(ended) = self.new_base.take_if(|thread| thread.is_finished()) {
            self.base_weight = ended.join().unwrap_or(Err(Error::Refused("its thread has panicked".into())))?.weight;
        }
        let is_due = self.is_outdated || self.writer.log_weight > LOG_WEIGHT_MIN.max(self.base_weight);
        if !is_due || self.new_base.is_some() {
            return Ok(());
        }
        // If it fails, it is tried again when as much has been written again.
        self.writer.log_weight = 0;
        let (term, keeps_log) = (self.writer.term, !std::mem::take(&mut self.is_outdated));
        let (servers, codec, runtime, snapshot) =
            (Arc::clone(&self.servers), self.codec.clone(), self.runtime.clone(), snapshot.clone());
        let work = async move {
            let (base, revision) =
                base::replace(&*servers.etcd, &codec, &snapshot, (term, keeps_log), PART_BYTES).await?;
            let compacted = servers.etcd.compact(revision).await;
            servers.is_compaction_refused.store(matches!(compacted, Err(Error::Refused(_))), Ordering::Relaxed);
            servers.compaction_advice().into_iter().for_each(|advice| tracing::warn!("{advice}"));
            match compacted {
                // etcd's own compaction was faster, or has to do it.
                Ok(()) | Err(Error::Compacted | Error::Refused(_)) => Ok(base),
                Err(error) => Err(error),
            }
        };
        self.new_base = Some(std::thread::Builder::new().name("base".into()).spawn(move || runtime.block_on(work))?);
        Ok(())
    }

    fn length(&self) -> u64 {
        (self.base_weight + self.writer.log_weight) as u64
    }
}

/// What the operator can do about an error of etcd.
pub(super) fn advice(error: &Error) -> &'static str {
    match error {
        Error::NoSpace => "restart its members with a larger --quota-backend-bytes, then run `etcdctl alarm disarm`",
        Error::Refused(_) => "the user of --etcd-certfile needs to read and write the prefix /stead/",
        _ => "see `stead status`, and for an etcd of your own `etcdctl endpoint health --cluster`",
    }
}
