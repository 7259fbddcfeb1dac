//! Pods without root. Each cluster of an ordinary user gets namespaces that look like a machine on which that user is
//! root, and the node's usual code runs in them.
//!
//! A keeper process (`keeper.rs`) holds them, so the server may die at any moment here, too. The server and
//! `stead ssh` enter all of them. Commands that only read or write files enter the user namespace.

pub mod allocations;
mod delegation;
pub(crate) mod ids;
pub(crate) mod keeper;
mod mounts;
pub mod sealed;
mod uplink;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::{SocketAddrV4, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use stead_io::user::{self, KEEPER_SOCKET};

use crate::cgroup::Cgroups;
use crate::mount::DirFd;
use crate::shim::protocol::receive;
use crate::sys::{self, Fork};

/// How long another process may take to start a keeper, or an idle keeper to end.
const KEEPER_WAIT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_millis(5);

struct Inside {
    keeper: Mutex<UnixStream>,
    /// The PID in the host's namespace.
    pid: u32,
}

static INSIDE: OnceLock<Inside> = OnceLock::new();

/// Whether the process that waits outside for the one inside leaves the caller's terminal.
#[derive(Clone, Copy, PartialEq)]
pub enum Session {
    Keep,
    Leave,
}

/// A connection to a keeper, which does not end while there is one.
struct Keeper {
    connection: UnixStream,
    /// In the order of [`keeper::NAMESPACES`].
    namespaces: [OwnedFd; 7],
    machine_proc: OwnedFd,
    cgroup: Option<PathBuf>,
}

impl Keeper {
    fn connect(data_dir: &Path) -> Option<Keeper> {
        let directory = DirFd::open(data_dir).ok()?;
        let connection = UnixStream::connect(Path::new(&directory.path()).join(KEEPER_SOCKET)).ok()?;
        let mut greeting = [0; 4096];
        let (length, mut descriptors) = receive(&connection, &mut greeting).ok()?;
        let machine_proc = descriptors.pop()?;
        let cgroup = serde_json::from_slice(&greeting[..length]).ok()?;
        Some(Keeper { connection, namespaces: descriptors.try_into().ok()?, machine_proc, cgroup })
    }

    fn connect_or_start(data_dir: &Path) -> io::Result<Keeper> {
        let begun = Instant::now();
        while begun.elapsed() < KEEPER_WAIT {
            if let Some(keeper) = Keeper::connect(data_dir) {
                return Ok(keeper);
            }
            let lock = File::create(data_dir.join("run/keeper.lock"))?;
            if lock.try_lock().is_ok() {
                Keeper::start(data_dir, lock)?;
            } else {
                std::thread::sleep(RETRY);
            }
        }
        Err(io::Error::other(
            "the cluster's namespaces do not answer; it may run on another machine that shares this directory",
        ))
    }

    fn start(data_dir: &Path, lock: File) -> io::Result<()> {
        // Root's sandboxes use the machine's cgroups. In the namespaces of a cluster, systemd would mistake the PID.
        let is_nested = user::is_mapped() && crate::run_dir(".clusters").exists();
        let cgroup = if user::is_root() || is_nested { None } else { delegation::obtain() };
        if !user::is_root() {
            ids::enter_new_namespace(data_dir)?;
        }
        let mut command = Command::new("/proc/self/exe");
        command.args(["shim", "keeper"]).arg(std::path::absolute(data_dir)?).args(cgroup);
        let mut child = command.stdin(lock).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut said = String::new();
        child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?.read_to_string(&mut said)?;
        child.wait()?;
        if said != keeper::READY {
            let hint = ids::restriction().unwrap_or_else(|| "in a container, pods need --privileged".into());
            return Err(io::Error::other(format!("set up the namespaces for pods: {said}; {hint}")));
        }
        if user::is_root() { Ok(()) } else { ids::record(data_dir) }
    }

    fn enter_user_namespace(&self) -> io::Result<()> {
        let users = &self.namespaces[0];
        if is_current(users, "user")? { Ok(()) } else { sys::setns(users.as_fd(), libc::CLONE_NEWUSER) }
    }
}

fn is_current(namespace: &OwnedFd, kind: &str) -> io::Result<bool> {
    Ok(rustix::fs::fstat(namespace)?.st_ino == fs::metadata(format!("/proc/self/ns/{kind}"))?.ino())
}

/// Returns in a child process inside the cluster's namespaces. The caller, which must have a single thread, passes
/// signals on to that child and exits with its code.
pub fn enter(data_dir: &Path, session: Session) -> io::Result<()> {
    refuse_other_user(data_dir)?;
    stead_io::files::make_dirs(data_dir, 0o755)?;
    stead_io::files::make_dirs(&data_dir.join("run"), 0o700)?;
    let keeper = Keeper::connect_or_start(data_dir)?;
    let [_, processes, others @ ..] = &keeper.namespaces;
    if !is_current(processes, "pid")? {
        if let Some(cgroup) = &keeper.cgroup {
            delegation::join(cgroup)?;
        }
        keeper.enter_user_namespace()?;
        sys::setns(processes.as_fd(), libc::CLONE_NEWPID)?;
        if let Fork::Parent(child) = sys::fork_single_threaded()? {
            if session == Session::Leave {
                let _ = rustix::process::setsid();
            }
            sys::stand_in_for(child);
        }
        let working_dir = std::env::current_dir();
        for namespace in others {
            sys::setns(namespace.as_fd(), 0)?;
        }
        // It may be deleted, or closed to this user.
        let _ = working_dir.and_then(std::env::set_current_dir);
    }
    let own_entry = rustix::fs::readlinkat(&keeper.machine_proc, "self", Vec::new())?;
    let pid = own_entry.to_string_lossy().parse().map_err(io::Error::other)?;
    INSIDE.get_or_init(|| Inside { keeper: Mutex::new(keeper.connection), pid });
    Ok(())
}

/// Lets this process, which must have a single thread, read and own the files of all users of the cluster's pods.
pub fn enter_user_namespace(data_dir: &Path) -> io::Result<()> {
    refuse_other_user(data_dir)?;
    let Some(keeper) = Keeper::connect(data_dir) else { return ids::enter_new_namespace(data_dir) };
    keeper.enter_user_namespace()
}

/// Root or another user would see other owners of the same files.
pub fn refuse_other_user(data_dir: &Path) -> io::Result<()> {
    match fs::metadata(data_dir.join(user::SUBORDINATE_IDS)) {
        Ok(record) if record.uid() != rustix::process::geteuid().as_raw() || user::is_root() => {
            Err(io::Error::other(format!(
                "the cluster in {} runs without root: run this as user {}, without sudo",
                data_dir.display(),
                record.uid()
            )))
        }
        _ => Ok(()),
    }
}

/// Whether this user has what a user namespace needs.
pub fn is_possible() -> bool {
    ids::checks().iter().all(|check| check.fault.is_none())
}

pub fn is_inside() -> bool {
    INSIDE.get().is_some()
}

/// The id under which the user can signal this process.
pub fn visible_pid() -> u32 {
    INSIDE.get().map_or(std::process::id(), |inside| inside.pid)
}

/// Listens in the machine's network, also from inside.
pub fn listen_on_machine(address: SocketAddrV4) -> io::Result<TcpListener> {
    let Some(inside) = INSIDE.get() else { return TcpListener::bind(address) };
    let mut keeper = inside.keeper.lock().unwrap_or_else(PoisonError::into_inner);
    keeper.write_all(address.to_string().as_bytes())?;
    let mut code = [0; 4];
    let (_, mut listeners) = receive(&keeper, &mut code)?;
    listeners.pop().map(TcpListener::from).ok_or(io::Error::from_raw_os_error(i32::from_ne_bytes(code)))
}

/// Fails with the name of a feature that only the machine's root can have.
pub fn require_root(feature: &str) -> io::Result<()> {
    if user::is_root() {
        return Ok(());
    }
    Err(io::Error::other(format!("{feature} cannot work without root; use a cluster of `sudo stead up`")))
}

/// Inside: why pods get no limits, with the remedy.
pub fn lack_of_limits() -> Option<String> {
    let cgroups = Cgroups::detect().ok()?;
    if cgroups.are_imitated {
        let remedy = "log in to a systemd session on cgroup v2, not by su or sudo -u";
        return Some(format!(
            "limits are not enforced, and copies pause pods by signal, because no cgroup is delegated; {remedy}"
        ));
    }
    let missing: Vec<&str> = ["cpu", "memory", "pids"].into_iter().filter(|name| !cgroups.has(name)).collect();
    let remedy = remedy_for_controllers(&missing, &fs::read_to_string("/proc/cmdline").unwrap_or_default());
    (!missing.is_empty()).then(|| format!("limits of {} are not enforced; {remedy}", missing.join(" and ")))
}

fn remedy_for_controllers(missing: &[&str], kernel_command_line: &str) -> String {
    let is_listed = |key: &str, name: &str| {
        let mut lists = kernel_command_line.split_whitespace().filter_map(|word| word.strip_prefix(key));
        lists.any(|list| list.split(',').any(|one| one == name))
    };
    match missing.iter().find(|name| is_listed("cgroup_disable=", name) && !is_listed("cgroup_enable=", name)) {
        Some(name) => format!("an administrator can {}", crate::checks::enable_controller(name)),
        None => "an administrator can set Delegate=cpu memory pids with `systemctl edit user@.service`".into(),
    }
}

/// Inside: why pods reach nothing outside of the cluster, with the remedy.
pub fn lack_of_uplink() -> Option<String> {
    if sealed::is_inside() {
        return Some("this is a sandbox, and reaches no other host; `stead image pull` brings it images".into());
    } else if uplink::is_up() {
        return None;
    }
    let why = fs::read_to_string(crate::run_dir(uplink::FAULT))
        .unwrap_or_else(|_| "slirp4netns or pasta is not running".into());
    Some(format!("the cluster reaches no other host and cannot pull images, though `stead image pull` can: {why}"))
}

pub fn lack_of_uplink_program() -> Option<String> {
    uplink::command().err().map(|why| why.to_string())
}

#[cfg(test)]
mod tests {
    use super::remedy_for_controllers;

    #[test]
    fn a_controller_that_the_kernel_has_turned_off_cannot_be_delegated() {
        assert!(
            remedy_for_controllers(&["cpu", "memory"], "quiet cgroup_disable=memory").contains("cgroup_enable=memory")
        );
        assert!(
            remedy_for_controllers(&["memory"], "cgroup_disable=memory cgroup_enable=memory").contains("Delegate=")
        );
    }
}
