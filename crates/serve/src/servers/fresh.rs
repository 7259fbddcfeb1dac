//! Lets a read wait until this server shows every write that was acknowledged before it arrived (Fresh).
//!
//! The leader waits, too: it may have been deposed without knowing it. One call to etcd serves all reads that arrived
//! before it began.

use std::sync::Arc;
use std::time::Duration;

use stead_api::{Revision, Status};
use stead_etcd::Client;
use stead_store_etcd::{Error, committed};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::plane_thread::PlaneHandle;

/// Long enough for an election of etcd.
const WAIT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(50);
const READS_MAX: usize = 4096;

type Read = oneshot::Sender<Result<Revision, Error>>;

pub(super) struct Barrier(mpsc::Sender<Read>);

impl Barrier {
    pub fn new() -> (Barrier, mpsc::Receiver<Read>) {
        let (sender, receiver) = mpsc::channel(READS_MAX);
        (Barrier(sender), receiver)
    }

    pub async fn pass(&self, plane: &PlaneHandle) -> Result<(), Status> {
        let (read, answer) = oneshot::channel();
        let _ = self.0.send(read).await;
        let revision = answer.await.map_err(|_| Status::unavailable("the server is shutting down"))?;
        let revision = revision
            .map_err(|error| Status::unavailable(format!("{error}; only reads with resourceVersion=0 work")))?;
        let late =
            || Status::timeout(format!("this server has not caught up with revision {revision} yet")).retry_after(1);
        timeout(WAIT, plane.reached(revision)).await.map_err(|_| late())
    }
}

pub(super) async fn serve(etcd: Arc<Client>, mut queue: mpsc::Receiver<Read>) {
    let mut reads = Vec::new();
    while queue.recv_many(&mut reads, READS_MAX).await > 0 {
        let begun = Instant::now();
        let revision = loop {
            match committed(&*etcd).await {
                Err(Error::Unavailable(_)) if begun.elapsed() < WAIT => sleep(RETRY).await,
                outcome => break outcome,
            }
            // They have arrived before the next call, so they need not wait for a turn of their own.
            reads.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(READS_MAX.saturating_sub(reads.len())));
        };
        reads.drain(..).for_each(|read| drop(read.send(revision.clone())));
    }
}
