//! The settings of a server that runs.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;

use crate::Client;

/// Beginnings of flags that count for one start: the command for the next start has to repeat them.
const OF_ONE_START: [&str; 2] = ["--audit-", "--log-"];

/// Values by flag, as the server prints them.
pub type Settings = BTreeMap<String, String>;

/// The settings of a running server.
pub struct Running {
    pub settings: Settings,
    /// Whether systemd started it, and not `stead up`.
    pub is_service: bool,
}

impl Running {
    /// # Errors
    /// When the server does not answer.
    pub fn of(data_dir: &Path) -> Result<Running> {
        let status = Client::new(data_dir).status()?;
        Ok(Running { settings: status.settings.unwrap_or_default(), is_service: status.is_service })
    }

    /// Which pods a restart with these flags stops, though containers are kept.
    pub fn lost_with(&self, asked: &Settings) -> &'static str {
        let nodes = |settings: &Settings| settings.get("--nodes").and_then(|nodes| nodes.parse::<u32>().ok());
        match (nodes(asked), nodes(&self.settings)) {
            (Some(then), Some(now)) if then < now => "only pods of the nodes that go",
            _ => "no pod",
        }
    }

    /// The flags of this start alone that the next one has to repeat, unless `asked` has them.
    pub fn passing<'a>(&'a self, asked: &'a Settings) -> impl Iterator<Item = (&'a String, &'a String)> {
        let is_of_one_start = |name: &str| OF_ONE_START.iter().any(|begins| name.starts_with(begins));
        self.settings.iter().filter(move |(name, _)| is_of_one_start(name) && !asked.contains_key(*name))
    }
}
