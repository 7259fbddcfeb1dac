//! The addon `wireguard`, which encrypts the traffic between pods of different machines.
//!
//! Guarantee: it is enabled only after every machine has made its key, because a machine without one would be cut off.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use stead_client::Client;
use stead_json::Value;

use super::{LOOK_PAUSE, annotate_system, system_annotation};
use crate::tell;

/// On the namespace `kube-system`: `prepare` asks the machines for their keys, and `true` has them encrypt.
const STAGE: &str = "stead.local/wireguard";
/// On nodes: the public key of the machine, or why it has none.
const KEY: &str = "stead.local/wireguard-key";
const ERROR: &str = "stead.local/wireguard-error";
const KEYS_WAIT: Duration = Duration::from_secs(30);

pub(super) fn is_enabled(data_dir: &Path) -> Result<bool> {
    Ok(system_annotation(data_dir, STAGE)?.as_deref() == Some("true"))
}

pub(super) fn enable(data_dir: &Path) -> Result<()> {
    annotate_system(data_dir, STAGE, Some("prepare"))?;
    tell!("* Verifying wireguard addon...");
    let verified = wait_for_keys(data_dir);
    annotate_system(data_dir, STAGE, verified.is_ok().then_some("true"))?;
    verified.inspect(|()| tell!("* The machines have to reach each other at UDP port 51821\n* This encrypts the traffic of pods, but not that of replicated volumes"))
}

pub(super) fn disable(data_dir: &Path) -> Result<()> {
    annotate_system(data_dir, STAGE, None)
}

fn wait_for_keys(data_dir: &Path) -> Result<()> {
    let begun = Instant::now();
    loop {
        let nodes = Client::new(data_dir).get("/api/v1/nodes?labelSelector=type!%3Dfake")?;
        let all = nodes["items"].as_array().into_iter().flatten().map(|node| &node["metadata"]);
        let waiting: Vec<&Value> = all.filter(|node| node["annotations"][KEY].is_null()).collect();
        let name = |node: &Value| node["name"].as_str().unwrap_or_default().to_owned();
        for node in &waiting {
            if let Some(error) = node["annotations"][ERROR].as_str() {
                bail!("node {} cannot encrypt: {error}", name(node));
            }
        }
        match waiting.first() {
            None => return Ok(()),
            Some(node) if begun.elapsed() > KEYS_WAIT => {
                bail!("node {} has not made its key: it is down, or of an earlier release", name(node))
            }
            Some(_) => std::thread::sleep(LOOK_PAUSE),
        }
    }
}
