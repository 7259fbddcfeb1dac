//! Learns from the kernel which files have changed, so that a pass need not look at the others (`fanotify(7)`).
//!
//! Events name a file by its handle, whichever of its names was used. A change of a directory's entries names the
//! directory. Writes through mappings and asynchronous writes cause no event before the file is closed; `writers.rs`
//! finds the files that are still open. Where the kernel cannot tell, or has dropped events, every file counts as
//! changed.

use std::collections::HashSet;
use std::ffi::CStr;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::io::Errno;

const EVENTS: u64 = libc::FAN_MODIFY
    | libc::FAN_ATTRIB
    | libc::FAN_CLOSE_WRITE
    | libc::FAN_CREATE
    | libc::FAN_DELETE
    | libc::FAN_MOVE
    | libc::FAN_MOVE_SELF
    | libc::FAN_DELETE_SELF
    | libc::FAN_ONDIR;
/// File systems that change only through this kernel.
const LOCAL: [libc::c_long; 3] = [libc::EXT4_SUPER_MAGIC, libc::XFS_SUPER_MAGIC, libc::BTRFS_SUPER_MAGIC];
/// Others may write as fast as events are read. The kernel's queue has 16,384 of them.
const READS_MAX: usize = 64;
/// In the record after an event's metadata: where the length of the handle stands, and where the handle begins.
const HANDLE_LENGTH_AT: usize = 12;
const HANDLE_AT: usize = 20;

/// A digest of a file's handle. If two files have the same, one is looked at needlessly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Handle(u64);

impl Handle {
    /// An empty name means the open file itself.
    pub fn of(at: BorrowedFd<'_>, name: &CStr) -> Option<Handle> {
        crate::sys::file_handle(at, name).ok().map(|bytes| Handle(stead_api::fnv1a(&bytes)))
    }
}

/// What has changed between two passes. The default knows nothing.
#[derive(Default)]
pub struct Changes {
    /// The devices of which all changes are known.
    devices: Vec<u64>,
    handles: HashSet<Handle>,
}

impl Changes {
    pub fn may_include(&self, device: u64, handle: Option<Handle>) -> bool {
        !self.devices.contains(&device) || handle.is_none_or(|handle| self.handles.contains(&handle))
    }
}

#[derive(Default)]
pub struct Watch {
    group: Option<OwnedFd>,
    devices: Vec<u64>,
    /// Watched since the last pass only, so that their earlier changes are unknown.
    added: Vec<u64>,
}

impl Watch {
    /// Watches the file system of a directory from now on, if the kernel can.
    pub fn add(&mut self, directory: &Path) {
        let Ok(directory) = File::open(directory) else { return };
        let Ok(device) = directory.metadata().map(|meta| meta.dev()) else { return };
        let is_local = rustix::fs::fstatfs(&directory).is_ok_and(|found| LOCAL.contains(&found.f_type));
        if !is_local || self.devices.contains(&device) || self.added.contains(&device) {
            return;
        }
        self.group = self.group.take().or_else(|| crate::sys::fanotify_group().ok());
        let watch = |group: &OwnedFd| crate::sys::fanotify_watch(group.as_fd(), directory.as_fd(), EVENTS).is_ok();
        self.added.extend(self.group.as_ref().is_some_and(watch).then_some(device));
    }

    /// The changes since the last call.
    pub fn take(&mut self) -> Changes {
        let handles = self.group.as_ref().and_then(read_events);
        let changes = handles.map(|handles| Changes { devices: self.devices.clone(), handles });
        self.devices.append(&mut self.added);
        changes.unwrap_or_default()
    }
}

/// Empties the queue. `None` if events are missing.
fn read_events(group: &OwnedFd) -> Option<HashSet<Handle>> {
    let mut handles = HashSet::new();
    let mut is_complete = true;
    let mut buffer = vec![0; 64 << 10];
    for _ in 0..READS_MAX {
        match rustix::io::read(group, &mut buffer[..]) {
            Ok(length) => is_complete &= parse(&buffer[..length], &mut handles).is_some(),
            Err(Errno::AGAIN) => return is_complete.then_some(handles),
            Err(_) => return None,
        }
    }
    None
}

/// `None` at an event without a handle, such as the one that tells of an overflow.
fn parse(mut events: &[u8], handles: &mut HashSet<Handle>) -> Option<()> {
    let number = |bytes: &[u8], at: usize| Some(u32::from_ne_bytes(bytes.get(at..at + 4)?.try_into().ok()?) as usize);
    while !events.is_empty() {
        let (event, rest) = events.split_at_checked(number(events, 0)?)?;
        let record = event.get(size_of::<libc::fanotify_event_metadata>()..)?;
        let handle = record.get(HANDLE_AT..HANDLE_AT + number(record, HANDLE_LENGTH_AT)?)?;
        handles.insert(Handle(stead_api::fnv1a(handle)));
        events = rest;
    }
    Some(())
}
