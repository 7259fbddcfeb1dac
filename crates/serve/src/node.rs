//! The parts of a node in this process, and how what a dead process has left is removed. `nodes.rs` starts them.

pub mod agent_thread;
pub(crate) mod disk_stamps;
pub(crate) mod events;
pub mod fake;
mod health_checks;
pub(crate) mod host_ports;
pub mod kubelet_api;
pub(crate) mod listeners;
pub mod metrics_api;
pub(crate) mod port_conflicts;
pub(crate) mod reserved_ports;
pub mod services;
pub(crate) mod sockets;
pub mod usage;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use stead_host::network::{Network, NetworkConfig, NodeRange};
use stead_host::{Host, HostConfig, ImageStore, LogDirectory};
use stead_node::action::{Action, ContainerState};

use crate::config::{Config, has_remains, node_name};

/// The grace period of containers without an agent that knows their pods.
const SWEEP_GRACE: Duration = Duration::from_secs(10);

/// The directory of a node.
pub(crate) fn node_dir(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join("nodes").join(name)
}

/// The images of the cluster's nodes.
pub fn image_store(data_dir: &Path) -> Result<ImageStore> {
    Ok(ImageStore::open(&data_dir.join("images"))?)
}

pub(crate) fn prepare_volume_disk(options: &crate::Options, config: &Config) -> Result<()> {
    anyhow::ensure!(config.nodes > 0 || options.volume_disk.is_none(), "--volume-disk needs a node");
    let nodes: Vec<String> = (0..config.nodes).map(|n| config.node_name(n)).collect();
    stead_host::named_disks::note_owner(&options.data_dir)?;
    // A cluster has to start on a full disk, too.
    if let Err(error) = stead_host::named_disks::inheritance::take_over(&options.data_dir, &nodes) {
        tracing::warn!("take over the volumes of an earlier node: {error}");
    }
    stead_host::xfs_disk::prepare(&options.data_dir, options.volume_disk.as_ref(), &nodes, has_remains(config))
        .context("--volume-disk")
}

pub(crate) fn open_network(config: &Config, nodes: u32) -> Result<Network> {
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

pub(crate) fn host_config(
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
pub(crate) fn node_numbers(data_dir: &Path) -> Vec<u32> {
    if machine_name(data_dir).is_some() {
        return vec![0];
    }
    if let Ok(Some(Config { sandbox: Some(_), nodes, .. })) = Config::read(data_dir) {
        return (0..nodes).collect();
    }
    let entries = std::fs::read_dir(data_dir.join("nodes")).into_iter().flatten().flatten();
    let number = |name: &str| name.rsplit('-').next()?.parse().ok().filter(|n| node_name(*n) == name);
    let mut all: Vec<u32> = entries.filter_map(|entry| number(entry.file_name().to_str()?)).collect();
    all.sort_unstable();
    all
}

/// The number of nodes with a range in the network, including retired ones.
pub(crate) fn ranges(config: &Config, others: &[u32]) -> u32 {
    others.iter().map(|n| n + 1).max().unwrap_or(0).max(config.nodes)
}

/// Stops all containers of a host in parallel.
pub(crate) fn stop_containers(host: &Arc<Host>) {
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
