//! Fails work that takes much memory.
//!
//! It asks the kernel for the peaks of the whole process, because libFuzzer's own limit does not see mimalloc. So only
//! one piece of work may run at a time.

/// Inputs have 16 KiB at most.
const RESIDENT_KIB_MAX: u64 = 100 << 10;
/// For memory that is reserved and never touched. mimalloc takes addresses in steps of 1 GiB.
const RESERVED_KIB_MAX: u64 = 1536 << 10;

fn status() -> String {
    std::fs::read_to_string("/proc/self/status").expect("/proc is mounted")
}

fn kib(status: &str, field: &str) -> u64 {
    let number = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next()?.parse().ok());
    number.expect("Linux reports the field")
}

/// Panics if the work has raised a peak far above what was in use before it.
pub fn within_limits<T>(work: impl FnOnce() -> T) -> T {
    let before = status();
    let result = work();
    let after = status();
    for (used, peak, limit) in [("VmRSS:", "VmHWM:", RESIDENT_KIB_MAX), ("VmSize:", "VmPeak:", RESERVED_KIB_MAX)] {
        if kib(&after, peak) > kib(&before, peak) {
            let taken = kib(&after, peak).saturating_sub(kib(&before, used));
            assert!(taken <= limit, "a large allocation: {used} {} MiB more", taken >> 10);
        }
    }
    result
}
