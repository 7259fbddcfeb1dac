//! `stead pause` and `stead unpause`.
//!
//! As with minikube, the usual namespaces are those of Kubernetes itself. Of Stead nothing runs there, so it says how
//! to pause more.

use std::path::Path;

use anyhow::{Result, bail};
use stead_cli::flags::Pause;
use stead_client::client;
use stead_json::Value;

use super::nodes;
use crate::tell;

/// # Errors
/// When the cluster is down, or a container does not stand still.
pub fn pause(asked: &Pause) -> Result<()> {
    let count = change(asked, "pause", "Pausing")?;
    tell!("* Paused {count} containers{}", place(asked));
    if count == 0 && !asked.all_namespaces {
        tell!("* Stead itself needs no pause; `stead pause -A` pauses your pods");
    }
    Ok(())
}

/// # Errors
/// When the cluster is down.
pub fn unpause(asked: &Pause) -> Result<()> {
    let count = change(asked, "unpause", "Unpausing")?;
    tell!("* Unpaused {count} containers{}", place(asked));
    if let Some(rest) = paused(&client::get(&asked.cluster.data_dir, "/-/status")?) {
        tell!("* Still paused: {rest}");
    }
    Ok(())
}

fn place(asked: &Pause) -> String {
    if asked.all_namespaces { String::new() } else { format!(" in: {}", asked.namespaces.join(", ")) }
}

fn change(asked: &Pause, verb: &str, doing: &str) -> Result<u64> {
    let data_dir: &Path = &asked.cluster.data_dir;
    for node in nodes::of(data_dir)? {
        tell!("* {doing} node {} ...", node.name);
    }
    let names: Vec<String> = asked.namespaces.iter().map(|name| format!("namespace={name}")).collect();
    let query = if asked.all_namespaces { String::new() } else { format!("?{}", names.join("&")) };
    match client::request(data_dir, "POST", &format!("/-/{verb}{query}"), "", "")? {
        (200, answer) => Ok(answer["containers"].as_u64().unwrap_or(0)),
        (_, refusal) => bail!("{}", refusal["message"].as_str().unwrap_or("the server refused")),
    }
}

/// What a server's status says about paused containers, in words. `None`: there are none.
pub fn paused(status: &Value) -> Option<String> {
    let all = status["paused"].as_object().filter(|all| !all.is_empty())?;
    let count: u64 = all.values().filter_map(Value::as_u64).sum();
    let names: Vec<&str> = all.keys().map(stead_json::Name::as_str).collect();
    Some(format!("{count} containers in: {}; `stead unpause -A` lets them go on", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn paused_containers_are_told_of() {
        let told = paused(&json!({"paused": {"default": 2, "shop": 1}}));
        assert_eq!(told.as_deref(), Some("3 containers in: default, shop; `stead unpause -A` lets them go on"));
        assert_eq!((paused(&json!({"paused": {}})), paused(&json!({}))), (None, None));
    }
}
