//! Blocking connections to a server. It treats whoever may open the socket in the data directory as the administrator.
//! Other users reach the API over TLS with their kubeconfig, and have the rights of that.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SendFlags, SocketAddrUnix, SocketFlags, SocketType};
use rustls::{ClientConnection, StreamOwned};
use stead_io::tls_client::client_config;

use crate::kubeconfig::access::{self, Access};
use crate::{Error, Result};

/// The socket's directory below the data directory. Only its owner may enter it.
pub const RUN: &str = "run";
pub const SOCKET: &str = "api.sock";

#[derive(Clone, Copy)]
pub struct Deadline {
    begun: Instant,
    timeout: Option<Duration>,
}

impl Deadline {
    pub fn after(timeout: Option<Duration>) -> Deadline {
        Deadline { begun: Instant::now(), timeout }
    }

    fn time_left(self) -> io::Result<Option<Duration>> {
        match self.timeout.map(|timeout| timeout.saturating_sub(self.begun.elapsed())) {
            Some(Duration::ZERO) => Err(ErrorKind::TimedOut.into()),
            left => Ok(left),
        }
    }

    /// A failure after the deadline is a timeout, whichever layer has noticed it.
    pub fn explain(self, error: Error) -> Error {
        self.timeout.filter(|_| self.time_left().is_err()).map_or(error, Error::Timeout)
    }
}

pub trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

pub struct Connection {
    pub stream: Box<dyn Stream>,
    pub token: Option<String>,
    pub deadline: Deadline,
    /// Set once the server has stopped reading. Its answer, which says why, can still be read.
    pub is_write_closed: Arc<AtomicBool>,
}

impl Connection {
    pub fn open(data_dir: &Path, deadline: Deadline) -> Result<Connection> {
        match Socket::unix(data_dir, deadline) {
            Ok(socket) => Ok(Connection::plain(socket)),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                Connection::tls(data_dir, &access::find(None, data_dir).map_err(Error::NoRights)?, deadline)
            }
            Err(error) => Err(not_running(data_dir, deadline, error)),
        }
    }

    /// Also gives a handle of the socket that outlasts the connection.
    pub fn for_upgrade(data_dir: &Path, deadline: Deadline) -> Result<(Connection, UnixStream)> {
        let socket = Socket::unix(data_dir, deadline).map_err(|error| not_running(data_dir, deadline, error))?;
        let handle = socket.handle.try_clone()?;
        Ok((Connection::plain(socket), handle.into()))
    }

    fn plain(socket: Socket) -> Connection {
        let is_write_closed = Arc::clone(&socket.is_write_closed);
        Connection { deadline: socket.deadline, stream: Box::new(socket), token: None, is_write_closed }
    }

    pub fn tls(data_dir: &Path, access: &Access, deadline: Deadline) -> Result<Connection> {
        let place = access.server.trim_start_matches("https://").trim_end_matches('/');
        let (host, port) = place.rsplit_once(':').unwrap_or((place, "443"));
        let session = tls_session(access, host).map_err(Error::NoRights)?;
        let socket = Socket::tcp(&format!("{host}:{port}"), deadline);
        let plain = Connection::plain(socket.map_err(|error| not_running(data_dir, deadline, error))?);
        let token = access.token.as_ref().map(|token| token.replace(char::is_control, ""));
        Ok(Connection { stream: Box::new(StreamOwned::new(session, plain.stream)), token, ..plain })
    }
}

fn tls_session(access: &Access, host: &str) -> anyhow::Result<ClientConnection> {
    let config = client_config(&access.trust(), access.identity().as_ref()).map_err(anyhow::Error::msg)?;
    let name = access.server_name.as_deref().unwrap_or(host).to_owned();
    Ok(ClientConnection::new(config.into(), name.try_into()?)?)
}

fn not_running(data_dir: &Path, deadline: Deadline, source: io::Error) -> Error {
    let is_usual = matches!(source.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused);
    deadline.explain(Error::NotRunning { data_dir: data_dir.into(), source: (!is_usual).then_some(source) })
}

struct Socket {
    handle: OwnedFd,
    deadline: Deadline,
    is_write_closed: Arc<AtomicBool>,
}

impl Socket {
    /// Connects through /proc/self/fd: a socket's path may have 107 bytes at most, and the directory's may be longer.
    fn unix(data_dir: &Path, deadline: Deadline) -> io::Result<Socket> {
        let run = File::open(data_dir.join(RUN))?;
        let address = SocketAddrUnix::new(format!("/proc/self/fd/{}/{SOCKET}", run.as_raw_fd()))?;
        let handle = rustix::net::socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        let socket = Socket { handle, deadline, is_write_closed: Arc::default() };
        // This waits if the backlog of a server that hangs is full.
        socket.in_time(Timeout::Send, || rustix::net::connect(&socket.handle, &address))?;
        Ok(socket)
    }

    fn tcp(place: &str, deadline: Deadline) -> io::Result<Socket> {
        let mut connected = Err(ErrorKind::AddrNotAvailable.into());
        for address in place.to_socket_addrs()? {
            connected = match deadline.time_left()? {
                Some(left) => TcpStream::connect_timeout(&address, left),
                None => TcpStream::connect(address),
            };
            if connected.is_ok() {
                break;
            }
        }
        let stream = connected?;
        stream.set_nodelay(true)?;
        Ok(Socket { handle: stream.into(), deadline, is_write_closed: Arc::default() })
    }

    fn in_time<T>(&self, direction: Timeout, mut call: impl FnMut() -> rustix::io::Result<T>) -> io::Result<T> {
        loop {
            if let Some(left) = self.deadline.time_left()? {
                // The kernel takes whole microseconds, and refuses a fraction that was rounded up to a second.
                let left = Duration::from_millis(left.as_millis() as u64 + 1);
                set_socket_timeout(&self.handle, direction, Some(left))?;
            }
            match call() {
                Err(Errno::INTR | Errno::AGAIN) => {}
                outcome => return Ok(outcome?),
            }
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.in_time(Timeout::Recv, || rustix::io::read(&self.handle, &mut *buffer))
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.in_time(Timeout::Send, || rustix::net::send(&self.handle, bytes, SendFlags::NOSIGNAL)) {
            // After an error neither rustls nor hyper would read the answer.
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                self.is_write_closed.store(true, Ordering::Relaxed);
                Ok(bytes.len())
            }
            outcome => outcome,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
