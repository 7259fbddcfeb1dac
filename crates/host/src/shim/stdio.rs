//! Gives the standard streams of a process to its user. `/dev/stderr` is a link to the pipe or terminal, and the kernel
//! checks that file's owner when a program opens it. Many images link their log files there.
//!
//! Upstream: runc changes the owner, but not the group, of each stream that is not `/dev/null`.

use std::io;
use std::os::fd::AsFd;
use std::path::Path;

use libcontainer::oci_spec::runtime::{LinuxNamespaceType, Spec};
use rustix::fs::{FileType, Uid};

use crate::sandbox::user_namespace;

/// The file of the user namespace that a container joins.
pub fn user_namespace_of(config: &Spec) -> Option<&Path> {
    let namespaces = config.linux().as_ref()?.namespaces().as_ref()?;
    namespaces.iter().find(|one| one.typ() == LinuxNamespaceType::User)?.path().as_deref()
}

/// The uid that a container's user has on the machine.
pub fn owner(config: &Spec) -> io::Result<Uid> {
    let first = user_namespace_of(config).map_or(Ok(0), user_namespace::first_id_of)?;
    let uid = config.process().as_ref().map_or(0, |process| process.user().uid());
    let owner = first.checked_add(uid).filter(|owner| *owner != u32::MAX);
    owner.map(Uid::from_raw).ok_or_else(|| io::Error::other(format!("invalid user {uid}")))
}

pub fn give(stream: impl AsFd, owner: Uid) -> io::Result<()> {
    let is_pipe = FileType::from_raw_mode(rustix::fs::fstat(&stream)?.st_mode) == FileType::Fifo;
    if is_pipe || rustix::termios::isatty(&stream) {
        rustix::fs::fchown(stream, Some(owner), None)?;
    }
    Ok(())
}
