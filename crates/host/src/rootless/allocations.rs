//! Makes each `fallocate` in a sandbox wait for a look at the disk. Writes are slow enough for the sandbox to give way
//! in time, but these calls could take a whole disk between two looks. See seccomp_unotify(2).

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use libc::{BPF_ABS, BPF_ALU, BPF_AND, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, seccomp_data, sock_filter};

use crate::sys;

/// After this time, the free space of a disk shows a call that was allowed.
const SETTLE: Duration = Duration::from_millis(500);
/// AUDIT_ARCH_AARCH64 or AUDIT_ARCH_X86_64.
const OWN_ARCHITECTURE: u32 = if cfg!(target_arch = "aarch64") { 0xc000_00b7 } else { 0xc000_003e };
/// The number of the call in the 32-bit programs of that architecture.
const FALLOCATE_OF_32_BITS: u32 = if cfg!(target_arch = "aarch64") { 352 } else { 324 };
const X32_BIT: u32 = 0x4000_0000;
const FREEING_MODES: libc::c_int = libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_COLLAPSE_RANGE;

/// From now on, the calls of this thread and of all that it starts fail with ENOSPC unless so many bytes fit.
pub fn guard(fits: impl Fn(u64) -> bool + Send + 'static) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel();
    // It has to exist before the filter does, or it would inherit that.
    std::thread::Builder::new()
        .name("allocations".into())
        .spawn(move || receiver.recv().map(|listener| answer_calls(&listener, fits)))?;
    sender.send(sys::add_notifying_filter(&filter())?).map_err(io::Error::other)
}

fn filter() -> Vec<sock_filter> {
    let step = |code: u32, k: u32| sock_filter { code: code as u16, jt: 0, jf: 0, k };
    let load = |offset: usize| step(BPF_LD | BPF_W | BPF_ABS, offset as u32);
    let skip_unless = |value: u32, steps: u8| sock_filter { jf: steps, ..step(BPF_JMP | BPF_JEQ | BPF_K, value) };
    let end = |action: u32| step(BPF_RET | BPF_K, action);
    vec![
        load(std::mem::offset_of!(seccomp_data, arch)),
        skip_unless(OWN_ARCHITECTURE, 5),
        load(std::mem::offset_of!(seccomp_data, nr)),
        step(BPF_ALU | BPF_AND | BPF_K, !X32_BIT),
        skip_unless(libc::SYS_fallocate as u32, 1),
        end(libc::SECCOMP_RET_USER_NOTIF),
        end(libc::SECCOMP_RET_ALLOW),
        load(std::mem::offset_of!(seccomp_data, nr)),
        skip_unless(FALLOCATE_OF_32_BITS, 1),
        // Programs fall back on writes, as on a file system without this call.
        end(libc::SECCOMP_RET_ERRNO | libc::EOPNOTSUPP as u32),
        end(libc::SECCOMP_RET_ALLOW),
    ]
}

/// If this ends, the kernel fails all further calls.
fn answer_calls(listener: &OwnedFd, fits: impl Fn(u64) -> bool) {
    // What was allowed, and may not show yet.
    let mut unsettled: u64 = 0;
    let mut last_allowed = Instant::now();
    loop {
        let call = match sys::next_filtered_call(listener.as_fd()) {
            Ok(call) => call,
            // A signal has interrupted this thread or the caller.
            Err(error) if matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::NotFound) => continue,
            Err(error) => return tracing::error!("guard the sandbox's disk: {error}"),
        };
        let [_, mode, _, bytes, ..] = call.data.args;
        let mut refusal = None;
        if mode as libc::c_int & FREEING_MODES == 0 {
            let mut has_room = fits(unsettled.saturating_add(bytes));
            if !has_room {
                std::thread::sleep(SETTLE.saturating_sub(last_allowed.elapsed()));
                unsettled = 0;
                has_room = fits(bytes);
            }
            if has_room {
                unsettled += bytes;
                last_allowed = Instant::now();
            } else {
                refusal = Some(libc::ENOSPC);
            }
        }
        // The caller may have been killed meanwhile.
        let _ = sys::answer_filtered_call(listener.as_fd(), call.id, refusal);
    }
}
