//! Lets the kernel end the member's connections to peers that are lost.
//!
//! etcd writes to a lost peer until the socket's buffer is full, and then blocks for up to ten seconds. If the peer is
//! removed in that time, etcd waits for the write while it holds the lock of all peers (`RemovePeer` in `rafthttp`),
//! and the cluster loses its leader. No flag of etcd shortens that wait, so the server sets `TCP_USER_TIMEOUT` on the
//! sockets of its child.

use std::net::SocketAddr;
use std::os::fd::RawFd;
use std::process::Child;
use std::{fs, io};

use rustix::io::Errno;
use rustix::net::{getsockname, sockopt};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};

use super::PEER_PORT;

/// etcd's election timeout. It has passed before a silent member is removed, because the keeper waits longer for that
/// member's answer.
const UNACKNOWLEDGED_MILLISECONDS_MAX: u32 = 1000;

/// Sets the timeout on the listener for peers, from which new connections inherit it, and on the connections that etcd
/// has accepted. A socket that refuses it does not keep it from the others.
pub(super) fn set_timeouts(etcd: &Child) -> io::Result<()> {
    let process = pidfd_open(Pid::from_child(etcd), PidfdFlags::empty())?;
    let mut outcome = Ok(());
    for number in fs::read_dir(format!("/proc/{}/fd", etcd.id()))?.flatten().filter_map(|entry| socket_number(&entry)) {
        let socket = match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
            // etcd has just closed the socket, or has ended.
            Err(Errno::BADF | Errno::SRCH) => continue,
            socket => socket?,
        };
        if getsockname(&socket).and_then(SocketAddr::try_from).is_ok_and(|local| local.port() == PEER_PORT) {
            outcome = outcome.and(sockopt::set_tcp_user_timeout(&socket, UNACKNOWLEDGED_MILLISECONDS_MAX));
        }
    }
    Ok(outcome?)
}

fn socket_number(descriptor: &fs::DirEntry) -> Option<RawFd> {
    let is_socket = fs::read_link(descriptor.path()).ok()?.to_str()?.starts_with("socket:");
    descriptor.file_name().to_str()?.parse().ok().filter(|_| is_socket)
}
