//! The check for large allocations. It has its own process, whose peaks would hide those of other tests.

use std::hint::black_box;
use std::panic::catch_unwind;

use stead_fuzz::memory::within_limits;

#[test]
fn large_allocations_fail_whether_touched_or_not() {
    let passes = |work: fn() -> Vec<u8>| catch_unwind(|| within_limits(|| drop(black_box(work())))).is_ok();
    assert!(passes(|| vec![1; 1 << 20]));
    assert!(!passes(|| vec![1; 128 << 20]));
    assert!(!passes(|| Vec::with_capacity(2 << 30)));
}
