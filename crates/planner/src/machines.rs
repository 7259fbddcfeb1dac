//! The machines that have joined a cluster, as its repositories note them.
//!
//! A volume may move to a machine that joins after a backup. With this note, a restore knows that machine: the plan of
//! a recovery asks it, and no pod starts on restored data before it has reported its copies or was given up.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_api::Key;
use stead_json::Value;
use stead_kinds::machine::ENDPOINT;

use crate::selection::Objects;

const NODE: &str = "nodes";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machines {
    /// The id of the cluster.
    pub cluster: String,
    pub time: Timestamp,
    pub nodes: Vec<Value>,
    /// The server's own Nodes, if the cluster was recovered. Until its next backup, only this tells where it runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Value>,
}

impl Machines {
    pub fn newest<'a>(notes: &'a [Machines], cluster: &str) -> Option<&'a Machines> {
        notes.iter().filter(|note| note.cluster == cluster).max_by_key(|note| note.time)
    }

    pub fn is_news(&self, earlier: &[Machines]) -> bool {
        let outline = |node: &Value| {
            let meta = &node["metadata"];
            [meta["uid"].clone(), meta["annotations"][ENDPOINT].clone()]
        };
        let addresses = |node: &Value| node["status"]["addresses"].clone();
        let known = || Machines::newest(earlier, &self.cluster).into_iter();
        !known().flat_map(|note| &note.nodes).map(outline).eq(self.nodes.iter().map(outline))
            || !known().flat_map(|note| &note.servers).map(addresses).eq(self.servers.iter().map(addresses))
    }

    pub fn objects(&self) -> Objects {
        let key_of = |node: &Value| Key::new(NODE, "", node["metadata"]["name"].as_str().unwrap_or_default());
        self.nodes.iter().chain(&self.servers).map(|node| (key_of(node), node.clone())).collect()
    }

    /// Adds the Nodes that an older backup lacks, and returns their names. A Node whose name or addresses went to one
    /// of them was deleted, and stays only if the restore runs as that node.
    pub fn add_to(&self, objects: &mut Objects, own_nodes: &[String]) -> Vec<String> {
        let mut added = Vec::new();
        for node in &self.nodes {
            let meta = &node["metadata"];
            let name = meta["name"].as_str().unwrap_or_default();
            let collides = |key: &Key, other: &Value| {
                key.kind == NODE && (*key.name == *name || other["spec"]["podCIDR"] == node["spec"]["podCIDR"])
            };
            let stays = |key: &Key, other: &Value| {
                other["metadata"]["uid"] == meta["uid"] || own_nodes.iter().any(|own| **own == *key.name)
            };
            if !objects.iter().any(|(key, other)| collides(key, other) && stays(key, other)) {
                objects.retain(|key, other| !collides(key, other));
                objects.insert(Key::new(NODE, "", name), node.clone());
                added.push(name.to_owned());
            }
        }
        added
    }
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    fn note(second: i64, nodes: &[(&str, u8)]) -> Machines {
        let nodes = nodes
            .iter()
            .map(|(name, range)| json!({"metadata": {"name": name, "uid": name}, "spec": {"podCIDR": range}}));
        let time = Timestamp::from_second(second).unwrap();
        Machines { cluster: "c".into(), time, nodes: nodes.collect(), servers: Vec::new() }
    }

    #[test]
    fn a_later_machine_takes_the_place_of_the_one_whose_addresses_it_has() {
        let mut objects = Objects::new();
        let notes =
            [note(1, &[("own", 1), ("kept", 2), ("old", 3)]), note(2, &[("rival", 1), ("kept", 2), ("new", 3)])];
        notes[0].add_to(&mut objects, &[]);
        assert_eq!(notes[1].add_to(&mut objects, &["own".into()]), ["new"]);
        assert_eq!(Vec::from_iter(objects.keys().map(|key| &*key.name)), ["kept", "new", "own"]);
        assert!(notes[0].is_news(&notes) && !notes[1].is_news(&notes) && !note(3, &[]).is_news(&[]));
    }
}
