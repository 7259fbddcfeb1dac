//! Reads and writes a user's files as that user.
//!
//! New files then belong to the user, it works in NFS homes that reject root, and a malicious symbolic link reaches
//! only what the user may change anyway.

use std::fs::{self, File, Metadata};
use std::io::Read;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow};
use rustix::process::{Gid, Uid};
use stead_api::document::parse_yaml;

use super::edit::BYTES_MAX;
use super::entries;
use super::own::OwnKubeconfig;

/// kubectl's directory in a home.
const DIRECTORY: &str = ".kube";
/// The mode bit of directories such as `/tmp`, where everybody may create files.
const WRITABLE_BY_OTHERS: u32 = 0o002;

/// A user and group ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

impl Owner {
    fn of(metadata: &Metadata) -> Owner {
        Owner { uid: metadata.uid(), gid: metadata.gid() }
    }
}

/// The user who ran sudo, doas or pkexec.
pub fn caller() -> Option<Owner> {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u32>().ok();
    if !stead_io::user::is_root() {
        return None;
    }
    let of_sudo = || Some(Owner { uid: number("SUDO_UID")?, gid: number("SUDO_GID")? });
    let of_doas = || super::place::account(&std::env::var("DOAS_USER").ok()?).map(|account| account.owner);
    let of_pkexec = || super::place::account(&number("PKEXEC_UID")?.to_string()).map(|account| account.owner);
    of_sudo().or_else(of_doas).or_else(of_pkexec).filter(|owner| owner.uid != 0)
}

/// The user to become for a path: the owner of the first directory on it that is not root's. In a directory of root
/// where everybody may create files it is the caller of sudo. None: stay root.
fn of_path(path: &Path) -> Option<Owner> {
    if !stead_io::user::is_root() {
        return None;
    }
    let mut steps: Vec<&Path> = path.ancestors().filter(|step| !step.as_os_str().is_empty()).collect();
    steps.reverse();
    let mut last = None;
    for metadata in steps.into_iter().map_while(|step| fs::metadata(step).ok()) {
        if metadata.uid() != 0 {
            return Some(Owner::of(&metadata));
        }
        last = Some(metadata);
    }
    let is_open = last.is_some_and(|metadata| metadata.is_dir() && metadata.mode() & WRITABLE_BY_OTHERS != 0);
    if is_open { caller() } else { None }
}

/// Runs `work` as the owner of a file, on a thread of its own: only that thread changes its user.
///
/// # Errors
/// Those of `work`, and when this process may not change its user.
pub fn as_owner<T: Send>(path: &Path, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let Some(owner) = of_path(path) else { return work() };
    let become_owner = || {
        rustix::thread::set_thread_groups(&[])?;
        let (uid, gid) = (Uid::from_raw(owner.uid), Gid::from_raw(owner.gid));
        rustix::thread::set_thread_res_gid(gid, gid, gid)?;
        rustix::thread::set_thread_res_uid(uid, uid, uid)
    };
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            become_owner().with_context(|| format!("become user {} to change {}", owner.uid, path.display()))?;
            work()
        });
        thread.join().unwrap_or_else(|_| Err(anyhow!("the change of {} broke off", path.display())))
    })
}

/// Gives a kubeconfig in a user's home to that user if it belongs to root and has this cluster, and its directory, too.
/// Earlier versions created them as root.
///
/// # Errors
/// When the owner cannot be changed.
pub fn adopt(path: &Path, own: &OwnKubeconfig) -> Result<()> {
    let Some(owner) = path.parent().and_then(of_path) else { return Ok(()) };
    if let Some(dir) = path.parent().filter(|dir| dir.file_name().is_some_and(|name| name == DIRECTORY)) {
        let opened = File::options().read(true).custom_flags(no_follow()).open(dir);
        if let Ok(dir) = opened
            && dir.metadata().is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == 0)
        {
            give(&dir, path, owner)?;
        }
    }
    let opened = File::options().read(true).custom_flags(no_follow()).open(path);
    let Ok(file) = opened else { return Ok(()) };
    let metadata = file.metadata()?;
    if metadata.uid() != 0 || !metadata.is_file() || metadata.nlink() != 1 {
        return Ok(());
    }
    let mut text = String::new();
    if (&file).take(BYTES_MAX).read_to_string(&mut text).is_err() {
        return Ok(());
    }
    let is_ours = parse_yaml(&text).is_ok_and(|document| entries::has(&document.value, own));
    if is_ours { give(&file, path, owner) } else { Ok(()) }
}

fn give(file: &File, path: &Path, owner: Owner) -> Result<()> {
    let (uid, gid) = (Uid::from_raw(owner.uid), Gid::from_raw(owner.gid));
    rustix::fs::fchown(file, Some(uid), Some(gid))
        .with_context(|| format!("give {} to user {}", path.display(), owner.uid))
}

fn no_follow() -> i32 {
    // NONBLOCK: opening a named pipe does not wait for a writer.
    (rustix::fs::OFlags::NOFOLLOW | rustix::fs::OFlags::NONBLOCK).bits().cast_signed()
}

/// Resolves `..` and symbolic links as far as the path exists, so that `of_path` sees the real directories.
pub fn real(path: &Path) -> PathBuf {
    let mut path = path.to_owned();
    for _ in 0..16 {
        match fs::read_link(&path) {
            // A link to a file that does not exist yet.
            Ok(target) => path = path.parent().unwrap_or(Path::new("/")).join(target),
            Err(_) => break,
        }
    }
    let mut missing = Vec::new();
    let mut there = path.as_path();
    loop {
        if let Ok(found) = fs::canonicalize(there) {
            return missing.iter().rev().fold(found, |path, name| path.join(name));
        }
        match (there.parent(), there.file_name()) {
            (Some(parent), Some(name)) => {
                missing.push(name.to_owned());
                there = parent;
            }
            _ => return path,
        }
    }
}
