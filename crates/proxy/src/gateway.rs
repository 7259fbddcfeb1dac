//! The built-in controller of the Gateway API: HTTP and HTTPS at the addresses of the cluster's Gateways, in front of the pods.
//!
//! Routing is decided in `stead_net::gateway`; here are the sockets. Requests are forwarded by the proxy of Ingresses. A Gateway's
//! address is on no interface: the cluster's rules lead each of its ports to a socket at the first node's own address. Sockets and threads exist
//! only while there is a Gateway to serve.

mod answer;
mod cors;
mod headers;
mod listeners;
mod mirror;
mod tls;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use stead_api::Cidr;
use stead_io::logging::warn;
use stead_kinds::site::Site;
use stead_net::gateway::{ListenAddress, Router, Table};
use stead_net::proxy::Endpoint;

use self::listeners::{Listeners, Threads};
use crate::ingress::events::ProblemReporter;
use crate::redirects::Redirects;
use crate::{Kinds, Next, Server, Service};

/// How soon it is tried again to listen.
const LISTEN_AGAIN: Duration = Duration::from_secs(5);

pub static KINDS: Kinds = Kinds {
    served: "gateways.gateway.networking.k8s.io",
    class: "gatewayclasses.gateway.networking.k8s.io",
    more: &[
        "httproutes.gateway.networking.k8s.io",
        "grpcroutes.gateway.networking.k8s.io",
        "referencegrants.gateway.networking.k8s.io",
        "services",
        "endpointslices.discovery.k8s.io",
        "secrets",
        "namespaces",
    ],
};

/// Serves the cluster's Gateways, with sockets at `node`, for addresses of `range`.
pub fn service(node: Ipv4Addr, range: Cidr) -> Box<dyn Service> {
    Box::new(Gateways { node, range, router: Router::default(), sockets: None })
}

struct Gateways {
    node: Ipv4Addr,
    range: Cidr,
    router: Router,
    /// None while there is nothing to serve.
    sockets: Option<GatewaySockets>,
}

impl Service for Gateways {
    fn follow(&mut self, server: &Arc<dyn Server>) -> Next {
        let differs = self.router.follow(&server.head().store);
        let table = self.router.table();
        if table.is_empty() {
            self.sockets = None;
            return Next::End;
        }
        if self.sockets.is_none() {
            match Threads::start(Some(Arc::downgrade(server))) {
                Ok(threads) => {
                    let reporter = ProblemReporter::new(Arc::downgrade(server), "gateway-controller");
                    self.sockets = Some(GatewaySockets::new(threads, server.redirects(), Some(reporter)));
                }
                Err(error) => warn(format_args!("Gateways are not served: {error:#}")),
            }
        }
        let Some(sockets) = &mut self.sockets else { return Next::Within(LISTEN_AGAIN) };
        if !differs && sockets.is_complete {
            return Next::Change;
        }
        // A status that somebody else has written must not take over what is not a Gateway's.
        let site = Site::of(&server.head().store.snapshot);
        let is_ours = |(ip, _): &ListenAddress| {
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
    open_ports: Listeners,
    redirects: Arc<Redirects>,
    /// None in tests, which have no plane.
    reporter: Option<ProblemReporter>,
    /// Whether every place of the table has its socket.
    is_complete: bool,
}

impl GatewaySockets {
    fn new(threads: Threads, redirects: Arc<Redirects>, reporter: Option<ProblemReporter>) -> GatewaySockets {
        GatewaySockets { threads, open_ports: BTreeMap::new(), redirects, reporter, is_complete: false }
    }

    /// Serves by this table from now on. Sockets stay for as long as their place is in it.
    fn show(&mut self, table: &Arc<Table>, node: Ipv4Addr, is_ours: impl Fn(&ListenAddress) -> bool) -> Result<()> {
        self.is_complete = false;
        self.threads.show(table);
        let mut open_ports = BTreeMap::new();
        for (place, wanted) in table.by_address.iter().filter(|(place, _)| is_ours(place)) {
            let known = self.open_ports.get(place).filter(|open_port| open_port.is_https() == wanted.is_https);
            let open_port = match known {
                Some(open_port) => Arc::clone(open_port),
                None => {
                    let listener = TcpListener::bind((node, 0)).with_context(|| format!("listen on {node}"))?;
                    Arc::new(listeners::OpenPort::new(*place, listener, wanted.is_https)?)
                }
            };
            open_port.show(wanted);
            open_ports.insert(*place, open_port);
        }
        self.threads.open(&open_ports);
        self.open_ports = open_ports;
        let sockets = self
            .open_ports
            .iter()
            .map(|(place, open_port)| (*place, Endpoint { ip: node.into(), port: open_port.port }));
        self.redirects.set_gateways(sockets);
        if let Some(reporter) = &mut self.reporter {
            reporter.report_secrets(&self.open_ports.values().flat_map(|open_port| open_port.bad()).collect());
        }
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
