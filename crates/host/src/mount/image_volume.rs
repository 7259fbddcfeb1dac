//! Volumes whose contents come from images: image volumes of pods, and the `VOLUME`s of a container's own image.
//!
//! Guarantees: an image volume is mounted once per pod, and read-only. The `VOLUME`s of a container's image contain
//! what the image has there and are writable even if the root file system is not; they are deleted with the container.
//! A volume of the pod at the same path takes precedence.
//! Upstream: containerd's CRI plugin. Unlike there, an empty `VOLUME` does not hide a pod's volume that is mounted at a
//! parent directory.

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Component, Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags};
use rustix::mount::MountFlags;
use stead_node::action::{ImageConfig, Reason};

use crate::Host;
use crate::container::spec::BindMount;
use crate::host::Fault;
use crate::image::users;
use crate::mount;
use crate::record::remove_all;

/// Whether a mount refers to an image, by its id, and not to a volume of the pod.
pub fn is_image(volume: &str) -> bool {
    volume.starts_with("sha256:")
}

impl Host {
    /// Mounts an image for a pod and returns the path. `sub_path` must be a directory in the image.
    pub(crate) fn image_as_volume(&self, pod: &str, id: &str, sub_path: Option<&str>) -> Result<PathBuf, Fault> {
        let fault = |why: String| Fault {
            reason: Reason::CreateContainerError,
            message: format!("ImageVolumeMountFailed: {why}"),
        };
        let _mounting = self.locks.lock(&format!("{pod} {id}"));
        let _layers = self.images.lock_layers().map_err(|e| fault(e.to_string()))?;
        let dir = users::volume_directory(&self.paths.sandbox(pod), id);
        fs::create_dir_all(&dir).map_err(|e| fault(e.to_string()))?;
        let layers = self.images.layers_to_mount(id).map_err(|e| fault(e.to_string()))?;
        let layers = layers.ok_or_else(|| fault(format!("failed to resolve image {id:?}: not found")))?;
        let root = dir.join("root");
        mount_read_only(&layers, &dir, &root).map_err(|e| fault(format!("failed to mount image volume: {e}")))?;
        if let Some(sub_path) = sub_path.filter(|path| !path.is_empty()) {
            let found = check_directory(&root, Path::new(sub_path));
            found.map_err(|e| fault(format!("failed to ensure image subpath {sub_path:?}: {e}")))?;
        }
        Ok(root)
    }
}

fn mount_read_only(layers: &[PathBuf], dir: &Path, root: &Path) -> io::Result<()> {
    if mount::is_mount_point(root)? {
        return Ok(());
    }
    // Left from before a reboot. overlayfs does not accept a `volatile` upper directory a second time.
    remove_all(&dir.join("upper"))?;
    remove_all(&dir.join("work"))?;
    mount::overlay(layers, &dir.join("upper"), &dir.join("work"), root, true)?;
    let flags = MountFlags::BIND | MountFlags::RDONLY | MountFlags::NODEV;
    rustix::mount::mount_remount(root, flags, "").map_err(Into::into)
}

fn check_directory(root: &Path, sub_path: &Path) -> io::Result<()> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let root = rustix::fs::openat(CWD, root, flags | OFlags::DIRECTORY, Mode::empty())?;
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    let found = rustix::fs::openat2(&root, sub_path, flags, Mode::empty(), resolve)?;
    match FileType::from_raw_mode(rustix::fs::fstat(&found)?.st_mode) {
        FileType::Directory => Ok(()),
        _ => Err(io::Error::other("only directory subpath is supported")),
    }
}

/// Creates the `VOLUME`s of a container's image. They are directories of its root file system, and need a bind mount
/// only if that is read-only. `own` gives created directories to the pod's root user.
pub fn add_image_volumes(
    image: &ImageConfig,
    root: &Path,
    is_read_only: bool,
    own: impl Fn(&Path) -> io::Result<()>,
    mounts: &mut Vec<BindMount>,
) -> io::Result<()> {
    for volume in &image.volumes {
        let inner: PathBuf = Path::new(volume).components().filter(|p| matches!(p, Component::Normal(_))).collect();
        let target = Path::new("/").join(&inner);
        if inner.as_os_str().is_empty() || mounts.iter().any(|mount| target.starts_with(&mount.target)) {
            continue;
        }
        let found = mount::open_or_make(root, &inner, 0o755)?;
        own(&inner)?;
        if is_read_only {
            let source = fs::read_link(format!("/proc/self/fd/{}", found.as_raw_fd()))?;
            mounts.push(BindMount::own(source, &target.to_string_lossy(), false));
        }
    }
    Ok(())
}
