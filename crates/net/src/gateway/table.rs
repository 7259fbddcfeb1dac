//! `Table`: all addresses, listeners, hosts and rules at one moment. It never changes.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::attach::covers;
use super::matcher::{Match, MatchedRequest, Rank};
use super::rule::Rule;
use crate::ingress::{self, Backend, Certificate};

/// An address and port of a Gateway.
pub type ListenAddress = (Ipv4Addr, u16, crate::proxy::Protocol);

#[derive(Clone, Debug, Default)]
pub struct Table {
    pub by_address: BTreeMap<ListenAddress, Arc<PortListeners>>,
    /// The pods that rules lead to.
    pub backends: ingress::Table,
}

/// The listeners that share an address and port. They differ in their hostnames.
#[derive(Debug, Default)]
pub struct PortListeners {
    /// That of one of them. The others begin alike.
    pub mode: super::Mode,
    pub listeners: Vec<Served>,
}

#[derive(Debug, Default)]
pub struct Served {
    pub name: String,
    pub mode: super::Mode,
    /// Empty: all hosts.
    pub hostname: String,
    pub certificates: Vec<Arc<Certificate>>,
    pub hosts: Hosts,
}

/// The rules of a listener's hosts, in the order in which they are tried.
#[derive(Debug, Default)]
pub struct Hosts {
    exact: BTreeMap<Box<str>, Vec<Entry>>,
    /// By what comes after the star: `.example.com`.
    wildcard: BTreeMap<Box<str>, Vec<Entry>>,
    any: Vec<Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    rank: Rank,
    matches: Arc<Match>,
    rule: Arc<Goal>,
}

/// A rule with the places of its backends.
#[derive(Debug)]
pub struct Goal {
    pub rule: Arc<Rule>,
    /// One for each target; one that leads nowhere is answered with status 500.
    pub routes: Vec<Arc<ingress::Route>>,
    pub mirrors: Vec<Duplicate>,
}

/// A Service that gets a copy of requests: `share.0` of `share.1`, if they go to this target or to any.
#[derive(Debug)]
pub struct Duplicate {
    pub target: Option<usize>,
    pub share: (u32, u32),
    pub route: Arc<ingress::Route>,
}

/// The rule for a request, and the path that it was found by, if that is no expression.
#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    pub goal: &'a Goal,
    pub path: Option<&'a str>,
    pub matcher: &'a ingress::Matcher,
}

impl Table {
    pub fn is_empty(&self) -> bool {
        self.by_address.is_empty()
    }

    /// Sorts the rules of all listeners once they are complete.
    pub(super) fn new(by_address: BTreeMap<ListenAddress, PortListeners>, backends: Vec<Arc<Backend>>) -> Table {
        let finish = |mut group: PortListeners| {
            group.listeners.iter_mut().for_each(|listener| listener.hosts.sort());
            Arc::new(group)
        };
        let by_address = by_address.into_iter().map(|(place, group)| (place, finish(group))).collect();
        Table { by_address, backends: ingress::Table::of_backends(backends) }
    }
}

impl Goal {
    /// The place of a target, each as often as its weight says. None: it leads nowhere.
    pub fn draw(&self, chance: u64) -> Option<usize> {
        let targets = &self.rule.targets;
        let sum: u64 = targets.iter().map(|target| u64::from(target.weight)).sum();
        let mut rest = chance.checked_rem(sum)?;
        let place = targets.iter().position(|target| {
            let is_it = rest < u64::from(target.weight);
            rest = rest.saturating_sub(u64::from(target.weight));
            is_it
        });
        place.filter(|place| targets[*place].backend.is_some())
    }
}

impl PortListeners {
    /// The listener whose hostname is the closest to a host.
    pub fn listener(&self, host: &str) -> Option<&Served> {
        let named = self.listeners.iter().filter(|listener| covers(&listener.hostname, host));
        // An exact name before all patterns, and of these the longest; none at all comes last.
        named.max_by_key(|listener| (listener.hostname == host, listener.hostname.len()))
    }
}

impl Hosts {
    pub(super) fn add(&mut self, host: &str, matches: &Arc<Match>, goal: &Arc<Goal>) {
        let entries = match host.strip_prefix('*') {
            Some(suffix) => self.wildcard.entry(suffix.into()).or_default(),
            None if host.is_empty() => &mut self.any,
            None => self.exact.entry(host.into()).or_default(),
        };
        entries.push(Entry { rank: matches.rank(), matches: Arc::clone(matches), rule: Arc::clone(goal) });
    }

    /// Rules of equal rank stay in the order in which they came: that of their routes' age.
    fn sort(&mut self) {
        let all = self.exact.values_mut().chain(self.wildcard.values_mut()).chain([&mut self.any]);
        all.for_each(|entries| entries.sort_by_key(|entry| entry.rank));
    }

    /// The rule for a connection whose bytes are not looked at.
    pub fn of_stream(&self, host: &str) -> Option<&Goal> {
        Some(self.find(host, &MatchedRequest { method: "", path: "/", query: "", header: &|_| None })?.goal)
    }

    /// The first rule that a request fits. The closest host comes first.
    pub fn find(&self, host: &str, asked: &MatchedRequest) -> Option<Found<'_>> {
        let suffixes = host.match_indices('.').filter(|(dot, _)| *dot > 0).map(|(dot, _)| &host[dot..]);
        let wildcards = suffixes.filter_map(|suffix| self.wildcard.get(suffix));
        let lists = self.exact.get(host).into_iter().chain(wildcards).chain([&self.any]);
        let entry = lists.flatten().find(|entry| entry.matches.is_for(asked))?;
        Some(Found { goal: &entry.rule, path: entry.matches.path.literal(), matcher: &entry.matches.path.matcher })
    }
}
