//! Uploads this machine's volumes ahead of a backup, and finds their ledgers.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use stead_backup_format::inventory::{self, Inventory};
use stead_backup_restic::{Access, LiveVolume, Task};
use stead_host::workspace;
use stead_io::channel::Channel;
use stead_node::volume_store::name_of;
use stead_transfer::manifest;
use stead_transfer::protocol::LiveVolumes;

use crate::{Server, host, repository};

/// The node that keeps the copy and the ledgers of a member of a cluster backup. A static volume has none of its own.
pub fn keeper_of<'a>(server: &'a dyn Server, member: &'a str) -> Option<&'a str> {
    manifest::node_of(member).or(server.hosts().keys().next().map(String::as_str))
}

pub fn ledger_of(server: &dyn Server, node: &str, volume: &str, repository: &str) -> Result<PathBuf> {
    ensure!(repository.bytes().all(|byte| byte.is_ascii_hexdigit()), "{repository:?} is no id of a repository");
    Ok(host(server, node)?.ledgers_of(volume).join(repository))
}

/// `None` for the volume of a node that does not run.
pub fn ledger_of_member(server: &dyn Server, member: &str, repository: &str) -> Option<PathBuf> {
    ledger_of(server, keeper_of(server, member)?, name_of(Path::new(member)), repository).ok()
}

/// Leaves out the volumes that cannot be reached. The copy says why.
pub fn prepare(server: &dyn Server, access: &Access, volumes: LiveVolumes) -> Result<Vec<LiveVolume>> {
    super::snapshots::remove_abandoned(server);
    let repository = access.id.as_deref().context("the repository is not opened")?;
    let mut sources = Vec::new();
    match volumes {
        LiveVolumes::OfNode { node, excluded } => {
            for (name, excluded) in excluded {
                let path = host(server, &node)?.volume_path(&name);
                sources.extend(path.map(|path| (manifest::member(&node, &name), inventory::Source { path, excluded })));
            }
        }
        LiveVolumes::All { objects } => {
            sources.extend(Inventory::of_what_is_there(&inventory::snapshot_of(&objects)?, server.data_dir()).sources);
        }
    }
    let live = |(member, source): (String, inventory::Source)| {
        let beside =
            workspace::volume_path(server.data_dir(), keeper_of(server, &member)?, name_of(Path::new(&member)));
        let ledger = ledger_of_member(server, &member, repository)?;
        Some(LiveVolume { path: source.path, excluded: source.excluded, ledger, staging: beside.parent()?.into() })
    };
    Ok(sources.into_iter().filter_map(live).collect())
}

pub fn run(server: &dyn Server, channel: &Channel, access: &Access, volumes: Vec<LiveVolume>) -> Result<()> {
    // A machine without volumes need not reach the repository.
    if volumes.is_empty() {
        return Ok(());
    }
    repository::run(server, access, &Task::Preload(volumes), &mut |progress| channel.report(progress))
}
