//! The registry of all clusters on this machine, including stopped ones: a new cluster must not use their ranges.
//!
//! It contains one link for each cluster with nodes, to the configuration in its data directory. Users may delete data
//! directories in any way; the next start of any cluster then removes the link and all leftovers. A copy of a data
//! directory becomes a separate cluster when it is started.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use stead_api::Cidr;
use stead_io::files::write_private;
use stead_io::logging::warn;

use crate::config::{Config, DESCRIPTION};

/// Where the links are.
const DIRECTORY: &str = "/var/lib/stead-clusters";

/// The directory of the registry. A cluster without root is alone in its namespaces.
pub fn directory() -> &'static Path {
    Path::new(if stead_host::rootless::is_inside() { "/run/stead/.clusters" } else { DIRECTORY })
}

/// A lock: while it is held, no other cluster selects ranges.
pub struct Neighbours {
    directory: PathBuf,
    _lock: File,
}

impl Neighbours {
    /// Waits for the lock.
    ///
    /// # Errors
    /// When the directory cannot be made or locked.
    pub fn of_machine() -> Result<Neighbours> {
        Neighbours::in_directory(directory()).with_context(|| format!("open {DIRECTORY}"))
    }

    fn in_directory(directory: &Path) -> io::Result<Neighbours> {
        stead_io::files::make_dirs(directory, 0o700)?;
        let lock = File::create(directory.join("lock"))?;
        lock.lock()?;
        Ok(Neighbours { directory: directory.to_owned(), _lock: lock })
    }

    /// The ranges of all clusters.
    pub fn ranges(&self) -> Vec<Cidr> {
        let known = self.links().into_iter().filter_map(|link| described(&link));
        known
            .flat_map(|config| [config.service_cidr, config.pod_cidr].into_iter().chain(config.balancer_cidrs))
            .collect()
    }

    fn links(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(&self.directory).into_iter().flatten().flatten().map(|entry| entry.path());
        entries.filter(|path| path.is_symlink()).collect()
    }

    /// The data directory of the cluster whose id starts with this text.
    pub fn data_dir(&self, id: &str) -> Option<PathBuf> {
        let is_it =
            |link: &PathBuf| link.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(id.as_bytes()));
        Some(fs::read_link(self.links().into_iter().find(is_it)?).ok()?.parent()?.to_owned())
    }

    /// Removes the leftovers of clusters whose data directory was deleted. Running clusters with a moved directory are
    /// kept, and so is the one that is starting.
    pub fn forget_gone(&self, starting: Option<&str>) {
        for id in &self.gone() {
            if Some(id.as_str()) == starting {
                continue;
            }
            let link = self.directory.join(id);
            let forgotten = match moved_to(id) {
                Some(description) => {
                    fs::remove_file(&link).and_then(|()| symlink(description, &link)).map_err(Into::into)
                }
                None => forget(id, &link).and_then(|()| {
                    let _ = fs::remove_file(self.network(id));
                    Ok(fs::remove_file(&link)?)
                }),
            };
            if let Err(error) = forgotten {
                warn(format_args!("what is left of the deleted cluster {id}: {error:#}"));
            }
        }
    }

    /// The ids of the clusters whose leftovers the next start removes.
    pub fn deleted(&self) -> Vec<String> {
        self.gone().into_iter().filter(|id| moved_to(id).is_none()).collect()
    }

    /// The ids of the clusters that have no server, and whose data directory is not where it was.
    fn gone(&self) -> Vec<String> {
        let mut ids = Vec::new();
        for link in self.links().into_iter().filter(|link| is_gone(link)) {
            let Some(id) = link.file_name().and_then(|name| name.to_str()) else { continue };
            let network = fs::read_to_string(self.network(id)).unwrap_or_default();
            let is_others = is_of_another_network(&network) || is_elsewhere(&link);
            if !stead_host::network::is_served(id) && !is_others {
                ids.push(id.to_owned());
            }
        }
        ids
    }

    /// The file with the network namespace in which a cluster was last started.
    fn network(&self, id: &str) -> PathBuf {
        self.directory.join(format!("{id}.network"))
    }

    /// Registers a cluster after its configuration was written.
    ///
    /// # Errors
    /// When the link cannot be made.
    pub fn add(&self, config: &Config, data_dir: &Path) -> Result<()> {
        // The file is optional: a full disk must not prevent the start.
        let _ = write_private(&self.network(&config.id), own_network().as_bytes());
        let link = self.directory.join(&config.id);
        let description = fs::canonicalize(data_dir.join(DESCRIPTION))?;
        if fs::read_link(&link).ok().as_ref() == Some(&description) {
            return Ok(());
        }
        let _ = fs::remove_file(&link);
        symlink(&description, &link).with_context(|| format!("link {}", link.display()))
    }
}

/// The boot id and the network namespace.
pub fn own_network() -> String {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let network = fs::read_link("/proc/self/ns/net").unwrap_or_default();
    format!("{} {}", boot.trim(), network.display())
}

/// Whether processes run in another network namespace. Leftovers there cannot be removed from here.
fn is_of_another_network(written: &str) -> bool {
    let own = own_network();
    let (Some((boot, network)), Some((own_boot, own))) = (written.split_once(' '), own.split_once(' ')) else {
        return false;
    };
    let is_there = |process: PathBuf| fs::read_link(process.join("ns/net")).is_ok_and(|one| one == Path::new(network));
    boot == own_boot && network != own && processes().any(is_there)
}

fn processes() -> impl Iterator<Item = PathBuf> {
    fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Whether a data directory is a copy of one that still exists, and both have the same id.
pub fn is_copy(clusters: &Path, config: &Config, data_dir: &Path) -> bool {
    let link = clusters.join(&config.id);
    let place = |dir: &Path| fs::metadata(dir).map(|dir| (dir.dev(), dir.ino())).ok();
    let original = fs::read_link(&link).ok().filter(|_| described(&link).is_some());
    original.is_some_and(|original| original.parent().and_then(place) != place(data_dir))
}

fn forget(id: &str, link: &Path) -> Result<()> {
    let description = fs::read_link(link)?;
    Ok(stead_host::network::forget(id, description.parent().unwrap_or(&description))?)
}

/// The configuration of a running cluster whose data directory was moved, found through its mounts.
fn moved_to(id: &str) -> Option<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    let places = mounts.lines().filter_map(|line| line.split(' ').nth(4)?.split_once("/nodes/"));
    let mut places: Vec<&Path> = places.map(|(data_dir, _)| Path::new(data_dir)).collect();
    places.dedup();
    let place =
        places.into_iter().find(|dir| Config::read(dir).ok().flatten().is_some_and(|config| config.id == id))?;
    Some(place.join(DESCRIPTION))
}

/// Whether a server or shim in another mount namespace sees the configuration, for instance a cluster in a container.
fn is_elsewhere(link: &Path) -> bool {
    let Ok(description) = fs::read_link(link) else { return false };
    let inside = description.strip_prefix("/").unwrap_or(&description);
    let is_stead = |process: &PathBuf| {
        // A shim was started as /proc/self/exe.
        fs::read_to_string(process.join("comm")).is_ok_and(|name| matches!(name.trim(), "stead" | "exe"))
    };
    processes().filter(is_stead).any(|process| process.join("root").join(inside).exists())
}

/// The cluster behind a link, if it is still that cluster.
fn described(link: &Path) -> Option<Config> {
    let found = fs::read_link(link).ok().and_then(|path| Config::read(path.parent()?).ok().flatten());
    found.filter(|config| link.file_name().is_some_and(|name| name == config.id.as_str()))
}

/// Whether the configuration was deleted or belongs to another cluster. One that cannot be read because of a disk error
/// still exists: otherwise its containers would be killed.
fn is_gone(link: &Path) -> bool {
    match fs::metadata(link) {
        Err(error) => error.kind() == io::ErrorKind::NotFound,
        Ok(_) => {
            let found = fs::read_link(link).ok().and_then(|path| Config::read(path.parent()?).ok().flatten());
            found.is_some_and(|config| link.file_name().is_some_and(|name| name != config.id.as_str()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Options;

    #[test]
    fn a_cluster_that_is_down_keeps_its_ranges_until_it_is_deleted() {
        let root = std::env::temp_dir().join(format!("stead-neighbours-{}", std::process::id()));
        let make = |name: &str| {
            let options = Options { data_dir: root.join(name), ..Options::default() };
            fs::create_dir_all(&options.data_dir).unwrap();
            let neighbours = Neighbours::in_directory(&root.join("clusters")).unwrap();
            neighbours.forget_gone(None);
            let config = Config::settle(&options, &neighbours.ranges(), name).unwrap();
            config.save(&options.data_dir).unwrap();
            neighbours.add(&config, &options.data_dir).unwrap();
            config.pod_cidr.to_string()
        };
        assert_eq!(make("one"), "10.244.0.0/16");
        assert_eq!(make("two"), "10.245.0.0/16", "the first is only down");
        assert_eq!(make("one"), "10.244.0.0/16", "and comes back as it was");
        let description = root.join("one").join(DESCRIPTION);
        let text = fs::read(&description).unwrap();
        fs::write(&description, "{").unwrap();
        Neighbours::in_directory(&root.join("clusters")).unwrap().forget_gone(None);
        assert!(root.join("clusters/one").is_symlink(), "a damaged description is no deleted cluster");
        fs::write(&description, text).unwrap();
        fs::remove_dir_all(root.join("one")).unwrap();
        assert_eq!(make("three"), "10.244.0.0/16", "the first is deleted");
        assert!(!root.join("clusters/one").is_symlink() && !root.join("clusters/one.network").exists());
        assert!(!is_of_another_network(&own_network()), "our own");
        assert!(!is_of_another_network(&format!("{}7", own_network())), "nobody lives there");
        fs::remove_dir_all(&root).unwrap();
    }
}
