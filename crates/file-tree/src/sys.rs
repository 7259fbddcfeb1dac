//! System calls for files that have no safe wrapper. Every call states why it is sound.
#![allow(unsafe_code)]

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

/// Whether no process has opened this file a second time. Only then does the kernel grant a write lease
/// (`F_SETLEASE(2const)`). False if the file system cannot tell.
pub fn is_opened_once(file: BorrowedFd<'_>) -> bool {
    const F_SETSIG: libc::c_int = 10;
    // SAFETY: these commands take a number, and no pointer.
    let set = |command, number: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), command, number) == 0 };
    // Whoever opens the file meanwhile causes a signal. SIGURG is ignored, while the default one would end the process.
    set(F_SETSIG, libc::SIGURG) && set(libc::F_SETLEASE, libc::F_WRLCK) && set(libc::F_SETLEASE, libc::F_UNLCK)
}

/// Has the kernel begin to write a part of a file to the disk, so that the later sync has less to wait for. That sync
/// reports any error.
pub fn begin_write_back(file: &std::fs::File, offset: u64, length: u64) {
    // SAFETY: takes no pointers.
    unsafe {
        libc::sync_file_range(file.as_raw_fd(), offset.cast_signed(), length.cast_signed(), libc::SYNC_FILE_RANGE_WRITE)
    };
}

/// A fanotify group whose events name files by their handles. Reading it does not block.
pub fn fanotify_group() -> io::Result<OwnedFd> {
    let flags = libc::FAN_CLASS_NOTIF | libc::FAN_CLOEXEC | libc::FAN_NONBLOCK | libc::FAN_REPORT_FID;
    // SAFETY: takes no pointers, and returns a new descriptor that nobody else owns.
    unsafe { Ok(OwnedFd::from_raw_fd(check(libc::fanotify_init(flags, libc::O_RDONLY.cast_unsigned()))?)) }
}

/// Subscribes a fanotify group to events of the whole file system that has this directory.
pub fn fanotify_watch(group: BorrowedFd<'_>, directory: BorrowedFd<'_>, events: u64) -> io::Result<()> {
    let flags = libc::FAN_MARK_ADD | libc::FAN_MARK_FILESYSTEM;
    // SAFETY: the path may be null, and then the descriptor is meant.
    check(unsafe { libc::fanotify_mark(group.as_raw_fd(), flags, events, directory.as_raw_fd(), std::ptr::null()) })
        .map(drop)
}

/// The handle of a directory's entry, or with an empty name that of the open file itself (`name_to_handle_at(2)`).
pub fn file_handle(at: BorrowedFd<'_>, name: &CStr) -> io::Result<Vec<u8>> {
    const BYTES_MAX: usize = 128;
    #[repr(C)]
    struct Handle {
        length: u32,
        kind: libc::c_int,
        bytes: [u8; BYTES_MAX],
    }
    let (mut handle, mut mount) = (Handle { length: BYTES_MAX as u32, kind: 0, bytes: [0; BYTES_MAX] }, 0i32);
    let (call, flags) = (libc::SYS_name_to_handle_at, libc::AT_EMPTY_PATH);
    // SAFETY: the name ends with a zero. The kernel writes a number, and no more of the handle than its length says.
    let result = unsafe { libc::syscall(call, at.as_raw_fd(), name.as_ptr(), &raw mut handle, &raw mut mount, flags) };
    check(result as libc::c_int)?;
    Ok(handle.bytes[..(handle.length as usize).min(BYTES_MAX)].to_vec())
}

/// `struct fiemap_extent` of `linux/fiemap.h`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
pub struct Extent {
    pub logical: u64,
    pub physical: u64,
    pub length: u64,
    reserved: [u64; 2],
    pub flags: u32,
    more_reserved: [u32; 3],
}

/// The next extents of a file from an offset on, after its data was written back. There are none at its end.
pub fn extents_from(file: BorrowedFd<'_>, start: u64) -> io::Result<Vec<Extent>> {
    const FS_IOC_FIEMAP: libc::Ioctl = libc::_IOWR::<[u64; 4]>(b'f' as u32, 11);
    const FIEMAP_FLAG_SYNC: u32 = 1;
    const COUNT: usize = 512;
    #[repr(C)]
    struct Map {
        start: u64,
        length: u64,
        flags: u32,
        mapped: u32,
        count: u32,
        reserved: u32,
        extents: [Extent; COUNT],
    }
    let extents = [Extent::default(); COUNT];
    let mut map =
        Map { start, length: u64::MAX, flags: FIEMAP_FLAG_SYNC, mapped: 0, count: COUNT as u32, reserved: 0, extents };
    // SAFETY: the kernel writes the header, and no more extents than that has room for.
    check(unsafe { libc::ioctl(file.as_raw_fd(), FS_IOC_FIEMAP, &raw mut map) })?;
    Ok(map.extents[..(map.mapped as usize).min(COUNT)].to_vec())
}

fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result == -1 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
