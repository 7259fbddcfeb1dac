//! The DNS server of a node: the sockets around [`stead_net::dns`].
//!
//! Guarantees: an answer is at least as recent as the head that was published when its query was received. Queries for
//! names of the cluster never wait for queries that are forwarded upstream. An idle server uses no CPU: all its threads
//! sleep. Forwarded queries, connections and the time for each are limited.
//! Assumes: the addresses exist in the network namespace in which [`Listeners`] are bound. The server queries upstream
//! from the namespace in which it is started, which may be another one.
//! Two threads per address answer over UDP; a single thread handles all TCP connections and all forwarded queries.
//! Source: rows D-02, D-15, D-20; RFC 1035, 5966 and 7766.

mod upstream;

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use stead_net::dns::{Outcome, Transport, Zone, ZoneConfig, fit_forwarded, server_failure};
use stead_store::Head;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc};

use upstream::Upstream;

/// Threads per address that answer over UDP. The kernel distributes the clients among their sockets.
const UDP_THREADS: usize = 2;
/// The largest possible UDP datagram.
const DATAGRAM_BYTES_MAX: usize = 65_535;
/// Buffers bursts while both threads are busy.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;
/// Queries that may wait for upstream servers. Further ones are answered with SERVFAIL.
const UPSTREAM_QUERIES_MAX: usize = 1024;
/// Open TCP connections. Further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 256;
/// Closes a connection after this time without a query.
const CONNECTION_IDLE: Duration = Duration::from_secs(10);

/// What the server serves, and where it listens.
pub struct DnsConfig {
    pub zone: ZoneConfig,
    pub listeners: Listeners,
    /// The `nameserver` lines of this file name the upstream servers; it is read again when it changes. The host's
    /// `/etc/resolv.conf`.
    pub resolv_conf: PathBuf,
}

/// Bound sockets for queries over UDP and TCP.
pub struct Listeners {
    addresses: Vec<SocketAddr>,
    udp: Vec<Arc<UdpSocket>>,
    tcp: Vec<TcpListener>,
}

impl Listeners {
    /// Binds the addresses in the network namespace of the calling thread.
    ///
    /// # Errors
    /// If an address does not exist here, or is in use.
    pub fn bind(addresses: Vec<SocketAddr>) -> Result<Listeners, DnsError> {
        let (mut udp, mut tcp) = (Vec::new(), Vec::new());
        for at in &addresses {
            let refused = |error| DnsError::Listen(*at, error);
            tcp.push(TcpListener::bind(at).map_err(refused)?);
            for _ in 0..UDP_THREADS {
                udp.push(Arc::new(udp_socket(*at).map_err(refused)?));
            }
        }
        Ok(Listeners { addresses, udp, tcp })
    }
}

/// Why the server could not be started.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    #[error("{0:?} is not a domain name")]
    BadDomain(String),
    #[error("listen on {0} for DNS: {1}")]
    Listen(SocketAddr, #[source] io::Error),
    #[error("start DNS thread: {0}")]
    Thread(#[source] io::Error),
}

/// A running server. It stops when dropped.
pub struct DnsServer {
    stop: Arc<AtomicBool>,
    sockets: Vec<Arc<UdpSocket>>,
    /// Dropping it ends the thread that handles connections and forwarded queries.
    forward: Option<mpsc::Sender<ForwardedQuery>>,
    threads: Vec<JoinHandle<()>>,
}

/// The zone, brought up to date from the published head.
struct LiveZone {
    zone: RwLock<Zone>,
    head: Box<dyn Fn() -> Head + Send + Sync>,
}

/// A query over UDP that needs an upstream server.
struct ForwardedQuery {
    query: Vec<u8>,
    from: SocketAddr,
    socket: Arc<UdpSocket>,
    outcome: Outcome,
}

impl DnsServer {
    /// Starts the server, which calls `head` once per query.
    pub fn start(config: DnsConfig, head: impl Fn() -> Head + Send + Sync + 'static) -> Result<DnsServer, DnsError> {
        let domain = config.zone.domain.clone();
        let zone = Zone::new(config.zone).ok_or(DnsError::BadDomain(domain))?;
        let live = Arc::new(LiveZone { zone: RwLock::new(zone), head: Box::new(head) });
        let stop = Arc::new(AtomicBool::new(false));
        let (forward, queries) = mpsc::channel(UPSTREAM_QUERIES_MAX);
        let Listeners { addresses, udp, tcp } = config.listeners;
        let mut server = DnsServer {
            stop: Arc::clone(&stop),
            sockets: udp.clone(),
            forward: Some(forward.clone()),
            threads: Vec::new(),
        };
        for socket in udp {
            let (live, stop, forward) = (Arc::clone(&live), Arc::clone(&stop), forward.clone());
            server.spawn("stead-dns", move || serve_udp(&live, &socket, &forward, &stop))?;
        }
        let upstream = Upstream::new(config.resolv_conf, addresses);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(DnsError::Thread)?;
        server
            .spawn("stead-dns-slow", move || runtime.block_on(serve_tcp_and_forward(live, upstream, tcp, queries)))?;
        Ok(server)
    }

    fn spawn(&mut self, name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), DnsError> {
        let thread = std::thread::Builder::new().name(name.into()).spawn(work).map_err(DnsError::Thread)?;
        self.threads.push(thread);
        Ok(())
    }
}

impl Drop for DnsServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for socket in &self.sockets {
            // Returns ENOTCONN, but wakes the thread that reads from the socket.
            let _ = rustix::net::shutdown(socket, rustix::net::Shutdown::Both);
        }
        self.forward = None;
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}

impl LiveZone {
    fn answer(&self, query: &[u8], transport: Transport, out: &mut Vec<u8>) -> Outcome {
        let head = (self.head)();
        let revision = head.snapshot.revision();
        {
            let zone = self.zone.read().unwrap_or_else(PoisonError::into_inner);
            if zone.is_at(revision) {
                return zone.answer(query, transport, out);
            }
        }
        let mut zone = self.zone.write().unwrap_or_else(PoisonError::into_inner);
        zone.follow(&head);
        zone.answer(query, transport, out)
    }
}

/// A socket that shares its address with those of the other threads.
fn udp_socket(at: SocketAddr) -> io::Result<UdpSocket> {
    let family = if at.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_reuseport(&socket, true)?;
    // Without the privilege to exceed the system's limit, the default size has to do.
    let _ = sockopt::set_socket_recv_buffer_size_force(&socket, RECEIVE_BUFFER_BYTES);
    rustix::net::bind(&socket, &at)?;
    Ok(socket.into())
}

fn serve_udp(live: &LiveZone, socket: &Arc<UdpSocket>, forward: &mpsc::Sender<ForwardedQuery>, stop: &AtomicBool) {
    let mut query = vec![0; DATAGRAM_BYTES_MAX];
    let mut out = Vec::with_capacity(DATAGRAM_BYTES_MAX);
    while !stop.load(Ordering::Relaxed) {
        // Either an ICMP error for an earlier answer, or the server stops.
        let Some((len, from)) = receive(socket, &mut query) else { continue };
        let outcome = match live.answer(&query[..len], Transport::Udp, &mut out) {
            Outcome::Answered => {
                drop(socket.send_to(&out, from));
                continue;
            }
            Outcome::Ignore => continue,
            outcome => outcome,
        };
        let forwarded = ForwardedQuery { query: query[..len].to_vec(), from, socket: Arc::clone(socket), outcome };
        if forward.try_send(forwarded).is_err() {
            server_failure(&query[..len], Transport::Udp, &mut out);
            drop(socket.send_to(&out, from));
        }
    }
}

/// A socket that is shut down names no sender, for which `UdpSocket::recv_from` may panic.
fn receive(socket: &UdpSocket, buffer: &mut [u8]) -> Option<(usize, SocketAddr)> {
    let (len, _, sender) = rustix::net::recvfrom(socket, buffer, rustix::net::RecvFlags::empty()).ok()?;
    Some((len, sender?.try_into().ok()?))
}

/// Handles connections and forwarded queries, until all senders are dropped.
async fn serve_tcp_and_forward(
    live: Arc<LiveZone>,
    upstream: Upstream,
    listeners: Vec<TcpListener>,
    mut queries: mpsc::Receiver<ForwardedQuery>,
) {
    let upstream = Arc::new(upstream);
    let connections = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    for listener in listeners {
        tokio::spawn(accept(Arc::clone(&live), Arc::clone(&upstream), listener, Arc::clone(&connections)));
    }
    let waiting = Arc::new(Semaphore::new(UPSTREAM_QUERIES_MAX));
    while let Some(forwarded) = queries.recv().await {
        let Ok(permit) = Arc::clone(&waiting).acquire_owned().await else { return };
        let upstream = Arc::clone(&upstream);
        tokio::spawn(async move {
            let mut out = Vec::new();
            ask_upstream(&upstream, &forwarded.query, &forwarded.outcome, Transport::Udp, &mut out).await;
            drop(forwarded.socket.send_to(&out, forwarded.from));
            drop(permit);
        });
    }
}

/// Answers a query that the zone cannot answer by itself.
async fn ask_upstream(upstream: &Upstream, query: &[u8], outcome: &Outcome, transport: Transport, out: &mut Vec<u8>) {
    match outcome {
        Outcome::Answered | Outcome::Ignore => {}
        Outcome::Alias(alias) => {
            // Asked as over TCP, to get all records of the target.
            let answer = upstream.ask(&alias.question(0), &alias.servers, Transport::Tcp).await;
            alias.finish(query, answer.as_deref(), transport, out);
        }
        Outcome::Forward(servers) => match upstream.ask(query, servers, transport).await {
            Some(answer) => {
                *out = answer;
                fit_forwarded(query, transport, out);
            }
            None => server_failure(query, transport, out),
        },
    }
}

async fn accept(live: Arc<LiveZone>, upstream: Arc<Upstream>, listener: TcpListener, connections: Arc<Semaphore>) {
    let ready = listener.set_nonblocking(true).and_then(|()| tokio::net::TcpListener::from_std(listener));
    let Ok(listener) = ready else { return };
    loop {
        let Ok(permit) = Arc::clone(&connections).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let (live, upstream) = (Arc::clone(&live), Arc::clone(&upstream));
                tokio::spawn(async move {
                    // A failed connection only affects its client.
                    drop(serve_connection(&live, &upstream, stream).await);
                    drop(permit);
                });
            }
            // For instance without free file descriptors; wait until connections are closed.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Answers the queries of one TCP connection. Every message is preceded by its length.
async fn serve_connection(live: &LiveZone, upstream: &Upstream, mut stream: tokio::net::TcpStream) -> io::Result<()> {
    let mut out = Vec::new();
    loop {
        let asked = tokio::time::timeout(CONNECTION_IDLE, async {
            let mut query = vec![0; usize::from(stream.read_u16().await?)];
            stream.read_exact(&mut query).await?;
            io::Result::Ok(query)
        });
        let query = asked.await??;
        match live.answer(&query, Transport::Tcp, &mut out) {
            Outcome::Answered => {}
            Outcome::Ignore => return Ok(()),
            outcome => ask_upstream(upstream, &query, &outcome, Transport::Tcp, &mut out).await,
        }
        let len = u16::try_from(out.len()).unwrap_or(u16::MAX);
        let message = [&len.to_be_bytes()[..], &out[..usize::from(len)]].concat();
        tokio::time::timeout(CONNECTION_IDLE, stream.write_all(&message)).await??;
    }
}

#[cfg(test)]
mod tests;
