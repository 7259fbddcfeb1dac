//! The questions of `stead delete` and `stead reset` on a terminal, after a list of the data that would be lost.

use std::io::IsTerminal;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::flags::Delete;
use crate::{client, complain};

/// What Stead keeps in a data directory, up to the first dot of each name.
const OWN: [&str; 12] = [
    "",
    "cluster",
    "images",
    "kubeconfig",
    "kubeconfigs",
    "lock",
    "lost+found",
    "nodes",
    "pki",
    "registry",
    "run",
    "store",
];
const OWN_FILES: [&str; 7] = [
    "archives.json",
    "volume-disk.img",
    "volume-disk.json",
    "stead.log",
    "ingress.log",
    "ingress.log.1",
    "machines-known-at",
];
const SHOWN_MAX: usize = 20;

/// # Errors
/// If the user does not agree.
pub fn deletion(asked: &Delete) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let losses = if has_terminal() && !asked.yes && data_dir.join("cluster.json").exists() {
        losses(data_dir)
    } else {
        Vec::new()
    };
    if losses.is_empty() {
        return Ok(());
    }
    complain!("This deletes the cluster in {} and, for good:", data_dir.display());
    losses.iter().take(SHOWN_MAX).for_each(|line| complain!("  {}", line.replace(char::is_control, " ")));
    if losses.len() > SHOWN_MAX {
        complain!("  and {} more", losses.len() - SHOWN_MAX);
    }
    ensure!(agrees("Delete all of it?")?, "nothing was deleted; `stead down` stops the cluster and keeps its data");
    Ok(())
}

pub fn reset(asked: &crate::flags::Reset) -> Result<()> {
    let question =
        format!("This deletes all that was written to objects and volumes since the checkpoint {}. Go on?", asked.name);
    ensure!(asked.yes || !has_terminal() || agrees(&question)?, "nothing was changed");
    Ok(())
}

fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

fn agrees(question: &str) -> Result<bool> {
    complain!("{question} [y/N]");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(["y", "yes"].contains(&&*answer.trim().to_lowercase()))
}

fn losses(data_dir: &Path) -> Vec<String> {
    let is_own = |name: &str| OWN_FILES.contains(&name) || OWN.contains(&name.split('.').next().unwrap_or_default());
    let others = names_in(data_dir)
        .into_iter()
        .filter(|name| !is_own(name))
        .map(|name| data_dir.join(name).display().to_string());
    // A cluster that is down cannot tell whose volumes they are.
    let volumes = client::get(data_dir, "/api/v1/persistentvolumes?resourceVersion=0").unwrap_or_default();
    let describe = |name: &str| {
        let spec = &volumes["items"].as_array()?.iter().find(|volume| volume["metadata"]["name"] == name)?["spec"];
        let (claim, policy) = (&spec["claimRef"], spec["persistentVolumeReclaimPolicy"].as_str()?);
        Some(format!(
            "the volume of claim {}/{} (policy {policy})",
            claim["namespace"].as_str()?,
            claim["name"].as_str()?
        ))
    };
    let nodes = data_dir.join("nodes");
    let directories = names_in(&nodes).into_iter().flat_map(|node| names_in(&nodes.join(node).join("volumes")));
    let line = |name: String| {
        describe(&name)
            .unwrap_or_else(|| format!("the {} {name}", if name.starts_with("snap") { "snapshot" } else { "volume" }))
    };
    let replicas = names_in(&nodes).into_iter().flat_map(|node| names_in(&nodes.join(node).join("volumes/.replicas")));
    others
        .chain(replicas.map(|id| format!("the replica {id}")))
        .chain(directories.filter(|name| !is_own(name)).map(line))
        .collect()
}

fn names_in(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}
