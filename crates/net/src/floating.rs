//! Decides which machine holds each floating address of the site.
//!
//! Machines report to the leading server several times a second. Only a change of holder is stored, in the address's
//! Lease. An address goes only to a machine that is reporting at that moment, and stays there while that machine can
//! serve it, because a move ends its connections.

pub mod claim;
pub mod hearing;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use stead_api::{Cidr, Object};
use stead_kinds::gateway::GATEWAYS;
use stead_kinds::machine::{self, has_joined};
use stead_kinds::site::Site;
use stead_store::Snapshot;

use crate::catalog::{self, Catalog, ServiceKey};

pub const SILENCE_MAX: Duration = Duration::from_secs(2);
/// A new leader waits less for a first report, since the election has taken its time.
const FIRST_REPORT_WAIT: Duration = Duration::from_millis(1200);

/// What the holder of an address has to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    Server,
    Proxy,
    Machine,
    /// One of these nodes, which have the pods of a Service with the traffic policy Local.
    Pods(BTreeSet<String>),
}

/// The floating addresses that are in use.
pub fn wanted(snapshot: &Snapshot, catalog: &Catalog) -> BTreeMap<Ipv4Addr, Need> {
    let (site, mut wanted) = (Site::of(snapshot), BTreeMap::new());
    let floating = |text: Option<&str>| text?.parse().ok().filter(|ip| site.is_floating(*ip));
    for object in snapshot.list("services", "").filter(|service| service.field("spec.type") == Some("LoadBalancer")) {
        let service = object.value();
        let Some(address) = floating(service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str()) else { continue };
        let nodes = || {
            let key = ServiceKey { namespace: (&*object.key.namespace).into(), name: (&*object.key.name).into() };
            let slices = catalog.get(&key).map(|entry| entry.proxied_slices()).unwrap_or_default();
            let ready = slices.iter().flat_map(|slice| catalog::endpoints(slice)).filter(|one| one.ready);
            ready.filter_map(|one| Some(one.node?.to_owned())).collect()
        };
        wanted.insert(
            address,
            if service["spec"]["externalTrafficPolicy"] == "Local" { Need::Pods(nodes()) } else { Need::Machine },
        );
    }
    for gateway in snapshot.list(GATEWAYS, "").map(|gateway| gateway.view::<stead_kinds::gateway::Gateway>()) {
        wanted.extend(
            gateway.status.addresses.iter().filter_map(|one| Some((floating(one.value.as_deref())?, Need::Proxy))),
        );
    }
    wanted.extend(site.address.map(|address| (address, Need::Server)));
    wanted
}

/// The last report of each machine, by its first node. Times are since any fixed moment.
#[derive(Default)]
pub struct Reports {
    /// When, and the ranges of the machine's links. One that shuts down reports none.
    last: BTreeMap<String, (Duration, Vec<Cidr>)>,
    listening_since: Duration,
    now: Duration,
}

impl Reports {
    pub fn note(&mut self, node: &str, links: Vec<Cidr>, now: Duration) {
        // The leader reports to itself, too. So this server has not led meanwhile, or has stalled.
        if self.last.is_empty() || now > self.now + FIRST_REPORT_WAIT {
            *self = Reports { listening_since: now, ..Reports::default() };
        }
        self.now = now;
        self.last.insert(node.into(), (now, links));
    }

    /// Whether the machine is reporting, and on the link of this address.
    pub fn is_present(&self, node: &str, address: Ipv4Addr) -> bool {
        self.last.contains_key(node) && self.reaches(node, address)
    }

    fn reaches(&self, node: &str, address: Ipv4Addr) -> bool {
        match self.last.get(node) {
            Some((at, links)) => self.now < *at + SILENCE_MAX && links.iter().any(|link| link.contains(address)),
            None => self.now < self.listening_since + FIRST_REPORT_WAIT,
        }
    }

    /// Whether the machine that has just reported takes an address. Servers come first: they notice a new leader
    /// soonest.
    pub fn gives(
        &self,
        snapshot: &Snapshot,
        node: &str,
        (address, need): (Ipv4Addr, &Need),
        holder: Option<&str>,
    ) -> bool {
        let is =
            |name: &str, test: fn(&Object) -> bool| snapshot.find("nodes", "", name).is_some_and(|node| test(node));
        let is_server = |name: &str| is(name, machine::is_server);
        let is_same_machine = |one: &str, other: &str| one == other || !is(one, has_joined) && !is(other, has_joined);
        let fits = |name: &str| {
            self.reaches(name, address)
                && is(name, |_| true)
                && match need {
                    Need::Server => is_server(name),
                    Need::Proxy => is_server(name) || is(name, machine::serves_ingresses),
                    Need::Machine => true,
                    Need::Pods(nodes) => nodes.iter().any(|with_pod| is_same_machine(with_pod, name)),
                }
        };
        !holder.is_some_and(fits)
            && fits(node)
            && (is_server(node) || !self.last.keys().any(|other| is_server(other) && fits(other)))
    }
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 168, 1, 100);

    /// Who takes the address from `a`, and after how many milliseconds, if these machines report in this order.
    fn heir(need: Need, machines: impl Fn(u64) -> &'static [&'static str]) -> Option<(&'static str, u64)> {
        let nodes = [("a", machine::SERVER), ("b", machine::SERVER), ("worker", "other")].map(|(name, annotation)| {
            let metadata =
                json!({"name": name, "labels": {"stead.local/joined": "true"}, "annotations": {annotation: "1"}});
            Object::of_value(
                stead_api::Key::new("nodes", "", name),
                &json!({"metadata": metadata}),
                &stead_kinds::Registry::with([]).fields("nodes"),
            )
            .unwrap()
        });
        let (snapshot, mut reports) = (Snapshot::restored(1, nodes.into_iter()), Reports::default());
        (0..20_000).step_by(250).flat_map(|at| machines(at).iter().map(move |node| (*node, at))).find(|(node, at)| {
            reports.note(node, vec!["192.168.1.0/24".parse().unwrap()], Duration::from_millis(*at));
            reports.gives(&snapshot, node, (ADDRESS, &need), Some("a"))
        })
    }

    #[test]
    fn an_address_leaves_only_a_holder_that_is_silent_or_unfit() {
        assert_eq!(heir(Need::Machine, |_| &["worker", "b", "a"]), None);
        assert_eq!(
            heir(Need::Machine, |at| if at <= 5000 { &["b", "a"] } else { &["worker", "b"] }),
            Some(("b", 7000))
        );
        assert_eq!(heir(Need::Machine, |_| &["worker"]), Some(("worker", 1250)));
        assert_eq!(heir(Need::Server, |_| &["worker"]), None);
        assert_eq!(heir(Need::Pods(["worker".into()].into()), |_| &["a", "b", "worker"]), Some(("worker", 0)));
    }

    #[test]
    fn a_stall_of_the_leader_moves_nothing() {
        assert_eq!(heir(Need::Server, |at| if (3000..9000).contains(&at) { &[] } else { &["b", "a"] }), None);
    }
}
