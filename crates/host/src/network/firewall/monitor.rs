//! Waits for changes that other programs make to the machine's nftables rules.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::net::netlink::{self, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, sockopt};

use super::attributes::find_text;

/// `NFNLGRP_NFTABLES` is group 7.
const NFTABLES_GROUP: u32 = 1 << (7 - 1);
/// NFT_MSG_NEWGEN, the last message of every change.
const NEW_GENERATION: u16 = 10 << 8 | 15;
const PROCESS_NAME: u16 = 3;
/// The length of a netlink header, and of the nfgenmsg after it.
const HEADER_BYTES: usize = 16;
const FAMILY_BYTES: usize = 4;
/// More than the longest message of the kernel.
const MESSAGES_BYTES_MAX: usize = 64 << 10;
/// Holds the messages of a large change. If it overflows, the kernel reports that messages were lost.
const BUFFER_BYTES: usize = 1 << 20;

/// Why [`Monitor::wait`] returned.
#[derive(Debug, PartialEq, Eq)]
pub enum Event {
    Changed,
    Nothing,
    Stop,
}

pub struct Monitor(OwnedFd);

impl Monitor {
    pub fn new() -> io::Result<Monitor> {
        let protocol = Some(netlink::NETFILTER);
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?;
        let _ = sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES);
        rustix::net::bind(&socket, &SocketAddrNetlink::new(0, NFTABLES_GROUP))?;
        Ok(Monitor(socket))
    }

    /// Waits until another program has changed the rules, `stop` is closed, or `patience` is over. Changes by threads
    /// with our name prefix are ignored.
    pub fn wait(&self, stop: &impl AsFd, patience: Duration) -> Event {
        let begun = Instant::now();
        loop {
            let patience = Timespec::try_from(patience.saturating_sub(begun.elapsed())).ok();
            let mut both = [PollFd::new(&self.0, PollFlags::IN), PollFd::new(stop, PollFlags::IN)];
            match poll(&mut both, patience.as_ref()) {
                Ok(0) => return Event::Nothing,
                Ok(_) | Err(Errno::INTR) => {}
                Err(_) => return Event::Stop,
            }
            if !both[1].revents().is_empty() {
                return Event::Stop;
            }
            if self.has_changes() {
                return Event::Changed;
            }
        }
    }

    /// Reads all pending messages, and returns whether another program has changed the rules.
    fn has_changes(&self) -> bool {
        let mut buffer = vec![0; MESSAGES_BYTES_MAX];
        let mut changed = false;
        loop {
            match rustix::net::recv(&self.0, &mut buffer[..], RecvFlags::empty()) {
                Ok((len, _)) => changed |= is_others_change(&buffer[..len]),
                Err(Errno::NOBUFS) => changed = true,
                Err(Errno::INTR) => {}
                Err(_) => return changed,
            }
        }
    }
}

/// Whether one of these messages ends a change of another program.
fn is_others_change(mut messages: &[u8]) -> bool {
    while let Some(header) = messages.first_chunk::<HEADER_BYTES>() {
        let len = u32::from_ne_bytes([header[0], header[1], header[2], header[3]]) as usize;
        let kind = u16::from_ne_bytes([header[4], header[5]]);
        let attributes = messages.get(HEADER_BYTES + FAMILY_BYTES..len).unwrap_or_default();
        if kind == NEW_GENERATION && !find_text(attributes, PROCESS_NAME).is_some_and(|name| name.starts_with("stead-"))
        {
            return true;
        }
        match messages.get(len.next_multiple_of(4).max(HEADER_BYTES)..) {
            Some(rest) => messages = rest,
            None => return false,
        }
    }
    false
}
