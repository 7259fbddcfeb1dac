//! The connections of one worker to pods. They are used again while the pod keeps them open.
//!
//! A worker is one thread, so that nothing here is locked.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use stead_io::task;
use stead_kinds::ingress::config;
use stead_kinds::ingress::options::Protocol;
use stead_net::ingress::{BackendTls, Settings};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::backend_tls;
use super::bodies::Upload;
use super::socket::Socket;

/// Ingresses share a connection only if they verify the pod alike and show it the same certificate.
type Backend = (SocketAddr, u8, Option<Arc<BackendTls>>);
/// A connection, and since when it is not used.
type Unused = (Kept, Instant);

/// An HTTP/1 connection.
pub struct Kept {
    requests: http1::SendRequest<Upload>,
    uses: u32,
    opened: Instant,
}

pub struct Pool {
    pub limits: Cell<config::Pool>,
    idle: RefCell<BTreeMap<Backend, Vec<Unused>>>,
    /// HTTP/2 carries many requests at once, so that one connection for each pod is enough.
    shared: RefCell<BTreeMap<Backend, http2::SendRequest<Upload>>>,
}

/// A connection that is ready for a request.
pub enum PodConnection {
    One { sender: Kept, place: Backend, is_used: bool },
    Many(http2::SendRequest<Upload>),
}

/// A connection whose answer is being read.
pub struct Returning {
    sender: Kept,
    place: Backend,
    pool: Rc<Pool>,
}

/// Why there is no connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectError {
    Refused,
    Late,
}

/// Why there is no answer.
pub struct NoAnswer {
    /// The request, if none of it was sent.
    pub unsent: Option<Request<Upload>>,
}

impl Pool {
    pub fn new(limits: config::Pool) -> Pool {
        Pool { limits: Cell::new(limits), idle: RefCell::default(), shared: RefCell::default() }
    }

    /// # Errors
    /// When the pod does not take the connection, or not in time.
    pub async fn line(
        &self,
        address: SocketAddr,
        protocol: Protocol,
        settings: &Settings,
    ) -> Result<PodConnection, ConnectError> {
        let within = settings.options.connect_timeout;
        let place = (address, protocol as u8, settings.backend_tls.clone());
        let is_h2 = matches!(protocol, Protocol::Grpc | Protocol::Grpcs);
        if is_h2 {
            let shared = self.shared.borrow().get(&place).filter(|sender| !sender.is_closed()).cloned();
            if let Some(sender) = shared {
                return Ok(PodConnection::Many(sender));
            }
        }
        while let Some(mut sender) = self.take(&place) {
            // It is ready at once, or closes.
            if sender.requests.is_ready() || matches!(timeout(within, sender.requests.ready()).await, Ok(Ok(()))) {
                return Ok(PodConnection::One { sender, place, is_used: true });
            }
        }
        let connected = timeout(within, Box::pin(self.connect(place, protocol, is_h2))).await;
        connected.unwrap_or(Err(ConnectError::Late))
    }

    fn take(&self, place: &Backend) -> Option<Kept> {
        let mut idle = self.idle.borrow_mut();
        let of_place = idle.get_mut(place)?;
        while let Some((sender, since)) = of_place.pop() {
            if !sender.requests.is_closed() && since.elapsed() < self.limits.get().idle_timeout {
                return Some(sender);
            }
        }
        None
    }

    async fn connect(&self, place: Backend, protocol: Protocol, is_h2: bool) -> Result<PodConnection, ConnectError> {
        let stream = TcpStream::connect(place.0).await.map_err(|_| ConnectError::Refused)?;
        let _ = stream.set_nodelay(true);
        let stream = Socket(stream);
        match protocol {
            Protocol::Http | Protocol::Grpc => self.begin(stream, place, is_h2).await,
            _ => {
                let stream = backend_tls::connect(stream, place.0.ip(), place.2.as_deref(), is_h2).await;
                let stream =
                    stream.inspect_err(|why| tracing::info!("no TLS connection to backend {}: {why}", place.0));
                self.begin(stream.map_err(|_| ConnectError::Refused)?, place, is_h2).await
            }
        }
    }

    async fn begin<T>(&self, stream: T, place: Backend, is_h2: bool) -> Result<PodConnection, ConnectError>
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let io = TokioIo::new(stream);
        if is_h2 {
            let (sender, connection) =
                http2::handshake(task::LocalExecutor, io).await.map_err(|_| ConnectError::Refused)?;
            task::spawn_local(connection);
            self.shared.borrow_mut().insert(place, sender.clone());
            return Ok(PodConnection::Many(sender));
        }
        let (requests, connection) = http1::Builder::new()
            .max_headers(super::connection::HEADERS_MAX)
            .preserve_header_case(true)
            .ignore_invalid_headers_in_responses(true)
            .handshake(io)
            .await
            .map_err(|_| ConnectError::Refused)?;
        task::spawn_local(connection.with_upgrades());
        Ok(PodConnection::One { sender: Kept { requests, uses: 0, opened: Instant::now() }, place, is_used: false })
    }

    /// Lets go of connections that nobody uses any more.
    pub fn sweep(&self) {
        let now = Instant::now();
        self.idle.borrow_mut().retain(|_, idle| {
            idle.retain(|(sender, since)| {
                !sender.requests.is_closed() && now.duration_since(*since) < self.limits.get().idle_timeout
            });
            !idle.is_empty()
        });
        self.shared.borrow_mut().retain(|_, sender| !sender.is_closed());
    }
}

impl PodConnection {
    /// Whether the pod may have closed it meanwhile.
    pub fn is_used(&self) -> bool {
        matches!(self, PodConnection::One { is_used: true, .. })
    }

    /// Sends a request; the connection comes with the answer.
    ///
    /// # Errors
    /// When the connection breaks before the answer begins.
    #[expect(clippy::result_large_err, reason = "the error gives back the request, which is as large as an answer")]
    pub async fn send(
        self,
        request: Request<Upload>,
        pool: &Rc<Pool>,
    ) -> Result<(Response<Incoming>, Option<Returning>), NoAnswer> {
        match self {
            PodConnection::One { mut sender, place, .. } => match sender.requests.try_send_request(request).await {
                Ok(response) => Ok((response, Some(Returning { sender, place, pool: Rc::clone(pool) }))),
                Err(mut error) => Err(NoAnswer { unsent: error.take_message() }),
            },
            PodConnection::Many(mut sender) => match sender.try_send_request(request).await {
                Ok(response) => Ok((response, None)),
                Err(mut error) => Err(NoAnswer { unsent: error.take_message() }),
            },
        }
    }
}

impl Returning {
    pub fn give_back(self) {
        let Returning { mut sender, place, pool } = self;
        let (limits, now) = (pool.limits.get(), Instant::now());
        sender.uses += 1;
        let mut idle = pool.idle.borrow_mut();
        let of_place = idle.entry(place).or_default();
        if !sender.requests.is_closed()
            && of_place.len() < limits.idle_max
            && sender.uses < limits.requests_max
            && now - sender.opened < limits.age_max
        {
            of_place.push((sender, now));
        }
    }
}
