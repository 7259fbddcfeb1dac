//! Resolves symlinks in the mount points of a container, across its image and its volumes.
//!
//! Guarantees: a dangling symlink resolves to the path of its missing target, as with other runtimes, and none leads
//! out of the container. The result is only a path: the runtime resolves it again inside the container's root.
//! Upstream: the securejoin library, with which container runtimes resolve mount points.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

/// The kernel's limit on symlinks in one path.
const LINKS_MAX: usize = 40;

/// The file system that the container will see: its root and the mounts on it.
pub struct ContainerView<'a> {
    root: &'a Path,
    mounts: Vec<Mounted>,
}

struct Mounted {
    target: PathBuf,
    /// `None` for file systems that are created for each container and contain no symlinks to follow.
    source: Option<PathBuf>,
}

impl ContainerView<'_> {
    pub fn of(root: &Path) -> ContainerView<'_> {
        let system = ["/dev", "/proc", "/sys"].map(|target| Mounted { target: target.into(), source: None });
        ContainerView { root, mounts: system.into() }
    }

    /// Adds a mount. `target` must not contain symlinks.
    pub fn mount(&mut self, target: PathBuf, source: PathBuf) {
        self.mounts.push(Mounted { target, source: Some(source) });
    }

    /// Returns the directory on the node that holds `place`, and the path of `place` below it. `place` must not contain
    /// symlinks.
    pub fn find<'a>(&'a self, place: &'a Path) -> Option<(&'a Path, &'a Path)> {
        let mut covering: Vec<&Mounted> = self.mounts.iter().filter(|mount| place.starts_with(&mount.target)).collect();
        // The sort is stable: of two mounts on the same path the later one covers the earlier one.
        covering.sort_by_key(|mount| mount.target.components().count());
        let Some(mount) = covering.last() else { return Some((self.root, place.strip_prefix("/").ok()?)) };
        Some((mount.source.as_deref()?, place.strip_prefix(&mount.target).ok()?))
    }

    /// Resolves all symlinks in a path of the container.
    pub fn resolve(&self, wanted: &Path) -> io::Result<PathBuf> {
        let mut place = PathBuf::from("/");
        let mut rest = VecDeque::from(steps(wanted));
        let mut links = 0;
        while let Some(step) = rest.pop_front() {
            if step == ".." {
                place.pop();
                continue;
            }
            place.push(step);
            let target = self.find(&place).and_then(|(tree, inner)| fs::read_link(tree.join(inner)).ok());
            let Some(target) = target else { continue };
            links += 1;
            if links > LINKS_MAX {
                return Err(io::Error::other(format!("too many levels of symbolic links in {}", wanted.display())));
            }
            place.pop();
            if target.is_absolute() {
                place = "/".into();
            }
            for step in steps(&target).into_iter().rev() {
                rest.push_front(step);
            }
        }
        Ok(place)
    }
}

fn steps(path: &Path) -> Vec<OsString> {
    let real = path.components().filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
    real.map(|part| part.as_os_str().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn dangling_symlinks_resolve_to_the_path_of_their_target() {
        let dir = std::env::temp_dir().join(format!("stead-mount-point-{}", std::process::id()));
        let (root, volume) = (dir.join("root"), dir.join("volume"));
        fs::create_dir_all(root.join("etc")).unwrap();
        fs::create_dir_all(&volume).unwrap();
        symlink("../run/resolve/stub.conf", root.join("etc/resolv.conf")).unwrap();
        symlink("../../../../etc", root.join("up")).unwrap();
        symlink("loop", root.join("loop")).unwrap();
        symlink("/srv/data", volume.join("data")).unwrap();
        let mut view = ContainerView::of(&root);
        view.mount("/app".into(), volume.clone());
        let resolve = |path: &str| view.resolve(Path::new(path)).unwrap().display().to_string();
        assert_eq!(resolve("/etc/resolv.conf"), "/run/resolve/stub.conf");
        assert_eq!(resolve("/up/x/../y"), "/etc/y");
        assert_eq!(resolve("/app/data/sub"), "/srv/data/sub");
        assert_eq!(resolve("/new/place/"), "/new/place");
        assert!(view.resolve(Path::new("/loop/x")).is_err());
        let find = |path: &'static str| view.find(Path::new(path)).map(|(tree, inner)| tree.join(inner));
        assert_eq!(find("/app/x"), Some(volume.join("x")));
        assert_eq!(find("/etc"), Some(root.join("etc")));
        assert_eq!(find("/proc/self"), None);
        fs::remove_dir_all(dir).unwrap();
    }
}
