//! Where the plane's thread commits batches: the disk, or etcd (`servers/journal.rs`).

use std::io;

use anyhow::Result;
use stead_control::Batch;
use stead_store::Snapshot;

use super::disk::Disk;

pub trait Journal: Send {
    /// Whether a batch has to be committed before its replies leave.
    fn is_needed_for(&self, batch: &Batch) -> bool;

    /// Makes a batch durable. After an error the next call is for the same batch.
    fn commit(&mut self, batch: &Batch) -> Result<()>;

    /// Prepares for another attempt after an error.
    fn reopen(&mut self) -> Result<()>;

    /// Describes an error of `commit` for users, with what helps. `None` if no later attempt can succeed.
    fn refusal(&self, error: &anyhow::Error) -> Option<String>;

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
        self.commit_packed(batch.revision(), batch.packed_writes())
    }

    fn reopen(&mut self) -> Result<()> {
        Disk::reopen(self)
    }

    fn refusal(&self, error: &anyhow::Error) -> Option<String> {
        let advice = match error.downcast_ref::<io::Error>().map(io::Error::kind) {
            Some(io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => "free space there",
            _ => "see what the kernel says of it (dmesg), and make it writable again",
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
