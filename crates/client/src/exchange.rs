//! One request and its response, with hyper on the caller's thread.
//!
//! There is no runtime: a command must have a single thread to enter a user namespace, and tokio panics if one runtime
//! blocks inside another. Writes simply block. A read blocks only when hyper has nothing else left to do.

use std::error::Error as _;
use std::future::poll_fn;
use std::io::{self, Read};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, Wake, Waker};

use hyper::body::{Body as _, Bytes, Frame, Incoming, SizeHint};
use hyper::client::conn::http1;
use hyper::header::UPGRADE;
use hyper::rt::ReadBufCursor;
use hyper::{Request, Response};
use serde::de::DeserializeOwned;

use crate::socket::{Connection, Deadline};
use crate::{Error, Result};

const READ_BYTES_MAX: usize = 64 << 10;
const PIECE_BYTES_MAX: usize = 256 << 10;
const ENDED: &str = "the server ended before it answered";

/// Sends the request and reads the head of the response.
pub fn begin(connection: Connection, request: Request<Payload>) -> Result<Response<Body>> {
    let mut driver = Driver { signals: Arc::default(), deadline: connection.deadline, connection: None };
    // What follows the head of an upgrade is the caller's, so it has to stay in the socket.
    let read_bytes_max = if request.headers().contains_key(UPGRADE) { 1 } else { READ_BYTES_MAX };
    let wire = Wire { connection, signals: Arc::clone(&driver.signals), buffer: vec![0; read_bytes_max] };
    let (mut sender, connection) = driver.finish(http1::handshake(wire))?;
    driver.connection = Some(Box::pin(connection));
    let response = driver.finish(sender.send_request(request))?;
    Ok(response.map(|incoming| Body { driver, incoming, piece: Bytes::new() }))
}

#[derive(Default)]
struct Signals {
    is_woken: AtomicBool,
    may_read: AtomicBool,
}

impl Wake for Signals {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Relaxed);
    }
}

struct Driver {
    signals: Arc<Signals>,
    deadline: Deadline,
    connection: Option<Pin<Box<http1::Connection<Wire, Payload>>>>,
}

impl Driver {
    fn finish<T>(&mut self, work: impl Future<Output = hyper::Result<T>>) -> Result<T> {
        let waker = Waker::from(Arc::clone(&self.signals));
        let mut context = Context::from_waker(&waker);
        let mut work = pin!(work);
        // Inside a task, the channels of hyper would stall once that has used up its budget.
        let mut round = pin!(tokio::task::unconstrained(poll_fn(|context| {
            // The work learns of the connection's errors.
            self.connection.take_if(|connection| connection.as_mut().poll(context).is_ready());
            work.as_mut().poll(context)
        })));
        loop {
            if let Poll::Ready(outcome) = round.as_mut().poll(&mut context) {
                return outcome.map_err(|error| self.deadline.explain(Error::Transport(cause(error))));
            }
            let is_idle = !self.signals.is_woken.swap(false, Relaxed);
            if is_idle && self.signals.may_read.swap(true, Relaxed) {
                // It has not used its last turn to read, so nothing more can happen.
                return Err(io::Error::other(ENDED).into());
            }
        }
    }
}

fn cause(error: hyper::Error) -> io::Error {
    match error.source().and_then(|source| source.downcast_ref::<io::Error>()) {
        Some(source) => io::Error::new(source.kind(), source.to_string()),
        None if error.is_parse() => io::Error::other("the server's answer is not HTTP"),
        None if error.is_incomplete_message() || error.is_canceled() => io::Error::other(ENDED),
        None => io::Error::other(error),
    }
}

struct Wire {
    connection: Connection,
    signals: Arc<Signals>,
    buffer: Vec<u8>,
}

impl hyper::rt::Read for Wire {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context, mut out: ReadBufCursor) -> Poll<io::Result<()>> {
        let Wire { connection, signals, buffer } = self.get_mut();
        if !signals.may_read.swap(false, Relaxed) && !connection.is_write_closed.load(Relaxed) {
            return Poll::Pending;
        }
        let most = buffer.len().min(out.remaining());
        let length = connection.stream.read(&mut buffer[..most])?;
        out.put_slice(&buffer[..length]);
        Poll::Ready(Ok(()))
    }
}

impl hyper::rt::Write for Wire {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.connection.is_write_closed.load(Relaxed) {
            return Poll::Pending;
        }
        Poll::Ready(self.connection.stream.write(bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        Poll::Ready(self.connection.stream.flush())
    }

    /// The socket closes with its last handle, which after an upgrade is the caller's.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// The body of a request.
pub enum Payload {
    Whole(Bytes),
    Stream { source: Box<dyn Read>, is_flushed: bool },
}

impl hyper::body::Body for Payload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let piece = match self.get_mut() {
            Payload::Whole(bytes) => std::mem::take(bytes),
            // The source may be silent for minutes. This has hyper send what it holds before that.
            Payload::Stream { is_flushed: is_flushed @ false, .. } => {
                *is_flushed = true;
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            Payload::Stream { source, is_flushed } => {
                *is_flushed = false;
                let mut piece = vec![0; PIECE_BYTES_MAX];
                let length = source.read(&mut piece)?;
                piece.truncate(length);
                piece.into()
            }
        };
        Poll::Ready((!piece.is_empty()).then(|| Ok(Frame::data(piece))))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Payload::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Payload::Stream { .. } => SizeHint::new(),
        }
    }
}

/// The body of a response, of any length, as it arrives. Dropping it closes the connection.
pub struct Body {
    driver: Driver,
    incoming: Incoming,
    piece: Bytes,
}

impl Body {
    pub fn json<T: DeserializeOwned>(self) -> Result<T> {
        Ok(serde_json::from_slice(&self.bytes(usize::MAX)?)?)
    }

    pub(crate) fn bytes(mut self, bytes_max: usize) -> Result<Vec<u8>> {
        let mut all = Vec::new();
        while self.has_more()? {
            all.extend_from_slice(&std::mem::take(&mut self.piece));
            if all.len() > bytes_max {
                let why = format!("the server's answer has more than {} MiB", bytes_max >> 20);
                return Err(Error::Undecodable(serde::de::Error::custom(why)));
            }
        }
        Ok(all)
    }

    fn has_more(&mut self) -> Result<bool> {
        while self.piece.is_empty() {
            let next = poll_fn(|context| Pin::new(&mut self.incoming).poll_frame(context).map(Option::transpose));
            let Some(frame) = self.driver.finish(next)? else { return Ok(false) };
            self.piece = frame.into_data().unwrap_or_default();
        }
        Ok(true)
    }
}

impl Read for Body {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.has_more().map_err(io::Error::other)?;
        let length = out.len().min(self.piece.len());
        out[..length].copy_from_slice(&self.piece.split_to(length));
        Ok(length)
    }
}
