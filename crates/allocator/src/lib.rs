//! The allocator of every program that contains this crate: mimalloc.
//!
//! A write allocates and frees hundreds of small values on one thread. With the C library's allocator that took a third
//! of the thread's time.

use std::cell::Cell;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How often [`trim`] was called.
static TRIMS: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static TRIMS_FOLLOWED: Cell<usize> = const { Cell::new(0) };
}

/// Returns unused memory to the kernel.
pub fn trim() {
    TRIMS.fetch_add(1, Relaxed);
    follow_trim();
}

/// Returns this thread's unused memory if any thread has called [`trim`] since the last time. No other thread can do
/// that for it.
pub fn follow_trim() {
    let trims = TRIMS.load(Relaxed);
    if TRIMS_FOLLOWED.replace(trims) != trims {
        mimalloc::collect(true);
    }
}
