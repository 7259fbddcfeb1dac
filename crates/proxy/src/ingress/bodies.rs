//! Streams request and response bodies through the Ingress proxy, with limits for their length and for idle time.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};

use super::limits::Seat;
use super::pool::Returning;
use super::spool::Spool;

pub type Error = Box<dyn std::error::Error + Send + Sync>;
pub type LocalBody = Pin<Box<dyn Body<Data = Bytes, Error = Error>>>;

pub fn length<E>(next: &Option<Result<Frame<Bytes>, E>>) -> u64 {
    next.iter().flatten().filter_map(Frame::data_ref).map(|data| data.len() as u64).sum()
}

/// The body of a client's request.
pub enum RequestBody {
    Empty,
    /// It can be sent once.
    Streamed(Option<LocalBody>),
    Gathered(Rc<Spool>),
}

impl From<Incoming> for RequestBody {
    fn from(body: Incoming) -> RequestBody {
        if body.is_end_stream() {
            RequestBody::Empty
        } else {
            RequestBody::Streamed(Some(Box::pin(body.map_err(Error::from))))
        }
    }
}

impl RequestBody {
    /// Reads what no pod has got. In HTTP/2 the stream would be reset otherwise, and curl then drops the response.
    pub fn discard(self, version: http::Version) {
        if let (RequestBody::Streamed(Some(mut rest)), http::Version::HTTP_2) = (self, version) {
            stead_io::task::spawn_local(tokio::time::timeout(super::wire::LINGER, async move {
                while let Some(Ok(_)) = rest.frame().await {}
            }));
        }
    }

    pub fn upload(&mut self, left: Option<u64>, progress: &Rc<Progress>, taps: Taps) -> Upload {
        let body = match self {
            RequestBody::Empty => None,
            RequestBody::Streamed(body) => body.take(),
            RequestBody::Gathered(spool) => Some(Rc::clone(spool).replay(None)),
        };
        progress.phase.set(if body.is_some() { Phase::Server } else { Phase::Sent });
        progress.uploaded.set(0);
        body.map_or(Upload::Nothing, |body| Upload::Passed { body, left, progress: Rc::clone(progress), taps })
    }
}

/// Whom the sending of a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Client,
    Server,
    /// All of it is sent.
    Sent,
    /// It is longer than the Ingress allows.
    TooLong,
}

/// How far the sending of a request has come.
pub struct Progress {
    pub phase: Cell<Phase>,
    pub moved: Cell<Instant>,
    /// The bytes of the two bodies.
    pub uploaded: Cell<u64>,
    pub downloaded: Cell<u64>,
}

impl Progress {
    pub fn new(now: Instant) -> Progress {
        Progress {
            phase: Cell::new(Phase::Sent),
            moved: Cell::new(now),
            uploaded: Cell::new(0),
            downloaded: Cell::new(0),
        }
    }

    fn turn(&self, phase: Phase) {
        self.phase.set(phase);
        self.moved.set(Instant::now());
    }
}

/// The request body for a pod.
pub enum Upload {
    Nothing,
    Passed {
        body: LocalBody,
        left: Option<u64>,
        progress: Rc<Progress>,
        taps: Taps,
    },
    /// A copy for a mirror.
    Copied(mpsc::Receiver<Piece>),
}

/// A piece of a copied body; None is its end.
type Piece = Option<Bytes>;

/// Pieces of a copy that wait for its pod. One that needs more is cut off, so that the request itself never waits for
/// it.
const PIECES_MAX: usize = 64;

/// The receivers of copies of a body while it is forwarded.
#[derive(Clone, Default)]
pub struct Taps(Vec<mpsc::Sender<Piece>>);

impl Taps {
    /// One more copy.
    pub fn add(&mut self) -> Upload {
        let (sender, receiver) = mpsc::channel(PIECES_MAX);
        self.0.push(sender);
        Upload::Copied(receiver)
    }

    fn send(&mut self, piece: &Bytes, is_last: bool) {
        self.0.retain(|tap| tap.try_send(Some(piece.clone())).is_ok());
        if is_last {
            self.end();
        }
    }

    fn end(&mut self) {
        self.0.drain(..).for_each(|tap| drop(tap.try_send(None)));
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let (body, left, progress, taps) = match self.get_mut() {
            Upload::Nothing => return Poll::Ready(None),
            Upload::Passed { body, left, progress, taps } => (body, left, progress, taps),
            Upload::Copied(pieces) => {
                return Poll::Ready(match ready!(pieces.poll_recv(cx)) {
                    Some(piece) => piece.map(|piece| Ok(Frame::data(piece))),
                    None => Some(Err("the copy was cut off".into())),
                });
            }
        };
        let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(cx) else {
            if progress.phase.get() != Phase::Client {
                progress.turn(Phase::Client);
            }
            return Poll::Pending;
        };
        let Some(frame) = frame else {
            taps.end();
            progress.turn(Phase::Sent);
            return Poll::Ready(None);
        };
        let frame = frame?;
        if let (Some(left), Some(data)) = (left, frame.data_ref()) {
            match left.checked_sub(data.len() as u64) {
                Some(rest) => *left = rest,
                None => {
                    progress.turn(Phase::TooLong);
                    return Poll::Ready(Some(Err("the request is too long".into())));
                }
            }
        }
        if let Some(data) = frame.data_ref() {
            taps.send(data, body.is_end_stream());
            progress.uploaded.update(|before| before + data.len() as u64);
        }
        progress.turn(Phase::Server);
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Upload::Nothing => true,
            Upload::Copied(_) => false,
            Upload::Passed { body, progress, .. } => {
                let is_end = body.is_end_stream();
                if is_end && progress.phase.get() != Phase::Sent {
                    progress.turn(Phase::Sent);
                }
                is_end
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Upload::Nothing => SizeHint::with_exact(0),
            Upload::Copied(_) => SizeHint::default(),
            Upload::Passed { body, .. } => body.size_hint(),
        }
    }
}

/// The response body for a client.
pub enum Answer {
    Whole(Option<Bytes>),
    Passed(Box<Download>),
    Filtered(LocalBody),
}

impl Answer {
    /// Ends the body with an error unless it is complete by then.
    pub fn cut_off_at(&mut self, until: Instant) {
        match self {
            Answer::Whole(_) | Answer::Filtered(_) => {}
            Answer::Passed(download) => download.until = Some(until),
        }
    }

    pub fn text(text: impl Into<Bytes>) -> Answer {
        Answer::Whole(Some(text.into()).filter(|text| !text.is_empty()))
    }
}

/// A pod's answer. Its connection goes back to the pool when all of it has been read.
pub struct Download {
    pub body: Incoming,
    pub line: Option<Returning>,
    /// A pod may answer before it has read everything: then its connection is of no more use.
    pub upload: Rc<Progress>,
    /// The longest silence.
    pub silence: Duration,
    /// When all of it has to be there, if that is limited.
    pub until: Option<Instant>,
    pub timer: Option<Pin<Box<Sleep>>>,
    /// The client's place among those that a limit allows.
    pub _seat: Option<Seat>,
    pub is_read: bool,
}

impl Body for Answer {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        match self.get_mut() {
            Answer::Whole(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Answer::Passed(download) => download.poll(cx),
            Answer::Filtered(body) => body.as_mut().poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Answer::Whole(bytes) => bytes.is_none(),
            Answer::Passed(download) => download.body.is_end_stream(),
            Answer::Filtered(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Answer::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Answer::Passed(download) => download.body.size_hint(),
            Answer::Filtered(body) => body.size_hint(),
        }
    }
}

impl Download {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let left = self.until.map(|until| until.saturating_duration_since(Instant::now()));
        if left.is_some_and(|left| left.is_zero()) {
            return Poll::Ready(Some(Err("the answer takes longer than it may".into())));
        }
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.timer = None;
            self.upload.downloaded.update(|before| before + length(&frame));
            self.is_read |= frame.is_none();
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        let silence = left.map_or(self.silence, |left| left.min(self.silence));
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(silence)));
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Some(Err("the server behind it has gone silent".into())))
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        let is_done = (self.is_read || self.body.is_end_stream()) && self.upload.phase.get() == Phase::Sent;
        if let Some(line) = self.line.take().filter(|_| is_done) {
            line.give_back();
        }
    }
}
