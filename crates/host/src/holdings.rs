//! The data on the disks of this machine, read without a server: for `stead volume list`, `leave` and `delete`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use stead_json::Value;
use stead_kinds::persistentvolume::identity::{Identity, State};
use stead_kinds::persistentvolume::{disks, identity};

const REPLICAS: &str = ".replicas";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    Volume,
    Snapshot,
    Replica,
    /// A copy that is being made or deleted.
    Partial,
}

/// One directory with data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Holding {
    /// A replica has the name of its volume.
    pub name: String,
    pub form: Form,
    pub identity: Option<Identity>,
}

/// Lists the volumes directory of a node.
pub fn of_node(volumes: &Path) -> io::Result<Vec<Holding>> {
    let identity_of = |name: &str| {
        let bytes = fs::read(volumes.join(identity::DIRECTORY).join(name)).ok()?;
        serde_json::from_slice::<Identity>(&bytes).ok().filter(|identity| identity.state != State::Gone)
    };
    let mut all = Vec::new();
    for name in directories_in(volumes)? {
        let form = if name.starts_with(".move-") || name.ends_with(".partial") {
            Form::Partial
        } else if name.starts_with('.') || name == "lost+found" {
            continue;
        } else if name.starts_with("snapcontent-") {
            Form::Snapshot
        } else {
            Form::Volume
        };
        all.push(Holding { identity: identity_of(&name), name, form });
    }
    for id in directories_in(&volumes.join(REPLICAS))? {
        let notes = fs::read(volumes.join(REPLICAS).join(&id).join("replica.json")).unwrap_or_default();
        let notes: Value = serde_json::from_slice(&notes).unwrap_or_default();
        let name = notes["volume"].as_str().unwrap_or(&id).to_owned();
        all.push(Holding { identity: identity_of(&name), name, form: Form::Replica });
    }
    Ok(all)
}

/// Links are left out, because that of a replicated volume only leads to its replica.
fn directories_in(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}

/// Those of all nodes, on all disks.
fn volumes_directories(data_dir: &Path) -> Vec<PathBuf> {
    let entries = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten();
    let mut all = Vec::new();
    for node in entries(&data_dir.join("nodes")) {
        let volumes = node.path().join("volumes");
        for link in entries(data_dir).filter(|entry| entry.path().is_symlink()) {
            if let Some(disk) = link.file_name().to_string_lossy().strip_prefix(disks::LINK_PREFIX) {
                all.push(disks::directory_on(&volumes, Some(disk)));
            }
        }
        all.push(volumes);
    }
    all
}

/// The name of a named disk that has data of this machine, other than these directories.
pub fn named_disk_with_data(data_dir: &Path, kept: &[String]) -> Option<String> {
    let all = volumes_directories(data_dir).into_iter().flat_map(|volumes| of_node(&volumes).unwrap_or_default());
    let mut lost = all.filter(|one| one.form != Form::Partial && !kept.contains(&one.name));
    lost.find_map(|one| disks::disk_of(&one.name).map(str::to_owned))
}

/// A line for each piece of data that would go with this machine, other than these directories. A running server may
/// know a better description.
pub fn losses(data_dir: &Path, kept: &[String], describe: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let mut lines = Vec::new();
    for volumes in volumes_directories(data_dir) {
        let all = of_node(&volumes);
        // The link to a volume disk leads nowhere while that is not mounted.
        if all.is_err() || volumes.is_symlink() && !volumes.exists() {
            lines.push(format!("all volumes in {}, which cannot be listed now", volumes.display()));
        }
        for holding in all.unwrap_or_default().into_iter().filter(|one| !kept.contains(&one.name)) {
            match holding.form {
                Form::Partial => {}
                Form::Volume => lines.push(describe(&holding.name).unwrap_or_else(|| holding.to_string())),
                Form::Snapshot | Form::Replica => lines.push(holding.to_string()),
            }
        }
    }
    lines
}

impl std::fmt::Display for Holding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let form = match self.form {
            Form::Volume => "the volume",
            Form::Snapshot => "the snapshot",
            Form::Replica => "a replica of",
            Form::Partial => "the partial copy",
        };
        write!(f, "{form} {}", self.name)?;
        let Some(identity) = &self.identity else { return Ok(()) };
        if !identity.claim.is_empty() {
            write!(f, " of claim {}", identity.claim)?;
        }
        if let State::HandedOver { to } = &identity.state {
            write!(f, ", unless its move to node {to} has succeeded")?;
        }
        Ok(())
    }
}
