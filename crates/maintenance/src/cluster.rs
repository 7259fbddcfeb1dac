//! Reads the cluster through this machine's server. Every call has a timeout, and none needs a quorum.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use serde_json::Value;
use stead_client::routes::status::{RunningServer, Status};
use stead_client::{Client, List};
use stead_kinds::machine::{ENDPOINT, JOINED, SERVER};

pub(crate) const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
const LIST_TIMEOUT: Duration = Duration::from_secs(60);

/// The order is that of an upgrade. The leader comes after the other servers, so that the lead changes only once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Follower,
    Leader,
    Node,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Machine {
    pub name: String,
    /// What a session is opened with. It is empty for the machine of the command.
    pub target: String,
    pub role: Role,
    pub is_ready: bool,
}

pub fn status(data_dir: &Path) -> Result<Status> {
    Ok(Client::new(data_dir).within(STATUS_TIMEOUT).status()?)
}

/// The objects as the server last knew them.
pub fn list(data_dir: &Path, path: &str) -> Result<Vec<Value>> {
    let body = Client::new(data_dir).within(LIST_TIMEOUT).open(&format!("{path}?resourceVersion=0"))?;
    Ok(body.json::<List<Value>>()?.items)
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// All machines, by name.
pub fn machines(data_dir: &Path) -> Result<Vec<Machine>> {
    Ok(machines_of(&status(data_dir)?, &list(data_dir, "/api/v1/nodes")?))
}

fn is_ready(node: &Value) -> bool {
    items(&node["status"]["conditions"]).iter().any(|one| one["type"] == "Ready" && one["status"] == "True")
}

fn machines_of(status: &Status, nodes: &[Value]) -> Vec<Machine> {
    let mut machines = Vec::new();
    let mut without_node: Vec<&RunningServer> = status.servers.iter().flatten().collect();
    let mut own_nodes = Vec::new();
    for node in nodes {
        let meta = &node["metadata"];
        let name = text(&meta["name"]);
        if meta["labels"][JOINED].is_null() {
            if meta["labels"]["type"] != "fake" {
                own_nodes.push(node);
            }
            continue;
        }
        let mut role = Role::Node;
        if meta["annotations"][SERVER].is_string() {
            let is_its = |server: &RunningServer| meta["annotations"][ENDPOINT] == server.address;
            let leads = without_node.iter().any(|server| is_its(server) && server.is_leader);
            role = if leads { Role::Leader } else { Role::Follower };
            without_node.retain(|server| !is_its(server));
        }
        let target = if status.setting("--node-name") == Some(name) { "" } else { name };
        machines.push(Machine { name: name.into(), target: target.into(), role, is_ready: is_ready(node) });
    }
    for server in without_node {
        let address = &server.address;
        let role = if server.is_leader { Role::Leader } else { Role::Follower };
        machines.push(Machine { name: address.into(), target: address.into(), role, is_ready: true });
    }
    if status.servers.is_none() && machines.iter().all(|machine| !machine.target.is_empty()) {
        let name = own_nodes.first().map_or("server", |node| text(&node["metadata"]["name"]));
        let is_ready = own_nodes.iter().all(|node| is_ready(node));
        machines.push(Machine { name: name.into(), target: String::new(), role: Role::Leader, is_ready });
    }
    machines.sort_by(|one, other| one.name.cmp(&other.name));
    machines
}

/// Visits all machines at once, so that the timeouts of those that are down do not add up.
pub fn visit<T: Send>(machines: &[Machine], work: impl Fn(&Machine) -> T + Sync) -> Vec<T> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = machines.iter().map(|machine| scope.spawn(|| work(machine))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(status: &Value, nodes: &[Value]) -> Vec<String> {
        let status = serde_json::from_value(status.clone()).unwrap();
        machines_of(&status, nodes).iter().map(|one| format!("{} {:?} ({})", one.name, one.role, one.target)).collect()
    }

    #[test]
    fn each_process_is_one_machine() {
        let own = |name: &str| json!({"metadata": {"name": name}});
        let joined = json!({"metadata": {"name": "n", "labels": {JOINED: "true"}}});
        assert_eq!(shown(&json!({}), &[own("node-0"), own("node-1"), joined]), ["n Node (n)", "node-0 Leader ()"]);
        assert_eq!(shown(&json!({}), &[]), ["server Leader ()"]);

        let server = |name: &str| json!({"metadata": {"name": name, "labels": {JOINED: "true"}, "annotations": {SERVER: "", ENDPOINT: name}}});
        let status = json!({"settings": {"--node-name": "a"}, "servers": [{"address": "a", "leader": true}, {"address": "x:1"}]});
        assert_eq!(
            shown(&status, &[server("a"), server("down")]),
            ["a Leader ()", "down Follower (down)", "x:1 Follower (x:1)"]
        );
    }
}
