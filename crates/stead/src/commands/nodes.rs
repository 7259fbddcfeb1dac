//! `stead node`, `ip` and `ssh`: the cluster's nodes.
//!
//! A node is a part of this machine, with an address and a directory of its own. So a shell on a node is a shell of
//! this machine.

pub mod drain;

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use stead_cli::flags::{Cluster, Nodes, OnNode, Ssh};
use stead_client::{Client, Error, profile};
use stead_json::{Value, json};

use super::lifecycle;
use super::lifecycle::in_force;
use crate::tell;

/// How long a new node may take to be ready.
const READY_WAIT: Duration = Duration::from_secs(60);
/// How long a node may take to appear: the API answers before the nodes do.
const APPEAR_WAIT: Duration = Duration::from_secs(10);
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// The shell for commands, and for people who have set none.
const SHELL: &str = "/bin/sh";

/// A node that runs containers.
#[derive(Debug, PartialEq)]
pub struct Node {
    pub name: String,
    pub address: String,
    pub is_ready: bool,
}

/// The nodes of this machine, without the simulated ones, the first one first.
///
/// # Errors
/// When the cluster is down.
pub fn of(data_dir: &Path) -> Result<Vec<Node>> {
    let listed = Client::new(data_dir).get("/api/v1/nodes")?;
    let mut nodes: Vec<Node> = listed["items"].as_array().into_iter().flatten().filter_map(node).collect();
    nodes.sort_by_key(|node| number(&node.name));
    Ok(nodes)
}

fn has_joined(node: &Value) -> bool {
    node["metadata"]["labels"]["stead.local/joined"].is_string()
}

fn node(object: &Value) -> Option<Node> {
    let name = object["metadata"]["name"].as_str().filter(|name| number(name).is_some() && !has_joined(object))?;
    let of_kind = |list: &str, kind: &str| {
        let mut all = object["status"][list].as_array().into_iter().flatten();
        all.find(|one| one["type"] == kind).cloned().unwrap_or_default()
    };
    let address = of_kind("addresses", "InternalIP")["address"].as_str()?.to_owned();
    Some(Node { name: name.to_owned(), address, is_ready: of_kind("conditions", "Ready")["status"] == "True" })
}

/// The number in a node's name. Simulated nodes are called otherwise.
fn number(name: &str) -> Option<u32> {
    name.strip_prefix("node-")?.parse().ok()
}

/// The node with this name, else the first.
///
/// # Errors
/// When there is no such node.
pub fn select(data_dir: &Path, name: Option<&str>) -> Result<Node> {
    let (begun, count) = (Instant::now(), count(data_dir).unwrap_or(0));
    let is_coming = name.map_or(Some(0), number).is_some_and(|number| number < count);
    let find = |nodes: &[Node]| nodes.iter().position(|node| name.is_none_or(|name| node.name == name));
    let mut nodes = of(data_dir)?;
    while is_coming && find(&nodes).is_none() && begun.elapsed() < APPEAR_WAIT {
        std::thread::sleep(LOOK_PAUSE);
        nodes = of(data_dir)?;
    }
    let Some(found) = find(&nodes) else {
        let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
        match name {
            _ if names.is_empty() => bail!("the cluster has no node that runs containers; `stead node add` adds one"),
            Some(name) => bail!("Node {name} does not exist; there are {}", names.join(", ")),
            None => bail!("the cluster has no node"),
        }
    };
    Ok(nodes.swap_remove(found))
}

/// Performs `stead ip`.
///
/// # Errors
/// When there is no such node.
pub fn print_address(asked: &OnNode) -> Result<()> {
    let name = asked.name.as_ref().or(asked.node.as_ref());
    tell!("{}", select(&asked.cluster.data_dir, name.map(String::as_str))?.address);
    super::service::localhost::name_way_in(&asked.cluster.data_dir);
    Ok(())
}

/// Performs `stead ssh`: becomes the shell, so its terminal and exit code are the caller's.
///
/// # Errors
/// When there is no such node or no shell.
pub fn shell(ssh: &Ssh) -> Result<()> {
    let data_dir = &ssh.cluster.data_dir;
    let mut words = ssh.words.as_slice();
    let mut name = ssh.node.as_deref();
    if let ([first, rest @ ..], None) = (words, name)
        && number(first).is_some()
    {
        name = Some(first);
        words = rest.strip_prefix(&["--".to_owned()]).unwrap_or(rest);
    }
    select(data_dir, name)?;
    let mut shell = match words {
        [] => Command::new(std::env::var_os("SHELL").filter(|shell| !shell.is_empty()).unwrap_or(SHELL.into())),
        // One text, as ssh sends it to the other side's shell.
        words => {
            let mut shell = Command::new(SHELL);
            shell.arg("-c").arg(words.join(" "));
            shell
        }
    };
    if stead_io::user::is_mapped() {
        shell.env(stead_cli::flags::DATA_DIR_VARIABLE, std::path::absolute(data_dir)?);
    }
    let error = shell.exec();
    Err(error).with_context(|| format!("start {}", shell.get_program().display()))
}

/// Performs `stead node …`.
///
/// # Errors
/// When the cluster is down, or cannot be restarted with another number of nodes.
pub fn run(command: &Nodes) -> Result<()> {
    match command {
        Nodes::List { cluster } => {
            for node in of(&cluster.data_dir)? {
                tell!("{}\t{}", node.name, node.address);
            }
            Ok(())
        }
        Nodes::Add { cluster } => add(cluster),
        Nodes::Delete { name, cluster } => delete(cluster, name),
    }
}

/// Two commands at once would count the same nodes.
fn wait_for_turn(data_dir: &Path) -> Result<Option<std::fs::File>> {
    // Without access to the cluster, the next step names the cause.
    let Ok(lock) = std::fs::File::create(data_dir.join(stead_client::RUN).join("nodes.lock")) else { return Ok(None) };
    lock.lock()?;
    Ok(Some(lock))
}

fn add(cluster: &Cluster) -> Result<()> {
    let data_dir = &cluster.data_dir;
    let _turn = wait_for_turn(data_dir)?;
    let count = count(data_dir)?;
    let name = format!("node-{count}");
    if Client::new(data_dir).get(&format!("/api/v1/nodes/{name}")).is_ok_and(|node| has_joined(&node)) {
        bail!("the next node would be {name}, but another machine has joined under that name");
    }
    tell!("* Adding node {name} to cluster {} as [worker]", display_name(data_dir));
    lifecycle::restart(&in_force::with_nodes(cluster, count + 1)?)?;
    let begun = Instant::now();
    while !of(data_dir)?.iter().any(|node| node.name == name && node.is_ready) {
        if begun.elapsed() > READY_WAIT {
            bail!("{name} was not ready within {} s; `kubectl describe node {name}` tells why", READY_WAIT.as_secs());
        }
        std::thread::sleep(LOOK_PAUSE);
    }
    // A node that was deleted before may still be closed to pods.
    open(data_dir, &name, true)?;
    tell!("* Successfully added {name} to {}!", display_name(data_dir));
    Ok(())
}

fn delete(cluster: &Cluster, name: &str) -> Result<()> {
    let data_dir = &cluster.data_dir;
    let _turn = wait_for_turn(data_dir)?;
    let count = count(data_dir)?;
    let last = format!("node-{}", count.saturating_sub(1));
    if name != last || count < 2 {
        match count {
            _ if number(name).is_none_or(|number| number >= count) => bail!("Node {name} does not exist"),
            1 => bail!("node-0 is the only node; `stead delete` deletes the cluster"),
            _ => bail!("only {last}, the last node, can be deleted: nodes are numbered without gaps"),
        }
    }
    let restart = in_force::with_nodes(cluster, count - 1)?;
    tell!("* Deleting node {name} from cluster {}", display_name(data_dir));
    open(data_dir, name, false)?;
    drain::drain(data_dir, name)?;
    lifecycle::restart(&restart)?;
    let path = format!("/api/v1/nodes/{name}");
    match Client::new(data_dir).delete_if_present(&path) {
        Err(Error::Refused(why)) => bail!("delete node {name}: {why}"),
        deleted => deleted?,
    }
    tell!("* Node {name} was successfully deleted.");
    Ok(())
}

/// How many nodes the server runs.
fn count(data_dir: &Path) -> Result<u32> {
    let status = Client::new(data_dir).status()?;
    let nodes = status.setting("--nodes").and_then(|nodes| nodes.parse().ok());
    nodes.context("the server does not say how many nodes it has")
}

/// Lets the scheduler place pods on a node, or not.
fn open(data_dir: &Path, name: &str, is_open: bool) -> Result<()> {
    let patch = json!({"spec": {"unschedulable": if is_open { Value::Null } else { json!(true) }}});
    let path = format!("/api/v1/nodes/{name}");
    match Client::new(data_dir).patch(&path, &patch) {
        Err(Error::Refused(why)) => bail!("change node {name}: {why}"),
        patched => Ok(patched?),
    }
}

/// What to call the cluster.
fn display_name(data_dir: &Path) -> String {
    profile::name_of(data_dir).map_or_else(|| data_dir.display().to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_with_containers_count() {
        let object = |name: &str, ready: &str| {
            json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": ready}],
                "addresses": [{"type": "Hostname", "address": name}, {"type": "InternalIP", "address": "10.244.1.1"}]}})
        };
        let expected = Node { name: "node-1".into(), address: "10.244.1.1".into(), is_ready: true };
        assert_eq!(node(&object("node-1", "True")), Some(expected));
        assert!(!node(&object("node-1", "Unknown")).unwrap().is_ready);
        assert_eq!(node(&object("fake-1", "True")), None);
    }
}
