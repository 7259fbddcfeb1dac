//! Lets a machine that was replaced join again with its volumes, although another one has its name or its role now.
//!
//! Guarantees: no volume is deleted or overwritten. `stead join` only notes what is to do, so a join that fails changes
//! nothing. The start under the new name does the work, and repeats it after an interruption.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use stead_client::profile;
use stead_host::named_disks::inheritance::ORPHAN_INFIX;
use stead_host::workspace::{node_names, volumes_directory};
use stead_host::{LogDirectory, xfs_disk};
use stead_io::files::{make_dirs, rename, write_private};
use stead_kinds::persistentvolume::identity;

use super::Invitation;
use crate::config::Config;
use crate::machines::taken_out;
use crate::node::node_dir;
use crate::recovery::given_up;

const FILE: &str = "returning.json";
/// Has the directories of further nodes, without their volumes.
const FORMER_NODES: &str = "nodes.former";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Return {
    name: String,
    was_single_server: bool,
}

pub(super) fn is_single_server(config: &Config) -> bool {
    config.joined.is_none() && config.etcd.is_none()
}

/// The name under which this directory joins again, unless its owner chooses another.
pub fn earlier_name(dir: &Path) -> Result<Option<String>> {
    Ok(Config::read(dir)?.filter(|kept| !is_single_server(kept)).map(|kept| kept.node_name(0)))
}

/// Refuses a directory that has another cluster, and a new name for a node that the cluster may still have.
pub(super) fn check(dir: &Path, kept: &Config, invitation: &Invitation) -> Result<()> {
    let shown = dir.display();
    let authority = fs::read_to_string(dir.join("pki/ca.crt")).unwrap_or_default();
    let is_same_cluster = stead_pki::authority::hash(&authority)
        .is_some_and(|hash| hash.eq_ignore_ascii_case(&invitation.authority_hash));
    ensure!(
        kept.nodes > 0 && (is_same_cluster || !is_single_server(kept)),
        "{shown} has a cluster of its own: choose another --data-dir; `stead volume import` can then copy its volumes"
    );
    let was = kept.node_name(0);
    ensure!(
        was == invitation.name || is_single_server(kept) || taken_out::advice(dir).is_some(),
        "{shown} has the volumes of node {was}: use that --node-name. If another machine has that name now, run \
         `stead up{}` once, so that this one learns of it, and join again",
        profile::place(dir)
    );
    Ok(())
}

/// To be called when the cluster has accepted the machine, and before its settings are replaced.
pub(super) fn note(dir: &Path, kept: Option<&Config>, name: &str) -> Result<()> {
    let Some(kept) = kept else { return Ok(()) };
    // An earlier join may not have come as far as its start.
    finish(dir, kept)?;
    let was_single_server = is_single_server(kept);
    // A damaged store may be why the server was replaced. Its files are kept in any case.
    if was_single_server && let Err(error) = given_up::save_whole_store(kept, dir) {
        stead_io::logging::warn(format_args!("the old objects stay in {}: {error:#}", given_up::STORE));
    }
    if was_single_server || kept.node_name(0) != name {
        write_private(&dir.join(FILE), &serde_json::to_vec(&Return { name: name.into(), was_single_server })?)?;
    }
    Ok(())
}

/// For each start, before it uses keys or volumes.
pub(crate) fn finish(dir: &Path, config: &Config) -> Result<()> {
    let file = dir.join(FILE);
    if !file.exists() {
        return Ok(());
    }
    let noted: Return = serde_json::from_slice(&fs::read(&file)?).with_context(|| file.display().to_string())?;
    if !is_single_server(config) && config.node_name(0) == noted.name {
        if noted.was_single_server {
            given_up::set_store_aside(dir)?;
            super::membership::forget_keys(dir)?;
        }
        for node in node_names(dir) {
            LogDirectory::of_machine().remove_node(&node_dir(dir, &node))?;
        }
        take_over_volumes(dir, &noted.name).context("give the volumes to the node's new name")?;
    }
    fs::remove_file(file)?;
    Ok(fs::File::open(dir)?.sync_all()?)
}

/// Those on named disks follow by themselves once their node has no directory.
fn take_over_volumes(dir: &Path, heir: &str) -> Result<()> {
    xfs_disk::mount(dir)?;
    for node in node_names(dir).iter().filter(|node| *node != heir) {
        if node_dir(dir, heir).exists() {
            merge(&volumes_directory(dir, node), &volumes_directory(dir, heir), node)?;
            make_dirs(&dir.join(FORMER_NODES), 0o700)?;
            rename(&node_dir(dir, node), &dir.join(FORMER_NODES).join(node))?;
        } else {
            rename(&node_dir(dir, node), &node_dir(dir, heir))?;
        }
    }
    if xfs_disk::of(dir).is_some() {
        rename_link_target(&node_dir(dir, heir), heir)?;
    }
    Ok(())
}

/// With `--volume-disk`, a node's `volumes` is a link to a directory that has the node's name.
fn rename_link_target(node: &Path, name: &str) -> Result<()> {
    let link = node.join("volumes");
    let Ok(old) = fs::read_link(&link) else { return Ok(()) };
    let new = old.with_file_name(name);
    if link.exists() {
        rename(&node.join(old), &node.join(&new))?;
    }
    let fresh = link.with_extension("new");
    let _ = fs::remove_file(&fresh);
    std::os::unix::fs::symlink(new, &fresh)?;
    rename(&fresh, &link)
}

/// A second copy of a volume becomes an orphan.
fn merge(from: &Path, to: &Path, node: &str) -> Result<()> {
    if !from.exists() {
        return Ok(());
    }
    make_dirs(&to.join(identity::DIRECTORY), 0o700)?;
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name == identity::DIRECTORY {
            continue;
        }
        let mut new_name = name.clone();
        while to.join(&new_name).exists() {
            new_name = format!("{new_name}{ORPHAN_INFIX}{node}");
        }
        // The identity goes first, because a directory without one would count as current.
        let record = from.join(identity::DIRECTORY).join(&name);
        if record.exists() && new_name == name {
            rename(&record, &to.join(identity::DIRECTORY).join(&name))?;
        }
        rename(&from.join(name), &to.join(new_name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_volumes_of_all_earlier_nodes_are_kept() {
        let dir = std::env::temp_dir().join(format!("stead-returning-{}", std::process::id()));
        for (node, file) in [("new", "a/rows"), ("old", "a/rows"), ("old", "b/rows"), ("old", ".identities/b")] {
            let path = volumes_directory(&dir, node).join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, node).unwrap();
        }
        for heir in ["new", "new", "newer"] {
            take_over_volumes(&dir, heir).unwrap();
            let read = |file| fs::read_to_string(volumes_directory(&dir, heir).join(file)).unwrap();
            assert_eq!(["a/rows", "a.old-old/rows", "b/rows", ".identities/b"].map(read), ["new", "old", "old", "old"]);
            assert_eq!(node_names(&dir), [heir]);
        }
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn the_directory_on_a_volume_disk_gets_the_new_name() {
        let dir = std::env::temp_dir().join(format!("stead-returning-disk-{}", std::process::id()));
        fs::create_dir_all(dir.join("disk/old/a")).unwrap();
        std::os::unix::fs::symlink("disk/old", dir.join("volumes")).unwrap();
        for _ in 0..2 {
            rename_link_target(&dir, "new").unwrap();
            assert!(dir.join("volumes/a").exists() && dir.join("disk/new/a").exists());
        }
        fs::remove_dir_all(dir).unwrap();
    }
}
