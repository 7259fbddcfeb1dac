//! This process on its machine: the lock and the socket of its data directory, its log, its runtime and its name.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use stead_client::{RUN, SOCKET};

/// How long the lock of a killed server may still exist: the kernel needs some time to end a large process.
const DYING_WAIT: Duration = Duration::from_secs(2);

const LOCK_PAUSE: Duration = Duration::from_millis(10);

/// Takes the lock of the data directory. The kernel releases it however the process ends.
pub(crate) fn take_lock(dir: &Path) -> Result<File> {
    let path = dir.join("lock");
    let lock = File::options().create(true).truncate(false).read(true).write(true).mode(0o600).open(&path)?;
    // Earlier versions allowed every user to open the file, and so to take the lock.
    let _ = lock.set_permissions(fs::Permissions::from_mode(0o600));
    let until = Instant::now() + DYING_WAIT;
    while lock.try_lock().is_err() {
        if Instant::now() < until {
            std::thread::sleep(LOCK_PAUSE);
            continue;
        }
        bail!("a cluster runs in {} already: `stead status` tells about it, `stead down` stops it", dir.display());
    }
    Ok(lock)
}

/// Starts a new session, and redirects the output to the log.
pub(crate) fn leave_terminal(dir: &Path) -> Result<()> {
    let log = File::options().create(true).append(true).mode(0o600).open(dir.join("stead.log"))?;
    let _ = log.set_permissions(fs::Permissions::from_mode(0o600));
    rustix::stdio::dup2_stdout(&log)?;
    rustix::stdio::dup2_stderr(&log)?;
    let _ = rustix::process::setsid();
    Ok(())
}

pub(crate) fn bind_admin(dir: &Path) -> Result<tokio::net::UnixListener> {
    let path = dir.join(RUN).join(SOCKET);
    let _ = fs::remove_file(&path);
    // By file descriptor: a socket's path is limited to 107 bytes, which a data directory may exceed.
    let run = File::open(dir.join("run"))?;
    let short = format!("/proc/self/fd/{}/{SOCKET}", run.as_raw_fd());
    let listener = tokio::net::UnixListener::bind(short).with_context(|| format!("listen on {}", path.display()))?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

pub(crate) fn new_runtime() -> Result<tokio::runtime::Runtime> {
    Ok(tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .on_thread_park(stead_allocator::follow_trim)
        .enable_all()
        .build()?)
}

/// Replaces this process by a new one with the same flags. Containers run on.
pub(crate) fn start_anew() -> anyhow::Error {
    std::process::Command::new("/proc/self/exe").arg0("stead").args(std::env::args_os().skip(1)).exec().into()
}

pub fn bind_api(address: Ipv4Addr, port: u16) -> Result<TcpListener> {
    stead_host::rootless::listen_on_machine(std::net::SocketAddrV4::new(address, port)).map_err(|error| {
        match error.kind() {
            std::io::ErrorKind::AddrInUse => anyhow::anyhow!("port {port} is in use; choose another with --api-port N"),
            std::io::ErrorKind::PermissionDenied => {
                anyhow::anyhow!("port {port} needs root; choose one above 1023 with --api-port N")
            }
            _ => anyhow::anyhow!("port {port} cannot be listened on: {error}"),
        }
    })
}

/// Whether an init system started the server instead of `stead up`.
pub(crate) fn is_service() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// The default name of a machine's node.
pub fn host_name() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_in_use_says_what_to_do() {
        let held = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        let port = held.local_addr().unwrap().port();
        assert_eq!(
            bind_api(Ipv4Addr::UNSPECIFIED, port).unwrap_err().to_string(),
            format!("port {port} is in use; choose another with --api-port N")
        );
    }
}
