//! `stead pause` and `stead unpause`.
//!
//! As with minikube, the usual namespaces are those of Kubernetes itself. Of Stead nothing runs there, so it says how
//! to pause more.

use std::path::Path;

use anyhow::Result;
use stead_cli::flags::Pause;
use stead_client::Client;
use stead_client::routes::status::Status;

use super::nodes;
use crate::tell;

/// # Errors
/// When the cluster is down, or a container does not stand still.
pub fn pause(asked: &Pause) -> Result<()> {
    let count = change(asked, true)?;
    tell!("* Paused {count} containers{}", place(asked));
    if count == 0 && !asked.all_namespaces {
        tell!("* Stead itself needs no pause; `stead pause -A` pauses your pods");
    }
    Ok(())
}

/// # Errors
/// When the cluster is down.
pub fn unpause(asked: &Pause) -> Result<()> {
    let count = change(asked, false)?;
    tell!("* Unpaused {count} containers{}", place(asked));
    if let Some(rest) = paused(&Client::new(&asked.cluster.data_dir).status()?) {
        tell!("* Still paused: {rest}");
    }
    Ok(())
}

fn place(asked: &Pause) -> String {
    if asked.all_namespaces { String::new() } else { format!(" in: {}", asked.namespaces.join(", ")) }
}

fn change(asked: &Pause, is_paused: bool) -> Result<usize> {
    let doing = if is_paused { "Pausing" } else { "Unpausing" };
    let data_dir: &Path = &asked.cluster.data_dir;
    for node in nodes::of(data_dir)? {
        tell!("* {doing} node {} ...", node.name);
    }
    let namespaces = if asked.all_namespaces { &[] } else { asked.namespaces.as_slice() };
    Ok(Client::new(data_dir).set_paused(is_paused, namespaces)?.containers)
}

/// What a server's status says about paused containers, in words. `None`: there are none.
pub fn paused(status: &Status) -> Option<String> {
    if status.paused.is_empty() {
        return None;
    }
    let count: usize = status.paused.values().sum();
    let names: Vec<&str> = status.paused.keys().map(String::as_str).collect();
    Some(format!("{count} containers in: {}; `stead unpause -A` lets them go on", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn paused_containers_are_told_of() {
        let told = paused(&Status::of(&json!({"paused": {"default": 2, "shop": 1}})));
        assert_eq!(told.as_deref(), Some("3 containers in: default, shop; `stead unpause -A` lets them go on"));
        assert_eq!(paused(&Status::default()), None);
    }
}
