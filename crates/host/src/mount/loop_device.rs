//! Provisioned block volumes: a sparse file in the volume's directory, behind a loop device.
//!
//! Guarantees: a file has at most one device, so all pods share one cache. Only the kernel records which one. It stays
//! attached until the volume is deleted or the cluster goes down. A file never shrinks.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::sys::{LoopRequest, loop_ioctl};

/// The name of the file in the volume's directory.
pub const FILE: &str = stead_file_tree::copy::BLOCK_FILE;
/// The kernel ignores a part of a sector, so sizes are rounded up.
const BLOCK_BYTES: u64 = 4096;
/// Another program may take the free device before we do.
const ATTEMPTS_MAX: usize = 32;

/// Creates or grows the file, and attaches it.
pub fn ensure(directory: &Path, bytes: u64) -> io::Result<()> {
    let (path, bytes) = (directory.join(FILE), bytes.next_multiple_of(BLOCK_BYTES));
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .custom_flags(libc::O_NOFOLLOW)
        .open(&path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other(format!("{} is not a regular file", path.display())));
    }
    if file.metadata()?.len() < bytes {
        file.set_len(bytes)?;
        file.sync_all()?;
        File::open(directory)?.sync_all()?;
    }
    match attached(&path)?.first() {
        Some(device) => loop_ioctl(open(device)?.as_fd(), LoopRequest::Resize).map(drop),
        None => attach(&file),
    }
}

/// The device of a file with a file system in it. Where it can, it goes around the page cache, which would hold all
/// data twice.
pub fn attach_direct(path: &Path) -> io::Result<PathBuf> {
    if attached(path)?.is_empty() {
        attach(&open(path)?)?;
    }
    let device = attached(path)?
        .pop()
        .ok_or_else(|| io::Error::other(format!("{} has lost its loop device", path.display())))?;
    let _ = crate::program::run("losetup --direct-io=on", &device);
    Ok(device)
}

fn attach(file: &File) -> io::Result<()> {
    let control = open(Path::new("/dev/loop-control"))?;
    for _ in 0..ATTEMPTS_MAX {
        let number = loop_ioctl(control.as_fd(), LoopRequest::FindFree)?;
        let device = open(Path::new(&format!("/dev/loop{number}")))?;
        match loop_ioctl(device.as_fd(), LoopRequest::Attach(file.as_fd())) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
            outcome => return outcome.map(drop),
        }
    }
    Err(io::Error::other("other programs keep taking the free loop devices"))
}

/// The devices of this file, or of the files below this directory.
pub fn attached(path: &Path) -> io::Result<Vec<PathBuf>> {
    let (path, devices) = match fs::canonicalize(path).and_then(|path| Ok((path, fs::read_dir("/sys/block")?))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        found => found?,
    };
    let is_of_path = |device: &fs::DirEntry| {
        fs::read_to_string(device.path().join("loop/backing_file"))
            .is_ok_and(|file| Path::new(file.trim_end_matches('\n')).starts_with(&path))
    };
    Ok(devices.flatten().filter(is_of_path).map(|device| Path::new("/dev").join(device.file_name())).collect())
}

/// The path of the block device with these numbers, if it is a loop device.
pub fn with_numbers(major: u32, minor: u32) -> Option<PathBuf> {
    let device = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    let name = device.file_name()?;
    device.join("loop").exists().then(|| Path::new("/dev").join(name))
}

/// Detaches the files below a directory. The kernel waits with each until nobody has its device open.
pub fn detach_below(directory: &Path) -> io::Result<()> {
    attached(directory)?.iter().try_for_each(|device| loop_ioctl(open(device)?.as_fd(), LoopRequest::Detach).map(drop))
}

fn open(device: &Path) -> io::Result<File> {
    let opened = File::options().read(true).write(true).open(device);
    opened.map_err(|error| io::Error::new(error.kind(), format!("open {}: {error}", device.display())))
}
