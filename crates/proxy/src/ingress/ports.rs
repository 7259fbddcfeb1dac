//! What the Ingress proxy does with a new connection at each of its ports.

use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use stead_io::accept::Stream;
use stead_io::task;
use stead_net::proxy::Protocol;
use tokio::net::TcpStream;

use super::connection::serve_connection;
use super::record::Record;
use super::socket::Socket;
use super::tls::Configurations;
use super::worker::{Peer, Worker};
use crate::streams::hello::Hello;
use crate::streams::{Destination, FOR_EVER, Opening, proxy_protocol, udp, watch_peer};
use crate::threads::Port;

pub const HTTP: u16 = 80;
pub const HTTPS: u16 = 443;

/// `bound` is 0 for any free port.
pub fn open(
    address: Ipv4Addr,
    (protocol, public): (Protocol, u16),
    bound: u16,
    tls: &Arc<Configurations>,
) -> anyhow::Result<Arc<Port>> {
    if protocol == Protocol::Udp {
        return Port::udp(address, public, UdpService(public));
    }
    let tls = Arc::clone(tls);
    Port::tcp((address, bound), public, move |worker, client, peer| match public {
        HTTP | HTTPS => {
            drop(task::spawn_local(begin(Rc::clone(worker), client, peer, (public == HTTPS).then(|| Arc::clone(&tls)))))
        }
        _ => drop(task::spawn_local(tcp_service(Rc::clone(worker), client, peer, address, public))),
    })
}

async fn begin(
    worker: Rc<Worker>,
    mut client: TcpStream,
    mut peer: Peer,
    tls: Option<Arc<Configurations>>,
) -> Option<()> {
    let table = worker.table();
    let config = &table.config;
    if config.forwarding.uses_proxy_protocol {
        peer = proxy_protocol::read(&mut client, &config.forwarding, peer).await?;
    }
    let Some(tls) = tls else {
        serve_requests(worker, Socket(client), peer);
        return Some(());
    };
    let hello = Hello::read(&mut client).await?;
    let host = table.host(&hello.name);
    if let Some(route) = host.and_then(|host| host.passthrough.as_ref()) {
        let address = peer.address.ip();
        if super::access::allows(&route.settings.options, address) == Some(false)
            || config.blocked.ranges.iter().any(|range| range.contains(address))
        {
            return None;
        }
        let record = Record::of_stream(&worker, peer, Protocol::Tcp, &hello.name)?;
        watch_peer(&client);
        return Destination::of(&table, route)?.relay(client, hello.opening, record, FOR_EVER).await;
    }
    if host.is_none() && config.tls.rejects_unknown_names {
        return None;
    }
    let policy = host.and_then(|host| host.tls.as_ref()).unwrap_or(&config.defaults.tls).clone();
    let wants_certificate = worker.shared.client_authorities.load().are_for(&hello.name);
    let stream = hello.shake_hands(client, tls.get(&config.tls, (policy, wants_certificate)).ok()?, &mut peer).await?;
    serve_requests(worker, stream, peer);
    Some(())
}

/// In a new task, so that an idle connection does not keep the room of its handshake.
fn serve_requests(worker: Rc<Worker>, stream: impl Stream, peer: Peer) {
    let (config, peer) = (Arc::clone(&worker.table().config), Rc::new(peer));
    task::spawn_local(serve_connection(stream, config, move |request| {
        let (worker, peer) = (Rc::clone(&worker), Rc::clone(&peer));
        async move { Ok(super::answer::answer(&worker, &peer, request).await) }
    }));
}

async fn tcp_service(
    worker: Rc<Worker>,
    mut client: TcpStream,
    mut peer: Peer,
    address: Ipv4Addr,
    port: u16,
) -> Option<()> {
    let table = worker.table();
    let service = table.streams().get(&(Protocol::Tcp, port))?;
    if service.reads_proxy_header {
        peer = proxy_protocol::read(&mut client, &table.config.forwarding, peer).await?;
    }
    let bytes = if service.sends_proxy_header { proxy_protocol::line(peer.address, address, port) } else { Vec::new() };
    let record = Record::of_stream(&worker, peer, Protocol::Tcp, "")?;
    Destination::of(&table, &service.route)?
        .relay(client, Opening { is_postgres: false, bytes }, record, table.config.streams.idle_timeout)
        .await
}

struct UdpService(u16);

impl udp::Routes for UdpService {
    fn draw(&self, worker: &Worker) -> Option<Destination> {
        let table = worker.table();
        Destination::of(&table, &table.streams().get(&(Protocol::Udp, self.0))?.route)
    }

    fn has(&self, worker: &Worker, pod: SocketAddr) -> bool {
        self.draw(worker).is_some_and(|only| only.backend.has(pod))
    }
}
