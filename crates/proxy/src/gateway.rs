//! The built-in controller of the Gateway API: HTTP, TLS, TCP and UDP at the addresses of the cluster's Gateways, in
//! front of the pods.
//!
//! Routing is decided in `stead_net::gateway`; here are the sockets. Requests are forwarded by the proxy of Ingresses.
//! A Gateway's address is on no interface: the cluster's rules lead each of its ports to a socket at the first node's
//! own address. Sockets and threads exist only while there is a Gateway to serve.

mod answer;
mod cors;
mod headers;
mod listeners;
mod tls;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use arc_swap::ArcSwap;
use stead_api::Cidr;
use stead_io::logging::warn;
use stead_kinds::gateway::{
    BACKEND_TLS, CLASSES, GATEWAYS, GRANTS, GRPC_ROUTES, HTTP_ROUTES, TCP_ROUTES, TLS_ROUTES, UDP_ROUTES,
};
use stead_kinds::site::Site;
use stead_net::gateway::{ListenAddress, Router, Table};
use stead_net::proxy::Endpoint;

use self::listeners::Listener;
use crate::ingress::events::ProblemReporter;
use crate::ingress::worker::Shared;
use crate::redirects::Redirects;
use crate::threads::{Port, Threads};
use crate::{Kinds, Next, Server, Service};

/// How soon it is tried again to listen.
const LISTEN_AGAIN: Duration = Duration::from_secs(5);

pub static KINDS: Kinds = Kinds {
    decides: |key| matches!(key.kind, GATEWAYS | CLASSES),
    has_work: |head| head.store.snapshot.count(GATEWAYS) > 0,
    more: &[
        HTTP_ROUTES,
        GRPC_ROUTES,
        TCP_ROUTES,
        TLS_ROUTES,
        UDP_ROUTES,
        GRANTS,
        BACKEND_TLS,
        "services",
        "endpointslices.discovery.k8s.io",
        "secrets",
        "namespaces",
    ],
};

/// Serves the cluster's Gateways, with sockets at `node`, for addresses of `range`.
pub fn service(node: Ipv4Addr, range: Cidr) -> Box<dyn Service> {
    Box::new(Gateways { node, range, router: Router::default(), sockets: None, reporter: None })
}

struct Gateways {
    node: Ipv4Addr,
    range: Cidr,
    router: Router,
    /// None while there is nothing to serve.
    sockets: Option<GatewaySockets>,
    reporter: Option<ProblemReporter>,
}

impl Service for Gateways {
    fn follow(&mut self, server: &Arc<dyn Server>) -> Next {
        let differs = self.router.follow(&server.head().store);
        let (table, bad_secrets) = (self.router.table(), self.router.bad_secrets());
        self.reporter
            .get_or_insert_with(|| ProblemReporter::new(Arc::downgrade(server), "gateway-controller"))
            .report_secrets(bad_secrets);
        if table.is_empty() {
            self.sockets = None;
            // A new reporter would repeat the Events.
            return if bad_secrets.is_empty() { Next::End } else { Next::Change };
        }
        if self.sockets.is_none() {
            match GatewaySockets::new(Some(server)) {
                Ok(sockets) => self.sockets = Some(sockets),
                Err(error) => warn(format_args!("Gateways are not served: {error:#}")),
            }
        }
        let Some(sockets) = &mut self.sockets else { return Next::Within(LISTEN_AGAIN) };
        if !differs && sockets.is_complete {
            return Next::Change;
        }
        // A status that somebody else has written must not take over what is not a Gateway's.
        let site = Site::of(&server.head().store.snapshot);
        let is_ours = |(ip, ..): &ListenAddress| {
            self.range.contains(*ip) || site.is_floating(*ip) || site.listen_addresses.contains(ip)
        };
        match sockets.show(table, self.node, is_ours) {
            Ok(()) => Next::Change,
            Err(error) => {
                warn(format_args!("a Gateway is not served: {error:#}"));
                Next::Within(LISTEN_AGAIN)
            }
        }
    }
}

/// The sockets, by the Gateway's address and port.
struct GatewaySockets {
    threads: Threads,
    table: Arc<ArcSwap<Table>>,
    open_ports: BTreeMap<ListenAddress, (Arc<Listener>, Arc<Port>)>,
    redirects: Arc<Redirects>,
    /// Whether every place of the table has its socket.
    is_complete: bool,
}

impl GatewaySockets {
    fn new(server: Option<&Arc<dyn Server>>) -> Result<GatewaySockets> {
        let threads = Threads::start("gateway", &Arc::new(Shared::new(server.map(Arc::downgrade))))?;
        Ok(GatewaySockets {
            threads,
            table: Arc::default(),
            open_ports: BTreeMap::new(),
            redirects: server.map(|server| server.redirects()).unwrap_or_default(),
            is_complete: false,
        })
    }

    /// Serves by this table from now on. Sockets stay for as long as their place is in it.
    fn show(&mut self, table: &Arc<Table>, node: Ipv4Addr, is_ours: impl Fn(&ListenAddress) -> bool) -> Result<()> {
        self.is_complete = false;
        self.table.store(Arc::clone(table));
        let mut open_ports = BTreeMap::new();
        for (place, wanted) in table.by_address.iter().filter(|(place, _)| is_ours(place)) {
            let (listener, port) =
                self.open_ports.get(place).cloned().map_or_else(|| Listener::open(node, *place, &self.table), Ok)?;
            listener.certificates.show(wanted);
            open_ports.insert(*place, (listener, port));
        }
        self.threads.open(open_ports.values().map(|(_, port)| port));
        self.redirects.set_gateways(
            open_ports.iter().map(|(place, (_, port))| (*place, Endpoint { ip: node.into(), port: port.bound })),
        );
        self.open_ports = open_ports;
        self.is_complete = true;
        Ok(())
    }
}

impl Drop for GatewaySockets {
    fn drop(&mut self) {
        self.redirects.set_gateways(std::iter::empty());
    }
}

#[cfg(test)]
mod tests;
