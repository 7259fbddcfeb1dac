//! Implements Services and NetworkPolicies on this machine: updates the kernel's rules after every change, and runs the
//! DNS server.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use stead_api::{Cidr, IpFamily, PodRanges};
use stead_host::dns_server::{DnsConfig, DnsServer, Listeners};
use stead_host::network::{Network, NetworkError};
use stead_io::addresses::is_local;
use stead_io::logging::warn;
use stead_kinds::names::IP_ADDRESS;
use stead_kinds::site::Site;
use stead_net::dns::ZoneConfig;
use stead_net::policy::{Policies, PolicyRules};
use stead_net::proxy::{Proxy, Refusal, Reserved};
use stead_proxy::redirects::Redirects;
use tokio::runtime::Handle;

use crate::Server;
use crate::config::{Config, neighbours};
use crate::mailbox::Mailbox;
use crate::node::health_checks::HealthChecks;
use crate::node::host_ports::{NeighbourWatch, Register};
use crate::node::port_conflicts::Conflicts;
use crate::node::reserved_ports::ReservedPorts;
use crate::plane_thread::PlaneHandle;

const DNS_PORT: u16 = 53;
/// How soon rules are applied again after an error.
const APPLY_AGAIN: Duration = Duration::from_secs(1);
/// How soon it is tried again to listen where somebody else does.
const LISTEN_AGAIN: Duration = Duration::from_secs(5);

/// How long the start of a pod waits for its rules; after that it is tried again later.
const RULES_WITHIN: Duration = Duration::from_secs(10);

/// The kinds from which rules are made.
const KINDS: &[&str] = &[
    "services",
    "endpointslices.discovery.k8s.io",
    "pods",
    "networkpolicies.networking.k8s.io",
    "namespaces",
    "nodes",
];

/// The thread that updates the rules. Dropping this ends it; the rules stay for running containers.
pub struct Services {
    _dns: DnsServer,
    news: Arc<Mailbox<News>>,
    thread: Option<JoinHandle<()>>,
    register: Register,
    _neighbour_watch: NeighbourWatch,
}

/// What the thread is told besides that a head was published.
#[derive(Default)]
struct News {
    /// Another cluster of the machine asks for other ports than before.
    are_neighbours_changed: bool,
    /// Somebody changed the machine's packet filter, and may have removed our rules; or there are other redirects.
    is_filter_changed: bool,
    /// No more than there are threads that start pods: each waits for its answer.
    starting: Vec<Starting>,
    is_stopping: bool,
}

/// A pod that waits for its rules before anything of it runs.
struct Starting {
    uid: String,
    /// One for each table.
    ips: Vec<IpAddr>,
    ready: SyncSender<()>,
}

/// The rules of one address family.
struct Table {
    family: IpFamily,
    proxy: Proxy,
    policies: Policies,
}

impl Table {
    fn apply(
        &self,
        network: &Network,
        redirects: &Redirects,
        reserved: &Reserved,
    ) -> Result<BTreeSet<Refusal>, NetworkError> {
        let services = self.proxy.ruleset();
        let with_redirects = if self.family == IpFamily::V4 { redirects.with(services) } else { None };
        let mut rules = with_redirects.map_or(Cow::Borrowed(services), Cow::Owned);
        let refusals = reserved.withhold(&mut rules, is_local);
        network.isolate(self.family, self.policies.rules())?;
        network.apply(self.family, &rules).map(|()| refusals)
    }
}

impl Services {
    /// Ends the thread before the rules are removed.
    pub fn withdraw(self) {
        let register = self.register.clone();
        drop(self);
        register.withdraw();
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        self.news.tell(|news| news.is_stopping = true);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Starts the thread and the DNS server.
pub fn start(server: &Arc<Server>, config: &Config, network: &Arc<Network>, runtime: &Handle) -> Result<Services> {
    let news = Arc::new(Mailbox::<News>::default());
    let teller = Arc::clone(&news);
    network.open_firewall(config.api_port, move || teller.tell(|news| news.is_filter_changed = true))?;
    let dns = start_dns(server, config, network).context("the cluster's DNS server could not be started")?;
    let teller = Arc::clone(&news);
    server.plane.listen(Box::new(move |_, keys| {
        if keys.iter().any(|key| KINDS.contains(&key.kind)) {
            teller.tell(|_| {});
        }
    }));
    let names = || (0..config.nodes).map(|n| config.node_name(n));
    let addresses = || (0..config.nodes).map(|n| config.node_ip(n)).chain([config.dns_ip]).map(IpAddr::V4);
    let families = std::iter::once(IpFamily::V4).chain(config.ipv6.map(|_| IpFamily::V6));
    let table = |family| Table {
        family,
        proxy: Proxy::new(family, names(), addresses()),
        policies: Policies::new(family, names(), config.dns_ip.into()),
    };
    let (tables, dual_stack) = (families.map(table).collect(), config.dual_stack());
    let teller = Arc::clone(&news);
    server.redirects.on_change(move || teller.tell(|news| news.is_filter_changed = true));
    let weak = Arc::downgrade(server);
    network.reserve(move |ip| {
        let head = weak.upgrade().map(|server| server.plane.head());
        head.is_some_and(|head| head.store.snapshot.find(IP_ADDRESS, "", &ip.to_string()).is_some())
    })?;
    let teller = Arc::clone(&news);
    network.before_start(move |uid, ip| {
        let (ready, answer) = sync_channel(1);
        teller.tell(|news| {
            news.starting.push(Starting { uid: uid.to_owned(), ips: PodRanges::both(dual_stack, ip.into()), ready })
        });
        answer.recv_timeout(RULES_WITHIN).map_err(|error| NetworkError::new("wait for the rules of pod", uid, error))
    });
    let (plane, network, redirects) = (server.plane.clone(), Arc::clone(network), Arc::clone(&server.redirects));
    let register = Register::new(neighbours::directory(), &config.id);
    let teller = Arc::clone(&news);
    let neighbour_watch =
        NeighbourWatch::start(neighbours::directory(), move || teller.tell(|news| news.are_neighbours_changed = true))?;
    let conflicts = Conflicts::new(register.clone());
    let nodes = (0..config.nodes).map(|n| (IpAddr::V4(config.node_ip(n)), config.node_name(n))).collect();
    let health_checks = HealthChecks::new(runtime.clone(), nodes);
    let reserved = ReservedPorts::new(config, Arc::clone(&server.reserved));
    let (inbox, config) = (Arc::clone(&news), config.clone());
    let thread = stead_io::vital_thread::spawn("services", move || {
        keep(tables, (conflicts, health_checks, reserved), &plane, (&network, &redirects, &config), &inbox);
        inbox.close();
    });
    let thread = Some(thread.context("start the services' thread")?);
    Ok(Services { _dns: dns, news, thread, register, _neighbour_watch: neighbour_watch })
}

/// The DNS server listens in its own network namespace, and forwards queries from the machine's.
fn start_dns(server: &Arc<Server>, config: &Config, network: &Network) -> Result<DnsServer> {
    let ranges = vec![config.service_cidr, config.pod_cidr];
    let zone = ZoneConfig { domain: config.domain.clone(), dns_ip: config.dns_ip, ranges, machine: config.node_ip(0) };
    let at = vec![SocketAddr::from((config.dns_ip, DNS_PORT))];
    let listeners = network.dns_namespace()?.run(|| Listeners::bind(at))??;
    let plane = server.plane.clone();
    let config = DnsConfig { zone, listeners, resolv_conf: "/etc/resolv.conf".into() };
    Ok(DnsServer::start(config, move || plane.head().store.clone())?)
}

/// Applies the rules after every change. Changes that arrive meanwhile are merged. Rules with errors are applied again
/// later. Pods that start are told when theirs hold.
fn keep(
    mut tables: Vec<Table>,
    (mut conflicts, mut health_checks, mut reserved): (Conflicts, HealthChecks, ReservedPorts),
    plane: &PlaneHandle,
    (network, redirects, config): (&Network, &Redirects, &Config),
    inbox: &Mailbox<News>,
) {
    // The table may be that of an earlier run, so the first rules are always applied.
    let mut is_due = true;
    let mut others_differ = false;
    let mut starting = Vec::<Starting>::new();
    loop {
        let head = plane.head();
        for (index, Table { proxy, policies, .. }) in tables.iter_mut().enumerate() {
            is_due |= proxy.follow(&head.store) | policies.follow(&head.store);
            for Starting { uid, ips, .. } in &starting {
                is_due |= policies.expect(&head.store, uid, ips[index]);
            }
        }
        is_due |= reserved.follow(&head);
        let site = Site::of(&head.store.snapshot);
        let balancers: Vec<Cidr> = site.ranges().chain(config.balancer_cidrs.iter().copied()).collect();
        is_due |= redirects.open_to_others(config.listen_address.into_iter().chain(site.address), &balancers);
        drop(head);
        let host_ports = || tables.iter().rev().flat_map(|table| table.proxy.host_ports());
        let may_differ = is_due || others_differ;
        if is_due {
            let applied: Result<Vec<_>, _> =
                tables.iter().map(|table| table.apply(network, redirects, &reserved.current.load())).collect();
            is_due = applied.is_err();
            match applied {
                Ok(refusals) => {
                    reserved.report(plane, refusals.into_iter().flatten().collect(), || host_ports().collect())
                }
                Err(error) => {
                    warn(format_args!("the rules of Services and NetworkPolicies could not be applied: {error}"))
                }
            }
        }
        health_checks.set(tables[0].proxy.health_checks(), !is_due, plane);
        // Where no policy selects a pod, errors keep none from starting.
        if !is_due || tables.iter().all(|table| *table.policies.rules() == PolicyRules::default()) {
            for pod in starting.drain(..) {
                // Who no longer waits needs no answer.
                let _ = pod.ready.send(());
            }
        }
        let claims = may_differ.then(|| host_ports().filter(|(port, _)| !reserved.has_refused(port)).collect());
        if let Some(claims) = claims.filter(|claims| others_differ || conflicts.differs(claims)) {
            conflicts.look(plane, claims);
        }
        let wait = match (is_due, health_checks.is_incomplete()) {
            (true, _) => APPLY_AGAIN,
            (false, true) => LISTEN_AGAIN,
            (false, false) => Duration::MAX,
        };
        let mut news = inbox.take(wait).unwrap_or_default();
        starting.append(&mut news.starting);
        if news.is_stopping {
            return;
        }
        others_differ = news.are_neighbours_changed;
        is_due |= news.is_filter_changed;
    }
}
