//! A response body that is generated while it is sent, so that long ones need little memory.
//!
//! Guarantees: the source (usually a snapshot of the store) is dropped when the client stops reading. The connection is
//! then aborted, so that the client does not take the partial body for the whole.

use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use bytes::Bytes;
use stead_io::task;
use tokio::task::AbortHandle;

/// How long a client can take for a piece. Kubernetes allows the same time for the whole response.
pub const PIECE_TIME_MAX: Duration = Duration::from_secs(60);

pub type Pieces = Box<dyn Iterator<Item = Bytes> + Send>;

pub struct Generated {
    slot: Arc<Mutex<Slot>>,
    watcher: AbortHandle,
}

struct Slot {
    /// `None`: the client was too slow.
    pieces: Option<Pieces>,
    /// Whether a piece was sent since the last check.
    is_read: bool,
}

/// The client was too slow.
#[derive(Debug, thiserror::Error)]
#[error("the client did not read on for {} s", PIECE_TIME_MAX.as_secs())]
pub struct Stalled;

impl Generated {
    /// Must be called within the tokio runtime.
    pub fn new(pieces: Pieces) -> Generated {
        Generated::within(pieces, PIECE_TIME_MAX)
    }

    fn within(pieces: Pieces, time: Duration) -> Generated {
        let slot = Arc::new(Mutex::new(Slot { pieces: Some(pieces), is_read: true }));
        let watcher = task::spawn(let_go(Arc::downgrade(&slot), time)).abort_handle();
        Generated { slot, watcher }
    }

    /// The next piece, if there is one left.
    pub fn next(&self) -> Result<Option<Bytes>, Stalled> {
        let mut slot = lock(&self.slot);
        slot.is_read = true;
        slot.pieces.as_mut().map(Iterator::next).ok_or(Stalled)
    }
}

impl Drop for Generated {
    fn drop(&mut self) {
        self.watcher.abort();
    }
}

fn lock(slot: &Mutex<Slot>) -> MutexGuard<'_, Slot> {
    slot.lock().unwrap_or_else(|e| e.into_inner())
}

/// Drops the source if the client reads nothing for too long.
async fn let_go(slot: Weak<Mutex<Slot>>, time: Duration) {
    loop {
        tokio::time::sleep(time).await;
        let Some(slot) = slot.upgrade() else { return };
        let mut slot = lock(&slot);
        if !std::mem::replace(&mut slot.is_read, false) {
            slot.pieces = None;
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pieces(held: &Arc<()>) -> Pieces {
        let held = Arc::clone(held);
        Box::new((0..4).map(move |_| Bytes::from(vec![b'x'; Arc::strong_count(&held)])))
    }

    #[tokio::test]
    async fn who_reads_on_gets_everything() {
        let made = Generated::new(pieces(&Arc::new(())));
        assert_eq!((0..9).map_while(|_| made.next().unwrap()).count(), 4);
    }

    #[tokio::test]
    async fn nothing_is_held_for_who_does_not_read_on() {
        let held = Arc::new(());
        let made = Generated::within(pieces(&held), Duration::from_millis(1));
        assert!(made.next().unwrap().is_some());
        while Arc::strong_count(&held) > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(made.next().is_err(), "he must not take what he has for the whole");
    }
}
