//! `local` volumes: a directory of the node, or a device that gets mounted for each pod.
//!
//! Guarantees: a device is formatted only if it is blank, nobody uses it, and it has no signature of a file system,
//! partition table, RAID or anything else.
//! Upstream: the kubelet's `local` plugin, and `SafeFormatAndMount` of mount-utils.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;

use stead_node::action::{FsGroup, LocalVolume};

use super::{blank, fs_group, is_mount_point, unmount};
use crate::program;

/// The exit code of fsck(8) for errors that it has left.
const ERRORS_UNCORRECTED: i32 = 4;

pub fn is_device(volume: &LocalVolume) -> bool {
    fs::metadata(&volume.path).is_ok_and(|meta| meta.file_type().is_block_device())
}

/// `at` is the pod's mount point, which a directory needs only for its `mountOptions`.
pub fn ensure(volume: &LocalVolume, at: &Path, group: Option<FsGroup>) -> io::Result<()> {
    if is_mount_point(at)? {
        return Ok(());
    }
    if is_device(volume) {
        return mount_device(volume, at, group);
    }
    let path = &volume.path;
    match fs::metadata(path) {
        Ok(meta) if meta.is_dir() => {}
        Ok(_) => return Err(io::Error::other(format!("path {path:?} is not a directory or a block device"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(io::Error::new(error.kind(), format!("path {path:?} does not exist")));
        }
        Err(error) => return Err(error),
    }
    if let Some(group) = group {
        fs_group::apply(path, group)?;
    }
    if volume.options.is_empty() { Ok(()) } else { mount("mount --options bind", volume, at) }
}

/// Returns the type of the file system if it has made one.
pub fn format_if_blank(volume: &LocalVolume) -> io::Result<Option<&str>> {
    let kind = fs_type(volume)?.unwrap_or("ext4");
    if !is_unused(&volume.path)? || !signatures(&volume.path)?.is_empty() {
        return Ok(None);
    }
    if !blank::is_blank(&volume.path)? {
        let device = volume.path.display();
        let repair = match kind {
            "xfs" => "xfs_repair",
            "btrfs" => "btrfs rescue super-recover",
            _ => "e2fsck",
        };
        return Err(io::Error::other(format!(
            "{device} has data but no file system that can be recognized; if it had one, repair it with \
             `{repair} {device}`; if nothing on it is needed, run `mkfs.{kind} {device}`"
        )));
    }
    format(&volume.path, kind, is_read_only(volume))?;
    Ok(Some(kind))
}

fn fs_type(volume: &LocalVolume) -> io::Result<Option<&str>> {
    let kind = volume.fs_type.as_deref();
    if kind.is_some_and(|kind| !kind.bytes().all(|byte| byte.is_ascii_alphanumeric())) {
        return Err(io::Error::other(format!("invalid fsType {:?}", kind.unwrap_or_default())));
    }
    Ok(kind)
}

/// The kernel refuses an exclusive open while another pod, or anything else, has mounted the device.
fn is_unused(device: &Path) -> io::Result<bool> {
    match File::options().read(true).custom_flags(libc::O_EXCL).open(device) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Ok(false),
        Err(error) => Err(error),
    }
}

fn signatures(device: &Path) -> io::Result<String> {
    program::run("wipefs --no-act --noheadings --output TYPE", device)
}

fn is_read_only(volume: &LocalVolume) -> bool {
    volume.read_only || volume.options.iter().any(|option| option == "ro")
}

fn mount_device(volume: &LocalVolume, at: &Path, group: Option<FsGroup>) -> io::Result<()> {
    let kind = fs_type(volume)?;
    let is_unused = is_unused(&volume.path)?;
    let signatures = signatures(&volume.path)?;
    if is_unused && !is_read_only(volume) {
        check(&volume.path)?;
    }
    mount(&format!("mount --types {}", kind.unwrap_or("auto")), volume, at).map_err(|error| {
        match signatures.lines().next() {
            Some(found) => io::Error::other(format!("{} holds {found}: {error}", volume.path.display())),
            None => error,
        }
    })?;
    if let Some(group) = group.filter(|_| is_unused)
        && let Err(error) = fs_group::apply(at, group)
    {
        // The next attempt would take the volume for finished.
        unmount(at)?;
        return Err(error);
    }
    Ok(())
}

fn format(device: &Path, kind: &str, is_read_only: bool) -> io::Result<()> {
    if is_read_only {
        let device = device.display();
        return Err(io::Error::other(format!(
            "cannot mount unformatted disk {device} as we are manipulating it in read-only mode"
        )));
    }
    // A data disk needs no blocks that are reserved for root.
    let options = if matches!(kind, "ext3" | "ext4") { " -m0" } else { "" };
    program::run(&format!("mkfs.{kind}{options}"), device).map(drop)
}

fn check(device: &Path) -> io::Result<()> {
    let output = program::command("fsck -a", device)?.output()?;
    if output.status.code() == Some(ERRORS_UNCORRECTED) {
        let device = device.display();
        let said = String::from_utf8_lossy(&output.stdout);
        return Err(io::Error::other(format!(
            "'fsck' found errors on device {device} but could not correct them: {said:.400}"
        )));
    }
    Ok(())
}

fn mount(words: &str, volume: &LocalVolume, at: &Path) -> io::Result<()> {
    fs::create_dir_all(at)?;
    let mut command = program::command(&format!("{words} --source"), &volume.path)?;
    for option in &volume.options {
        command.args(["--options", option]);
    }
    program::output_of("mount", command.arg("--target").arg(at)).map(drop)
}
