//! The nodes and the ranges of a cluster. A sandbox gets the same, because databases keep them on their volumes.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use stead_control::names::{NODE, POD, SERVICE, VOLUMES_DIRECTORY};
use stead_json::{Value, json};
use stead_planner::selection::Objects;

/// The fields of `cluster.json` that pods can see.
const SETTINGS: [&str; 5] = ["podCidr", "serviceCidr", "ipv6", "dnsIp", "domain"];

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Layout {
    pub settings: BTreeMap<String, Value>,
    pub nodes: BTreeMap<String, Node>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Node {
    pub range: String,
    pub labels: BTreeMap<String, String>,
}

impl Layout {
    /// Simulated nodes are left out.
    pub fn of(description: &Value, nodes: impl IntoIterator<Item = Value>) -> Layout {
        let mut layout = Layout::default();
        layout
            .settings
            .extend(SETTINGS.iter().filter_map(|name| Some((name.to_string(), description.get(*name)?.clone()))));
        for node in nodes.into_iter().filter(|node| node["metadata"]["annotations"][VOLUMES_DIRECTORY].is_string()) {
            let meta = &node["metadata"];
            let (Some(name), Some(range)) = (meta["name"].as_str(), node["spec"]["podCIDR"].as_str()) else { continue };
            let mut labels: BTreeMap<String, String> =
                stead_json::from_value(meta["labels"].clone()).unwrap_or_default();
            labels.retain(|label, _| !label.contains("stead.local/") && !label.starts_with("kubernetes.io/"));
            layout.nodes.insert(name.into(), Node { range: range.into(), labels });
        }
        layout
    }

    /// For a backup of an earlier release: what the addresses of its objects show, with ranges of the default size.
    pub fn guess(objects: &Objects) -> Layout {
        let of_kind = |kind| objects.iter().filter(move |(key, _)| key.kind == kind).map(|(_, object)| object);
        let octets = |address: &Value| Some(address.as_str()?.parse::<Ipv4Addr>().ok()?.octets());
        let mut layout = Layout::of(&Value::Null, of_kind(NODE).cloned());
        for pod in of_kind(POD) {
            if let (Some(name), Some([a, b, c, _])) =
                (pod["spec"]["nodeName"].as_str(), octets(&pod["status"]["hostIP"]))
            {
                layout.settings.insert("podCidr".into(), json!(format!("{a}.{b}.0.0/16")));
                let node = Node { range: format!("{a}.{b}.{c}.0/24"), labels: BTreeMap::new() };
                layout.nodes.entry(name.into()).or_insert(node);
            }
        }
        if let Some([a, b, ..]) = of_kind(SERVICE).find_map(|service| octets(&service["spec"]["clusterIP"])) {
            layout.settings.insert("serviceCidr".into(), json!(format!("{a}.{b}.0.0/16")));
            layout.settings.insert("dnsIp".into(), json!(format!("{a}.{b}.0.10")));
        }
        layout
    }

    /// A backup may come from anybody, so no other setting is taken from it.
    pub fn write_to(&self, description: &mut Value) {
        for (name, value) in self.settings.iter().filter(|(name, _)| SETTINGS.contains(&name.as_str())) {
            description[name.as_str()] = value.clone();
        }
    }
}
