//! A stand-in for a pod, which sends probes and answers those of other machines.
//!
//! It has a network namespace and a link like any pod, so its packets take the routes and pass the firewalls that those
//! of pods do. Each attempt has a new socket, and so is a new connection to a firewall. The namespace ends with the
//! process.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use nlink::netlink::namespace::Netns;
use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpStream, UdpSocket};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use super::config::NetworkError;
use super::links::current_thread_runtime;

const ECHO_PORT: u16 = 10259;
/// Asks for an answer on the same connection.
const ECHO: &[u8] = b"stead echo";
/// Asks for an answer from another port. A firewall takes that for a new connection, so one probe tests both
/// directions.
const CALL_BACK: &[u8] = b"stead call";
/// It is no request, so two responders cannot be made to answer each other.
const ANSWER: &[u8] = b"ok";
/// A request of this size gets an answer of full size. Every IPv4 path carries it.
const LARGE_BYTES: usize = 512;
/// IPv4 and UDP.
const HEADER_BYTES: usize = 28;
/// How long each attempt waits before the next one joins it; a second in all.
const PAUSES_MS: [u64; 7] = [5, 15, 40, 90, 150, 300, 400];

/// Two addresses of the machine's pod range that no pod gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeAddresses {
    /// It is routed like the pods.
    pub main: Ipv4Addr,
    /// Other machines route it differently, to try a way before pods depend on it.
    pub trial: Ipv4Addr,
}

#[derive(Clone, Debug)]
pub enum Probe {
    /// A connection to a [`ProbePod`].
    Echo {
        to: Ipv4Addr,
    },
    /// One to it and one from it, with small packets.
    Small {
        to: Ipv4Addr,
    },
    /// The same with the largest packets that each path claims to take, which may not be fragmented.
    Full {
        from: Ipv4Addr,
        to: Ipv4Addr,
    },
    Connect(SocketAddrV4),
    /// The same, but a refusal counts as an answer.
    Reach(SocketAddrV4),
    Dns {
        server: Ipv4Addr,
        name: String,
    },
}

pub struct ProbePod {
    namespace: Netns,
    pub addresses: ProbeAddresses,
    _responders: JoinSet<()>,
}

impl ProbePod {
    pub(super) fn start(namespace: Netns, addresses: ProbeAddresses, runtime: &Handle) -> io::Result<ProbePod> {
        let _guard = runtime.enter();
        let mut responders = JoinSet::new();
        for address in [addresses.main, addresses.trial] {
            let bind = |port: u16| {
                let socket =
                    namespace.run(|| std::net::UdpSocket::bind((address, port))).map_err(io::Error::other)??;
                socket.set_nonblocking(true)?;
                UdpSocket::from_std(socket)
            };
            responders.spawn(respond(bind(ECHO_PORT)?, bind(0)?));
        }
        Ok(ProbePod { namespace, addresses, _responders: responders })
    }

    /// Sends all probes at once, and returns the keys of those without an answer.
    pub fn unanswered<K: Send>(&self, probes: Vec<(K, Probe)>) -> Result<Vec<K>, NetworkError> {
        self.namespace.run(|| unanswered(probes)).map_err(|e| NetworkError::new("enter", "the probes' network", e))?
    }

    /// Whether the machine reaches it, as it has to for the readiness probes of pods.
    pub fn answers_machine(&self) -> Result<bool, NetworkError> {
        Ok(unanswered(vec![((), Probe::Echo { to: self.addresses.main })])?.is_empty())
    }
}

async fn respond(socket: UdpSocket, caller: UdpSocket) {
    let mut buffer = [0; LARGE_BYTES];
    while let Ok((len, sender)) = socket.recv_from(&mut buffer).await {
        // The sender notices a lost answer.
        if buffer[..len] == *ECHO {
            let _ = socket.send_to(ANSWER, sender).await;
        } else if buffer[..len].starts_with(CALL_BACK) {
            let _ = call_back(&caller, sender, len == LARGE_BYTES).await;
        }
    }
}

async fn call_back(caller: &UdpSocket, to: SocketAddr, is_large: bool) -> io::Result<usize> {
    let packet = if is_large { full_size(caller, to, ANSWER).await? } else { ANSWER.to_vec() };
    // An ICMP message about an earlier packet would fail this one.
    caller.take_error()?;
    sockopt::set_ip_mtu_discover(caller, Ipv4PathMtuDiscovery::DO)?;
    caller.send_to(&packet, to).await
}

/// Pads a text to the MTU of the path. It connects the socket, because only then the kernel tells that.
async fn full_size(socket: &UdpSocket, to: SocketAddr, text: &[u8]) -> io::Result<Vec<u8>> {
    socket.connect(to).await?;
    let mut packet = text.to_vec();
    packet.resize(sockopt::ip_mtu(socket)? as usize - HEADER_BYTES, 0);
    Ok(packet)
}

/// Like [`ProbePod::unanswered`], from the network namespace of the calling thread.
pub fn unanswered<K>(probes: Vec<(K, Probe)>) -> Result<Vec<K>, NetworkError> {
    let runtime = current_thread_runtime()?;
    let tasks: Vec<_> = probes.into_iter().map(|(key, probe)| (key, runtime.spawn(is_answered(probe)))).collect();
    let mut keys = Vec::new();
    for (key, task) in tasks {
        if !runtime.block_on(task).unwrap_or(false) {
            keys.push(key);
        }
    }
    Ok(keys)
}

/// A first attempt may only teach the namespace the MTU of the path, or meet a Service's endpoint that has just gone.
async fn is_answered(probe: Probe) -> bool {
    let mut attempts = JoinSet::new();
    for pause in PAUSES_MS {
        attempts.spawn(attempt(probe.clone()));
        let next = tokio::time::Instant::now() + Duration::from_millis(pause);
        while let Ok(Some(outcome)) = tokio::time::timeout_at(next, attempts.join_next()).await {
            if matches!(outcome, Ok(Ok(()))) {
                return true;
            }
        }
        tokio::time::sleep_until(next).await;
    }
    false
}

async fn attempt(probe: Probe) -> io::Result<()> {
    let from = if let Probe::Full { from, .. } = probe { from } else { Ipv4Addr::UNSPECIFIED };
    let socket = UdpSocket::bind((from, 0)).await?;
    match probe {
        Probe::Connect(address) => return TcpStream::connect(address).await.map(drop),
        Probe::Reach(address) => {
            return match TcpStream::connect(address).await {
                Err(error) if error.kind() != io::ErrorKind::ConnectionRefused => Err(error),
                _ => Ok(()),
            };
        }
        Probe::Dns { server, name } => socket.send_to(&dns_query(&name), (server, 53)).await?,
        Probe::Echo { to } => socket.send_to(ECHO, (to, ECHO_PORT)).await?,
        Probe::Small { to } => socket.send_to(CALL_BACK, (to, ECHO_PORT)).await?,
        Probe::Full { to, .. } => {
            let to = SocketAddr::from((to, ECHO_PORT));
            let packet = full_size(&UdpSocket::bind((from, 0)).await?, to, CALL_BACK).await?;
            sockopt::set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::DO)?;
            socket.send_to(&packet, to).await?
        }
    };
    socket.recv_from(&mut [0]).await.map(drop)
}

/// Asks for the A record of a name (RFC 1035, 4.1).
fn dns_query(name: &str) -> Vec<u8> {
    let mut query = vec![0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(label.len() as u8);
        query.extend(label.as_bytes());
    }
    query.extend([0, 0, 1, 0, 1]);
    query
}
