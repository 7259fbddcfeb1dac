//! Turns for tests that keep a processor busy for minutes: emulators, compilers, Erlang and Java machines.
//!
//! More tests run at once than a small machine has processors, because most of them wait. If several of these came
//! together, each would get a part of a processor and miss its deadlines.

use std::num::NonZero;
use std::sync::{Condvar, Mutex};

static TAKEN: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// One of the machine's processors, until it is dropped.
#[must_use]
pub struct Processor(());

impl Processor {
    /// Waits until one is free. A test takes at most one.
    pub fn take() -> Processor {
        let all = std::thread::available_parallelism().map_or(1, NonZero::get);
        *RELEASED.wait_while(TAKEN.lock().unwrap(), |taken| *taken >= all).unwrap() += 1;
        Processor(())
    }
}

impl Drop for Processor {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap() -= 1;
        RELEASED.notify_one();
    }
}
