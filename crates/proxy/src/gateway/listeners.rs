//! What a Gateway does with a new connection at one of its ports.

use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use stead_io::accept::Stream;
use stead_io::task;
use stead_net::gateway::{Goal, ListenAddress, Mode, Table};
use stead_net::proxy::Protocol;
use tokio::net::TcpStream;

use super::answer::{LocalEnd, answer};
use super::tls::Certificates;
use crate::ingress::connection::serve_connection;
use crate::ingress::record::Record;
use crate::ingress::socket::Socket;
use crate::ingress::tls::server_config;
use crate::ingress::worker::{Peer, Worker};
use crate::streams::hello::Hello;
use crate::streams::{Destination, FOR_EVER, Opening, udp, watch_peer};
use crate::threads::Port;

pub struct Listener {
    place: ListenAddress,
    table: Arc<ArcSwap<Table>>,
    pub certificates: Arc<Certificates>,
    /// For HTTPS, and for other protocols inside TLS.
    https: Arc<ServerConfig>,
    tls: Arc<ServerConfig>,
}

impl Listener {
    pub fn open(
        node: Ipv4Addr,
        place: ListenAddress,
        table: &Arc<ArcSwap<Table>>,
    ) -> anyhow::Result<(Arc<Listener>, Arc<Port>)> {
        let certificates = Arc::new(Certificates::default());
        let mut config = server_config(Arc::clone(&certificates) as _, &Default::default(), &Default::default())?;
        let https = Arc::new(config.clone());
        config.alpn_protocols.clear();
        let listener =
            Arc::new(Listener { place, table: Arc::clone(table), certificates, https, tls: Arc::new(config) });
        let own = Arc::clone(&listener);
        let port = match place.2 {
            Protocol::Udp => Port::udp(node, place.1, own)?,
            _ => Port::tcp((node, 0), place.1, move |worker, client, peer| {
                drop(task::spawn_local(Arc::clone(&own).begin(Rc::clone(worker), client, peer)))
            })?,
        };
        Ok((listener, port))
    }

    async fn begin(self: Arc<Self>, worker: Rc<Worker>, mut client: TcpStream, mut peer: Peer) -> Option<()> {
        let group = Arc::clone(self.table.load().by_address.get(&self.place)?);
        let hello = if group.mode.begins_with_tls() { Some(Hello::read(&mut client).await?) } else { None };
        let name = hello.as_ref().map(|hello| hello.name.clone()).unwrap_or_default();
        let mode = if hello.is_some() { group.listener(&name)?.mode } else { group.mode };
        let is_http = matches!(mode, Mode::Http | Mode::Https);
        if !is_http {
            watch_peer(&client);
        }
        let (stream, opening): (Box<dyn Stream>, Opening) = match hello {
            None => (Box::new(Socket(client)), Opening::default()),
            Some(hello) if mode == Mode::TlsPassthrough => (Box::new(client), hello.opening),
            Some(hello) => (
                hello.shake_hands(client, Arc::clone(if is_http { &self.https } else { &self.tls }), &mut peer).await?,
                Opening::default(),
            ),
        };
        if !is_http {
            return self
                .destination(&worker, &name)?
                .relay(stream, opening, Record::of_stream(&worker, peer, Protocol::Tcp, &name)?, FOR_EVER)
                .await;
        }
        let local_end = Rc::new(LocalEnd {
            place: self.place,
            peer: Rc::new(peer),
            name: Some(name).filter(|name| !name.is_empty()),
        });
        task::spawn_local(serve_connection(stream, Arc::clone(&worker.table().config), move |request| {
            let (worker, table, local_end) = (Rc::clone(&worker), self.table.load_full(), Rc::clone(&local_end));
            async move { Ok(answer(&worker, table, &local_end, request).await) }
        }));
        Some(())
    }

    fn goal<'t>(&self, table: &'t Table, name: &str) -> Option<&'t Goal> {
        table.by_address.get(&self.place)?.listener(name)?.hosts.of_stream(name)
    }

    fn destination(&self, worker: &Worker, name: &str) -> Option<Destination> {
        let table = self.table.load();
        let goal = self.goal(&table, name)?;
        Destination::of(&table.backends, &goal.routes[goal.draw(worker.random())?])
    }
}

impl udp::Routes for Arc<Listener> {
    fn draw(&self, worker: &Worker) -> Option<Destination> {
        self.destination(worker, "")
    }

    fn has(&self, _: &Worker, pod: SocketAddr) -> bool {
        let table = self.table.load();
        self.goal(&table, "")
            .into_iter()
            .flat_map(|goal| &goal.routes)
            .filter_map(|route| table.backends.backend(route.goal))
            .any(|backend| backend.has(pod))
    }
}
