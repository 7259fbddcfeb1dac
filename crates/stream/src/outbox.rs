//! The buffer for all data to the client.
//!
//! Every output of a connection appends complete frames, and a single loop writes them to the socket.
//! Contract: frames are sent in the order in which they were appended. Producers wait while more than [`OUTBOX_BYTES`]
//! are buffered, so a client that does not read stops them and the buffer does not grow. Control frames may exceed that
//! limit by [`CONTROL_BYTES`]; a client that causes more is disconnected. The lock is held only while copying, never
//! during I/O.

use bytes::BytesMut;
use std::future::poll_fn;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// Producers wait from this size on. It is several frames, so that the socket never runs out of data.
pub(crate) const OUTBOX_BYTES: usize = 256 * 1024;
/// By how much replies to control frames of the client may exceed the limit.
const CONTROL_BYTES: usize = 64 * 1024;

#[derive(Default)]
pub(crate) struct Outbox(Mutex<State>);

#[derive(Default)]
struct State {
    pending: BytesMut,
    phase: Phase,
    producers: Vec<Waker>,
    consumer: Option<Waker>,
    written: u64,
}

#[derive(Default, Clone, Copy, PartialEq)]
enum Phase {
    #[default]
    Open,
    /// Nothing more can be appended, but the buffered data is still sent.
    Sealed,
    /// The socket has failed.
    Broken,
}

impl Outbox {
    /// Appends a frame, or waits for space.
    pub fn poll_push(&self, cx: &mut Context<'_>, encode: impl FnOnce(&mut BytesMut)) -> Poll<io::Result<()>> {
        let mut state = self.state();
        if state.phase != Phase::Open {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if state.pending.len() >= OUTBOX_BYTES {
            if !state.producers.iter().any(|w| w.will_wake(cx.waker())) {
                state.producers.push(cx.waker().clone());
            }
            return Poll::Pending;
        }
        state.append(encode);
        Poll::Ready(Ok(()))
    }

    /// Appends a small control frame without waiting.
    ///
    /// # Errors
    /// If the client causes many replies but does not read them.
    pub fn push_now(&self, encode: impl FnOnce(&mut BytesMut)) -> io::Result<()> {
        let mut state = self.state();
        if state.phase != Phase::Open {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if state.pending.len() >= OUTBOX_BYTES + CONTROL_BYTES {
            return Err(io::Error::other("the peer does not read its replies"));
        }
        state.append(encode);
        Ok(())
    }

    /// Appends the frame that ends a stream. There is only one per stream, so it needs no limit and always fits.
    pub fn push_end(&self, encode: impl FnOnce(&mut BytesMut)) -> io::Result<()> {
        let mut state = self.state();
        if state.phase != Phase::Open {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        state.append(encode);
        Ok(())
    }

    /// Appends the final frames, regardless of the limit. Nothing can be appended afterwards.
    pub fn seal(&self, encode: impl FnOnce(&mut BytesMut)) {
        let mut state = self.state();
        if state.phase == Phase::Open {
            state.append(encode);
            state.phase = Phase::Sealed;
            state.wake_producers();
        }
    }

    /// Discards the buffered data. Appending fails from now on.
    pub fn break_off(&self) {
        let mut state = self.state();
        state.phase = Phase::Broken;
        state.pending.clear();
        state.wake_producers();
        state.wake_consumer();
    }

    /// The number of bytes passed to the socket so far.
    pub fn written(&self) -> u64 {
        self.state().written
    }

    /// Writes all data to the socket until the outbox is sealed and empty, then shuts down the sending direction.
    pub async fn drain(&self, mut socket: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut chunk = BytesMut::new();
        while poll_fn(|cx| self.poll_take(cx, &mut chunk)).await? {
            while !chunk.is_empty() {
                let count = socket.write_buf(&mut chunk).await?;
                if count == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
                self.state().written += count as u64;
            }
            socket.flush().await?;
        }
        socket.shutdown().await
    }

    /// Swaps the buffered data for the caller's empty buffer. Returns false if the outbox is sealed and empty.
    fn poll_take(&self, cx: &mut Context<'_>, chunk: &mut BytesMut) -> Poll<io::Result<bool>> {
        let mut state = self.state();
        if !state.pending.is_empty() {
            chunk.clear();
            std::mem::swap(&mut state.pending, chunk);
            state.wake_producers();
            return Poll::Ready(Ok(true));
        }
        match state.phase {
            Phase::Open => {
                state.consumer = Some(cx.waker().clone());
                Poll::Pending
            }
            Phase::Sealed => Poll::Ready(Ok(false)),
            Phase::Broken => Poll::Ready(Err(io::ErrorKind::BrokenPipe.into())),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn append(&mut self, encode: impl FnOnce(&mut BytesMut)) {
        encode(&mut self.pending);
        self.wake_consumer();
    }

    fn wake_producers(&mut self) {
        self.producers.drain(..).for_each(Waker::wake);
    }

    fn wake_consumer(&mut self) {
        if let Some(waker) = self.consumer.take() {
            waker.wake();
        }
    }
}
