//! Passes connections on to pods without looking at their bytes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::sockopt;
use stead_io::accept::Stream;
use stead_net::ingress::{Backend, Route, Table};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::ingress::record::Record;
use crate::ingress::{balance, tunnel};

pub mod hello;
pub mod proxy_protocol;
pub mod udp;

/// After this silence the kernel asks whether the other end is still there.
const PROBE_AFTER: Duration = Duration::from_secs(60);

/// The allowed silence where none is set: a database's connection may be idle for days.
pub const FOR_EVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// Where a connection or a UDP session goes.
pub struct Destination {
    pub route: Arc<Route>,
    pub backend: Arc<Backend>,
}

/// What a pod gets before the client's further bytes.
#[derive(Default)]
pub struct Opening {
    pub is_postgres: bool,
    pub bytes: Vec<u8>,
}

impl Destination {
    pub fn of(table: &Table, route: &Arc<Route>) -> Option<Destination> {
        Some(Destination { route: Arc::clone(route), backend: Arc::clone(table.backend(route.goal)?) })
    }

    /// Tries the pods until one takes the connection. None: none has.
    pub async fn relay(
        self,
        client: impl Stream,
        opening: Opening,
        mut record: Box<Record>,
        silence: Duration,
    ) -> Option<()> {
        let (options, begun, mut failed) = (&self.route.settings.options, Instant::now(), Vec::new());
        record.asked.backend = Some(Arc::clone(&self.backend));
        let pod = loop {
            let next =
                balance::choose(&record.worker, &self.route, &self.backend, &record.asked, &failed, begun).await?;
            record.asked.outcome.pod = Some(next.address);
            match timeout(options.connect_timeout, connect(next.address, &opening)).await {
                Ok(Ok(pod)) => break pod,
                _ => failed.push(next.identity),
            }
        };
        let outcome = &mut record.asked.outcome;
        outcome.status = 200;
        (outcome.head_received, outcome.body_sent) = tunnel::carry(client, pod, silence).await;
        Some(())
    }
}

/// A machine that has lost its power closes no connection.
pub fn watch_peer(stream: &TcpStream) {
    let _ = sockopt::set_socket_keepalive(stream, true)
        .and(sockopt::set_tcp_keepidle(stream, PROBE_AFTER))
        .and(sockopt::set_tcp_keepintvl(stream, PROBE_AFTER / 6));
}

async fn connect(address: SocketAddr, opening: &Opening) -> io::Result<TcpStream> {
    let mut pod = TcpStream::connect(address).await?;
    pod.set_nodelay(true)?;
    watch_peer(&pod);
    if opening.is_postgres {
        pod.write_all(&hello::POSTGRES_TLS).await?;
        if pod.read_u8().await? != b'S' {
            return Err(io::ErrorKind::Unsupported.into());
        }
    }
    pod.write_all(&opening.bytes).await?;
    Ok(pod)
}
