//! Mounts the root file system of a container with overlayfs: the layers of its image and a writable layer.
//!
//! Guarantees: the paths of layers may contain any characters and have any length. An image may repeat layers, or have
//! none.

use std::collections::BTreeSet;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::CWD;
use rustix::mount::{MountFlags, MoveMountFlags};
use stead_io::user;

use super::{mount, unmount};
use crate::mount::DirFd;
use crate::record::remove_all;

/// Mounts an image's layers (lowest first) below a new writable layer.
pub fn overlay(layers: &[PathBuf], upper: &Path, work: &Path, target: &Path, no_devices: bool) -> io::Result<()> {
    for dir in [upper, work, target] {
        fs::create_dir_all(dir)?;
    }
    fs::set_permissions(upper, fs::Permissions::from_mode(0o755))?;
    let mut layers = without_repeats(layers);
    // overlayfs needs a lower layer.
    if layers.is_empty() {
        let empty = work.with_file_name("empty");
        fs::create_dir_all(&empty)?;
        layers.push(empty);
    }
    // By descriptor, because these paths may be long and all options have to fit into one page.
    let writable = [DirFd::open(upper)?, DirFd::open(work)?];
    let lower: Vec<String> = layers.iter().rev().map(|layer| escape(layer)).collect();
    let [upper_name, work_name] = writable.each_ref().map(DirFd::path);
    if let Some(missing) = layers.iter().find(|layer| !layer.is_dir()) {
        let why = "a layer of the image is missing; the next start of stead fetches the image again";
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("{}: {why}", missing.display())));
    }
    let mut paths = format!("lowerdir={},upperdir={upper_name},workdir={work_name}", lower.join(":"));
    if user::is_mapped() {
        paths += ",userxattr";
    }
    if paths.len() > OPTIONS_BYTES_MAX {
        return overlay_by_layer(&layers, &writable, target, no_devices);
    }
    let mut flags = MountFlags::empty();
    if no_devices {
        flags |= MountFlags::NODEV;
    }
    // `volatile`: files outside volumes are deleted with the container, so unmounting need not sync them.
    let volatile = mount("overlay", "overlay", target, flags, &format!("{paths},volatile"));
    let result = match volatile {
        Err(rustix::io::Errno::INVAL) => mount("overlay", "overlay", target, flags, &paths),
        result => result,
    };
    result.map_err(|e| match e {
        rustix::io::Errno::NODEV => io::Error::other(
            "the kernel has no overlayfs: load it (modprobe overlay) or boot a kernel built with CONFIG_OVERLAY_FS",
        ),
        rustix::io::Errno::INVAL => io::Error::other(format!(
            "overlayfs refuses {} as its writable layer: put the data directory on ext4, xfs or btrfs (--data-dir)",
            upper.display()
        )),
        e => io::Error::from(e),
    })
}

/// overlayfs refuses a directory that it is given twice. A layer's highest position covers every path of its lower
/// ones, so those add nothing.
fn without_repeats(layers: &[PathBuf]) -> Vec<PathBuf> {
    let mut seen = BTreeSet::new();
    let mut kept: Vec<PathBuf> = layers.iter().rev().filter(|layer| seen.insert(*layer)).cloned().collect();
    kept.reverse();
    kept
}

/// The kernel accepts one page of options. Leaves room for `,volatile`.
const OPTIONS_BYTES_MAX: usize = 4000;
/// The longest value that fsconfig(2) accepts for an option.
const OPTION_BYTES_MAX: usize = 255;

/// Adds the layers one by one with fsconfig(2), if their paths do not fit into one page of options.
fn overlay_by_layer(layers: &[PathBuf], writable: &[DirFd; 2], target: &Path, no_devices: bool) -> io::Result<()> {
    let too_old = |e: rustix::io::Errno| match e {
        rustix::io::Errno::INVAL => io::Error::other(format!(
            "the image has {} layers, more than this kernel can stack in this data directory: Linux 6.8 can, \
             or a --data-dir with a shorter path",
            layers.len()
        )),
        e => e.into(),
    };
    let fs = rustix::mount::fsopen("overlay", rustix::mount::FsOpenFlags::FSOPEN_CLOEXEC)?;
    for layer in layers.iter().rev() {
        if layer.as_os_str().len() <= OPTION_BYTES_MAX {
            rustix::mount::fsconfig_set_string(fs.as_fd(), "lowerdir+", layer.as_path()).map_err(too_old)?;
        } else {
            let opened = DirFd::open(layer)?;
            rustix::mount::fsconfig_set_string(fs.as_fd(), "lowerdir+", opened.path()).map_err(too_old)?;
        }
    }
    let [upper, work] = writable.each_ref().map(DirFd::path);
    rustix::mount::fsconfig_set_string(fs.as_fd(), "upperdir", upper)?;
    rustix::mount::fsconfig_set_string(fs.as_fd(), "workdir", work)?;
    rustix::mount::fsconfig_set_flag(fs.as_fd(), "volatile")?;
    if user::is_mapped() {
        rustix::mount::fsconfig_set_flag(fs.as_fd(), "userxattr")?;
    }
    rustix::mount::fsconfig_create(fs.as_fd())?;
    let mut flags = rustix::mount::MountAttrFlags::empty();
    if no_devices {
        flags |= rustix::mount::MountAttrFlags::MOUNT_ATTR_NODEV;
    }
    let tree = rustix::mount::fsmount(fs.as_fd(), rustix::mount::FsMountFlags::FSMOUNT_CLOEXEC, flags)?;
    rustix::mount::move_mount(tree.as_fd(), "", CWD, target, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
    Ok(())
}

/// Escapes a path for the options of overlayfs, where a colon separates layers and a comma options.
fn escape(path: &Path) -> String {
    let mut out = String::new();
    for letter in path.display().to_string().chars() {
        if matches!(letter, '\\' | ':' | ',') {
            out.push('\\');
        }
        out.push(letter);
    }
    out
}

/// Checks that this machine can mount the root file systems of containers, by mounting an overlay below `dir`.
///
/// # Errors
/// One line that says what to do.
pub fn check_overlay(dir: &Path) -> io::Result<()> {
    let probe = dir.join("overlay-probe");
    // An earlier check that was killed may have left its mount.
    let clear = || unmount(&probe.join("merged")).and_then(|()| remove_all(&probe));
    clear()?;
    fs::create_dir_all(probe.join("lower"))?;
    let layers = [probe.join("lower")];
    let stacked = overlay(&layers, &probe.join("upper"), &probe.join("work"), &probe.join("merged"), false);
    clear()?;
    stacked.map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied if user::is_mapped() => {
            io::Error::other("pods without root need Linux 5.11 or later")
        }
        io::ErrorKind::PermissionDenied => io::Error::other(
            "this root may not mount (CAP_SYS_ADMIN is missing, as in a container without privileges): \
             run stead on the machine itself, or `stead up --no-node` for the control plane alone",
        ),
        _ => error,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mount::mounts_below;

    fn dir(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("stead-overlay-{}-{name}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    #[test]
    #[ignore = "needs root"]
    fn an_image_with_many_layers_can_be_mounted() {
        let dir = dir("layers");
        let layers: Vec<PathBuf> = (0..120).map(|n| dir.join(format!("{n:024}"))).collect();
        for (number, layer) in layers.iter().enumerate() {
            fs::create_dir(layer).unwrap();
            fs::write(layer.join("top"), number.to_string()).unwrap();
        }
        let root = dir.join("root");
        overlay(&layers, &dir.join("upper"), &dir.join("work"), &root, true).unwrap();
        assert_eq!(fs::read_to_string(root.join("top")).unwrap(), "119");
        unmount(&root).unwrap();
        fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    #[ignore = "needs root"]
    fn layers_may_have_any_path() {
        let long = "l".repeat(250);
        for place in ["a,b", "a:b", r"a\b", "ü = x", &format!("{long}/{long}/{long}")] {
            let dir = dir("places").join(place);
            // Enough layers for the long paths to exceed one page.
            let layers: Vec<PathBuf> = (0..6).map(|n| dir.join(format!("layer-{n}"))).collect();
            for layer in &layers {
                fs::create_dir_all(layer).unwrap();
                fs::write(layer.join("top"), layer.display().to_string()).unwrap();
            }
            let (root, top) = (dir.join("root"), &layers[5]);
            overlay(&layers, &dir.join("upper"), &dir.join("work"), &root, true).unwrap();
            assert_eq!(fs::read_to_string(root.join("top")).unwrap(), top.display().to_string());
            assert_eq!(mounts_below(&dir).unwrap(), std::slice::from_ref(&root), "{place}");
            unmount(&root).unwrap();
        }
        fs::remove_dir_all(dir("places")).unwrap();
    }
}
