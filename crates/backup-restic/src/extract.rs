//! Writes single files and directories of a member to the disk, and reads nothing else of it.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustic_core::repofile::Node;
use stead_io::channel::Meter;

use crate::restore::{Repository, below, restore_any};

/// Each gets the path below `to` that it has below `root`.
pub fn extract(repository: &Repository, root: &Node, paths: &[PathBuf], to: &Path, meter: &Meter) -> Result<()> {
    let nodes = paths.iter().map(|path| descend(repository, root, path)).collect::<Result<Vec<_>>>()?;
    let mut bytes = 0;
    for node in &nodes {
        bytes += below(repository, node)?.map(|entry| Ok(entry?.1.meta.size)).sum::<Result<u64>>()?;
    }
    meter.start(bytes);
    for (path, node) in paths.iter().zip(&nodes) {
        let place = to.join(path);
        std::fs::create_dir_all(place.parent().unwrap_or(to))?;
        restore_any(repository, node, &place, meter)?;
    }
    Ok(())
}

/// Follows no symbolic link.
fn descend(repository: &Repository, root: &Node, path: &Path) -> Result<Node> {
    let missing = || format!("the backup has no {} in this volume", path.display());
    let mut node = root.clone();
    for name in path {
        let tree = repository.get_tree(&node.subtree.with_context(missing)?)?;
        node = tree.nodes.into_iter().find(|child| *child.name() == *name).with_context(missing)?;
    }
    Ok(node)
}
