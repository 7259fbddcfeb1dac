//! Where the plane's thread commits batches: the disk, or etcd (`servers/journal.rs`).

use std::io;

use anyhow::Result;
use stead_plane::Batch;
use stead_store::Snapshot;
use stead_store_disk::disk::Disk;

pub trait Journal: Send {
    /// Whether a batch has to be committed before its replies leave.
    fn is_needed_for(&self, batch: &Batch) -> bool;

    /// Makes a batch durable. After an error the next call is for the same batch.
    fn commit(&mut self, batch: &Batch) -> Result<()>;

    /// Prepares for another attempt after an error.
    fn reopen(&mut self) -> Result<()>;

    /// Describes an error of `commit` for users, with what helps. `None` if no later attempt can succeed.
    fn refusal(&self, error: &anyhow::Error) -> Option<String>;

    /// After `reopen`: uses reserved space for a batch that has failed with this error. Returns whether another attempt
    /// may succeed.
    fn make_room(&mut self, _batch: &Batch, _error: &anyhow::Error) -> bool {
        false
    }

    /// Starts to replace the log by the committed snapshot, if the log has grown long.
    fn shorten(&mut self, snapshot: &Snapshot) -> Result<()>;

    /// How many bytes are stored.
    fn length(&self) -> u64;
}

impl Journal for Disk {
    fn is_needed_for(&self, batch: &Batch) -> bool {
        batch.has_writes()
    }

    fn commit(&mut self, batch: &Batch) -> Result<()> {
        self.commit_packed(batch.revision(), batch.packed_writes()).map(|()| self.refill_reserve())
    }

    fn make_room(&mut self, batch: &Batch, error: &anyhow::Error) -> bool {
        let lengths = batch.packed_writes().iter().flat_map(|(_, json)| json).map(|json| json.len() as u64);
        is_full(error) && self.use_reserve(lengths.sum())
    }

    fn reopen(&mut self) -> Result<()> {
        Disk::reopen(self)
    }

    fn refusal(&self, error: &anyhow::Error) -> Option<String> {
        let advice = match is_full(error) {
            true => "free space there",
            false => "see what the kernel says of it (dmesg), and make it writable again",
        };
        Some(format!("the disk of {} refuses writes ({error:#}): {advice}", self.place().display()))
    }

    fn shorten(&mut self, snapshot: &Snapshot) -> Result<()> {
        if self.is_long() { self.rebase(snapshot.clone()) } else { Ok(()) }
    }

    fn length(&self) -> u64 {
        Disk::length(self)
    }
}

fn is_full(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref::<io::Error>().map(io::Error::kind),
        Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    )
}
