//! Keeps the [`Table`] up to date with the heads that are published.
//!
//! Guarantee: the cost follows what changed. A changed pod makes its backend anew, a changed Ingress its rules and the
//! list of hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::{Key, KindName, Revision};
use stead_kinds::ingress::options::Options;
use stead_kinds::ingress::pattern;
use stead_store::{Event, Expired, Head};

use super::backend::{Backend, BackendKey, refreshed};
use super::controller::{self, Controller};
use super::host::HostSettings;
use super::route::{Goal, Matcher, Route, Variant};
use super::rules::{CLASSES, CONFIG_MAPS, Rules, SECRETS};
use super::table::{Hosts, Table};
use super::{PortRef, Settings, StreamRoute};
use crate::catalog::Catalog;

pub const INGRESSES: KindName = "ingresses.networking.k8s.io";

#[derive(Default)]
pub struct Router {
    seen: Option<Revision>,
    catalog: Catalog,
    ingresses: BTreeMap<Key, Rules>,
    controller: Controller,
    /// The place of each backend in the table.
    places: BTreeMap<BackendKey, usize>,
    table: Arc<Table>,
}

/// Ingresses that may have to be decoded anew.
enum Outdated {
    All,
    Some(BTreeSet<Key>),
}

impl Router {
    pub fn table(&self) -> &Arc<Table> {
        &self.table
    }

    /// Updates the table to this head. Returns whether it is another than before.
    pub fn follow(&mut self, head: &Head) -> bool {
        let revision = head.snapshot.revision();
        if self.seen.is_some_and(|seen| seen >= revision) {
            return false;
        }
        let services = self.catalog.follow(head).services;
        let touched = self.seen.and_then(|seen| self.touched(head, seen).ok()).unwrap_or(Outdated::All);
        self.seen = Some(revision);
        let is_same = self.decode(head, touched);
        // A rebuilt table has all backends anew where their Service changed, too.
        let fresh = refreshed(&self.table.backends, &self.places, &services, &self.catalog, &head.snapshot);
        match (is_same, fresh) {
            (true, None) => return false,
            (true, Some(backends)) => self.table = Arc::new(Table { backends, ..(*self.table).clone() }),
            (false, fresh) => self.rebuild(head, &fresh.unwrap_or_else(|| self.table.backends.clone())),
        }
        true
    }

    fn touched(&self, head: &Head, seen: Revision) -> Result<Outdated, Expired> {
        let mut touched = BTreeSet::new();
        if head.history.since(CLASSES, seen)?.next().is_some() {
            return Ok(Outdated::All);
        }
        touched.extend(head.history.since(INGRESSES, seen)?.filter(is_news).map(|event| event.key().clone()));
        let named = head.history.since(SECRETS, seen)?.chain(head.history.since(CONFIG_MAPS, seen)?);
        for event in named {
            if self.controller.references.contains(event.key()) {
                return Ok(Outdated::All);
            }
            let users = self.ingresses.iter().filter(|(_, rules)| rules.references.contains(event.key()));
            touched.extend(users.map(|(key, _)| key.clone()));
        }
        Ok(Outdated::Some(touched))
    }

    /// Returns whether all rules are the same as before.
    fn decode(&mut self, head: &Head, touched: Outdated) -> bool {
        let mut is_same = true;
        let keys = match touched {
            Outdated::Some(keys) => keys,
            Outdated::All => {
                let before = std::mem::replace(&mut self.controller, Controller::of(&head.snapshot));
                is_same = before.ports.is_empty() && self.controller.ports.is_empty();
                let stored = head.snapshot.list(INGRESSES, "").map(|object| object.key.clone());
                self.ingresses.keys().cloned().chain(stored).collect()
            }
        };
        for key in keys {
            let rules =
                head.snapshot.get(&key).and_then(|object| Rules::of(object, &head.snapshot, &self.controller.config));
            is_same &= rules.is_none() && !self.ingresses.contains_key(&key);
            match rules {
                Some(rules) => drop(self.ingresses.insert(key, rules)),
                None => drop(self.ingresses.remove(&key)),
            }
        }
        is_same
    }

    /// Makes the table anew from the rules. `known` has the backends at their old places.
    fn rebuild(&mut self, head: &Head, known: &[Arc<Backend>]) {
        let mut builder = Builder {
            head,
            catalog: &self.catalog,
            controller: &self.controller,
            known: self.places.iter().map(|(key, place)| (key, &known[*place])).collect(),
            places: BTreeMap::new(),
            backends: Vec::new(),
            hosts: BTreeMap::new(),
            unserved: Vec::new(),
        };
        let mut rules: Vec<&Rules> = self.ingresses.values().collect();
        rules.sort_by(|a, b| a.order.cmp(&b.order));
        let (canaries, plain): (Vec<&Rules>, Vec<&Rules>) =
            rules.iter().partition(|rules| rules.settings.options.canary.is_on);
        let of_hosts = HostSettings::of_all(&plain);
        plain.iter().for_each(|rules| builder.add(rules, &of_hosts));
        plain.iter().for_each(|rules| builder.add_rest(rules));
        plain.iter().for_each(|rules| builder.add_bare_hosts(rules));
        canaries.iter().filter(|rules| !rules.settings.is_closed).for_each(|rules| builder.add_canary(rules));
        plain.iter().filter(|rules| rules.settings.options.redirects_www).for_each(|rules| builder.add_www(rules));
        let default = builder.default(&plain).or_else(|| {
            let backend = self.controller.default_backend().filter(|_| !plain.is_empty())?;
            Some(Arc::new(builder.plain_route(backend, Options::default())))
        });
        let streams = builder.streams();
        builder.unserved.extend(self.controller.problems.iter().cloned());
        let mut certificates =
            BTreeMap::from_iter(self.controller.certificate.clone().map(|default| (String::new(), default)));
        for (host, certificate) in rules.iter().flat_map(|rules| &rules.certificates) {
            certificates.entry(host.clone()).or_insert_with(|| Arc::clone(certificate));
        }
        let mut hosts = Hosts { default, streams, unserved: builder.unserved, ..Hosts::default() };
        for (name, mut routes) in builder.hosts {
            let alone = HostSettings::default();
            let of_host = of_hosts.get(&*name).unwrap_or(&alone);
            for route in &mut routes {
                hosts.unserved.extend(of_host.apply(&name, route).map(|why| (route.settings.ingress.clone(), why)));
            }
            // Longest first; of the same length Exact first.
            routes.sort_by_key(|route| {
                (std::cmp::Reverse(route.path.len()), !matches!(route.matcher, Matcher::Exact(_)))
            });
            let routes: Vec<Arc<Route>> = routes.into_iter().map(Arc::new).collect();
            let passthrough = routes.iter().find(|route| {
                route.settings.options.passthrough
                    && &*route.path == "/"
                    && !route.is_closed
                    && route.verified_by.is_none()
                    && of_host.is_owner(&route.settings)
            });
            let tls = of_host
                .owners
                .iter()
                .map(|owner| &owner.options.tls)
                .find(|own| **own != self.controller.config.defaults.tls);
            let host = super::table::Host { passthrough: passthrough.cloned(), tls: tls.cloned(), routes };
            match name.strip_prefix('*') {
                Some(suffix) => drop(hosts.wildcard.insert(suffix.into(), host)),
                None if name.is_empty() => hosts.any = host,
                None => drop(hosts.exact.insert(name.into(), host)),
            }
        }
        let certificates = match certificates == *self.table.certificates {
            // Whoever serves by them sees that they are the same.
            true => Arc::clone(&self.table.certificates),
            false => Arc::new(certificates),
        };
        let table = Table {
            config: Arc::clone(&self.controller.config),
            hosts: Arc::new(hosts),
            backends: builder.backends,
            certificates,
        };
        self.places = builder.places;
        self.table = Arc::new(table);
    }
}

/// Whether an event is about more than the Ingress's status.
fn is_news(event: &Arc<Event>) -> bool {
    let Some(old) = event.old.as_ref().filter(|_| !event.deleted) else { return true };
    event.changes_spec() || old.meta.annotations != event.object.meta.annotations
}

/// A table that is being made.
struct Builder<'a> {
    head: &'a Head,
    catalog: &'a Catalog,
    controller: &'a Controller,
    known: BTreeMap<&'a BackendKey, &'a Arc<Backend>>,
    places: BTreeMap<BackendKey, usize>,
    backends: Vec<Arc<Backend>>,
    hosts: BTreeMap<String, Vec<Route>>,
    unserved: Vec<(Key, String)>,
}

impl Builder<'_> {
    fn goal(&mut self, key: Option<BackendKey>) -> Goal {
        let Some(key) = key else { return Goal(None) };
        if let Some(place) = self.places.get(&key) {
            return Goal(Some(*place));
        }
        let fresh = || Arc::new(Backend::of(&key, self.catalog.get(&key.service), &self.head.snapshot));
        let backend = self.known.get(&key).map_or_else(fresh, |known| Arc::clone(known));
        self.backends.push(backend);
        self.places.insert(key, self.backends.len() - 1);
        Goal(Some(self.backends.len() - 1))
    }

    fn route(&mut self, goal: Goal, rules: &Rules) -> Route {
        let named = rules.settings.options.error_pages.service.as_ref();
        let own = named.map(|name| BackendKey::new(&rules.settings.ingress.namespace, name, PortRef::First));
        let fallback = own
            .or_else(|| self.controller.default_backend())
            .map(|backend| Box::new(self.plain_route(backend, Options::default())));
        Route { fallback, ..Route::to(goal, Arc::clone(&rules.settings)) }
    }

    /// A route that no annotation has a say in.
    fn plain_route(&mut self, backend: BackendKey, options: Options) -> Route {
        Route::to(self.goal(Some(backend)), Arc::new(Settings::new(controller::key(), options)))
    }

    fn streams(&mut self) -> BTreeMap<(crate::proxy::Protocol, u16), StreamRoute> {
        let streams = self.controller.config.streams;
        let tries = if !streams.tries_next {
            1
        } else if streams.tries == 0 {
            u32::MAX
        } else {
            streams.tries
        };
        let mut options = Options { read_timeout: streams.idle_timeout, tries, ..Options::default() };
        options.retries.within = Some(streams.tries_within).filter(|time| !time.is_zero());
        let routes = self.controller.ports.iter().map(|(number, port)| {
            let route = Arc::new(self.plain_route(port.backend.clone(), options.clone()));
            (
                *number,
                StreamRoute {
                    route,
                    reads_proxy_header: port.reads_proxy_header,
                    sends_proxy_header: port.sends_proxy_header,
                },
            )
        });
        routes.collect()
    }

    /// Redirects the name with `www.` to the one without, or the other way, unless it has rules of its own.
    fn add_www(&mut self, rules: &Rules) {
        for host in rules.hosts.iter().filter(|host| !host.is_empty() && !host.starts_with('*')) {
            let other = host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
            let mut options = Options::default();
            options.redirect.permanent = Some(format!("$pass_access_scheme://{host}$request_uri").as_str().into());
            options.redirect.permanent_code = self.controller.config.redirect_code;
            let settings = Arc::new(Settings::new(rules.settings.ingress.clone(), options));
            self.hosts.entry(other).or_insert_with(|| vec![Route::to(Goal(None), settings)]);
        }
    }

    fn add(&mut self, rules: &Rules, of_hosts: &BTreeMap<&str, HostSettings>) {
        for (host, path) in &rules.paths {
            let text = path.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
            let matcher = Matcher::of(path, of_hosts[&**host].uses_patterns);
            let is_exact = |matcher: &Matcher| matches!(matcher, Matcher::Exact(_));
            let others = self.hosts.entry(host.clone()).or_default();
            if let Some(older) =
                others.iter().find(|other| *other.path == *text && is_exact(&other.matcher) == is_exact(&matcher))
            {
                let (own, other) = (&rules.settings.ingress, &older.settings.ingress);
                let why = format!(
                    "{host}{text} belongs to the older Ingress {}/{}, with its annotations",
                    other.namespace, other.name
                );
                self.unserved.extend((own != other).then(|| (own.clone(), why)));
                continue;
            }
            let goal = self.goal(rules.backend(path));
            let route = Route { path: text.into(), matcher, ..self.route(goal, rules) };
            self.hosts.entry(host.clone()).or_default().push(route);
        }
    }

    /// The default backend of an Ingress gets what no path of its own hosts matches.
    fn add_rest(&mut self, rules: &Rules) {
        let Some(default) = rules.default.clone().filter(|_| rules.has_rules) else { return };
        let goal = self.goal(Some(default));
        for host in &rules.hosts {
            let route = self.route(goal, rules);
            let others = self.hosts.entry(host.clone()).or_default();
            if !others.iter().any(|other| matches!(other.matcher, Matcher::Any)) {
                others.push(route);
            }
        }
    }

    /// A host without paths needs no backend if its Ingress redirects.
    fn add_bare_hosts(&mut self, rules: &Rules) {
        let redirect = &rules.settings.options.redirect;
        if redirect.permanent.is_none() && redirect.temporal.is_none() {
            return;
        }
        for host in &rules.hosts {
            let has_rest =
                self.hosts.get(host).into_iter().flatten().any(|other| matches!(other.matcher, Matcher::Any));
            if !has_rest && rules.paths.iter().all(|(own, _)| own != host) {
                let route = self.route(Goal(None), rules);
                self.hosts.entry(host.clone()).or_default().push(route);
            }
        }
    }

    /// A canary has no routes of its own: it gets a part of what the route with the same host and path gets.
    fn add_canary(&mut self, rules: &Rules) {
        for (host, path) in &rules.paths {
            let goal = self.goal(rules.backend(path));
            let text = path.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
            let routes = self.hosts.get_mut(host).into_iter().flatten();
            let options = &rules.settings.options.canary;
            for route in routes.filter(|route| *route.path == *text && route.canary.is_none()) {
                let pattern = options.header_pattern.as_deref().and_then(|text| pattern::header(text).ok());
                route.canary = Some(Variant { goal, rules: options.clone(), pattern });
            }
        }
    }

    /// For what no rule of any Ingress matches: of those with a default backend the oldest without rules, else the
    /// oldest.
    fn default(&mut self, rules: &[&Rules]) -> Option<Arc<Route>> {
        let mut having = rules.iter().filter(|rules| rules.default.is_some());
        let alone = having.clone().find(|rules| !rules.has_rules);
        let rules = alone.or_else(|| having.next())?;
        let goal = self.goal(rules.default.clone());
        let mut route = Route { has_tls: rules.has_tls(""), ..self.route(goal, rules) };
        self.unserved
            .extend(HostSettings::default().apply("", &mut route).map(|why| (rules.settings.ingress.clone(), why)));
        Some(Arc::new(route))
    }
}
