//! The routes that probe or change how a machine reaches pods and servers.

use std::collections::BTreeMap;

use crate::requests::decode;
use crate::{Client, Result};

pub const PATHS: &str = "/-/paths";
/// The whole query is the address of a server.
pub const RECONNECT: &str = "/-/reconnect";
/// The whole query is a TCP address in the cluster.
pub const FORWARDS: &str = "/-/forwards";
/// The name of the problem that a fault becomes.
pub const PATH_BROKEN: &str = "PathBroken";

/// What is wrong, by step.
pub type Faults = BTreeMap<String, String>;

impl Client<'_> {
    /// Probes the paths of this machine's pods at once. `None` if no node runs.
    pub fn probe_paths(self) -> Result<Option<Faults>> {
        self.get_as(PATHS)
    }

    pub fn reconnect(self, server: &str) -> Result<()> {
        self.post(&format!("{RECONNECT}?{server}")).map(drop)
    }

    /// Has a server without root open a port on localhost that leads to this address, and returns that port.
    pub fn forward(self, address: &str) -> Result<u16> {
        decode(self.post(&format!("{FORWARDS}?{address}"))?)
    }
}
