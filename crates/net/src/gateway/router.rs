//! Keeps the [`Table`] up to date with the heads that are published.
//!
//! Guarantee: a pod that comes or goes changes its backend alone. All else makes the table anew, from routes that are
//! decoded once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::{Key, KindName, Object, Revision};
use stead_kinds::gateway as kinds;
use stead_kinds::gateway::{BACKEND_TLS, CLASSES, GATEWAYS, GRANTS, ROUTES};
use stead_kinds::ingress::Options;
use stead_kinds::ingress::options::POD;
use stead_store::{Event, Expired, Head, Snapshot};

use super::attach::{Route, RouteKind, attach, parent};
use super::listener::Gateway;
use super::matcher::Match;
use super::rule::{Rule, Rules};
use super::table::{Duplicate, Goal, ListenAddress, PortListeners, Served, Table};
use crate::catalog::Catalog;
use crate::ingress::backend::refreshed;
use crate::ingress::{self, Backend, BackendKey, Settings};
use crate::proxy::Protocol;

const SERVICES: KindName = "services";
const SECRETS: KindName = "secrets";
const NAMESPACES: KindName = "namespaces";

#[derive(Default)]
pub struct Router {
    seen: Option<Revision>,
    catalog: Catalog,
    /// Secrets and Services that the table depends on, whether they exist or not.
    named: BTreeSet<Key>,
    places: BTreeMap<BackendKey, usize>,
    table: Arc<Table>,
    bad_secrets: BTreeMap<Key, String>,
}

impl Router {
    pub fn table(&self) -> &Arc<Table> {
        &self.table
    }

    /// The Secrets whose certificates are unusable, each with the reason.
    pub fn bad_secrets(&self) -> &BTreeMap<Key, String> {
        &self.bad_secrets
    }

    /// Updates the table to this head. Returns whether it is another than before.
    pub fn follow(&mut self, head: &Head) -> bool {
        let revision = head.snapshot.revision();
        if self.seen.is_some_and(|seen| seen >= revision) {
            return false;
        }
        let services = self.catalog.follow(head).services;
        let is_stale = self.seen.is_none_or(|seen| self.is_stale(head, seen).unwrap_or(true));
        self.seen = Some(revision);
        if is_stale {
            self.rebuild(head);
            return true;
        }
        let backends = self.table.backends.backends();
        let Some(backends) = refreshed(backends, &self.places, &services, &self.catalog, &head.snapshot) else {
            return false;
        };
        let backends = ingress::Table::of_backends(backends);
        self.table = Arc::new(Table { by_address: self.table.by_address.clone(), backends });
        true
    }

    /// Whether something has changed that more than one backend depends on.
    fn is_stale(&self, head: &Head, seen: Revision) -> Result<bool, Expired> {
        for kind in [BACKEND_TLS, CLASSES, GATEWAYS, GRANTS, NAMESPACES].into_iter().chain(ROUTES) {
            if head.history.since(kind, seen)?.any(|event| is_news(&event)) {
                return Ok(true);
            }
        }
        let mut named = head.history.since(SERVICES, seen)?.chain(head.history.since(SECRETS, seen)?);
        Ok(named.any(|event| self.named.contains(event.key())))
    }

    fn rebuild(&mut self, head: &Head) {
        let gateways = head.snapshot.list(GATEWAYS, "").filter_map(|object| Gateway::of(object, &head.snapshot));
        let gateways: BTreeMap<Key, Gateway> = gateways.map(|gateway| (gateway.key.clone(), gateway)).collect();
        let routes = if gateways.is_empty() { Vec::new() } else { routes(&head.snapshot) };
        let mut builder = Builder {
            head,
            catalog: &self.catalog,
            named: gateways.values().flat_map(|gateway| gateway.secrets.keys().cloned()).collect(),
            places: BTreeMap::new(),
            backends: Vec::new(),
            by_address: BTreeMap::new(),
        };
        gateways.values().for_each(|gateway| builder.open(gateway));
        routes.iter().for_each(|route| builder.add(route, &gateways));
        let secrets = gateways.into_values().flat_map(|gateway| gateway.secrets);
        self.bad_secrets = secrets.filter_map(|(secret, why)| Some((secret, why?))).collect();
        self.named = builder.named;
        self.places = builder.places;
        self.table = Arc::new(Table::new(builder.by_address, builder.backends));
    }
}

fn listen_address(address: std::net::Ipv4Addr, spec: &kinds::ListenerSpec) -> ListenAddress {
    (address, spec.port, if spec.protocol == "UDP" { Protocol::Udp } else { Protocol::Tcp })
}

/// All routes. Of two rules that are equal the older route's counts.
fn routes(snapshot: &Snapshot) -> Vec<Route> {
    let objects = RouteKind::ALL.into_iter().flat_map(|kind| snapshot.list(kind.storage(), ""));
    let mut routes: Vec<Route> = objects.filter_map(|object| Route::of(object)).collect();
    routes.sort_by(|a, b| (a.created, &a.key.namespace, &a.key.name).cmp(&(b.created, &b.key.namespace, &b.key.name)));
    routes
}

/// Whether an event is about more than a status. The addresses of a Gateway are in its status.
fn is_news(event: &Arc<Event>) -> bool {
    let Some(old) = event.old.as_ref().filter(|_| !event.deleted) else { return true };
    let new = &event.object;
    let status = |object: &Object| object.view::<kinds::Gateway>().status.clone();
    event.changes_spec()
        || old.meta.labels != new.meta.labels
        || old.meta.annotation(POD) != new.meta.annotation(POD)
        || (new.key.kind == GATEWAYS && status(old) != status(new))
}

/// A rule in the form of the table, with its matches.
type Goals = (Arc<Goal>, Vec<Arc<Match>>);

/// A table that is being made.
struct Builder<'a> {
    head: &'a Head,
    catalog: &'a Catalog,
    named: BTreeSet<Key>,
    places: BTreeMap<BackendKey, usize>,
    backends: Vec<Arc<Backend>>,
    by_address: BTreeMap<ListenAddress, PortListeners>,
}

impl Builder<'_> {
    /// Groups the listeners by address and port.
    fn open(&mut self, gateway: &Gateway) {
        for address in &gateway.addresses {
            for listener in gateway.listeners.iter().filter(|listener| gateway.serves(listener)) {
                let group = self.by_address.entry(listen_address(*address, &listener.spec)).or_default();
                group.mode = listener.mode;
                group.listeners.push(Served {
                    name: listener.spec.name.clone(),
                    mode: listener.mode,
                    hostname: listener.spec.hostname.clone().unwrap_or_default().to_ascii_lowercase(),
                    certificates: listener.certificates.clone(),
                    ..Served::default()
                });
            }
            // A refused listener keeps its hostname from more open ones. It has no name here, so no route attaches.
            for spec in
                gateway.listeners.iter().filter(|listener| listener.refused.is_some()).map(|listener| &listener.spec)
            {
                if let Some((group, hostname)) =
                    self.by_address.get_mut(&listen_address(*address, spec)).zip(spec.hostname.as_ref())
                {
                    group.listeners.insert(0, Served { hostname: hostname.to_ascii_lowercase(), ..Served::default() });
                }
            }
        }
    }

    fn add(&mut self, route: &Route, gateways: &BTreeMap<Key, Gateway>) {
        let mut rules = None;
        for reference in &route.spec().parent_refs {
            let gateway = parent(reference, &route.key.namespace).and_then(|key| gateways.get(&key));
            let Some(gateway) = gateway else { continue };
            let Ok(attached) = attach(route, reference, gateway, &self.head.snapshot) else { continue };
            let rules: &[Goals] = rules.get_or_insert_with(|| self.goals(route));
            for (place, hosts) in attached {
                let spec = &gateway.listeners[place].spec;
                for address in &gateway.addresses {
                    let group = self.by_address.get_mut(&listen_address(*address, spec));
                    let served = group.and_then(|group| group.listeners.iter_mut().find(|one| one.name == spec.name));
                    let Some(served) = served else { continue };
                    for (host, (goal, matches)) in
                        hosts.iter().flat_map(|host| rules.iter().map(move |rule| (host, rule)))
                    {
                        matches.iter().for_each(|one| served.hosts.add(host, one, goal));
                    }
                }
            }
        }
    }

    fn goals(&mut self, route: &Route) -> Vec<Goals> {
        let rules = Rules::of(route, &self.head.snapshot);
        self.named.extend(rules.services);
        let goals = rules.rules.into_iter().map(|(rule, matches)| {
            let goal = Arc::new(self.goal(&route.key, rule));
            (goal, matches.into_iter().map(Arc::new).collect())
        });
        goals.collect()
    }

    fn goal(&mut self, route: &Key, rule: Arc<Rule>) -> Goal {
        let targets = rule.targets.iter();
        let routes = targets.map(|target| self.lead(route, target.backend.as_ref(), &target.options)).collect();
        let of_rule = rule.filters.mirrors.iter().map(|mirror| (None, mirror));
        let targets = rule.targets.iter().enumerate();
        let of_targets =
            targets.flat_map(|(place, target)| target.filters.mirrors.iter().map(move |one| (Some(place), one)));
        let mirrors = of_rule.chain(of_targets).map(|(target, mirror)| {
            let options = Options { body_max: None, protocol: mirror.protocol, ..Options::default() };
            Duplicate { target, share: mirror.share, route: self.lead(route, Some(&mirror.backend), &options) }
        });
        let mirrors = mirrors.collect();
        Goal { rule, routes, mirrors }
    }

    /// The way to a backend in the form that the proxy of Ingresses forwards by.
    fn lead(&mut self, route: &Key, backend: Option<&BackendKey>, options: &Options) -> Arc<ingress::Route> {
        let place = backend.map(|key| match self.places.get(key) {
            Some(place) => *place,
            None => {
                let fresh = Backend::of(key, self.catalog.get(&key.service), &self.head.snapshot);
                self.backends.push(Arc::new(fresh));
                self.places.insert(key.clone(), self.backends.len() - 1);
                self.backends.len() - 1
            }
        });
        Arc::new(ingress::Route::to(ingress::Goal(place), Arc::new(Settings::new(route.clone(), options.clone()))))
    }
}
