//! The keeper: the first process of a cluster's namespaces. It hands them to its clients and opens ports of the machine
//! for them, in whose network it stays.
//!
//! Guarantees (AtMostOne): it holds a lock, and the kernel kills all containers when it dies, as a power cut would.
//! So no pod runs beside those of the next keeper. It ends once it has no client and nothing runs inside.
//! Assumes: descriptor 0 is the lock, and 1 a pipe for [`READY`] or an error.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::TcpListener;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::WaitOptions;

use super::{mounts, sealed, uplink};
use crate::cgroup::imitation;
use crate::mount::DirFd;
use crate::shim::protocol::send;
use crate::sys::{self, Fork};

pub const READY: &str = "ready";
pub const NAMESPACES: [&str; 7] = ["user", "pid", "cgroup", "ipc", "uts", "net", "mnt"];
const IDLE_POLL: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };
const UPLINK_WAIT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_millis(2);
const REAP_POLL: Duration = Duration::from_millis(500);

struct Keeper {
    listener: UnixListener,
    socket: PathBuf,
    /// Keeps the directory open that the socket's path refers to.
    _data_dir: DirFd,
    /// The namespaces, then the machine's `/proc`.
    descriptors: Vec<OwnedFd>,
    greeting: Vec<u8>,
}

/// `cgroup` is the directory of the delegated cgroup that this process is in.
pub fn main(data_dir: &Path, cgroup: Option<&str>) -> io::Result<()> {
    sys::close_from(3);
    let mut starter = File::from(sys::inherited_fd(1)?);
    rustix::stdio::dup2_stdout(File::open("/dev/null")?)?;
    let keeper = Keeper::start(data_dir, cgroup).inspect_err(|error| drop(write!(starter, "{error}")))?;
    let _ = write!(starter, "{READY}");
    drop(starter);
    keeper.serve();
    fs::remove_file(&keeper.socket)
}

impl Keeper {
    fn start(data_dir: &Path, cgroup: Option<&str>) -> io::Result<Keeper> {
        let sandbox = Some(data_dir).filter(|data_dir| stead_io::user::is_sandbox(data_dir));
        let own_cgroups = if stead_io::user::is_root() { 0 } else { libc::CLONE_NEWCGROUP };
        sys::unshare(libc::CLONE_NEWPID | own_cgroups | libc::CLONE_NEWIPC | libc::CLONE_NEWUTS)?;
        if let Fork::Parent(_) = sys::fork_single_threaded()? {
            sys::exit_now(0);
        }
        rustix::process::setsid()?;
        rustix::process::chdir("/")?;
        let _data_dir = DirFd::open(data_dir)?;
        let socket = Path::new(&_data_dir.path()).join(stead_io::user::KEEPER_SOCKET);
        let network =
            on_thread(|| sys::unshare(libc::CLONE_NEWNET).and_then(|()| File::open("/proc/thread-self/ns/net")))?;
        let (failed, failures) = mpsc::channel();
        let (go, may_start) = mpsc::channel();
        let for_uplink = network.try_clone()?;
        // This thread keeps the machine's mounts. Its program has to be born in the keeper's final cgroup.
        thread::Builder::new().spawn(move || may_start.recv().map(|()| uplink::keep(&for_uplink, &failed)))?;
        thread::Builder::new().spawn(reap)?;
        if let Some(sandbox) = sandbox.map(Path::to_owned) {
            thread::Builder::new().spawn(move || sealed::end_with_warden(&sandbox))?;
        }
        let machine_proc = File::open("/proc")?;
        sys::unshare(libc::CLONE_NEWNS)?;
        let mut descriptors: Vec<OwnedFd> = on_thread(|| {
            sys::setns(network.as_fd(), libc::CLONE_NEWNET)?;
            sys::bring_loopback_up()?;
            mounts::prepare(cgroup.is_some(), sandbox)?;
            if sandbox.is_none() {
                let _ = go.send(());
                wait_for_uplink(failures)?;
            }
            NAMESPACES.iter().map(|kind| Ok(File::open(format!("/proc/thread-self/ns/{kind}"))?.into())).collect()
        })?;
        descriptors.push(machine_proc.into());
        let _ = fs::remove_file(&socket);
        let listener = UnixListener::bind(&socket)?;
        Ok(Keeper { listener, socket, _data_dir, descriptors, greeting: serde_json::to_vec(&cgroup)? })
    }

    /// Returns when nothing needs the namespaces. No failure of a client may end it, because the pods would end too.
    fn serve(&self) {
        let mut clients: Vec<UnixStream> = Vec::new();
        loop {
            let mut fds: Vec<PollFd> = clients.iter().map(|client| PollFd::new(client, PollFlags::IN)).collect();
            fds.push(PollFd::new(&self.listener, PollFlags::IN));
            let _ = poll(&mut fds, clients.is_empty().then_some(&IDLE_POLL));
            let mut ready = fds.iter().map(|fd| !fd.revents().is_empty()).collect::<Vec<_>>().into_iter();
            clients.retain(|client| ready.next() == Some(false) || open_port(client).is_ok());
            if ready.next() == Some(true)
                && let Ok((client, _)) = self.listener.accept()
                && send(&client, &self.greeting, &self.descriptors).is_ok()
            {
                clients.push(client);
            }
            // The uplink is in the keeper's session.
            if clients.is_empty() && imitation::all_processes().is_ok_and(|all| all.iter().all(|one| one.session == 1))
            {
                return;
            }
        }
    }
}

fn on_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    thread::scope(|scope| scope.spawn(work).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Otherwise the first pull could fail and back off.
fn wait_for_uplink(failures: Receiver<String>) -> io::Result<()> {
    let begun = Instant::now();
    while !uplink::is_up() && begun.elapsed() < UPLINK_WAIT {
        if let Ok(why) = failures.recv_timeout(RETRY) {
            return fs::write(crate::run_dir(uplink::FAULT), why);
        }
    }
    Ok(())
}

fn reap() {
    loop {
        if rustix::process::wait(WaitOptions::empty()).is_err() {
            thread::sleep(REAP_POLL);
        }
    }
}

/// Answers an address with a listening socket, or with the number of the error.
fn open_port(mut client: &UnixStream) -> io::Result<()> {
    let mut text = [0; 64];
    let length = client.read(&mut text)?;
    let address: std::net::SocketAddr = String::from_utf8_lossy(&text[..length]).parse().map_err(io::Error::other)?;
    match TcpListener::bind(address) {
        Ok(listener) => send(client, &[0; 4], &[listener.into()]),
        Err(error) => send(client, &error.raw_os_error().unwrap_or(libc::EINVAL).to_ne_bytes(), &[]),
    }
}
