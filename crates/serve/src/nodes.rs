//! The nodes of this process: a host and an agent for each, the network between them, and the DNS server.
//!
//! Guarantees (Isolated): ending the process stops no container. `stop` stops all pods like the kubelet when its
//! machine shuts down (hooks, signals, grace periods, sidecars last), and then removes everything of the cluster from
//! the machine except for files.
//!
//! Nodes of earlier starts that this one does not have are retired (`stead_node::retired`): their containers are
//! stopped before their pods are replaced.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use stead_host::network::Network;
use stead_host::{Host, HostConfig, ImageStore};
use stead_io::logging::warn;
use stead_node::action::Observation;
use stead_node::config::KUBELET_PORT;
use stead_node::{Input, NodeAgent, NodeConfig, node_user};
use tokio::runtime::Handle;

use crate::Server;
use crate::config::node_flags::{KUBELET_CONFIG, NodeSettings};
use crate::config::{Config, node_name};
use crate::down::Containers;
use crate::http::listen;
use crate::mailbox::Mailbox;
use crate::node::agent_thread::{AgentThread, News};
use crate::node::disk_stamps::DiskStamps;
use crate::node::kubelet_api::Activity;
use crate::node::{agent_thread, events, host_config, image_store, node_dir, node_numbers, open_network, ranges};

/// One node: its host and the thread of its agent.
struct Node {
    name: String,
    host: Arc<Host>,
    thread: AgentThread,
    activity: Arc<Activity>,
    /// Until it is served.
    listener: Option<std::net::TcpListener>,
}

#[derive(Default)]
pub struct Nodes {
    disk_stamps: Option<DiskStamps>,
    replicas: Option<crate::volumes::ReplicaThread>,
    routes: Option<crate::machines::routes::Routes>,
    nodes: Vec<Node>,
    network: Option<Arc<Network>>,
    services: Option<crate::node::services::Services>,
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
        let mut nodes = Nodes::default();
        stead_backup_format::staging::remove_leftovers(data_dir);
        crate::machines::admission::check_own_nodes(server, config)?;
        if config.is_machine() {
            crate::machines::lease::follow(server, config);
        }
        let retired: Vec<u32> = node_numbers(data_dir).into_iter().filter(|n| *n >= config.nodes).collect();
        if config.nodes > 0 {
            nodes.disk_stamps = Some(DiskStamps::start(data_dir)?);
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
            if ends.is_none() {
                crate::machines::paths::start(server, config, &network, runtime)?;
            }
            nodes.network = Some(network);
        } else if !retired.is_empty() {
            // Without nodes, the control plane needs nothing of the machine, so errors are only logged.
            match open_network(config, ranges(config, &retired)) {
                Ok(network) => {
                    let network = Arc::new(network);
                    let images = Arc::new(image_store(data_dir)?);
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
        self.routes = None;
        self.replicas = None;
        self.disk_stamps = None;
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

fn start_node(n: u32, place: &NodeParts, ends: Option<Containers>) -> Result<Node> {
    let name = place.config.node_name(n);
    let file = match place.config.kubelet_config() {
        // Pods can be stopped without it.
        Err(_) if ends.is_some() => Default::default(),
        file => file?,
    };
    let settings = place.config.node_settings(file)?;
    let news = Arc::new(Mailbox::<News>::default());
    let unasked = Arc::clone(&news);
    let streams = Arc::downgrade(place.server);
    let activity = Arc::<Activity>::default();
    let exits = Arc::clone(&activity);
    let node = name.clone();
    let host = Host::open(place.host_config(&name), move |observation| {
        if let (Observation::Exited(container), Some(server)) = (&observation, streams.upgrade()) {
            server.ends.ended(&container.container);
            exits.count_exit(&server.plane.head().store.snapshot, &node, container);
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
    host.set_eviction_hard(&config.eviction_hard);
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
    let performer = Arc::clone(&host);
    let counter = Arc::clone(&activity);
    let server = Arc::downgrade(place.server);
    let runtime = place.runtime.clone();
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
