//! The route that probes the network of pods at once.

pub const ROUTE: &str = "/-/paths";
pub const PROBLEM: &str = "PathBroken";
