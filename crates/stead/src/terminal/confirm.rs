//! The questions of `stead delete` and `stead reset` on a terminal, after a list of the data that would be lost.

use std::io::IsTerminal;
use std::path::Path;

use anyhow::{Result, bail, ensure};
use stead_cli::flags::Delete;
use stead_client::client;
use stead_host::holdings;

use crate::complain;

const SHOWN_MAX: usize = 20;
/// What Stead keeps in a data directory, up to the first dot of each name.
const OWN: [&str; 13] = [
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
    "timeline",
];
const OWN_FILES: &[&str] = &[
    "alerts.json",
    "archives.json",
    "volume-disk.img",
    "volume-disk.json",
    "stead.log",
    "ingress.log",
    "ingress.log.1",
    "machines-known-at",
];

/// `with_volumes` calls a function while the volumes are mounted.
///
/// # Errors
/// If the user does not agree.
pub fn deletion(asked: &Delete, with_volumes: impl FnOnce(&dyn Fn() -> Vec<String>) -> Vec<String>) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    if !data_dir.join("cluster.json").exists() {
        return Ok(());
    }
    let heading = format!("This deletes the cluster in {} and, for good:", data_dir.display());
    if asked.yes || !has_terminal() {
        warn_of(&heading, &with_volumes(&|| holdings::losses(data_dir, |_| None)));
        // Such a disk outlives its cluster, so it may have the only data of another one.
        if !asked.yes
            && let Some(disk) = holdings::named_disk_with_data(data_dir)
        {
            bail!(
                "nothing was deleted, because disk {disk} has volumes; --yes erases them, and \
                 `stead disk remove {disk} --keep-data` releases them"
            );
        }
        return Ok(());
    }
    let losses = with_volumes(&|| losses(data_dir));
    if losses.is_empty() {
        return Ok(());
    }
    warn_of(&heading, &losses);
    ensure!(agrees("Delete all of it?")?, "nothing was deleted; `stead down` stops the cluster and keeps its data");
    Ok(())
}

pub fn reset(asked: &stead_cli::flags::Reset) -> Result<()> {
    let question =
        format!("This deletes all that was written to objects and volumes since the checkpoint {}. Go on?", asked.name);
    ensure!(asked.yes || !has_terminal() || agrees(&question)?, "nothing was changed");
    Ok(())
}

pub fn has_terminal() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

pub fn agrees(question: &str) -> Result<bool> {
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
    others.chain(holdings::losses(data_dir, describe)).collect()
}

fn names_in(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// Prints the first of these lines below a heading, or nothing if there are none.
pub fn warn_of(heading: &str, lines: &[String]) {
    if lines.is_empty() {
        return;
    }
    complain!("{heading}");
    for line in lines.iter().take(SHOWN_MAX) {
        complain!("  {}", line.replace(char::is_control, " "));
    }
    if lines.len() > SHOWN_MAX {
        complain!("  and {} more", lines.len() - SHOWN_MAX);
    }
}
