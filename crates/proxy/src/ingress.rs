//! The built-in Ingress controller's proxy: HTTP and HTTPS at the first node's own address, in front of the pods.
//!
//! Routing is decided in `stead_net::ingress`; here are the sockets. A thread follows the published heads and makes the
//! table, others serve by it. They exist only while there is an Ingress to serve: a cluster without one has no thread,
//! socket or memory for it.

mod access;
mod access_log;
pub(crate) mod answer;
mod auth;
mod backend_tls;
pub(crate) mod balance;
pub(crate) mod bodies;
pub(crate) mod client_certificate;
pub(crate) mod connection;
mod cors;
mod digest;
pub(crate) mod events;
mod filters;
pub(crate) mod forward;
pub(crate) mod headers;
mod limits;
pub(crate) mod metrics;
pub(crate) mod mirror;
mod names;
pub(crate) mod origin;
pub(crate) mod pages;
mod passwords;
mod pipe;
mod pool;
mod ports;
pub(crate) mod record;
pub(crate) mod request;
mod response;
mod routing;
mod script;
pub(crate) mod socket;
mod spool;
pub mod targets;
pub(crate) mod tls;
pub(crate) mod tunnel;
mod variables;
mod wire;
pub(crate) mod worker;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use stead_api::Key;
use stead_net::ingress::{Route, Router, Table, controller};
use stead_net::proxy::Protocol;

use self::client_certificate::ClientAuthorities;
use self::events::ProblemReporter;
pub use self::metrics::Metrics;
use self::ports::{HTTP, HTTPS};
pub use self::request::ClientRequest;
use self::tls::Configurations;
pub use self::worker::Peer;
use self::worker::Shared;
use crate::redirects::Redirects;
use crate::threads::{Port, Threads};
use crate::{Kinds, Next, Server, Service};

/// How soon it is tried again to listen where somebody else does.
const LISTEN_AGAIN: Duration = Duration::from_secs(5);

const INGRESSES: &str = "ingresses.networking.k8s.io";

pub static KINDS: Kinds = Kinds {
    decides: |key| matches!(key.kind, INGRESSES | "ingressclasses.networking.k8s.io") || controller::is_own(key),
    has_work: |head| head.store.snapshot.count(INGRESSES) > 0 || controller::has_ports(&head.store.snapshot),
    more: &["services", "endpointslices.discovery.k8s.io", "secrets", "configmaps"],
};

/// Serves the cluster's Ingresses at this address. The log and large bodies are kept in the directory.
pub fn service(address: Ipv4Addr, directory: &Path, metrics: &Arc<Metrics>) -> Box<dyn Service> {
    Box::new(Ingresses {
        address,
        directory: directory.into(),
        metrics: Arc::clone(metrics),
        router: Router::default(),
        state: None,
    })
}

/// Routes and rewrites a request as the proxy does. None: the proxy answers it itself.
pub fn route<'t>(table: &'t Table, asked: &mut ClientRequest) -> Option<&'t Route> {
    routing::route(table, asked, &mut script::Script::default()).ok()
}

struct Ingresses {
    directory: PathBuf,
    metrics: Arc<Metrics>,
    address: Ipv4Addr,
    router: Router,
    /// None while there is nothing to serve.
    state: Option<ProxyState>,
}

impl Service for Ingresses {
    fn follow(&mut self, server: &Arc<dyn Server>) -> Next {
        let differs = self.router.follow(&server.head().store);
        let table = self.router.table();
        if table.is_empty() {
            self.state = None;
            return Next::End;
        }
        if self.state.is_none() {
            match ProxyState::new(Some(server), &self.directory, &self.metrics) {
                Ok(new) => self.state = Some(new),
                Err(error) => tracing::error!("Ingresses cannot be served: {error:#}"),
            }
        }
        let Some(state) = &mut self.state else { return Next::Within(LISTEN_AGAIN) };
        if differs || state.threads.is_none() {
            state.show(table);
        }
        if state.listen(self.address, table) { Next::Change } else { Next::Within(LISTEN_AGAIN) }
    }
}

/// The state of the proxy: its workers, and the problems that were reported.
struct ProxyState {
    shared: Arc<Shared>,
    tls: Arc<Configurations>,
    threads: Option<Threads>,
    ports: BTreeMap<(Protocol, u16), Arc<Port>>,
    /// None in tests, which have no plane.
    reporter: Option<ProblemReporter>,
    /// Secrets without a usable certificate.
    bad: BTreeMap<Key, String>,
    /// Ingresses whose clients need a certificate of authorities that cannot be read.
    bad_authorities: BTreeMap<Key, String>,
    redirects: Arc<Redirects>,
}

impl ProxyState {
    fn new(server: Option<&Arc<dyn Server>>, directory: &Path, metrics: &Arc<Metrics>) -> Result<ProxyState> {
        let shared = Shared {
            metrics: Arc::clone(metrics),
            log: Some(access_log::start(directory)?),
            directory: directory.into(),
            ..Shared::new(server.map(Arc::downgrade))
        };
        Ok(ProxyState {
            shared: Arc::new(shared),
            tls: Arc::new(Configurations::new()?),
            threads: None,
            ports: BTreeMap::new(),
            reporter: server.map(|server| ProblemReporter::new(Arc::downgrade(server), "ingress-controller")),
            bad: BTreeMap::new(),
            bad_authorities: BTreeMap::new(),
            redirects: server.map(|server| server.redirects()).unwrap_or_default(),
        })
    }

    fn show(&mut self, table: &Arc<Table>) {
        let is_same = Arc::ptr_eq(self.shared.table.load().certificates(), table.certificates());
        if !is_same {
            self.bad = self.tls.certificates.set(table.certificates());
        }
        // Before the table, so that no request finds its Ingress without them.
        let (authorities, bad) = ClientAuthorities::of(table, &self.shared.client_authorities.load());
        self.shared.client_authorities.store(Arc::new(authorities));
        self.bad_authorities = bad;
        self.shared.metrics.show(table);
        self.shared.table.store(Arc::clone(table));
        if let Some(reporter) = &mut self.reporter {
            reporter.report_objects(table, &self.bad, &self.bad_authorities);
        }
    }

    /// Returns whether all ports are served.
    fn listen(&mut self, address: Ipv4Addr, table: &Table) -> bool {
        let opened = self.open(address, table, true);
        if let (Err(error), Some(reporter)) = (&opened, &mut self.reporter) {
            reporter.report_address(table, &format!("{error:#}"));
        }
        opened.is_ok()
    }

    /// HTTP and HTTPS get their own numbers if `tries_public` and no program of the machine has them. The cluster's
    /// rules lead to the others.
    fn open(&mut self, address: Ipv4Addr, table: &Table, tries_public: bool) -> Result<()> {
        let web = [(Protocol::Tcp, HTTP), (Protocol::Tcp, HTTPS)];
        let wanted: BTreeSet<(Protocol, u16)> = table.streams().keys().copied().chain(web).collect();
        self.threads.take_if(|threads| !threads.suit(&table.config.connections));
        if self.threads.is_some() && self.ports.keys().eq(&wanted) {
            return Ok(());
        }
        self.ports.retain(|port, _| wanted.contains(port));
        for port in wanted {
            if let Entry::Vacant(place) = self.ports.entry(port) {
                let public = (tries_public && web.contains(&port))
                    .then(|| ports::open(address, port, port.1, &self.tls).ok())
                    .flatten();
                place.insert(public.map_or_else(|| ports::open(address, port, 0, &self.tls), Ok)?);
            }
        }
        if self.threads.is_none() {
            self.threads = Some(Threads::start("ingress", &self.shared)?);
            tracing::info!("Ingresses are served at http://{address} and https://{address}");
        }
        self.threads.iter().for_each(|threads| threads.open(self.ports.values()));
        self.redirects.set(
            address,
            &Vec::from_iter(self.ports.iter().map(|((protocol, public), port)| (*public, port.bound, *protocol))),
        );
        Ok(())
    }
}

impl Drop for ProxyState {
    fn drop(&mut self) {
        self.redirects.set(Ipv4Addr::UNSPECIFIED, &[]);
    }
}

#[cfg(test)]
pub(crate) mod tests;
