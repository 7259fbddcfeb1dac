//! `stead volume dismiss`: says that a claim is to go on without one copy of its volume.
//!
//! Guarantees: it deletes nothing, and never takes away a copy that pods may use. It names the copy by its token, so
//! other data that turns up on that node is reported again.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use stead_api::Key;
use stead_cli::flags::Dismiss;
use stead_client::Client;
use stead_control::names::{LEASE, NODE, NODE_LEASES, VOLUME, VOLUMES_DIRECTORY};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::identity::{self, DISMISSED, HELD, Report};
use stead_kinds::persistentvolume::{SHARED_FROM, disks};

use super::adopt;
use super::copies::{self, Kind};
use crate::tell;

pub fn run(asked: &Dismiss) -> Result<()> {
    let client = Client::new(&asked.cluster.data_dir);
    let node = &asked.node;
    let _turn = adopt::take_turn(client)?;
    let all = copies::of_cluster(client.data_dir)?;
    let data = adopt::find(&all, &asked.directory, Some(node))?;
    let name = &data.directory;
    let is_own = matches!(data.kind, Kind::Claim | Kind::Retained);
    ensure!(!is_own || is_undecided(client, node, name)?, "{name} uses the copy on node {node}; nothing was changed");
    let dismiss = |volume: &Value| {
        let mut tokens = tokens_in(volume);
        tokens.insert(node.clone(), data.token.clone());
        Some(json!({"metadata": {"annotations": {DISMISSED: json!(tokens).to_string()}}}))
    };
    let has_volume = client.change_object(&Key::new(VOLUME, "", name), &json!({"apiVersion": "v1"}), dismiss)?;
    ensure!(has_volume, "{name} is an orphan, which no claim uses");
    let object = client.object(&Key::new(NODE, "", node))?.context("its node is gone")?;
    let volumes = object["metadata"]["annotations"][VOLUMES_DIRECTORY].as_str().unwrap_or_default();
    let path = disks::path_of(Path::new(volumes), name).display().to_string();
    if is_own {
        // Until then `stead recover` would find nothing to restore.
        let begin = Instant::now();
        while is_undecided(client, node, name)? {
            ensure!(begin.elapsed() < adopt::TIMEOUT, "node {node} sets the copy aside when it answers");
            std::thread::sleep(adopt::POLL_EVERY);
        }
        let volume = client.object(&Key::new(VOLUME, "", name))?.unwrap_or_default();
        let next = if volume["metadata"]["annotations"][SHARED_FROM].is_string() {
            format!("`stead backup --extract` gives the files of a shared volume; rename their directory to {path}")
        } else {
            "`stead recover` restores its claim from a backup".to_owned()
        };
        tell!("the copy on node {node} is an orphan now; {next}");
        return Ok(());
    }
    tell!(
        "the copy stays in {path} on node {node}; until you remove that, `stead volume adopt {name} --node {node}` can \
         change to it, and the volume cannot move there"
    );
    Ok(())
}

pub fn tokens_in(volume: &Value) -> BTreeMap<String, String> {
    identity::dismissed(volume["metadata"]["annotations"][DISMISSED].as_str())
}

pub fn is_undecided(client: Client, node: &str, name: &str) -> Result<bool> {
    let lease = client.object(&Key::new(LEASE, NODE_LEASES, node))?.unwrap_or_default();
    let text = lease["metadata"]["annotations"][HELD].as_str().unwrap_or_default();
    Ok(serde_json::from_str::<Report>(text).is_ok_and(|report| report.undecided.contains(name)))
}
