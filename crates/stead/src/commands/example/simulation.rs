//! Gives `stead try` simulated nodes where it cannot have real ones.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use stead_cli::flags::Up;
use stead_serve::config::Config;

use crate::{complain, tell};

/// Prints why containers cannot run. It is a process of its own, because an ordinary user's trial enters namespaces.
pub const COMMAND: &str = "container-obstacles";

pub fn main(words: &[String]) -> Result<()> {
    let [data_dir] = words else { anyhow::bail!("{COMMAND} takes a data directory") };
    for check in crate::commands::doctor::of_machine(Path::new(data_dir))? {
        if let Some(fault) = check.fault.as_ref().filter(|_| check.concerns_all_pods()) {
            tell!("  {}: {fault}", check.subject);
        }
    }
    Ok(())
}

/// A cluster that exists never gets simulated nodes: they would take its pods, and call them running.
pub fn choose_nodes(mut up: Up) -> Result<Up> {
    let flags = &mut up.server;
    if let Some(kept) = Config::read(&up.cluster.data_dir).transpose() {
        if let Ok(kept) = kept
            && kept.nodes == 0
            && kept.fake_nodes > 0
        {
            if flags.get("--nodes").is_none() {
                flags.set_default("--no-node", "true");
            }
            flags.set_default("--fake-nodes", &kept.fake_nodes.to_string());
        }
        return Ok(up);
    }
    // With etcd, a new data directory may belong to an old cluster.
    if flags.words().iter().any(|word| word.starts_with("--etcd") || word.starts_with("--ha")) {
        return Ok(up);
    }
    if !flags.wants_no_node() && flags.get("--nodes").is_none() && !up.foreground {
        let obstacles = Command::new(std::env::current_exe()?).arg(COMMAND).arg(&up.cluster.data_dir).output()?.stdout;
        if !obstacles.is_empty() {
            complain!("stead: containers cannot run here:\n{}", String::from_utf8_lossy(&obstacles));
            flags.set_default("--no-node", "true");
        }
    }
    if flags.wants_no_node() {
        flags.set_default("--fake-nodes", "3");
    }
    Ok(up)
}
