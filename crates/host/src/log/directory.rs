//! Where the logs of containers are stored, so that both `kubectl logs` and log collectors on the machine find them.
//!
//! A collector (Fluent Bit, Promtail) runs in a pod that sees only the node's /var/log. So the files are stored there,
//! under the same names as with the kubelet, and the data directory contains a symlink to each pod's directory:
//!
//! ```text
//! /var/log/pods/<ns>_<pod>_<uid>/<container>/<attempt>.log       the files
//! /var/log/pods/<ns>_<pod>_<uid>/.owner                          link back to the data directory of its cluster
//! /var/log/containers/<pod>_<ns>_<container>-<id>.log            link to each file
//! <data>/pods/<ns>_<pod>_<uid>                                   link to the pod's directory
//! ```
//!
//! If /var/log is missing, read-only or a small file system of its own, the files are in the data directory, and the
//! links in /var/log point there.
//!
//! Guarantees: only files that this cluster's links point to are ever deleted, so several clusters can share /var/log.
//! Other users cannot read the logs.
//! Upstream: `legacyLogSymlink` and `setupDataDirs` of the kubelet.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use stead_node::action::PodRef;

use crate::machine;
use crate::record::{names_in, remove_all};

const VAR_LOG: &str = "/var/log";
/// The free space that /var/log needs if it is a separate file system; otherwise a single container could fill it.
const ROOM_MIN_BYTES: u64 = 1 << 30;
/// A symlink in a pod's log directory that points to the data directory it belongs to.
const OWNER: &str = ".owner";
/// The longest file name, without `.log`.
const LINK_NAME_BYTES_MAX: usize = 255 - 4;

/// The machine's log directory, /var/log.
pub struct LogDirectory {
    root: PathBuf,
}

impl LogDirectory {
    pub fn of_machine() -> LogDirectory {
        LogDirectory { root: VAR_LOG.into() }
    }

    fn pods(&self) -> PathBuf {
        self.root.join("pods")
    }

    fn links(&self) -> PathBuf {
        self.root.join("containers")
    }

    /// Creates the directory for a container's log and the link to the log, before the container starts. `log` is the
    /// path in the data directory, which is valid wherever the file is.
    ///
    /// # Errors
    /// If the directory cannot be created.
    pub fn publish(&self, log: &Path, pod: &PodRef, container: &str, id: &str) -> io::Result<()> {
        let parent = |path: &Path| path.parent().map(Path::to_path_buf).ok_or(io::ErrorKind::InvalidInput);
        let directory = parent(log)?;
        let of_pod = parent(&directory)?;
        self.ensure_pod(&of_pod)?;
        make_private(&directory)?;
        let file = fs::canonicalize(&directory)?.join(log.file_name().unwrap_or_default());
        // A missing link must not prevent the container from starting.
        let _ = make_private(&self.links()).and_then(|()| {
            // A collector that watches the links skips one that leads nowhere.
            super::open_private(&file)?;
            let link = self.links().join(link_name(pod, container, id));
            let _ = fs::remove_file(&link);
            symlink(&file, &link)
        });
        Ok(())
    }

    /// Creates the pod's log directory: in /var/log, with a link in the data directory, if that is possible.
    fn ensure_pod(&self, of_pod: &Path) -> io::Result<()> {
        self.separate_from_original(of_pod);
        if of_pod.is_dir() {
            return Ok(());
        }
        if let Some(data) = of_pod.parent() {
            make_private(data)?;
        }
        let target = self.pods().join(of_pod.file_name().unwrap_or_default());
        // The link exists without its target: /var/log was emptied, or the data directory comes from another machine.
        let is_ours = fs::read_link(of_pod).is_ok_and(|known| known == target);
        if is_ours {
            fs::remove_file(of_pod)?;
        }
        let is_usable = self.has_room(of_pod) && make_private(&self.pods()).is_ok();
        // An existing directory belongs to another cluster: a copy of this one has the same pod names.
        if is_usable && private().create(&target).is_ok() {
            match symlink(of_pod, target.join(OWNER)).and_then(|()| symlink(&target, of_pod)) {
                Ok(()) => return Ok(()),
                Err(_) => drop(stead_io::tree::remove(&target)),
            }
        }
        make_private(of_pod)?;
        // The logs can then be found in /var/log, too.
        let _ = symlink(of_pod, &target);
        Ok(())
    }

    /// Separates the logs of a copied data directory from those of the original: as long as the original exists, the
    /// logs in /var/log belong to it. A data directory that was moved keeps them.
    fn separate_from_original(&self, of_pod: &Path) {
        let back = self.pods().join(of_pod.file_name().unwrap_or_default()).join(OWNER);
        let Ok(owner) = fs::read_link(&back) else { return };
        if owner == of_pod || !of_pod.is_symlink() {
            return;
        }
        if owner.is_symlink() {
            let _ = fs::remove_file(of_pod);
        } else {
            let _ = fs::remove_file(&back).and_then(|()| symlink(of_pod, &back));
        }
    }

    fn has_room(&self, of_pod: &Path) -> bool {
        let device = |path: &Path| fs::metadata(path).map(|meta| meta.dev());
        let (Ok(ours), Some(Ok(data))) = (device(&self.root), of_pod.parent().map(device)) else { return false };
        ours == data || machine::disk(&self.root).is_ok_and(|(_, free)| free >= ROOM_MIN_BYTES)
    }

    /// Deletes all logs of a pod, given their path in the data directory. It is no error if there are none.
    ///
    /// # Errors
    /// If something could not be deleted.
    pub fn remove_pod(&self, of_pod: &Path) -> io::Result<()> {
        let name = of_pod.file_name().unwrap_or_default();
        let outside = self.pods().join(name);
        self.separate_from_original(of_pod);
        self.remove_links(of_pod, |_| true);
        let is_link = |path: &Path| fs::symlink_metadata(path).is_ok_and(|meta| meta.is_symlink());
        if is_link(of_pod) {
            if fs::read_link(of_pod)? == outside {
                remove_all(&outside)?;
            }
            return fs::remove_file(of_pod);
        }
        if fs::read_link(&outside).is_ok_and(|target| target == of_pod) {
            fs::remove_file(&outside)?;
        }
        remove_all(of_pod)
    }

    /// Deletes the link to one log.
    pub fn remove_link(&self, log: &Path) {
        let Some(directory) = log.parent() else { return };
        if let Some(of_pod) = directory.parent() {
            self.separate_from_original(of_pod);
        }
        let Ok(file) = fs::canonicalize(directory).map(|real| real.join(log.file_name().unwrap_or_default())) else {
            return;
        };
        if let Some(of_pod) = directory.parent() {
            self.remove_links(of_pod, |target| target == file);
        }
    }

    /// Deletes the links to a pod's logs whose targets match.
    fn remove_links(&self, of_pod: &Path, fits: impl Fn(&Path) -> bool) {
        let Ok(real) = fs::canonicalize(of_pod) else { return };
        // <ns>_<pod>_<uid>: names of objects contain no underscores.
        let name = of_pod.file_name().unwrap_or_default().to_string_lossy();
        let mut parts = name.split('_');
        let (namespace, pod) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let start = format!("{pod}_{namespace}_");
        for entry in fs::read_dir(self.links()).into_iter().flatten().flatten() {
            let is_pods = entry.file_name().to_string_lossy().starts_with(&start);
            let target = || fs::read_link(entry.path()).ok();
            if is_pods && target().is_some_and(|target| target.starts_with(&real) && fits(&target)) {
                let _ = fs::remove_file(entry.path());
            }
        }
    }

    /// Deletes the logs of all pods of a node, given its data directory.
    ///
    /// # Errors
    /// If something could not be deleted.
    pub fn remove_node(&self, data: &Path) -> io::Result<()> {
        // A failure for one pod must not keep the others' logs.
        let pods = fs::read_dir(data.join("pods")).into_iter().flatten().flatten().map(|entry| entry.path());
        let outcomes: Vec<io::Result<()>> = pods.map(|path| self.remove_pod(&path)).collect();
        outcomes.into_iter().collect()
    }

    /// Deletes the logs in /var/log that belong to a deleted data directory.
    ///
    /// # Errors
    /// If something could not be deleted.
    pub fn forget(&self, data_dir: &Path) -> io::Result<()> {
        for name in names_in(&self.pods())? {
            let of_pod = self.pods().join(name);
            if fs::read_link(of_pod.join(OWNER)).is_ok_and(|owner| owner.starts_with(data_dir)) {
                self.remove_links(&of_pod, |_| true);
                remove_all(&of_pod)?;
            }
        }
        Ok(())
    }
}

/// The name that the kubelet gives to the link.
fn link_name(pod: &PodRef, container: &str, id: &str) -> String {
    let mut name = format!("{}_{}_{container}-{id}", pod.name, pod.namespace);
    name.truncate(LINK_NAME_BYTES_MAX);
    name + ".log"
}

fn private() -> DirBuilder {
    let mut builder = DirBuilder::new();
    builder.mode(0o750);
    builder
}

/// Creates a directory that other users cannot read. An existing one keeps its mode; its parent must exist.
fn make_private(directory: &Path) -> io::Result<()> {
    match private().create(directory) {
        Err(e) if e.kind() != io::ErrorKind::AlreadyExists => Err(e),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const POD: &str = "shop_db-0_uid-1";

    struct Machine {
        dir: PathBuf,
        place: LogDirectory,
    }

    impl Machine {
        fn new(name: &str) -> Machine {
            let dir = std::env::temp_dir().join(format!("stead-log-place-{}-{name}", std::process::id()));
            let _ = fs::remove_dir_all(&dir);
            fs::create_dir_all(dir.join("node")).unwrap();
            Machine { place: LogDirectory { root: dir.join("var") }, dir }
        }

        fn log(&self, attempt: u32) -> PathBuf {
            self.dir.join(format!("node/pods/{POD}/main/{attempt}.log"))
        }

        fn write(&self, attempt: u32) {
            let pod = PodRef { uid: "uid-1".into(), namespace: "shop".into(), name: "db-0".into() };
            self.place.publish(&self.log(attempt), &pod, "main", &format!("id{attempt}")).unwrap();
            for link in fs::read_dir(self.place.links()).into_iter().flatten().flatten() {
                assert!(
                    !link.path().ends_with(link_name(&pod, "main", &format!("id{attempt}"))) || link.path().exists()
                );
            }
            fs::write(self.log(attempt), format!("line {attempt}")).unwrap();
        }

        fn read(&self, path: &str) -> Option<String> {
            fs::read_to_string(self.dir.join(path)).ok()
        }
    }

    impl Drop for Machine {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.dir);
        }
    }

    #[test]
    fn a_log_is_found_under_the_kubelets_names_and_in_the_data_directory() {
        let machine = Machine::new("names");
        fs::create_dir(machine.dir.join("var")).unwrap();
        (0..2).for_each(|attempt| machine.write(attempt));
        let real = machine.dir.join(format!("var/pods/{POD}"));
        assert!(!real.is_symlink(), "a pod that mounts /var/log must find the file itself");
        assert_eq!(fs::metadata(&real).unwrap().permissions().mode() & 0o777, 0o750);
        for (path, text) in [
            (format!("var/pods/{POD}/main/1.log"), "line 1"),
            ("var/containers/db-0_shop_main-id1.log".into(), "line 1"),
            (format!("node/pods/{POD}/main/0.log"), "line 0"),
        ] {
            assert_eq!(machine.read(&path).as_deref(), Some(text), "{path}");
        }
        machine.place.remove_link(&machine.log(0));
        assert!(machine.read("var/containers/db-0_shop_main-id0.log").is_none());
        assert!(machine.read("var/containers/db-0_shop_main-id1.log").is_some());
        machine.place.remove_pod(&machine.dir.join("node/pods").join(POD)).unwrap();
        assert!(!real.exists() && fs::read_dir(machine.dir.join("var/containers")).unwrap().next().is_none());
        assert!(fs::read_dir(machine.dir.join("node/pods")).unwrap().next().is_none());
    }

    #[test]
    fn without_var_log_the_logs_stay_in_the_data_directory() {
        let machine = Machine::new("without");
        machine.write(0);
        assert_eq!(machine.read(&format!("node/pods/{POD}/main/0.log")).as_deref(), Some("line 0"));
        assert!(!machine.dir.join("var").exists(), "nobody asked for it");
        machine.place.remove_node(&machine.dir.join("node")).unwrap();
        assert!(machine.read(&format!("node/pods/{POD}/main/0.log")).is_none());
    }

    #[test]
    fn a_copied_data_directory_leaves_the_logs_to_the_original_and_a_moved_one_keeps_them() {
        let machine = Machine::new("copy");
        fs::create_dir(machine.dir.join("var")).unwrap();
        machine.write(0);
        let node = |name: &str| machine.dir.join(name);
        fs::create_dir_all(node("copy/pods")).unwrap();
        symlink(machine.dir.join(format!("var/pods/{POD}")), node("copy/pods").join(POD)).unwrap();
        machine.place.remove_link(&node("copy/pods").join(POD).join("main/0.log"));
        assert!(machine.read("var/containers/db-0_shop_main-id0.log").is_some());
        machine.place.remove_node(&node("copy")).unwrap();
        assert!(!node("copy/pods").join(POD).is_symlink());
        assert_eq!(machine.read(&format!("node/pods/{POD}/main/0.log")).as_deref(), Some("line 0"));

        fs::rename(node("node"), node("moved")).unwrap();
        machine.place.remove_node(&node("moved")).unwrap();
        assert!(!node("var/pods").join(POD).exists());
    }

    #[test]
    fn logs_of_a_deleted_data_directory_can_be_deleted() {
        let machine = Machine::new("forget");
        fs::create_dir(machine.dir.join("var")).unwrap();
        machine.write(0);
        fs::remove_dir_all(machine.dir.join("node")).unwrap();
        machine.place.forget(&machine.dir.join("other")).unwrap();
        assert!(machine.read(&format!("var/pods/{POD}/main/0.log")).is_some());
        machine.place.forget(&machine.dir.join("node")).unwrap();
        for directory in ["var/pods", "var/containers"] {
            assert!(fs::read_dir(machine.dir.join(directory)).unwrap().next().is_none(), "{directory}");
        }
    }

    #[test]
    fn logs_of_other_clusters_are_never_deleted() {
        let machine = Machine::new("another");
        let other = machine.dir.join(format!("var/pods/{POD}"));
        fs::create_dir_all(&other).unwrap();
        fs::write(other.join("theirs"), "").unwrap();
        machine.write(0);
        machine.place.remove_node(&machine.dir.join("node")).unwrap();
        assert!(other.join("theirs").exists());
    }
}
