//! Runs the proxies of Ingresses and Gateways.

mod on_demand;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use stead_api::{Cidr, Object};
use stead_apiserver::Head;
use stead_io::addresses::is_local;
use stead_io::client::Outbound;
use stead_proxy::redirects::Redirects;
use stead_proxy::{gateway, ingress};

use crate::Server;
use crate::node::events::warning;

/// Their sockets are at the address of the first node. Gateways need a range for their addresses.
pub fn start(server: &Arc<Server>, directory: &std::path::Path, node: Ipv4Addr, range: Option<Cidr>) {
    let (directory, metrics) = (directory.to_owned(), Arc::clone(&server.ingress_metrics));
    on_demand::start(server, "ingress-table", &ingress::KINDS, move || ingress::service(node, &directory, &metrics));
    if let Some(range) = range {
        on_demand::start(server, "gateway-table", &gateway::KINDS, move || gateway::service(node, range));
    }
}

impl stead_proxy::Server for Server {
    fn head(&self) -> Arc<Head> {
        self.plane.head()
    }

    fn outbound(&self) -> &Outbound {
        &self.outbound
    }

    fn redirects(&self) -> Arc<Redirects> {
        Arc::clone(&self.redirects)
    }

    fn is_reserved(&self, address: SocketAddr) -> bool {
        self.reserved.load().has_socket(address, is_local)
    }

    fn warn(&self, source: &'static str, kind: (&str, &str), object: &Object, reason: &str, message: &str) {
        self.plane.ask(warning(source, kind, object, reason, message), Box::new(drop));
    }
}
