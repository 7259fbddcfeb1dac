//! `stead delete`: lists the data that would be lost, asks, and deletes the cluster.

use std::path::Path;

use anyhow::{Result, bail, ensure};
use stead_cli::flags::Delete;
use stead_client::{Client, rights};
use stead_host::{holdings, named_disks};

use super::lifecycle;
use crate::tell;
use crate::terminal::confirm::{Consent, warn_of};

/// What Stead keeps in a data directory, up to the first dot of each name.
const OWN: [&str; 16] = [
    "",
    "archived-claims",
    "cluster",
    "images",
    "kubeconfig",
    "kubeconfigs",
    "lock",
    "lost+found",
    "nodes",
    "pki",
    "registry",
    "repository-cache",
    "run",
    "sandbox",
    "store",
    "timeline",
];
const OWN_FILES: &[&str] = &[
    "alerts.json",
    "archives.json",
    "audit.json",
    "home.json",
    "place-token",
    "volume-disk.img",
    "volume-disk.json",
    "stead.log",
    "ingress.log",
    "ingress.log.1",
    "machines-known-at",
];

pub fn run(asked: &Delete) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    rights::check(data_dir)?;
    super::sandbox::refuse_as_cluster(data_dir)?;
    if !data_dir.join("cluster.json").exists() {
        if data_dir.join(lifecycle::UNFINISHED_RESTORE).exists() {
            return super::restore::give_up(data_dir);
        }
        return lifecycle::delete(data_dir, asked.kubeconfig.as_deref());
    }
    let mut kept = Vec::new();
    let mut remarks = Vec::new();
    for disk in named_disks::usable(data_dir) {
        let foreign = disk.foreign_contents()?;
        if let Some(first) = foreign.first() {
            remarks.push(format!(
                "{} keeps the data that no claim of this cluster has used, such as {first}; `stead disk add` gives it to \
                 another cluster",
                disk.directory()?.display()
            ));
        }
        kept.extend(foreign);
    }
    confirm(data_dir, &kept, Consent::of(asked.yes))?;
    lifecycle::delete(data_dir, asked.kubeconfig.as_deref())?;
    remarks.iter().for_each(|remark| tell!("{remark}"));
    Ok(())
}

fn confirm(data_dir: &Path, kept: &[String], consent: Consent) -> Result<()> {
    let losses = stead_host::xfs_disk::while_mounted(data_dir, || match consent {
        Consent::OnTerminal => losses(data_dir, kept),
        Consent::Given | Consent::Unattended => holdings::losses(data_dir, kept, |_| None),
    });
    warn_of(&format!("This deletes the cluster in {} and, for good:", data_dir.display()), &losses);
    // Such a disk outlives its cluster, so it may have the only data of another one.
    if consent == Consent::Unattended
        && let Some(disk) = holdings::named_disk_with_data(data_dir, kept)
    {
        bail!(
            "nothing was deleted, because disk {disk} has volumes; --yes erases them, and \
             `stead disk remove {disk} --keep-data` releases them"
        );
    }
    ensure!(
        losses.is_empty() || consent.or_given_by_script().ask("Delete all of it?")?,
        "nothing was deleted; `stead down` stops the cluster and keeps its data"
    );
    Ok(())
}

fn losses(data_dir: &Path, kept: &[String]) -> Vec<String> {
    let is_own = |name: &str| OWN_FILES.contains(&name) || OWN.contains(&name.split('.').next().unwrap_or_default());
    let others = names_in(data_dir)
        .into_iter()
        .filter(|name| !is_own(name))
        .map(|name| data_dir.join(name).display().to_string());
    // A cluster that is down cannot tell whose volumes they are.
    let volumes = Client::new(data_dir).get("/api/v1/persistentvolumes?resourceVersion=0").unwrap_or_default();
    let describe = |name: &str| {
        let spec = &volumes["items"].as_array()?.iter().find(|volume| volume["metadata"]["name"] == name)?["spec"];
        let (claim, policy) = (&spec["claimRef"], spec["persistentVolumeReclaimPolicy"].as_str()?);
        Some(format!(
            "the volume of claim {}/{} (policy {policy})",
            claim["namespace"].as_str()?,
            claim["name"].as_str()?
        ))
    };
    others.chain(holdings::losses(data_dir, kept, describe)).collect()
}

fn names_in(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}
