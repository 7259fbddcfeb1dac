//! `CachedBytes`: bytes that could be made again, kept to save the time, as long as all of the process's together stay
//! within a limit.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;

static HELD: AtomicUsize = AtomicUsize::new(0);
static HELD_MAX: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Sets the limit for all cached bytes. What is cached already stays.
pub fn limit_cached_bytes(bytes: usize) {
    HELD_MAX.store(bytes, Relaxed);
}

pub(crate) struct CachedBytes(Bytes);

impl CachedBytes {
    /// None if the limit is reached; the caller then encodes again when needed.
    pub fn new(bytes: Bytes) -> Option<CachedBytes> {
        let held = HELD.fetch_add(bytes.len(), Relaxed) + bytes.len();
        // Dropping the value beyond the limit subtracts its size again.
        let cached = CachedBytes(bytes);
        (held <= HELD_MAX.load(Relaxed)).then_some(cached)
    }

    pub fn bytes(&self) -> &Bytes {
        &self.0
    }
}

impl Drop for CachedBytes {
    fn drop(&mut self) {
        HELD.fetch_sub(self.0.len(), Relaxed);
    }
}
