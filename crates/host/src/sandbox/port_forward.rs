//! Connects to ports inside a pod's network namespace, for port-forward. This also reaches servers that listen only on
//! the pod's loopback.

use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::fd::AsFd;
use std::time::Duration;

use crate::{Host, sys};

/// How long connecting may take.
const CONNECT: Duration = Duration::from_secs(10);

impl Host {
    /// The address that this machine has given to a running pod. Unlike the pod's status, no user can write it.
    pub fn pod_address(&self, pod: &str) -> Option<IpAddr> {
        let sandbox = self.sandbox_record(pod).ok()??;
        sandbox.ip.filter(|_| sandbox.ready && !sandbox.host_network)
    }

    /// Connects to a port on the pod's loopback interface. Blocks.
    pub fn dial(&self, pod: &str, port: u16) -> io::Result<TcpStream> {
        let sandbox = self.sandbox_record(pod)?.ok_or_else(|| io::Error::other("the pod has no sandbox"))?;
        let Some(netns) = sandbox.netns else { return connect(port) };
        // A socket stays in the network namespace in which it was created, so only the thread that creates it has to
        // enter.
        let thread = std::thread::Builder::new().name("dial".into()).spawn(move || {
            sys::setns(File::open(netns)?.as_fd(), libc::CLONE_NEWNET)?;
            connect(port)
        })?;
        thread.join().unwrap_or_else(|_| Err(io::Error::other("the dialling thread panicked")))
    }
}

fn connect(port: u16) -> io::Result<TcpStream> {
    let v4 = TcpStream::connect_timeout(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)), CONNECT);
    v4.or_else(|error| {
        TcpStream::connect_timeout(&SocketAddr::from((Ipv6Addr::LOCALHOST, port)), CONNECT).map_err(|_| error)
    })
}
