//! What a machine tells the others about its probes, in an annotation of its first Node.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stead_api::Object;
use stead_host::network::probe::ProbeAddresses;

pub const ANNOTATION: &str = "stead.local/network";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// Where it answers probes. A machine of an earlier release answers none.
    pub addresses: Option<ProbeAddresses>,
    /// The machines to which it has found that only the tunnel works. Both sides then use that.
    pub tunnels: BTreeSet<String>,
    /// The machines with which it tries the other way.
    pub trials: BTreeSet<String>,
    /// Of a server: the closed ports of each machine that it has probed.
    pub ports: BTreeMap<String, Vec<u16>>,
    /// For each step that fails, the cause and the remedy.
    pub faults: BTreeMap<String, String>,
}

impl Report {
    pub fn of(node: &Object) -> Option<Report> {
        serde_json::from_str(node.meta.annotation(ANNOTATION)?).ok()
    }
}
