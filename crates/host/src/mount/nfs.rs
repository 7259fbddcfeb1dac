//! Mounts NFS shares with the kernel's client.
//!
//! Guarantees: a server that does not answer blocks nobody: a separate process mounts the share and is killed after a
//! timeout, and mounted shares are never accessed to find out whether they are mounted. NFSv4 needs no other programs;
//! NFSv3 needs `mount.nfs`, which starts its helpers.
//! Upstream: pkg/volume/nfs; the options of `mount.nfs` in nfs-utils; nfs(5).

use std::ffi::CString;
use std::fs;
use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::io::Errno;
use rustix::mount::MountFlags;
use rustix::process::{Pid, PidfdFlags};
use stead_node::action::NfsExport;

use super::table;
use crate::cgroup::wait_readable;

/// How long mounting may take before it fails. The pod's next attempt follows later.
const MOUNT_WAIT: Duration = Duration::from_secs(30);
/// How long a killed process may take to exit.
const KILL_WAIT: Duration = Duration::from_secs(2);
const NFS_PORT: u16 = 2049;
/// The possible paths of `mount.nfs`.
const HELPERS: [&str; 4] = ["/sbin/mount.nfs", "/usr/sbin/mount.nfs", "/bin/mount.nfs", "/usr/bin/mount.nfs"];

/// Mounts the share, unless it is mounted.
pub fn ensure(export: &NfsExport, at: &Path) -> io::Result<()> {
    fs::create_dir_all(at.parent().unwrap_or(at))?;
    let place = fs::canonicalize(at.parent().unwrap_or(at))?.join(at.file_name().unwrap_or_default());
    if table::read()?.iter().any(|mount| mount.point == place) {
        return Ok(());
    }
    fs::create_dir_all(at)?;
    attach(export, at).inspect_err(|_| drop(fs::remove_dir(at)))
}

/// Mounts the share on a directory that exists.
pub(super) fn attach(export: &NfsExport, at: &Path) -> io::Result<()> {
    let mut command = Command::new("/proc/self/exe");
    let access = if export.read_only { "ro" } else { "rw" };
    command.args(["shim", "nfs", &export.server, &export.path, access, &export.options.join(",")]).arg(at);
    run(command, MOUNT_WAIT)
        .map_err(|why| io::Error::other(format!("mount failed: {}: {why}", source(&export.server, &export.path))))
}

/// Runs a command, and kills it after a timeout. The error is what it wrote to stderr.
pub(super) fn run(mut command: Command, timeout: Duration) -> Result<(), String> {
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).current_dir("/").env_clear();
    let part = format!("{command:?}");
    stead_io::stall::require(&part).map_err(|_| "the server has not answered the last attempt yet")?;
    let mut child = command.spawn().map_err(|e| e.to_string())?;
    let pid = Pid::from_child(&child);
    let ended = rustix::process::pidfd_open(pid, PidfdFlags::empty()).map_err(|e| e.to_string())?;
    if !wait_readable(&ended, timeout).map_err(|e| e.to_string())? {
        let _ = child.kill();
        // A process that hangs in the kernel outlives the signal.
        let _ = stead_io::stall::within(&part, KILL_WAIT, move || child.wait());
        return Err(format!("the server did not answer within {}s", timeout.as_secs_f32()));
    }
    let status = child.wait().map_err(|e| e.to_string())?;
    let mut errors = Vec::new();
    if let Some(mut stderr) = child.stderr.take() {
        // Without blocking, because child processes may hold the pipe open.
        let _ = rustix::io::ioctl_fionbio(&stderr, true);
        let _ = stderr.read_to_end(&mut errors);
    }
    match String::from_utf8_lossy(&errors).trim() {
        _ if status.success() => Ok(()),
        "" => Err(status.to_string()),
        errors => Err(errors.to_owned()),
    }
}

fn source(server: &str, path: &str) -> String {
    // IPv6 addresses need brackets, because a colon separates server and path.
    let is_bare = server.parse::<std::net::Ipv6Addr>().is_ok();
    if is_bare { format!("[{server}]:{path}") } else { format!("{server}:{path}") }
}

/// `stead shim nfs SERVER PATH ro|rw OPTIONS PLACE`: the process that mounts the share. It writes errors to stderr.
pub fn main(args: &[&str]) -> i32 {
    let [server, path, access, options, at] = args else { return 1 };
    match mount(server, path, *access == "ro", options, at) {
        Ok(()) => 0,
        Err(why) => {
            let _ = writeln!(io::stderr(), "{why}");
            1
        }
    }
}

fn mount(server: &str, path: &str, read_only: bool, options: &str, at: &str) -> Result<(), String> {
    let parsed = MountOptions::parse(options, read_only);
    let source = source(server, path);
    let mut refused = None;
    if !parsed.versions.is_empty() {
        let address = (server.trim_matches(['[', ']']), NFS_PORT).to_socket_addrs().ok().and_then(|mut all| all.next());
        let address = address.ok_or_else(|| format!("Failed to resolve server {server}: Name or service not known"))?;
        for version in &parsed.versions {
            match mount_version(&source, at, &parsed, version, address) {
                Ok(()) => return Ok(()),
                // The server or the kernel does not support this version.
                Err(Errno::PROTONOSUPPORT | Errno::INVAL) => refused = Some(Errno::PROTONOSUPPORT),
                Err(e) => return Err(explain(e)),
            }
        }
    }
    match HELPERS.iter().find(|helper| parsed.allows_v3 && Path::new(helper).exists()) {
        Some(helper) => {
            use std::os::unix::process::CommandExt;
            let access = if read_only { "ro" } else { "rw" };
            let all = [options, access, "vers=3"];
            let all: Vec<&str> = all.into_iter().filter(|option| !option.is_empty()).collect();
            // Replaces this process, which is the one that is killed after the timeout.
            Err(Command::new(helper).args([&source, at, "-o", &all.join(",")]).exec().to_string())
        }
        None if parsed.versions.is_empty() => {
            Err("NFS version 3 needs mount.nfs, which this machine does not have".into())
        }
        None => Err(explain(refused.unwrap_or(Errno::PROTONOSUPPORT))),
    }
}

fn mount_version(
    source: &str,
    at: &str,
    parsed: &MountOptions,
    version: &str,
    address: SocketAddr,
) -> Result<(), Errno> {
    let data = parsed.data(version, address.ip(), own_address(address));
    let data = CString::new(data).map_err(|_| Errno::INVAL)?;
    rustix::mount::mount(source, at, "nfs4", parsed.flags, Some(data.as_c_str()))
}

/// The local address for connections to the server, which uses it for callbacks.
fn own_address(server: SocketAddr) -> Option<IpAddr> {
    let any: SocketAddr = if server.is_ipv4() { ([0; 4], 0).into() } else { ([0_u16; 8], 0).into() };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(server).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

fn explain(error: Errno) -> String {
    match error {
        Errno::NODEV => "this machine's kernel has no NFS client (unknown filesystem type 'nfs4')".into(),
        Errno::ACCESS => "access denied by server".into(),
        Errno::PROTONOSUPPORT => "requested NFS version or transport protocol is not supported".into(),
        error => io::Error::from(error).to_string().split(" (os error").next().unwrap_or_default().to_owned(),
    }
}

/// The mount options, translated for the kernel.
#[derive(Debug, PartialEq, Eq)]
struct MountOptions {
    flags: MountFlags,
    /// The versions of NFSv4 to try, newest first.
    versions: Vec<String>,
    /// Whether NFSv3 may be used.
    allows_v3: bool,
    /// Options for the NFS client itself.
    own: Vec<String>,
}

impl MountOptions {
    fn parse(options: &str, read_only: bool) -> MountOptions {
        let (mut version, mut minor, mut own) = (None, None, Vec::new());
        let mut flags = MountFlags::empty();
        for option in options.split(',').map(str::trim).filter(|option| !option.is_empty()) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            if let Some((flag, is_set)) = flag(name) {
                flags.set(flag, is_set);
                continue;
            }
            match name {
                "vers" | "nfsvers" => version = Some(value.to_owned()),
                "v2" | "v3" | "v4" | "v4.0" | "v4.1" | "v4.2" => version = Some(name[1..].to_owned()),
                "minorversion" => minor = Some(value.to_owned()),
                // Options for mount(8) or `mount.nfs`, not for the kernel.
                "bg" | "fg" | "retry" | "defaults" | "auto" | "noauto" | "user" | "nouser" | "users" | "owner"
                | "group" | "_netdev" | "nofail" | "comment" => {}
                _ if name.starts_with("x-") => {}
                _ => own.push(option.to_owned()),
            }
        }
        flags.set(MountFlags::RDONLY, read_only || flags.contains(MountFlags::RDONLY));
        let versions: Vec<String> = match (version.as_deref(), minor) {
            (None | Some("4"), Some(minor)) => vec![format!("4.{minor}")],
            (None | Some("4"), None) => ["4.2", "4.1", "4.0"].map(str::to_owned).into(),
            (Some(one), _) if one.starts_with("4.") => vec![one.to_owned()],
            _ => vec![],
        };
        let allows_v3 = version.is_none_or(|version| !version.starts_with('4'));
        MountOptions { flags, versions, allows_v3, own }
    }

    fn data(&self, version: &str, server: IpAddr, own_address: Option<IpAddr>) -> String {
        let mut all = vec![format!("vers={version}"), format!("addr={server}")];
        if let Some(own) = own_address.filter(|_| !self.own.iter().any(|option| option.starts_with("clientaddr="))) {
            all.push(format!("clientaddr={own}"));
        }
        all.extend(self.own.iter().cloned());
        all.join(",")
    }
}

/// The mount flag for an option that all file systems share, and whether the option sets it.
fn flag(name: &str) -> Option<(MountFlags, bool)> {
    Some(match name {
        "ro" => (MountFlags::RDONLY, true),
        "rw" => (MountFlags::RDONLY, false),
        "nosuid" => (MountFlags::NOSUID, true),
        "suid" => (MountFlags::NOSUID, false),
        "nodev" => (MountFlags::NODEV, true),
        "dev" => (MountFlags::NODEV, false),
        "noexec" => (MountFlags::NOEXEC, true),
        "exec" => (MountFlags::NOEXEC, false),
        "sync" => (MountFlags::SYNCHRONOUS, true),
        "async" => (MountFlags::SYNCHRONOUS, false),
        "dirsync" => (MountFlags::DIRSYNC, true),
        "noatime" => (MountFlags::NOATIME, true),
        "atime" => (MountFlags::NOATIME, false),
        "nodiratime" => (MountFlags::NODIRATIME, true),
        "diratime" => (MountFlags::NODIRATIME, false),
        "relatime" => (MountFlags::RELATIME, true),
        "norelatime" => (MountFlags::RELATIME, false),
        "strictatime" => (MountFlags::STRICTATIME, true),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(options: &str, read_only: bool) -> String {
        let parsed = MountOptions::parse(options, read_only);
        let server = "10.0.0.9".parse().unwrap();
        let each = parsed.versions.iter().map(|version| parsed.data(version, server, "10.0.0.1".parse().ok()));
        let old = if parsed.allows_v3 { vec!["or 3".to_owned()] } else { vec![] };
        format!("{:?} {}", parsed.flags, each.chain(old).collect::<Vec<_>>().join(" | "))
    }

    #[test]
    fn mount_options_are_translated_as_by_mount_nfs() {
        let common = "addr=10.0.0.9,clientaddr=10.0.0.1";
        assert_eq!(
            check("", false),
            format!("MountFlags(0x0) vers=4.2,{common} | vers=4.1,{common} | vers=4.0,{common} | or 3")
        );
        assert_eq!(
            check("nfsvers=4.1,hard,noatime,rsize=1048576,_netdev,bg", true),
            format!("MountFlags(NOATIME | RDONLY) vers=4.1,{common},hard,rsize=1048576")
        );
        assert_eq!(
            check("vers=4,minorversion=0,clientaddr=1.2.3.4", false),
            "MountFlags(0x0) vers=4.0,addr=10.0.0.9,clientaddr=1.2.3.4"
        );
        assert_eq!(check("vers=3,ro", false), "MountFlags(RDONLY) or 3");
        assert_eq!(source("fd00::9", "/a"), "[fd00::9]:/a");
    }

    #[test]
    fn a_command_that_hangs_is_killed() {
        let mut command = Command::new("/bin/sleep");
        command.arg("1000");
        let why = run(command, Duration::from_millis(100)).unwrap_err();
        assert_eq!(why, "the server did not answer within 0.1s");
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "echo refused >&2; exit 1"]);
        assert_eq!(run(command, Duration::from_secs(60)), Err("refused".into()));
    }
}
