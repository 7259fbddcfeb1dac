//! Follows a request to the end of its response, and then counts and logs it.

use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use http_body::{Body, Frame, SizeHint};
use stead_net::ingress::Backend;
use stead_net::proxy::Protocol;
use tokio::time::Instant;

use super::bodies::{Answer, Error, Progress};
use super::request::ClientRequest;
use super::worker::{OwnTable, Peer, Worker};

/// nginx's status for a client that has left before the response.
const CLIENT_LEFT: u16 = 499;
/// The spaces, the version and the line breaks around a head's first line.
const FIRST_LINE_BYTES: u64 = 14;

/// What has become of a request so far.
#[derive(Default)]
pub struct Outcome {
    pub status: u16,
    pub head_received: u64,
    pub head_sent: u64,
    pub body_sent: u64,
    pub duration: Duration,
    pub canary: Option<Arc<Backend>>,
    /// The pod that was tried last.
    pub pod: Option<SocketAddr>,
    pub pod_status: Option<StatusCode>,
    pub progress: Option<Rc<Progress>>,
    /// When the first pod was tried, and the times from then to the response's head and end.
    pub forwarded: Option<Instant>,
    pub head_duration: Option<Duration>,
    pub pod_duration: Option<Duration>,
    /// Those of the response, if a variable needs them.
    pub headers: HeaderMap,
    /// From the authentication server.
    pub cookies: Vec<HeaderValue>,
    pub is_unbuffered: bool,
    /// Set for a connection or session that is not HTTP.
    pub transport: Option<Protocol>,
}

impl Outcome {
    pub fn received(&self) -> u64 {
        self.head_received + self.progress.as_ref().map_or(0, |progress| progress.uploaded.get())
    }
}

pub struct Record {
    pub asked: ClientRequest,
    pub worker: Rc<Worker>,
    table: OwnTable,
    begun: Instant,
    body: Answer,
}

/// As HTTP/1 writes them.
pub fn size(headers: &HeaderMap) -> u64 {
    headers.iter().map(|(name, value)| (name.as_str().len() + value.len() + ": \r\n".len()) as u64).sum()
}

impl Record {
    pub fn begin(worker: &Rc<Worker>, table: &OwnTable, mut asked: ClientRequest) -> Box<Record> {
        asked.id = [worker.random(), worker.random()];
        asked.outcome.status = CLIENT_LEFT;
        asked.outcome.head_received = (asked.parts.method.as_str().len() + asked.uri().len()) as u64
            + FIRST_LINE_BYTES
            + size(&asked.parts.headers);
        Box::new(Record {
            asked,
            worker: Rc::clone(worker),
            table: Rc::clone(table),
            begun: Instant::now(),
            body: Answer::Whole(None),
        })
    }

    /// The record of a stream. `name` is the one of its TLS handshake, or empty.
    pub fn of_stream(worker: &Rc<Worker>, peer: Peer, transport: Protocol, name: &str) -> Option<Box<Record>> {
        let mut asked = ClientRequest::new(
            &Rc::new(peer),
            Request::builder().version(Version::HTTP_10).body(()).ok()?.into_parts().0,
        )?;
        asked.authority = name.parse().ok()?;
        let mut record = Record::begin(worker, &worker.table(), asked);
        record.asked.outcome = Outcome { status: 502, transport: Some(transport), ..Outcome::default() };
        Some(record)
    }

    pub fn end(mut self: Box<Record>, response: Response<Answer>) -> Response<Answer> {
        self.asked.outcome.head_sent = FIRST_LINE_BYTES + size(response.headers());
        response.map(|body| {
            self.body = body;
            Answer::Filtered(Box::into_pin(self))
        })
    }
}

impl Body for Record {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let next = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.asked.outcome.body_sent += super::bodies::length(&next);
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        let (outcome, now) = (&mut self.asked.outcome, Instant::now());
        (outcome.duration, outcome.pod_duration) = (now - self.begun, outcome.forwarded.map(|since| now - since));
        self.worker.counts.add(&self.asked);
        self.worker.log.add(&self.table.config.log, &self.asked);
    }
}
