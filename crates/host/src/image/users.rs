//! Tells whether a pod of this machine uses an image, from the records of its nodes.
//!
//! The list of mounts cannot tell: different images may have the same layers, and a command of an ordinary user does
//! not see the mounts of its cluster.

use std::io;
use std::path::{Path, PathBuf};

use crate::record::{self, ContainerRecord, SandboxRecord, names_in};

/// Has the id of a container's image from before the mount, whereas `container.json` is written after it.
const CLAIM: &str = "image.json";

/// Notes the image in the directory of a container's attempt.
pub fn claim(attempt: &Path, id: &str) -> io::Result<()> {
    record::write(&attempt.join(CLAIM), &id)
}

/// The directory in which a pod mounts the image as a volume.
pub fn volume_directory(sandbox: &Path, id: &str) -> PathBuf {
    let hash = id.trim_start_matches("sha256:");
    sandbox.join("images").join(&hash[..hash.len().min(24)])
}

/// `store` lies in the data directory of a cluster, or in that of a single node.
pub fn is_used(store: &Path, id: &str) -> io::Result<bool> {
    let mut sandboxes = directories_in(&store.with_file_name("sandboxes"))?;
    // The directory of a node may be a link to another disk.
    for node in std::fs::read_dir(store.with_file_name("nodes")).into_iter().flatten() {
        sandboxes.extend(directories_in(&node?.path().join("sandboxes"))?);
    }
    for sandbox in sandboxes {
        if has_volume(&sandbox, id)? || has_container(&sandbox, id)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_volume(sandbox: &Path, id: &str) -> io::Result<bool> {
    if !volume_directory(sandbox, id).exists() {
        return Ok(false);
    }
    let record: Option<SandboxRecord> = record::read(&sandbox.join("sandbox.json"))?;
    Ok(record.is_some_and(|record| record.ready))
}

fn has_container(sandbox: &Path, id: &str) -> io::Result<bool> {
    for container in directories_in(&sandbox.join("containers"))? {
        for attempt in directories_in(&container)? {
            if !attempt.join("exit.json").exists() && image_of(&attempt)?.as_deref() == Some(id) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

fn image_of(attempt: &Path) -> io::Result<Option<String>> {
    match record::read::<ContainerRecord>(&attempt.join("container.json"))? {
        Some(record) => Ok(Some(record.image_id)),
        None => record::read(&attempt.join(CLAIM)),
    }
}

fn directories_in(parent: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(names_in(parent)?.iter().map(|name| parent.join(name)).collect())
}
