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
            flags.no_node |= flags.nodes.is_none();
            flags.fake_nodes.get_or_insert(kept.fake_nodes.to_string());
        }
        return Ok(up);
    }
    // With etcd, a new data directory may belong to an old cluster.
    if flags.words().iter().any(|word| word.starts_with("--etcd") || word.starts_with("--ha")) {
        return Ok(up);
    }
    if !flags.no_node && flags.nodes.is_none() && !up.foreground {
        let obstacles = Command::new(std::env::current_exe()?).arg(COMMAND).arg(&up.cluster.data_dir).output()?.stdout;
        if !obstacles.is_empty() {
            complain!("stead: containers cannot run here:\n{}", String::from_utf8_lossy(&obstacles));
            flags.no_node = true;
        }
    }
    if flags.no_node || flags.nodes.as_deref() == Some("0") {
        flags.fake_nodes.get_or_insert("3".into());
    }
    Ok(up)
}
