//! The configuration of a sandbox: one process with the nodes and the ranges of another cluster.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use stead_json::{Value, json};
use stead_transfer::layout::Layout;

use super::{Config, NODE_PREFIX, Options, OwnNode, check_name, node_name};

const NODES_MAX: usize = 256;
/// The flags of the machine that decide whether a pod may start.
const INHERITED: [&str; 5] =
    ["--allowed-unsafe-sysctls", "--default-ulimit", "--max-ulimit", "--max-pods", "--kubelet-config"];

#[derive(Clone, Debug, PartialEq)]
pub struct Sandbox {
    pub data_dir: PathBuf,
    pub nodes: Vec<OwnNode>,
}

impl Sandbox {
    pub(super) fn to_json(&self) -> Value {
        json!({"dataDir": self.data_dir, "nodes": Vec::from_iter(self.nodes.iter().map(OwnNode::to_json))})
    }

    pub(super) fn of_json(value: &Value) -> Option<Sandbox> {
        let nodes = value["nodes"].as_array()?.iter().map(OwnNode::of_json).collect::<Option<_>>()?;
        Some(Sandbox { data_dir: value["dataDir"].as_str()?.into(), nodes })
    }
}

/// Writes the configuration of a new sandbox with at least so many nodes, and returns their names.
pub fn create(data_dir: &Path, layout: &Layout, nodes_min: usize, parent: Option<Config>) -> Result<Vec<String>> {
    let mut description = Config::under_flags(None, &Options::default(), &[], &super::settle::fresh_id()?)?.to_json();
    layout.write_to(&mut description);
    let mut config = Config::of_json(&description).context("the backup has malformed address ranges")?;
    ensure!(layout.nodes.len().max(nodes_min) <= NODES_MAX, "a sandbox has at most {NODES_MAX} nodes");
    let mut nodes = Vec::new();
    for (name, node) in &layout.nodes {
        check_name(name)?;
        let range = super::parse_cidr(&node.range).filter(|range| config.pod_cidr.contains(range.first()));
        nodes.extend(range.map(|range| OwnNode { name: name.clone(), range }));
    }
    for n in 0..1 << NODE_PREFIX.saturating_sub(config.pod_cidr.prefix_len()) {
        let spare = OwnNode { name: node_name(n), range: config.part_of_pod_range(n) };
        if nodes.len() < nodes_min.max(1)
            && nodes.iter().all(|node| node.name != spare.name && node.range != spare.range)
        {
            nodes.push(spare);
        }
    }
    if let Some(parent) = parent {
        config.local.extend(parent.local.into_iter().filter(|(flag, _)| INHERITED.contains(&flag.as_str())));
        config.encryption_config = parent.encryption_config;
        config.eviction_hard = parent.eviction_hard;
    }
    // The usual port has to stay free for a cluster of this machine.
    config.api_port = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
    config.nodes = nodes.len().try_into()?;
    let names = nodes.iter().map(|node| node.name.clone()).collect();
    config.sandbox = Some(Sandbox { data_dir: data_dir.into(), nodes });
    config.save(data_dir)?;
    Ok(names)
}
