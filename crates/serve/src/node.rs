//! The nodes of this process: a host and an agent for each, the network between them, and the DNS server.
//!
//! Guarantees (Isolated): ending the process stops no container. `stop` stops all pods like the kubelet when its
//! machine shuts down (hooks, signals, grace periods, sidecars last), and then removes everything of the cluster from
//! the machine except for files.
//!
//! Nodes of earlier starts that this one does not have are retired (`stead_node::retired`): their containers are
//! stopped before their pods are replaced.

pub mod agent_thread;
pub(crate) mod events;
pub mod fake;
mod health_checks;
pub(crate) mod host_ports;
pub mod kubelet_api;
pub(crate) mod listeners;
pub(crate) mod mailbox;
pub mod metrics_api;
pub(crate) mod neighbours;
pub(crate) mod port_conflicts;
pub(crate) mod reserved_ports;
pub mod services;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use stead_host::network::{Network, NetworkConfig, NodeRange};
use stead_host::{Host, HostConfig, ImageStore, LogDirectory};
use stead_io::logging::warn;
use stead_node::action::{Action, ContainerState, Observation};
use stead_node::config::KUBELET_PORT;
use stead_node::{Input, NodeAgent, NodeConfig, node_user};
use tokio::runtime::Handle;

use crate::Server;
use crate::admin::Containers;
use crate::config::node_flags::{KUBELET_CONFIG, NodeSettings};
use crate::config::{Config, node_name};
use crate::http::listen;
use crate::node::agent_thread::{AgentThread, News};
use crate::node::kubelet_api::Activity;
use crate::node::mailbox::Mailbox;

/// The grace period of containers without an agent that knows their pods.
const SWEEP_GRACE: Duration = Duration::from_secs(10);

/// One node: its host and the thread of its agent.
struct Node {
    name: String,
    host: Arc<Host>,
    thread: AgentThread,
    activity: Arc<Activity>,
    /// Until it is served.
    listener: Option<std::net::TcpListener>,
}

pub struct Nodes {
    replicas: Option<crate::volumes::ReplicaThread>,
    routes: Option<crate::machines::routes::Routes>,
    nodes: Vec<Node>,
    network: Option<Arc<Network>>,
    services: Option<crate::node::services::Services>,
}

/// The directory of a node.
fn node_dir(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join("nodes").join(name)
}

/// The images of the cluster's nodes.
pub fn image_store(data_dir: &Path) -> Result<ImageStore> {
    Ok(ImageStore::open(&data_dir.join("images"))?)
}

pub(crate) fn prepare_volume_disk(options: &crate::Options, config: &Config) -> Result<()> {
    anyhow::ensure!(config.nodes > 0 || options.volume_disk.is_none(), "--volume-disk needs a node");
    let nodes: Vec<String> = (0..config.nodes).map(|n| config.node_name(n)).collect();
    stead_host::xfs_disk::prepare(&options.data_dir, options.volume_disk.as_ref(), &nodes, has_remains(config))
        .context("--volume-disk")
}

fn open_network(config: &Config, nodes: u32) -> Result<Network> {
    let nodes = (0..nodes).map(|n| NodeRange { name: config.node_name(n), range: config.node_cidr(n) }).collect();
    let network = NetworkConfig {
        cluster_id: config.id.clone(),
        // Not in the data directory, because network namespaces cannot be copied with it.
        run_dir: stead_host::run_dir(&config.id).join("net"),
        pod_range: config.pod_cidr,
        service_range: config.service_cidr,
        ipv6: config.ipv6,
        balancer_range: config.balancer_cidrs.first().copied(),
        dns_ip: config.dns_ip,
        nodes,
    };
    Network::open(network).context("the cluster's network could not be made")
}

impl Nodes {
    /// Starts all nodes, including the fake ones. With `ends`, only to stop what runs.
    pub fn start(
        server: &Arc<Server>,
        config: &Config,
        data_dir: &Path,
        runtime: &Handle,
        ends: Option<Containers>,
    ) -> Result<Nodes> {
        let mut nodes = Nodes { nodes: Vec::new(), network: None, services: None, routes: None, replicas: None };
        stead_backup::staging::remove_leftovers(data_dir);
        crate::machines::admission::check_own_nodes(server, config)?;
        if config.is_machine() {
            crate::machines::lease::follow(server, config);
        }
        let retired: Vec<u32> = node_numbers(data_dir).into_iter().filter(|n| *n >= config.nodes).collect();
        if config.nodes > 0 {
            let network = Arc::new(open_network(config, ranges(config, &retired))?);
            // Before the nodes: no pod starts without its rules.
            nodes.services = match crate::node::services::start(server, config, &network, runtime) {
                // Pods must also be stopped if the disk is read-only.
                Err(error) if ends.is_some() => {
                    warn(format_args!("{error:#}; pods are stopped without it"));
                    None
                }
                services => Some(services?),
            };
            nodes.routes = Some(crate::machines::routes::start(server, config, &network)?);
            let images = Arc::new(image_store(data_dir)?);
            let place = NodeParts { server, config, data_dir, network: &network, images: &images, runtime };
            for n in 0..config.nodes {
                nodes.nodes.push(start_node(n, &place, ends)?);
            }
            nodes.retire(&retired, &place, ends);
            nodes.network = Some(network);
        } else if !retired.is_empty() {
            // Without nodes, the control plane needs nothing of the machine, so errors are only logged.
            match open_network(config, ranges(config, &retired)) {
                Ok(network) => {
                    let (network, images) = (Arc::new(network), Arc::new(image_store(data_dir)?));
                    let place = NodeParts { server, config, data_dir, network: &network, images: &images, runtime };
                    nodes.retire(&retired, &place, ends);
                    nodes.network = Some(network);
                }
                Err(error) => {
                    warn(format_args!("what the cluster's earlier nodes left cannot be looked at: {error:#}"))
                }
            }
        }
        let hosts = nodes.nodes.iter().map(|node| (node.name.clone(), Arc::clone(&node.host))).collect();
        let _ = server
            .activities
            .set(nodes.nodes.iter().map(|node| (node.name.clone(), Arc::clone(&node.activity))).collect());
        Host::introduce(&hosts);
        server.hosts.set(hosts).map_err(|_| anyhow::anyhow!("the nodes were started twice"))?;
        nodes.replicas = Some(crate::volumes::start(server, config, data_dir, runtime)?);
        if ends.is_none() {
            crate::node::fake::start(server, config)?;
            for (node, text) in crate::machines::restored::volumes_without_object(server) {
                events::warn_of_node(&server.plane, &node, "VolumesWithoutObject", &text);
            }
        }
        Ok(nodes)
    }

    pub fn serve_kubelets(
        &mut self,
        server: &Arc<Server>,
        certificate: &Arc<impl listen::Serving>,
        runtime: &Handle,
    ) -> Result<()> {
        let _runtime = runtime.enter();
        for node in &mut self.nodes {
            let Some(listener) = node.listener.take().map(tokio::net::TcpListener::from_std).transpose()? else {
                continue;
            };
            stead_io::task::spawn(listen::kubelet(
                Arc::clone(server),
                listener,
                Arc::clone(certificate),
                node.name.as_str().into(),
            ));
        }
        Ok(())
    }

    /// Starts agents for retired nodes. If that fails, their pods stay bound to a silent node and are not replaced.
    fn retire(&mut self, retired: &[u32], place: &NodeParts, ends: Option<Containers>) {
        for n in retired {
            match start_node(*n, place, ends) {
                Ok(node) => self.nodes.push(node),
                Err(error) => warn(format_args!("what {} left cannot be looked after: {error:#}", node_name(*n))),
            }
        }
    }

    /// Ends the agents, and stops the containers unless they are to be kept.
    ///
    /// # Errors
    /// Something of the cluster could not be removed from the machine.
    pub fn stop(&mut self, containers: Containers) -> Result<()> {
        let Containers::Stop { within } = containers else {
            self.nodes.iter_mut().for_each(|node| node.thread.stop());
            return Ok(());
        };
        // In parallel, because pods may need others on another node to stop.
        self.nodes.iter().for_each(|node| node.thread.shut_down(within));
        self.nodes.iter_mut().for_each(|node| node.thread.join());
        (self.routes, self.replicas) = (None, None);
        if let Some(services) = self.services.take() {
            services.withdraw();
        }
        // The network goes first, because the last node removes the run directory, where its files are.
        if let Some(network) = &self.network {
            network.remove_all().context("take the cluster's network off the machine")?;
        }
        for node in &self.nodes {
            node.host.leave().with_context(|| format!("take the pods of {} off the machine", node.name))?;
        }
        Ok(())
    }
}

/// What the nodes of a cluster share.
struct NodeParts<'a> {
    server: &'a Arc<Server>,
    config: &'a Config,
    data_dir: &'a Path,
    network: &'a Arc<Network>,
    images: &'a Arc<ImageStore>,
    runtime: &'a Handle,
}

impl NodeParts<'_> {
    fn host_config(&self, name: &str) -> HostConfig {
        host_config(self.data_dir, self.config, name, self.images, self.network)
    }
}

fn host_config(
    data_dir: &Path,
    config: &Config,
    name: &str,
    images: &Arc<ImageStore>,
    network: &Arc<Network>,
) -> HostConfig {
    HostConfig {
        data_dir: node_dir(data_dir, name),
        cluster_id: config.id.clone(),
        node: name.to_owned(),
        images: Some(Arc::clone(images)),
        network: Some(Arc::clone(network)),
        registries: config.registries(),
    }
}

fn start_node(n: u32, place: &NodeParts, ends: Option<Containers>) -> Result<Node> {
    let name = place.config.node_name(n);
    let file = match place.config.kubelet_config() {
        // Pods can be stopped without it.
        Err(_) if ends.is_some() => Default::default(),
        file => file?,
    };
    let settings = place.config.node_settings(file)?;
    let news = Arc::new(Mailbox::<News>::default());
    let (unasked, streams) = (Arc::clone(&news), Arc::downgrade(place.server));
    let host = Host::open(place.host_config(&name), move |observation| {
        if let (Observation::Exited(container), Some(server)) = (&observation, streams.upgrade()) {
            server.ends.ended(&container.container);
        }
        unasked.tell(|news| news.inputs.push(Input::Observed(observation)));
    });
    let host = Arc::new(host.with_context(|| format!("node {name} could not be started"))?);
    let world = host.observe().with_context(|| format!("look at what runs on {name}"))?;
    // Another kubelet of the machine may have the usual port on all addresses.
    let bind = |port: u16| listen::bind_early(place.config.node_ip(n), port);
    let listener =
        bind(KUBELET_PORT).or_else(|_| bind(0)).with_context(|| format!("listen for the metrics of {name}"))?;
    let config = node_config(n, place, settings, &host, listener.local_addr()?.port());
    for (resource, amount) in &config.reserved {
        anyhow::ensure!(
            config.capacity(resource).is_some_and(|all| *amount < all),
            "this machine has less {resource} than the {amount} that are reserved"
        );
    }
    // A wrong setting must not keep `stead down` from stopping the pods.
    if ends.is_none() {
        config.check_memory_threshold().map_err(anyhow::Error::msg)?;
    }
    // Also for the value `none`, which lifts the limit of an earlier start.
    let may_reserve = place.config.local.keys().any(|flag| flag.ends_with("-reserved") || flag == KUBELET_CONFIG);
    if let Some(memory) = config.unreserved("memory").filter(|_| may_reserve)
        && let Err(error) = host.limit_pods(memory.value())
    {
        warn(format_args!("pods can take the reserved memory: {error}"));
    }
    let agent = NodeAgent::new(config, u64::from(std::process::id()));
    if let Some(Containers::Stop { within }) = ends {
        // Before the first head, so that the agent starts nothing.
        news.tell(|news| news.inputs.push(agent_thread::shut_down(within)));
    }
    news.tell(|news| news.inputs.push(Input::World(world)));
    let activity = Arc::<Activity>::default();
    let (performer, counter) = (Arc::clone(&host), Arc::clone(&activity));
    let (server, runtime) = (Arc::downgrade(place.server), place.runtime.clone());
    let machine = Arc::new(move |action| {
        counter.count(action, |action| crate::machines::transfer::perform(&server, &runtime, &performer, action))
    });
    let thread = AgentThread::start(agent, machine, place.server, place.runtime, news)?;
    Ok(Node { name, host, thread, activity, listener: Some(listener) })
}

fn node_config(n: u32, place: &NodeParts, settings: NodeSettings, host: &Host, port: u16) -> NodeConfig {
    let NodeParts { config, data_dir, .. } = *place;
    let name = config.node_name(n);
    let NodeSettings { labels, taints, max_pods, reserved, eviction_hard, policy } = settings;
    NodeConfig {
        node_ip: IpAddr::V4(config.node_ip(n)),
        pod_cidr: config.node_cidr(n).to_string(),
        dual_stack: config.dual_stack(),
        dns_ip: IpAddr::V4(config.dns_ip),
        domain: config.domain.clone(),
        volumes_dir: node_dir(data_dir, &name).join("volumes"),
        machine: host.machine().clone(),
        max_pods,
        labels,
        taints,
        reserved,
        instance: config.instance(),
        port,
        version: format!("{}.0+stead", crate::KUBERNETES_VERSION),
        user: node_user(&name),
        fence_after: config
            .is_machine()
            .then(|| jiff::SignedDuration::from_secs(stead_kinds::machine::STOP_AFTER_SECONDS)),
        eviction_hard,
        policy,
        transfers_volumes: true,
        retired: (n >= config.nodes).then(|| format!("a start with `stead up --nodes {}`", n + 1)),
        name,
    }
}

/// Stops everything that a dead server has left running, and removes all of the cluster from the machine except for
/// files.
pub fn sweep(data_dir: &Path) -> Result<()> {
    let numbers = node_numbers(data_dir);
    let Some(config) = Config::load(data_dir)?.filter(|_| !numbers.is_empty()) else {
        // If no node has run, only files exist.
        return Ok(());
    };
    let network = Arc::new(open_network(&config, ranges(&config, &numbers))?);
    let images = Arc::new(image_store(data_dir)?);
    let names: Vec<String> = numbers.into_iter().map(|n| config.node_name(n)).collect();
    let open = |name: &String| Host::open(host_config(data_dir, &config, name, &images, &network), |_| {});
    let hosts = names.iter().map(|name| Ok(Arc::new(open(name)?))).collect::<Result<Vec<_>>>()?;
    hosts.iter().for_each(stop_containers);
    // The network goes first, because the last node removes the run directory, where its files are.
    network.remove_all().context("take the cluster's network off the machine")?;
    for (name, host) in names.iter().zip(&hosts) {
        host.leave().with_context(|| format!("take the pods of {name} off the machine"))?;
    }
    Ok(())
}

/// The same, and removes the logs outside of the data directory.
pub fn forget(data_dir: &Path) -> Result<()> {
    match Config::load(data_dir)? {
        // It was stopped properly, so only the network may be left.
        Some(config) if !has_remains(&config) && !node_numbers(data_dir).is_empty() => {
            stead_host::network::forget(&config.id, data_dir).context("take the cluster's network off the machine")?;
        }
        _ => sweep(data_dir)?,
    }
    for name in node_numbers(data_dir).into_iter().map(|n| machine_name(data_dir).unwrap_or_else(|| node_name(n))) {
        match LogDirectory::of_machine().remove_node(&node_dir(data_dir, &name)) {
            // The caller reports what is left on such a disk.
            Err(error) if error.kind() == std::io::ErrorKind::ReadOnlyFilesystem => {}
            removed => removed.with_context(|| format!("remove the logs of {name}"))?,
        }
    }
    Ok(())
}

fn machine_name(data_dir: &Path) -> Option<String> {
    Config::read(data_dir).ok()?.filter(Config::is_machine).map(|config| config.node_name(0))
}

/// The numbers of all nodes that this cluster has ever had.
fn node_numbers(data_dir: &Path) -> Vec<u32> {
    if machine_name(data_dir).is_some() {
        return vec![0];
    }
    let entries = std::fs::read_dir(data_dir.join("nodes")).into_iter().flatten().flatten();
    let number = |name: &str| name.rsplit('-').next()?.parse().ok().filter(|n| node_name(*n) == name);
    let mut all: Vec<u32> = entries.filter_map(|entry| number(entry.file_name().to_str()?)).collect();
    all.sort_unstable();
    all
}

/// The number of nodes with a range in the network, including retired ones.
fn ranges(config: &Config, others: &[u32]) -> u32 {
    others.iter().map(|n| n + 1).max().unwrap_or(0).max(config.nodes)
}

/// Stops all containers of a host in parallel.
fn stop_containers(host: &Arc<Host>) {
    let Ok(world) = host.observe() else { return };
    let running = world.containers.into_iter().filter(|c| matches!(c.state, ContainerState::Running { .. }));
    let stops: Vec<_> = running
        .map(|c| {
            let (host, container) = (Arc::clone(host), c.container);
            let stop = Action::StopContainer { container, signal: None, grace: SWEEP_GRACE };
            std::thread::spawn(move || host.perform(stop))
        })
        .collect();
    for stop in stops {
        let _ = stop.join();
    }
}

/// Whether containers or mounts of the cluster may exist. A reboot removes them together with this directory.
pub fn has_remains(config: &Config) -> bool {
    stead_host::run_dir(&config.id).exists()
}

/// The default name of a machine's node.
pub fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_lowercase()
}

pub(crate) fn check_name(name: &str) -> Result<()> {
    let mut faults = stead_api::names::dns1123_subdomain(name);
    faults.extend((name.len() > 63).then(|| "must be no more than 63 characters".into()));
    anyhow::ensure!(
        faults.is_empty(),
        "{name:?} cannot be the name of a node; choose another with --node-name: {}",
        faults.join("; ")
    );
    Ok(())
}
