//! A client's stream as hyper gets it: with escaped targets, and with the bytes that came while it had no parser.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use stead_io::accept::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout};

use super::targets::{Scanner, Step};

/// TCP does not tell a client that has stopped sending from one that has left. One that does it this soon after its
/// request still listens.
const HALF_CLOSE: Duration = Duration::from_millis(500);
pub const LINGER: Duration = Duration::from_secs(5);

/// What the wire and the code above hyper tell each other.
#[derive(Default)]
pub struct Signals {
    /// Whether a write waits for the client, so that hyper still holds a part of a response.
    pub is_flushing: AtomicBool,
    pub is_answering: AtomicBool,
    /// What follows the head that hyper has parsed last.
    pub after_head: Mutex<Option<Scanner>>,
}

pub struct Wire<S> {
    stream: S,
    /// Bytes that the scanner has passed, and those after them.
    pub scanned: Bytes,
    pub unread: Bytes,
    pub scanner: Scanner,
    pub signals: Arc<Signals>,
    heard: Instant,
    /// Whether hyper learns of the stream's end only after the response.
    is_half_closed: bool,
}

impl<S: Stream> Wire<S> {
    pub fn new(stream: S) -> Wire<S> {
        Wire {
            stream,
            scanned: Bytes::new(),
            unread: Bytes::new(),
            scanner: Scanner::RequestLine,
            signals: Arc::default(),
            heard: Instant::now(),
            is_half_closed: false,
        }
    }

    /// Discards the rest of a refused upload. Closing with unread data would reset the connection before the client has
    /// read the refusal.
    pub async fn linger(mut self) {
        self.follow_parser();
        if self.scanner.is_in_body() {
            let _ = timeout(LINGER, tokio::io::copy(&mut self.stream, &mut tokio::io::sink())).await;
        }
    }

    fn follow_parser(&mut self) {
        if self.scanner == Scanner::AfterHead
            && let Ok(mut told) = self.signals.after_head.lock()
        {
            self.scanner = told.take().unwrap_or(self.scanner);
        }
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Pass(length) => self.scanned = self.unread.split_to(length),
            Step::Replace(length, new) => (self.scanned, self.unread) = (new.into(), self.unread.slice(length..)),
            Step::ReadMore => {}
        }
    }

    /// Reads more into `unread`, with no buffer while it waits. False at the end of the stream.
    pub fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        let mut room = [MaybeUninit::uninit(); 4096];
        let mut buffer = ReadBuf::uninit(&mut room);
        let is_open =
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer)).is_ok() && !buffer.filled().is_empty();
        self.unread = [&self.unread[..], buffer.filled()].concat().into();
        if is_open {
            self.heard = Instant::now();
        }
        Poll::Ready(is_open)
    }

    fn noted<T>(&self, outcome: Poll<T>) -> Poll<T> {
        self.signals.is_flushing.store(outcome.is_pending(), Ordering::Relaxed);
        outcome
    }
}

impl<S: Stream> AsyncRead for Wire<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let wire = self.get_mut();
        while wire.scanned.is_empty() {
            wire.follow_parser();
            if !wire.unread.is_empty() {
                match wire.scanner.scan(&wire.unread) {
                    Step::ReadMore if !ready!(wire.poll_more(cx)) => return Poll::Ready(Ok(())),
                    step => wire.apply(step),
                }
                continue;
            }
            let before = buffer.filled().len();
            ready!(Pin::new(&mut wire.stream).poll_read(cx, buffer))?;
            let new = &buffer.filled()[before..];
            if new.is_empty() {
                wire.is_half_closed = !wire.scanner.is_in_body()
                    && wire.signals.is_answering.load(Ordering::Relaxed)
                    && (wire.is_half_closed || wire.heard.elapsed() < HALF_CLOSE);
                return if wire.is_half_closed { Poll::Pending } else { Poll::Ready(Ok(())) };
            }
            wire.heard = Instant::now();
            match wire.scanner.scan(new) {
                Step::Pass(length) => {
                    wire.unread = Bytes::copy_from_slice(&new[length..]);
                    buffer.set_filled(before + length);
                    return Poll::Ready(Ok(()));
                }
                step => {
                    wire.unread = Bytes::copy_from_slice(new);
                    buffer.set_filled(before);
                    wire.apply(step);
                }
            }
        }
        let length = wire.scanned.len().min(buffer.remaining());
        buffer.put_slice(&wire.scanned.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl<S: Stream> AsyncWrite for Wire<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.noted(outcome)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let outcome = Pin::new(&mut self.stream).poll_write_vectored(cx, parts);
        self.noted(outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.signals.is_answering.load(Ordering::Relaxed) && std::mem::take(&mut self.is_half_closed) {
            cx.waker().wake_by_ref();
        }
        let outcome = Pin::new(&mut self.stream).poll_flush(cx);
        self.noted(outcome)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
