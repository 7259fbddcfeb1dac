//! Port-forward: one data and one error stream for each forwarded connection.
//!
//! Contract: [`PortForward::next`] returns a connection once both of its streams are open. The caller connects to the
//! port and copies data in both directions. kubectl reports messages on the error stream. If the second stream does not
//! follow within [`Options::stream_creation_timeout`], the client is informed and the first one closed. Clients that
//! use channels name the ports in the request and have one connection for each.
//! Rule: behaviour row K-09.

use crate::channel::{Duplex, Framing, Input, Output};
use crate::handshake::PortForwardProtocol;
use crate::outbox::Outbox;
use crate::session::{ClientGone, Options, Session};
use crate::spdy::{self, SpdyStream};
use crate::websocket::{self, Channels, Tunnel};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

const DATA: &str = "data";
const ERROR: &str = "error";
/// A channel's number is one byte, and every port needs two channels.
const PORTS_MAX: usize = 128;

/// A port-forward session.
pub struct PortForward {
    streams: Streams,
    session: Option<Session>,
}

/// The source of forwarded connections.
enum Streams {
    /// The client opens any number of stream pairs.
    Spdy { receiver: mpsc::Receiver<SpdyStream>, waiting: BTreeMap<String, Half>, pair_timeout: Duration },
    /// One connection for each port in the request.
    Channels { ready: VecDeque<ForwardedConnection>, alive: mpsc::Receiver<()> },
}

/// The first stream of a pair, until the second one follows.
struct Half {
    stream: SpdyStream,
    expires: Instant,
}

/// A forwarded connection.
pub struct ForwardedConnection {
    pub port: u16,
    pub stream: Duplex,
    pub error: PortForwardError,
    /// Whether the client can be notified that the pod has stopped sending, while it continues to send. Otherwise the
    /// connection ends then.
    pub half_closes: bool,
    /// Dropped with the connection. A session with channels ends when its last connection is dropped.
    _alive: Option<mpsc::Sender<()>>,
}

/// Reports why a connection failed. Dropping it reports success.
pub struct PortForwardError(Output);

impl PortForwardError {
    /// Reports the failure. Kubernetes' message is "error forwarding port PORT to pod POD, uid UID: …".
    pub async fn report(mut self, message: &str) {
        // Fails only if the client is gone.
        let _ = self.0.write_all(message.as_bytes()).await;
        let _ = self.0.shutdown().await;
    }
}

impl PortForward {
    /// Serves an upgraded connection. `ports` are those of the request, where only clients that use channels name them.
    pub fn start<T>(socket: T, protocol: PortForwardProtocol, ports: &[u16], options: &Options) -> PortForward
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let accept: spdy::Accept = |headers| port_of(headers).is_some() && kind_of(headers).is_some();
        let (session, receiver) = match protocol {
            PortForwardProtocol::Spdy => spdy::start(socket, accept, options),
            PortForwardProtocol::SpdyInWebSocket => spdy::start(Tunnel::new(socket), accept, options),
            PortForwardProtocol::WebSocket { base64 } => return over_channels(socket, base64, ports, options),
        };
        let pair_timeout = options.stream_creation_timeout;
        PortForward {
            streams: Streams::Spdy { receiver, waiting: BTreeMap::new(), pair_timeout },
            session: Some(session),
        }
    }

    /// Notifies the caller when the client is gone.
    pub fn client_gone(&self) -> Option<ClientGone> {
        self.session.as_ref().map(Session::client_gone)
    }

    /// The next connection. `None` if the client is gone, or if all connections for the ports of the request have
    /// ended.
    pub async fn next(&mut self) -> Option<ForwardedConnection> {
        match &mut self.streams {
            Streams::Spdy { receiver, waiting, pair_timeout } => next_pair(receiver, waiting, *pair_timeout).await,
            Streams::Channels { ready, alive } => {
                if let Some(connection) = ready.pop_front() {
                    return Some(connection);
                }
                let session = self.session.take()?;
                let mut gone = session.client_gone();
                tokio::select! {
                    _ = alive.recv() => {
                        session.outbox.seal(websocket::encode_normal_close);
                        session.ended().await;
                    }
                    () = gone.wait() => {}
                }
                None
            }
        }
    }
}

/// Channel 2n carries the data of the n-th port, channel 2n+1 its errors. The first message on each contains the port,
/// low byte first.
fn over_channels<T>(socket: T, base64: bool, ports: &[u16], options: &Options) -> PortForward
where
    T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let outbox = Arc::new(Outbox::default());
    let output = |channel| Output::new(Arc::clone(&outbox), Framing::WebSocket { channel, base64 });
    let (is_alive, alive) = mpsc::channel(1);
    let (mut inputs, mut ready) = (BTreeMap::new(), VecDeque::new());
    for (data, port) in (0..=u8::MAX).step_by(2).zip(ports.iter().copied().take(PORTS_MAX)) {
        let (sink, input) = Input::new();
        inputs.insert(data, sink);
        for channel in [data, data + 1] {
            // The outbox is new, so the first messages fit.
            let _ = outbox.push_now(|out| websocket::encode_channel(out, channel, &port.to_le_bytes(), base64));
        }
        ready.push_back(ForwardedConnection {
            port,
            stream: Duplex { input, output: output(data) },
            error: PortForwardError(output(data + 1)),
            half_closes: false,
            _alive: Some(is_alive.clone()),
        });
    }
    let channels = Channels { inputs, resize: None, close_signal: false, base64 };
    let session = websocket::start_channels(socket, outbox, channels, options);
    PortForward { streams: Streams::Channels { ready, alive }, session: Some(session) }
}

async fn next_pair(
    receiver: &mut mpsc::Receiver<SpdyStream>,
    waiting: &mut BTreeMap<String, Half>,
    pair_timeout: Duration,
) -> Option<ForwardedConnection> {
    loop {
        let first_to_expire = waiting.values().map(|half| half.expires).min();
        let expiry = async {
            match first_to_expire {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            stream = receiver.recv() => {
                if let Some(pair) = pair(waiting, pair_timeout, stream?) {
                    return Some(pair);
                }
            }
            () = expiry => expire(waiting, Instant::now()).await,
        }
    }
}

fn pair(
    waiting: &mut BTreeMap<String, Half>,
    pair_timeout: Duration,
    stream: SpdyStream,
) -> Option<ForwardedConnection> {
    let request = request_of(&stream);
    let Some(half) = waiting.remove(&request) else {
        let expires = Instant::now() + pair_timeout;
        waiting.insert(request, Half { stream, expires });
        return None;
    };
    let (data, error) = match (kind_of(&half.stream.headers), kind_of(&stream.headers)) {
        (Some(DATA), Some(ERROR)) => (half.stream, stream),
        (Some(ERROR), Some(DATA)) => (stream, half.stream),
        // Two streams of the same type: the newer one is dropped, which closes it.
        _ => {
            waiting.insert(request, half);
            return None;
        }
    };
    Some(ForwardedConnection {
        port: port_of(&data.headers)?,
        stream: Duplex { input: data.input, output: data.output },
        error: PortForwardError(error.output),
        half_closes: true,
        _alive: None,
    })
}

async fn expire(waiting: &mut BTreeMap<String, Half>, now: Instant) {
    let expired: Vec<String> =
        waiting.iter().filter(|(_, half)| half.expires <= now).map(|(request, _)| request.clone()).collect();
    for request in expired {
        let Some(half) = waiting.remove(&request) else {
            continue;
        };
        if kind_of(&half.stream.headers) == Some(ERROR) {
            let text = format!("(request={request}) timed out waiting for streams");
            PortForwardError(half.stream.output).report(&text).await;
        }
    }
}

fn port_of(headers: &spdy::Headers) -> Option<u16> {
    headers.get("port")?.parse().ok().filter(|port| *port > 0)
}

fn kind_of(headers: &spdy::Headers) -> Option<&'static str> {
    match headers.get("streamtype")?.as_str() {
        DATA => Some(DATA),
        ERROR => Some(ERROR),
        _ => None,
    }
}

/// The id that two streams of a pair share. Old clients without request ids open the error stream first, then the data
/// stream.
fn request_of(stream: &SpdyStream) -> String {
    match stream.headers.get("requestid").filter(|id| !id.is_empty()) {
        Some(id) => id.clone(),
        None if kind_of(&stream.headers) == Some(DATA) => stream.id.saturating_sub(2).to_string(),
        None => stream.id.to_string(),
    }
}
