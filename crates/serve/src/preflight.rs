//! Checks the machine before a start. Each error is one line that says what to do.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result, bail};
use stead_host::rootless::{self, Session};
use stead_io::files::make_dirs;
use stead_io::user;
use stead_store_disk::disk;

use crate::config::{Config, DESCRIPTION, Options};

/// The minimum free space for a new cluster.
const FREE_BYTES_MIN: u64 = 64 << 20;
/// The same for an existing cluster, whose start writes few files.
const FREE_BYTES_AGAIN_MIN: u64 = 1 << 20;
/// Files that are created once. If one of them was missing, a start would create another cluster.
const MADE_ONCE: [&str; 4] = [DESCRIPTION, "pki/ca.key", "pki/ca.crt", "pki/sa.key"];

/// Checks permissions, the data directory and its free space. An existing cluster needs very little of it.
pub fn preflight(options: &Options, needs_root: bool) -> Result<()> {
    let dir = &options.data_dir;
    if needs_root && !rustix::process::geteuid().is_root() {
        bail!("a machine that joins a cluster needs root: run this with sudo");
    }
    make_dirs(dir, 0o755).with_context(|| format!("{} cannot be made; choose another --data-dir", dir.display()))?;
    check_writable(dir)?;
    check_whole(dir)?;
    let least = if dir.join(DESCRIPTION).exists() { FREE_BYTES_AGAIN_MIN } else { FREE_BYTES_MIN };
    let space = rustix::fs::statvfs(dir).with_context(|| format!("look at the disk of {}", dir.display()))?;
    let free = space.f_bavail * space.f_frsize;
    if free < least {
        bail!(
            "the disk of {} is full ({} MB free): free at least {} MB or choose another --data-dir",
            dir.display(),
            free >> 20,
            least >> 20
        );
    }
    Ok(())
}

/// An ordinary user's cluster without a node stays so.
pub fn wants_nodes(options: &Options) -> bool {
    let kept = || Config::read(&options.data_dir).ok().flatten().map(|kept| kept.nodes).filter(|_| !user::is_root());
    !options.no_node && options.nodes.or_else(kept) != Some(0)
}

/// Moves the server of an ordinary user into its namespaces. It must still have a single thread.
pub fn enter_if_rootless(options: &Options) -> Result<()> {
    if user::is_sandbox(&options.data_dir) {
        rootless::enter(&options.data_dir, Session::Leave)?;
        return crate::sandbox_room::Room::of(&options.data_dir)?.guard();
    }
    if !user::is_rootless_cluster(&options.data_dir) && (user::is_root() || !wants_nodes(options)) {
        return Ok(());
    }
    let of_root = [
        ("--ha", options.is_ha),
        ("a node of a cluster on --etcd", !options.etcd.endpoints.is_empty()),
        ("--volume-disk", options.volume_disk.is_some()),
        ("--listen-address", options.listen_address.flatten().is_some()),
        ("--site-address", options.site.address.is_some()),
        ("--site-range", options.site.range.is_some()),
    ];
    for (feature, _) in of_root.iter().filter(|(_, is_asked)| *is_asked) {
        rootless::require_root(feature)?;
    }
    let dir = &options.data_dir;
    make_dirs(dir, 0o755).with_context(|| format!("{} cannot be made; choose another --data-dir", dir.display()))?;
    let session = if options.notify.is_some() { Session::Leave } else { Session::Keep };
    match rootless::enter(dir, session) {
        Err(why) if !user::is_rootless_cluster(dir) => {
            bail!(
                "pods cannot run without root: {why}. Or use `sudo stead up`, or `stead up --no-node` for the control plane alone"
            )
        }
        entered => Ok(entered?),
    }
}

/// Rejects a read-only disk. After an error only opening a file shows this, not the mount flags.
fn check_writable(dir: &Path) -> Result<()> {
    let opened = File::options().write(true).open(dir.join("lock"));
    match opened.map_err(anyhow::Error::from) {
        Err(error) if disk::is_read_only(&error) => bail!(
            "the disk of {} is read-only: see what the kernel says of it (dmesg), and make it writable again",
            dir.display()
        ),
        _ => Ok(()),
    }
}

/// Rejects a data directory from which files were deleted that belong to the store.
fn check_whole(dir: &Path) -> Result<()> {
    let witness = disk::witness_path(&dir.join("store"));
    let missing = MADE_ONCE.iter().map(|part| dir.join(part)).find(|part| !part.exists());
    match missing.filter(|_| witness.exists()) {
        None => Ok(()),
        Some(part) => bail!(
            "{} is missing, but the cluster was up before: put it back from a backup. Or accept the loss by removing {}, and start \
             again: then it is made anew, and what was made with the old one does not belong to the cluster any more",
            part.display(),
            witness.display()
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_of_a_cluster_is_named() {
        let dir = std::env::temp_dir().join(format!("stead-preflight-{}", std::process::id()));
        let options = Options { data_dir: dir.clone(), ..Options::default() };
        preflight(&options, false).unwrap();
        std::fs::create_dir(dir.join("pki")).unwrap();
        std::fs::write(dir.join("store.witness"), "").unwrap();
        for part in MADE_ONCE {
            let refusal = preflight(&options, false).unwrap_err().to_string();
            assert!(refusal.starts_with(&format!("{}/{part} is missing", dir.display())), "{refusal}");
            std::fs::write(dir.join(part), "").unwrap();
        }
        preflight(&options, false).unwrap();
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
