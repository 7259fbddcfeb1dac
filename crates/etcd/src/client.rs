//! A client for etcd's gRPC API, with the calls that Stead needs. The existing client crate would bring a second HTTP
//! stack, and needs `protoc` for every build.
//!
//! All calls share one connection to one member. A call that fails or times out gives it up, which also ends the other
//! calls and the watches, and the next call connects to the next member. etcd drops clients that ping it more often
//! than every five seconds, so calls are the only sign of life.

pub mod administration;
mod messages;

use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use arc_swap::ArcSwap;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use http::{HeaderMap, Request, Uri};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use prost::Message;
use stead_io::client::{Connector, Peer};
use stead_io::task;
use stead_store_etcd::etcd::{EtcdRevision, KeyValue, LeaseId, Outcome, Txn};
use stead_store_etcd::{Error, Etcd, keys};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::messages as wire;
use crate::options::{self, EtcdOptions};

/// Short enough to renew a lease at another member before it expires. It doubles with each failure in a row, up to
/// eight times.
const LEASE_WAIT: Duration = Duration::from_millis(600);
/// Transactions can be large. If the member is gone, a renewal of the lease notices it sooner.
const CALL_WAIT: Duration = Duration::from_secs(5);
/// How long a connection to one member may take before the next member is tried beside it.
const HEAD_START: Duration = Duration::from_millis(100);
const MESSAGE_BYTES_MAX: usize = 1 << 30;

pub struct Client {
    options: ArcSwap<EtcdOptions>,
    /// Counts the connections that have failed.
    attempt: watch::Sender<usize>,
    /// The current member is this number modulo the number of endpoints.
    member: AtomicUsize,
    current: Mutex<Option<Connection>>,
    connecting: tokio::sync::Mutex<()>,
    timeouts: AtomicU32,
}

struct Connection {
    attempt: usize,
    sender: SendRequest<Full<Bytes>>,
}

impl Client {
    /// # Errors
    /// A certificate or a key cannot be read.
    pub fn new(options: &EtcdOptions) -> Result<Arc<Client>> {
        connector(options)?;
        Ok(Arc::new(Client {
            options: ArcSwap::from_pointee(options.clone()),
            attempt: watch::Sender::new(0),
            member: AtomicUsize::new(0),
            current: Mutex::default(),
            connecting: tokio::sync::Mutex::default(),
            timeouts: AtomicU32::new(0),
        }))
    }

    pub async fn grant(&self, seconds: i64) -> Result<LeaseId, Error> {
        let granted: wire::Lease =
            self.call("Lease/LeaseGrant", &wire::Number { value: seconds }, self.lease_wait()).await?;
        Ok(granted.id)
    }

    pub async fn renew(&self, lease: LeaseId) -> Result<(), Error> {
        let renewed: wire::Lease =
            self.call("Lease/LeaseKeepAlive", &wire::Number { value: lease }, self.lease_wait()).await?;
        self.timeouts.store(0, Ordering::Relaxed);
        if renewed.seconds > 0 { Ok(()) } else { Err(Error::LeaseExpired) }
    }

    /// Ends a lease, and with it its keys.
    pub async fn revoke(&self, lease: LeaseId) -> Result<(), Error> {
        self.call("Lease/LeaseRevoke", &wire::Number { value: lease }, self.lease_wait()).await
    }

    /// Lets etcd reuse the space of what was deleted or overwritten before a revision.
    pub async fn compact(&self, revision: EtcdRevision) -> Result<(), Error> {
        self.call("KV/Compact", &wire::Number { value: revision }, CALL_WAIT).await
    }

    /// Watches the keys with a prefix for changes after a revision.
    pub async fn watch(&self, prefix: &str, after: EtcdRevision, with_deletions: bool) -> Result<Watch, Error> {
        let request = wire::watch(prefix, &keys::end_of(prefix), after + 1, with_deletions);
        let attempt = *self.attempt.borrow();
        let answers = self.guarded(attempt, CALL_WAIT, self.open(attempt, "Watch/Watch", &request)).await?;
        Ok(Watch { answers, attempt, attempts: self.attempt.subscribe() })
    }

    fn lease_wait(&self) -> Duration {
        LEASE_WAIT * (1 << (self.timeouts.load(Ordering::Relaxed) / self.options.load().endpoints.len() as u32).min(3))
    }

    async fn call<T: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
        within: Duration,
    ) -> Result<T, Error> {
        let attempt = *self.attempt.borrow();
        self.guarded(attempt, within, async { self.open(attempt, method, request).await?.next().await }).await
    }

    /// Gives up the member if it is unavailable or slow.
    async fn guarded<T>(
        &self,
        attempt: usize,
        within: Duration,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let mut attempts = self.attempt.subscribe();
        let why = tokio::select! {
            outcome = call => match outcome {
                Err(Error::Unavailable(why)) => why,
                outcome => return outcome,
            },
            () = given_up(&mut attempts, attempt) => "no answer".into(),
            () = tokio::time::sleep(within) => {
                self.timeouts.fetch_add(1, Ordering::Relaxed);
                "no answer in time".into()
            }
        };
        let member = self.member.load(Ordering::Relaxed);
        self.attempt.send_if_modified(|now| {
            let is_current = *now == attempt;
            if is_current {
                *now += 1;
                self.member.fetch_add(1, Ordering::Relaxed);
            }
            is_current
        });
        Err(Error::Unavailable(format!("etcd at {}: {why}", options::address(&self.endpoint(member)))))
    }

    fn endpoint(&self, member: usize) -> Uri {
        let all = &self.options.load().endpoints;
        all[member % all.len()].clone()
    }

    /// Names other members for the next connections.
    pub fn set_options(&self, options: EtcdOptions) {
        self.options.store(Arc::new(options));
    }

    async fn open(&self, attempt: usize, method: &str, message: &impl Message) -> Result<Answers, Error> {
        let mut body = BytesMut::with_capacity(5 + message.encoded_len());
        body.put_u8(0);
        body.put_u32(message.encoded_len() as u32);
        message.encode(&mut body).map_err(|error| Error::Refused(error.to_string()))?;
        let mut sender = self.sender(attempt).await?;
        let endpoint = self.endpoint(self.member.load(Ordering::Relaxed));
        let request = Request::post(format!("{endpoint}etcdserverpb.{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            // A member that has lost its quorum then refuses at once, and ends watches.
            .header("hasleader", "true")
            .body(Full::new(body.freeze()))
            .map_err(|error| Error::Refused(error.to_string()))?;
        let (head, body) = sender.send_request(request).await.map_err(unavailable)?.into_parts();
        if !head.status.is_success() {
            return Err(Error::Unavailable(format!("it answers {}, which is not gRPC", head.status)));
        }
        status(&head.headers).map_or(Ok(Answers { body, buffer: BytesMut::new() }), Err)
    }

    async fn sender(&self, attempt: usize) -> Result<SendRequest<Full<Bytes>>, Error> {
        let known = || {
            let current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
            current
                .as_ref()
                .filter(|connection| connection.attempt == attempt)
                .map(|connection| connection.sender.clone())
        };
        if let Some(sender) = known() {
            return Ok(sender);
        }
        let _turn = self.connecting.lock().await;
        if let Some(sender) = known() {
            return Ok(sender);
        }
        let sender = self.connect().await?;
        *self.current.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(Connection { attempt, sender: sender.clone() });
        Ok(sender)
    }

    /// Connects to the current member, or to a later one that answers sooner: a lost machine does not even refuse.
    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, Error> {
        // The files are read for each connection, because certificates are renewed.
        let connector = connector(&self.options.load()).map_err(|error| unavailable(format!("{error:#}")))?;
        let first = self.member.load(Ordering::Relaxed);
        let mut tries = JoinSet::new();
        for nth in 0..self.options.load().endpoints.len() {
            let connector = connector.clone();
            let endpoint = self.endpoint(first + nth);
            tries.spawn(async move {
                tokio::time::sleep(HEAD_START * nth as u32).await;
                (nth, connector.connect(endpoint).await)
            });
        }
        while let Some(Ok((nth, outcome))) = tries.join_next().await {
            let line = match outcome {
                Ok(line) => line,
                Err(error) if nth == 0 => return Err(unavailable(error)),
                Err(_) => continue,
            };
            self.member.store(first + nth, Ordering::Relaxed);
            let (sender, connection) = http2::handshake(task::Executor, line).await.map_err(unavailable)?;
            task::spawn(connection);
            return Ok(sender);
        }
        Err(unavailable("the server is shutting down"))
    }
}

impl Etcd for Client {
    async fn txn(&self, txn: Txn) -> Result<Outcome, Error> {
        self.call("KV/Txn", &wire::TxnRequest::from(txn), CALL_WAIT).await.map(wire::TxnResponse::into)
    }
}

fn connector(options: &EtcdOptions) -> Result<Connector> {
    let (trust, identity) = options.credentials()?;
    Ok(Connector::new(&Peer { identity, ..Peer::of_url(trust) })?)
}

async fn given_up(attempts: &mut watch::Receiver<usize>, attempt: usize) {
    let _ = attempts.wait_for(|now| *now != attempt).await;
}

pub struct Watch {
    answers: Answers,
    attempt: usize,
    attempts: watch::Receiver<usize>,
}

impl Watch {
    /// The next changes. Nothing is lost if this is cancelled.
    pub async fn next(&mut self) -> Result<Vec<KeyValue>, Error> {
        loop {
            let response: wire::WatchResponse = tokio::select! {
                response = self.answers.next() => response?,
                () = given_up(&mut self.attempts, self.attempt) => return Err(unavailable("the member of a watch has failed")),
            };
            if response.compact_revision > 0 {
                return Err(Error::Compacted);
            }
            if response.canceled {
                return Err(Error::Refused(format!("etcd ends a watch: {}", response.cancel_reason)));
            }
            if !response.events.is_empty() {
                return Ok(response.events.into_iter().filter_map(|event| event.kv).map(Into::into).collect());
            }
        }
    }
}

/// The messages of a response, each behind a byte for compression, which is never asked for, and its length.
struct Answers {
    body: Incoming,
    buffer: BytesMut,
}

impl Answers {
    async fn next<T: Message + Default>(&mut self) -> Result<T, Error> {
        loop {
            match self.buffer.get(1..5).map(|mut length| length.get_u32() as usize) {
                Some(length) if length > MESSAGE_BYTES_MAX => return Err(unavailable("a message is too long")),
                Some(length) if self.buffer.len() >= 5 + length => {
                    return T::decode(self.buffer.split_to(5 + length).freeze().slice(5..)).map_err(unavailable);
                }
                _ => {}
            }
            let frame =
                self.body.frame().await.ok_or_else(|| unavailable("it has ended the call"))?.map_err(unavailable)?;
            match frame.into_data() {
                Ok(data) => self.buffer.extend_from_slice(&data),
                Err(trailers) => trailers.trailers_ref().and_then(status).map_or(Ok(()), Err)?,
            }
        }
    }
}

fn unavailable(why: impl std::fmt::Display) -> Error {
    Error::Unavailable(why.to_string())
}

/// The error in the headers or trailers of a response. etcd uses one code for several causes, so its own clients
/// compare the text, too.
fn status(headers: &HeaderMap) -> Option<Error> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let code = text("grpc-status").filter(|code| *code != "0")?;
    let message = stead_api::request::decode(text("grpc-message").unwrap_or_default());
    Some(match (code, message.as_str()) {
        (_, "etcdserver: mvcc: required revision has been compacted") => Error::Compacted,
        (_, "etcdserver: mvcc: database space exceeded") => Error::NoSpace,
        (_, "etcdserver: requested lease not found") => Error::LeaseExpired,
        // InvalidArgument, PermissionDenied and Unauthenticated: no other member would answer differently.
        ("3" | "7" | "16", _) => Error::Refused(format!("etcd refuses: {message}")),
        _ => Error::Unavailable(message),
    })
}
