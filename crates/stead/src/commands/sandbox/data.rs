//! Brings volumes and images into a sandbox, whose own nodes reach no repository, registry or other machine.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use stead_api::Key;
use stead_backup_format::manifest::{self, Volume};
use stead_backup_restic::Member;
use stead_control::facts::list;
use stead_control::names::{SECRET, SERVICE_ACCOUNT};
use stead_host::rootless::sealed;
use stead_host::workspace;
use stead_json::Value;
use stead_kinds::persistentvolume::disks;
use stead_planner::claims::pod_spec;
use stead_planner::selection::Objects;
use stead_serve::config::Config;
use stead_transfer::protocol::{Answer, Order};
use stead_transfer::saved::volume_key;
use stead_transfer_io::session::Session;

use super::objects;
use super::warden::Sandbox;
use crate::commands::catalog::assembly::Assembly;
use crate::commands::catalog::entry::{Entry, Holder};
use crate::commands::catalog::local::Snapshot;
use crate::commands::restore::directories::Directories;
use crate::terminal::progress::during;

/// A volume that the sandbox gets.
pub struct Load<'a> {
    volume: &'a Volume,
    entry: &'a Entry,
    snapshot: Option<&'a Snapshot>,
    /// The node that had it, or another text that is the same for the volumes of a pod.
    pub home: &'a str,
}

pub fn loads<'a>(assembly: &'a Assembly) -> Result<Vec<Load<'a>>> {
    let mut loads = Vec::new();
    for (claim, source) in &assembly.plan.sources {
        let entry = assembly.catalog.entry_of(source.point);
        let object = assembly.contents.objects.get(&stead_planner::claims::key_of(claim));
        let volume = object.and_then(|object| assembly.contents.manifest.find(&volume_key(object).name));
        let volume = volume.with_context(|| format!("the backup lacks the volume of claim {claim}"))?;
        let snapshot = if let Holder::Snapshots(all) = &entry.holder { all.of_claims.get(claim) } else { None };
        ensure!(
            snapshot.is_none_or(
                |one| !one.node.is_empty() && stead_kinds::persistentvolume::directory::is_name(&one.directory)
            ),
            "only its CSI driver can read the snapshot of claim {claim}"
        );
        let home = snapshot.map(|snapshot| snapshot.node.as_str()).or(volume.home()).unwrap_or_default();
        loads.push(Load { volume, entry, snapshot, home });
    }
    Ok(loads)
}

/// The room that the volumes will take.
pub fn bytes(parent: &Path, loads: &[Load]) -> Result<u64> {
    let mut sizes = BTreeMap::<&str, u64>::new();
    let mut measured = BTreeMap::new();
    for Load { volume, entry, snapshot, .. } in loads {
        if let Some(Snapshot { node, directory, .. }) = snapshot {
            if sealed::shares_extents(parent) && is_here(parent, node) && disks::disk_of(directory).is_none() {
                continue;
            }
            let order = Order::Measure { node: node.clone(), of_snapshots: true };
            if !measured.contains_key(directory)
                && let Answer::Sizes(all) = Session::of_command(parent, node)?.call(order, &mut |_| Ok(()))?
            {
                measured.extend(all);
            }
            sizes.insert(&volume.name, measured.get(directory).copied().unwrap_or(0));
        } else if let Some(backup) = entry.listing().filter(|_| !entry.point.scope.is_cluster()) {
            // The backup of an application has only the sum.
            sizes.insert(&backup.id, backup.bytes);
        } else {
            sizes.insert(&volume.name, volume.bytes);
        }
    }
    Ok(sizes.into_values().fold(0, u64::saturating_add))
}

fn is_here(parent: &Path, node: &String) -> bool {
    workspace::node_names(parent).contains(node)
}

/// Each volume goes to the node of its old name. Those of a node that is gone go to one that has none.
pub fn read(assembly: &Assembly, loads: &[Load], nodes: &[String], directories: &mut Directories) -> Result<()> {
    let mut spare = nodes.iter().filter(|node| loads.iter().all(|load| load.home != *node)).chain(nodes.iter().cycle());
    let mut heirs = BTreeMap::from_iter(nodes.iter().map(|node| (node.as_str(), Some(node))));
    let mut members = Vec::new();
    for Load { volume, snapshot, home, .. } in loads {
        let node = heirs.entry(home).or_insert_with(|| spare.next()).context("the sandbox has no node")?;
        let path = directories.place(&manifest::member(node, &volume.name))?;
        match snapshot {
            Some(snapshot) => {
                during("copying the volumes", |_| copy(&assembly.catalog.query.data_dir, snapshot, &path))
                    .with_context(|| format!("copy {} from node {}", volume.of, snapshot.node))?
            }
            None => members.push((&volume.name, Member { name: volume.member.clone().unwrap_or_default(), path })),
        }
    }
    assembly.read(members)
}

fn copy(parent: &Path, Snapshot { node, directory, .. }: &Snapshot, to: &Path) -> Result<()> {
    if is_here(parent, node) {
        let from = workspace::volume_path(parent, node, directory);
        fs::create_dir(to)?;
        stead_file_tree::copy::fill(&from, to)?;
        // If it was deleted meanwhile, files may be missing.
        return Ok(from.metadata().map(drop)?);
    }
    let mut session = Session::of_command(parent, node)?;
    session.send(Order::SendSnapshot { node: node.clone(), snapshot: directory.clone() })?;
    let aside = stead_file_tree::copy::partial(to);
    fs::create_dir(&aside)?;
    stead_file_tree::archive::unpack(session.channel()?.data(), &aside)?;
    let unpacked = fs::read_dir(&aside)?.next().context("its node has sent nothing")??;
    ensure!(unpacked.file_type()?.is_dir(), "its node has sent no directory");
    Ok(fs::rename(unpacked.path(), to)?)
}

/// Pulls the images that the machine lacks, or fetches them from another. Returns a remark for each that is missing.
pub fn fetch_images(sandbox: &Sandbox, all: &Objects) -> Result<Vec<String>> {
    let parent = sandbox.outside().data_dir;
    let config = Config::read(parent)?;
    // In the cluster's store, an image also serves the next drill.
    let store = stead_serve::node::image_store(if config.is_some() { parent } else { &sandbox.dir })?;
    let registries = config.map(|config| config.registries()).unwrap_or_default();
    let mut tried = BTreeSet::new();
    let mut remarks = Vec::new();
    for (key, workload) in objects::with_pods(all).filter(|(_, workload)| workload["spec"]["replicas"] != 0) {
        let spec = pod_spec(workload);
        let account =
            Key::new(SERVICE_ACCOUNT, &key.namespace, spec["serviceAccountName"].as_str().unwrap_or("default"));
        let logins = spec.get("imagePullSecrets").or_else(|| all.get(&account)?.get("imagePullSecrets"));
        let secret = |login: &Value| {
            let saved = all.get(&Key::new(SECRET, &key.namespace, login["name"].as_str()?))?;
            stead_json::from_value(saved.clone()).ok()
        };
        let secrets = Vec::from_iter(logins.into_iter().flat_map(list).filter_map(secret));
        for container in list(&spec["initContainers"]).iter().chain(list(&spec["containers"])) {
            let image = container["image"].as_str().unwrap_or_default();
            let is_there = || store.find(image).is_ok_and(|found| found.is_some());
            if !tried.insert(image) || is_there() {
                continue;
            }
            let mut why = String::new();
            if container["imagePullPolicy"] != "Never" {
                let credentials = stead_node::image::credentials_in(secrets.iter(), image);
                let pulled = during(&format!("pulling {image}"), |bar| {
                    stead_host::pull_image(&store, image, credentials.as_ref(), &registries, &|done, all| {
                        bar.set(done, all)
                    })
                });
                why.extend(pulled.err().map(|error| format!(" ({error})")));
            }
            if !is_there() && sandbox.outside().is_up() {
                let fetched = Session::of_command(parent, "")?.call(Order::FetchImage(image.into()), &mut |_| Ok(()));
                why.extend(fetched.err().map(|error| format!(" ({error:#})")));
            }
            let place = stead_client::profile::place(&sandbox.dir);
            remarks.extend(
                (!is_there()).then(|| format!("image {image} is missing{why}; use `stead image load FILE{place}`")),
            );
        }
    }
    Ok(remarks)
}
