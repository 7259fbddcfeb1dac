//! Keeps probing the paths that pods use: from the machine to a pod, and from a pod to DNS, to a Service and to a pod
//! on each other machine. Before each round it puts back what other programs have removed of the cluster's network.
//!
//! Only the first step that fails is reported, because the later ones depend on it. Machines that are not Ready are not
//! probed: they are a problem already.

mod explain;
mod history;
mod ports;
pub mod report;

use std::collections::BTreeMap;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use k8s_openapi::api::core::v1::Service;
pub use stead_client::routes::network::Faults;
use stead_host::network::probe::{Probe, ProbePod};
use stead_host::network::{Network, NetworkError, Way};
use stead_json::json;
use stead_store::Snapshot;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use self::history::History;
use self::report::{ANNOTATION, Report};
use super::routes::Route;
use crate::Server;
use crate::config::Config;
use crate::mailbox::Mailbox;

const PAUSE: Duration = Duration::from_secs(10);
const PAUSE_WHILE_BROKEN: Duration = Duration::from_secs(1);
const PAUSE_WHILE_IN_DOUBT: Duration = Duration::from_millis(50);
/// How long a command waits for other machines to say where they answer probes. Earlier releases never do.
const REPORTS_WITHIN: Duration = Duration::from_secs(3);
/// The same for the servers' word on this machine's ports.
const PORTS_WITHIN: Duration = Duration::from_secs(10);
/// etcd logs each probe, so its ports get few once they have answered.
const ROUNDS_PER_PROBE_OF_ETCD: u64 = 60;
const VERDICT_WITHIN: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Paths {
    /// `None` on a machine without a node.
    pub faults: ArcSwapOption<Faults>,
    news: Mailbox<News>,
}

#[derive(Default)]
struct News {
    commands: Vec<oneshot::Sender<Faults>>,
    is_stopping: bool,
}

impl Paths {
    /// Probes until each path has worked or counts as broken. `None` if nothing could be probed.
    pub async fn probe_now(&self) -> Option<Faults> {
        self.faults.load_full()?;
        let (command, verdict) = oneshot::channel();
        self.news.tell(|news| news.commands.push(command));
        tokio::time::timeout(VERDICT_WITHIN, verdict).await.ok()?.ok()
    }

    pub(super) fn wake(&self) {
        self.news.tell(|_| {});
    }

    /// Does not wait for the round under way: a network that was removed refuses repairs.
    pub(super) fn stop(&self) {
        self.news.tell(|news| news.is_stopping = true);
    }
}

pub fn start(server: &Arc<Server>, config: &Config, network: &Arc<Network>, runtime: &Handle) -> std::io::Result<()> {
    let stored =
        server.plane.head().store.snapshot.find("nodes", "", &config.node_name(0)).and_then(|own| Report::of(own));
    let prober = Prober {
        server: Arc::clone(server),
        config: config.clone(),
        network: Arc::clone(network),
        runtime: runtime.clone(),
        pod: None,
        rounds: 0,
        histories: BTreeMap::new(),
        report: Report { tunnels: stored.unwrap_or_default().tunnels, ..Report::default() },
    };
    server.machines.paths.faults.store(Some(Arc::default()));
    stead_io::vital_thread::spawn("paths", move || prober.run()).map(drop)
}

struct Prober {
    server: Arc<Server>,
    config: Config,
    network: Arc<Network>,
    runtime: Handle,
    pod: Option<ProbePod>,
    rounds: u64,
    /// Of the steps that have failed in the last round.
    histories: BTreeMap<String, History>,
    report: Report,
}

/// A step that has failed in one round.
struct Failure<'a> {
    step: String,
    text: String,
    /// Set if the step leads to a machine to which there is another way.
    changeable: Option<&'a Route>,
    has_other_way_worked: bool,
}

impl Failure<'_> {
    fn of(step: &str, text: String) -> Self {
        Failure { step: step.to_owned(), text, changeable: None, has_other_way_worked: false }
    }
}

/// What a probe is for. The names are those of machines.
#[derive(PartialEq)]
enum Purpose<'a> {
    Dns,
    Service,
    Small(&'a str),
    Full(&'a str),
    Trial(&'a str),
}

impl Prober {
    fn run(mut self) {
        let server = Arc::clone(&self.server);
        let paths = &server.machines.paths;
        let mut commands: Vec<oneshot::Sender<Faults>> = Vec::new();
        let mut asked_at = Instant::now();
        loop {
            let routes = server.machines.ways.load_full();
            self.round(&routes);
            let mut faults = self.report.faults.clone();
            for route in routes.iter().filter(|route| route.is_ready) {
                if let Some(closed) = route.closed_here.as_ref().filter(|closed| !closed.is_empty()) {
                    faults.insert("its ports".into(), ports::explain(&route.name, &self.config.node_name(0), closed));
                }
            }
            paths.faults.store(Some(Arc::new(faults.clone())));
            let is_in_doubt = self.histories.values().any(|history| !history.is_broken())
                || !commands.is_empty() && self.awaits_others(&routes, asked_at.elapsed());
            let pause = if is_in_doubt {
                PAUSE_WHILE_IN_DOUBT
            } else {
                commands.drain(..).for_each(|command| drop(command.send(faults.clone())));
                if self.histories.is_empty() { PAUSE } else { PAUSE_WHILE_BROKEN }
            };
            let news = paths.news.take(pause).unwrap_or_default();
            if news.is_stopping {
                return paths.news.close();
            }
            if !news.commands.is_empty() {
                asked_at = Instant::now();
                commands.extend(news.commands);
            }
        }
    }

    fn awaits_others(&self, routes: &[Route], waited: Duration) -> bool {
        let is_healthy = self.histories.is_empty() && self.server.plane.outage().is_none();
        routes.iter().filter(|route| route.is_ready).any(|route| match &route.closed_here {
            None => is_healthy && waited < PORTS_WITHIN,
            // A port may have been opened just now.
            Some(closed) => (route.probe_addresses.is_none() || !closed.is_empty()) && waited < REPORTS_WITHIN,
        })
    }

    fn round(&mut self, routes: &[Route]) {
        self.rounds += 1;
        let mut failures = self
            .probe(routes)
            .unwrap_or_else(|error| vec![Failure::of("probes", format!("the network cannot be probed: {error}"))]);
        if let Some(error) = self.network.firewall_state().unwrap_or_default().error {
            failures.push(Failure::of("firewall", format!("Stead cannot keep its rules in the firewall: {error}")));
        }
        let earlier = std::mem::take(&mut self.histories);
        self.report.faults.clear();
        self.report.trials.clear();
        self.report.tunnels.retain(|name| routes.iter().any(|route| route.name == *name));
        for failure in failures {
            let before = earlier.get(&failure.step).copied().unwrap_or_default();
            let history = before.after_failure(failure.has_other_way_worked);
            if let Some(route) = failure.changeable {
                self.report.trials.insert(route.name.clone());
                if history.should_change_way() {
                    self.change_way(route);
                }
            }
            if history.is_broken() {
                if !before.is_broken() {
                    tracing::warn!("{}", failure.text);
                }
                self.report.faults.insert(failure.step.clone(), failure.text);
            }
            self.histories.insert(failure.step, history);
        }
        let is_settled = |machine: &str| self.histories.get(&ports::step(machine)).is_none_or(|one| one.is_broken());
        self.report.ports.retain(|machine, _| is_settled(machine));
        self.publish(!routes.is_empty());
    }

    fn change_way(&mut self, route: &Route) {
        if route.way == Ok(Way::Direct) {
            if self.report.tunnels.insert(route.name.clone()) {
                tracing::info!("direct routes to {} do not work, so pods use VXLAN", route.name);
            }
        } else if self.report.tunnels.remove(&route.name) {
            tracing::info!("VXLAN to {} does not work, so pods use direct routes", route.name);
        }
    }

    fn probe<'a>(&mut self, routes: &'a [Route]) -> Result<Vec<Failure<'a>>, NetworkError> {
        let server = &self.server;
        let config = &self.config;
        let network = &self.network;
        let earlier_ports = std::mem::take(&mut self.report.ports);
        let repaired = network.repair()?;
        if !repaired.is_empty() {
            tracing::warn!("another program has changed the network; restored {}", repaired.join(", "));
        }
        let pod = network.ensure_probe_pod(self.pod.take(), &self.runtime)?;
        let pod = self.pod.insert(pod);
        let own = pod.addresses;
        self.report.addresses = Some(own);
        let local = |step: &str, what: &str| Ok(vec![Failure::of(step, explain::local(what, config, network))]);
        if !pod.answers_machine()? {
            return local("its pods", "the machine does not reach its pods");
        }

        let name = format!("kubernetes.default.svc.{}", config.domain);
        let mut probes = vec![(Purpose::Dns, Probe::Dns { server: config.dns_ip, name })];
        // Without a server, that Service cannot answer.
        let service =
            if server.plane.outage().is_none() { api_service(&server.plane.head().store.snapshot) } else { None };
        probes.extend(service.map(|address| (Purpose::Service, Probe::Connect(address))));
        for route in routes.iter().filter(|route| route.is_ready) {
            let Some(theirs) = route.probe_addresses else { continue };
            probes.push((Purpose::Small(&route.name), Probe::Small { to: theirs.main }));
            probes.push((Purpose::Full(&route.name), Probe::Full { from: own.main, to: theirs.main }));
            probes
                .extend(route.peer.trial.map(|to| (Purpose::Trial(&route.name), Probe::Full { from: own.trial, to })));
        }
        let unanswered = pod.unanswered(probes)?;
        if unanswered.contains(&Purpose::Dns) {
            return local("DNS", &format!("pods get no answer from the cluster's DNS at {}", config.dns_ip));
        }
        let mut failures = Vec::new();
        for route in routes.iter().filter(|route| unanswered.contains(&Purpose::Full(&route.name))) {
            let has_chosen_tunnel = route.way == Ok(Way::Tunnel) && self.report.tunnels.contains(&route.name);
            failures.push(Failure {
                step: format!("pods of {}", route.name),
                text: explain::machine(route, !unanswered.contains(&Purpose::Small(&route.name))),
                changeable: (route.way == Ok(Way::Direct) || has_chosen_tunnel).then_some(route),
                has_other_way_worked: route.peer.trial.is_some() && !unanswered.contains(&Purpose::Trial(&route.name)),
            });
        }
        if let Some(address) = service
            && failures.is_empty()
            && unanswered.contains(&Purpose::Service)
        {
            network.repair_rules()?;
            failures.push(Failure::of("Services", explain::service(&address.to_string(), config, network)));
        }
        if server.role.is_server() {
            // Their answer shows that they are up, so a port without one is closed.
            let mut running =
                Vec::from_iter(routes.iter().filter(|route| route.is_ready && route.probe_addresses.is_some()));
            running.retain(|route| !unanswered.contains(&Purpose::Small(&route.name)));
            let is_due = self.rounds.is_multiple_of(ROUNDS_PER_PROBE_OF_ETCD);
            let has_passed = |route: &Route| earlier_ports.get(&route.name).is_some_and(Vec::is_empty);
            self.report.ports =
                ports::closed(&running, |route| server.role.own_etcd().is_some() && (is_due || !has_passed(route)))?;
            for (name, closed) in self.report.ports.iter().filter(|(_, closed)| !closed.is_empty()) {
                failures.push(Failure::of(&ports::step(name), ports::explain(&config.node_name(0), name, closed)));
            }
        }
        Ok(failures)
    }

    /// A write that is lost is repeated in the next round. A machine that is alone has nobody to tell.
    fn publish(&self, has_peers: bool) {
        let name = self.config.node_name(0);
        let wanted = has_peers.then_some(&self.report);
        let head = self.server.plane.head();
        if head.store.snapshot.find("nodes", "", &name).is_some_and(|own| Report::of(own).as_ref() != wanted) {
            let text = wanted.and_then(|report| serde_json::to_string(report).ok());
            super::own_node::annotate(&self.server, &name, json!({ANNOTATION: text}));
        }
    }
}

/// The one Service that every cluster has.
fn api_service(snapshot: &Snapshot) -> Option<SocketAddrV4> {
    snapshot.find("endpointslices.discovery.k8s.io", "default", "kubernetes")?;
    let service = snapshot.find("services", "default", "kubernetes")?.view::<Service>();
    let spec = service.spec.as_ref()?;
    let port = spec.ports.as_ref()?.first()?.port.try_into().ok()?;
    Some(SocketAddrV4::new(spec.cluster_ip.as_ref()?.parse().ok()?, port))
}
