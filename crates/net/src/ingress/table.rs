//! `Table`: all hosts, paths and backends at one moment. It never changes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use stead_api::Key;
use stead_kinds::ingress::config::Config;
use stead_tls::policy::Policy;

use super::backend::Backend;
use super::route::{Goal, Route};
use crate::proxy::Protocol;

#[derive(Clone, Debug, Default)]
pub struct Table {
    pub config: Arc<Config>,
    pub(super) hosts: Arc<Hosts>,
    pub(super) backends: Vec<Arc<Backend>>,
    /// By host, `*.` for one label.
    pub(super) certificates: Arc<BTreeMap<String, Arc<Certificate>>>,
}

#[derive(Debug, Default)]
pub(super) struct Hosts {
    pub exact: BTreeMap<Box<str>, Host>,
    /// By what comes after the star: `.example.com`.
    pub wildcard: BTreeMap<Box<str>, Host>,
    pub any: Host,
    /// For what no rule matches.
    pub default: Option<Arc<Route>>,
    pub unserved: Vec<(Key, String)>,
    pub streams: BTreeMap<(Protocol, u16), StreamRoute>,
}

/// The routes of a host, in the order in which they are tried.
#[derive(Debug, Default)]
pub struct Host {
    pub routes: Vec<Arc<Route>>,
    /// The route whose pods get the host's TLS connections.
    pub passthrough: Option<Arc<Route>>,
    /// Set if it is not the controller's.
    pub tls: Option<Policy>,
}

/// Where a port of `tcp-services` or `udp-services` leads.
#[derive(Debug)]
pub struct StreamRoute {
    pub route: Arc<Route>,
    pub reads_proxy_header: bool,
    pub sends_proxy_header: bool,
}

/// A `kubernetes.io/tls` Secret, both parts PEM.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Certificate {
    pub secret: Key,
    pub chain: Vec<u8>,
    pub key: Vec<u8>,
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Certificate({})", self.secret)
    }
}

impl Table {
    /// A table without hosts, for callers that find routes themselves.
    pub fn of_backends(backends: Vec<Arc<Backend>>) -> Table {
        Table { backends, ..Table::default() }
    }

    pub fn backends(&self) -> &[Arc<Backend>] {
        &self.backends
    }

    /// The route for a host in lower case without a port, and a path as `path::normalize` gives it.
    pub fn find(&self, host: &str, path: &str) -> Option<&Arc<Route>> {
        let routes = &self.host(host).unwrap_or(&self.hosts.any).routes;
        routes.iter().find(|route| route.matcher.matches(path)).or(self.hosts.default.as_ref())
    }

    /// None if no rule names it.
    pub fn host(&self, name: &str) -> Option<&Host> {
        let suffix = || name.find('.').filter(|dot| *dot > 0).and_then(|dot| self.hosts.wildcard.get(&name[dot..]));
        self.hosts.exact.get(name).or_else(suffix)
    }

    /// Whether the two differ in their pods at most.
    pub fn has_rules_of(&self, other: &Table) -> bool {
        Arc::ptr_eq(&self.hosts, &other.hosts)
    }

    pub fn streams(&self) -> &BTreeMap<(Protocol, u16), StreamRoute> {
        &self.hosts.streams
    }

    pub fn backend(&self, goal: Goal) -> Option<&Arc<Backend>> {
        self.backends.get(goal.0?)
    }

    /// Whether there is no Ingress to serve.
    pub fn is_empty(&self) -> bool {
        let hosts = &*self.hosts;
        hosts.exact.is_empty()
            && hosts.wildcard.is_empty()
            && hosts.any.routes.is_empty()
            && hosts.streams.is_empty()
            && hosts.default.is_none()
    }

    pub fn certificates(&self) -> &Arc<BTreeMap<String, Arc<Certificate>>> {
        &self.certificates
    }

    /// Ingresses and ConfigMaps that are not served as they say, and why.
    pub fn unserved(&self) -> &[(Key, String)] {
        &self.hosts.unserved
    }

    /// All routes with their hosts.
    pub fn routes(&self) -> impl Iterator<Item = (String, &Arc<Route>)> {
        let hosts = &*self.hosts;
        let exact = hosts.exact.iter().map(|(name, host)| (name.to_string(), host));
        let wildcard = hosts.wildcard.iter().map(|(suffix, host)| (format!("*{suffix}"), host));
        let all = exact.chain(wildcard).chain([(String::from("*"), &hosts.any)]);
        let routes = all.flat_map(|(name, host)| host.routes.iter().map(move |route| (name.clone(), route)));
        routes.chain(hosts.default.iter().map(|route| (String::from("default"), route)))
    }
}

/// One line for each route: host, path, Ingress, and where it leads.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, goal| {
            let Some(backend) = self.backend(goal) else { return write!(f, " nowhere") };
            backend.ready.iter().try_for_each(|one| write!(f, " {}={}", one.pod, one.address))?;
            backend.draining.iter().try_for_each(|one| write!(f, " ({}={})", one.pod, one.address))
        };
        for (host, route) in self.routes() {
            write!(f, "{host}{} {} ->", route.path, route.settings.ingress.name)?;
            list(f, route.goal)?;
            if let Some(canary) = &route.canary {
                write!(f, " canary:")?;
                list(f, canary.goal)?;
            }
            writeln!(f, "{}", if route.has_tls { " tls" } else { "" })?;
        }
        Ok(())
    }
}
