//! The stage: a mount namespace with only what one container needs, in which its shim runs libcontainer.
//!
//! libcontainer and libcgroups parse the mount table many times, and the machine's table grows with every pod. The
//! stage also does what libcontainer leaves out: propagation for each mount, mapped owners, and read-only cgroups on
//! v1.
//!
//! Guarantees: nothing that is mounted or unmounted here reaches the machine, except below a `Bidirectional` volume.
//! The root of a pod's user namespace can reach all staged paths, so no directory of the machine has to be open to
//! others.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::mount::{MountPropagationFlags as Propagation, mount_change};
use serde_json::{Value, json};

use crate::cgroup::{self, Cgroups};
use crate::mount::idmap::map_owners;
use crate::mount::{self, attach, open_tree};
use crate::record::{self, ShimSpec};
use crate::sys;

/// The container's root file system on the stage.
pub const ROOT: &str = "/.stage/root";
const CGROUPS: &str = "/.stage/cgroups";

/// Calls `create` on the stage, with the path of a bundle there. The container keeps a mount namespace of its own.
pub fn with<T>(
    bundle: &Path,
    spec: &ShimSpec,
    cgroups: &Cgroups,
    create: impl FnOnce(&Path) -> io::Result<T>,
) -> io::Result<T> {
    // libcontainer records this path, and each exec reads the real `config.json` from it.
    let bundle = fs::canonicalize(bundle)?;
    let home = File::open("/proc/self/ns/mnt")?;
    let root = File::open("/")?;
    sys::unshare(libc::CLONE_NEWNS)?;
    let created = build(&bundle, spec, cgroups).and_then(|()| create(&bundle));
    sys::setns(home.as_fd(), libc::CLONE_NEWNS)?;
    // `setns` goes to the namespace's root, which is not Stead's if that runs in a chroot.
    rustix::process::fchdir(&root)?;
    std::os::unix::fs::chroot(".")?;
    created
}

fn build(bundle: &Path, spec: &ShimSpec, cgroups: &Cgroups) -> io::Result<()> {
    let config_file = bundle.join("config.json");
    let mut config: Value = record::read(&config_file)?.ok_or(io::ErrorKind::NotFound)?;
    let mut trees = Vec::new();
    // The cgroups come first, because libcgroups reads the table until it finds them.
    let mut kept: Vec<PathBuf> = ["/sys", "/proc", "/dev"].map(PathBuf::from).into();
    kept.extend([spec.libcontainer_root.clone(), spec.socket.with_file_name("")]);
    // Hooks run this program again.
    kept.extend(sys::loaded_libraries());
    for path in kept {
        trees.push(Tree { mounts: open_tree(&path, true)?, place: path, propagation: Propagation::PRIVATE });
    }
    trees.extend(take_sources(&mut config)?);
    mount::enter_empty_root()?;
    for tree in &trees {
        tree.attach()?;
    }
    if !cgroups.is_v2 {
        replace_cgroup_mount(&mut config, cgroups, &spec.cgroup)?;
    }
    fs::create_dir_all(bundle)?;
    // The data directory may lie below a kept path, such as /dev/shm.
    mount::tmpfs(bundle, "mode=700", rustix::mount::MountFlags::empty())?;
    record::write(&config_file, &config)
}

/// A detached copy of some mounts of the machine, and its place on the stage.
struct Tree {
    mounts: OwnedFd,
    place: PathBuf,
    propagation: Propagation,
}

impl Tree {
    /// Copies the mounts at a path in `config.json`, and replaces the path.
    fn take(path: &mut Value, place: String, propagation: Propagation) -> io::Result<Tree> {
        let mounts = open_tree(Path::new(path.as_str().unwrap_or_default()), true)?;
        *path = json!(place);
        Ok(Tree { mounts, place: place.into(), propagation })
    }

    fn attach(&self) -> io::Result<()> {
        if rustix::fs::FileType::from_raw_mode(rustix::fs::fstat(&self.mounts)?.st_mode).is_dir() {
            fs::create_dir_all(&self.place)?;
        } else if !self.place.exists() {
            fs::create_dir_all(self.place.with_file_name(""))?;
            File::create_new(&self.place)?;
        }
        attach(&self.mounts, &self.place)?;
        Ok(mount_change(&self.place, self.propagation | Propagation::REC)?)
    }
}

/// Takes all paths of the machine out of a `config.json`.
fn take_sources(config: &mut Value) -> io::Result<Vec<Tree>> {
    // The owners of its layers are mapped already.
    let mut trees = vec![Tree::take(&mut config["root"]["path"], ROOT.into(), Propagation::PRIVATE)?];
    let mut users = None;
    for namespace in config["linux"]["namespaces"].as_array_mut().into_iter().flatten() {
        let Some(pin) = namespace["path"].as_str() else { continue };
        if namespace["type"] == "user" {
            users = Some(File::open(pin)?);
        }
        trees.push(Tree::take(&mut namespace["path"], format!("/.stage/{}", trees.len()), Propagation::PRIVATE)?);
    }
    for bind in config["mounts"].as_array_mut().into_iter().flatten().filter(|mount| mount["type"] == "bind") {
        let propagation = if has_option(bind, "rshared") {
            Propagation::SHARED
        } else if has_option(bind, "rslave") {
            Propagation::DOWNSTREAM
        } else {
            Propagation::PRIVATE
        };
        let source = PathBuf::from(bind["source"].as_str().unwrap_or_default());
        let tree = Tree::take(&mut bind["source"], format!("/.stage/{}", trees.len()), propagation)?;
        if let Some(users) = &users {
            map_owners(&tree.mounts, users, &source)?;
        }
        trees.push(tree);
    }
    Ok(trees)
}

fn has_option(mount: &Value, option: &str) -> bool {
    mount["options"].as_array().is_some_and(|options| options.iter().any(|one| one == option))
}

/// libcontainer would mount the hierarchies of v1 writable, so that a container could raise its own limits. As with
/// runc, the container gets a bind mount of its own cgroup in each.
fn replace_cgroup_mount(config: &mut Value, cgroups: &Cgroups, group: &str) -> io::Result<()> {
    let mut mounts = config["mounts"].as_array_mut().into_iter().flatten();
    let Some(wanted) = mounts.find(|mount| mount["type"] == "cgroup") else { return Ok(()) };
    cgroups.ensure(group, &Default::default())?;
    let place = Path::new(CGROUPS);
    mount::tmpfs(place, "mode=755", rustix::mount::MountFlags::empty())?;
    for entry in fs::read_dir(cgroup::ROOT)? {
        let entry = entry?;
        let shown = place.join(entry.file_name());
        let own = entry.path().join(group.trim_start_matches('/'));
        if entry.file_type()?.is_symlink() {
            // Such as `cpu` for `cpu,cpuacct`.
            std::os::unix::fs::symlink(fs::read_link(entry.path())?, shown)?;
        } else if own.is_dir() {
            fs::create_dir(&shown)?;
            rustix::mount::mount_bind(own, shown)?;
        }
    }
    let mut options = vec!["rbind", "rnosuid", "rnodev", "rnoexec"];
    if has_option(wanted, "ro") {
        options.push("rro");
    }
    *wanted = json!({"destination": cgroup::ROOT, "type": "bind", "source": place, "options": options});
    Ok(())
}
