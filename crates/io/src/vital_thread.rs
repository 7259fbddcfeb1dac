//! Starts the threads that the server cannot work without.
//!
//! If one of them panics, the process exits. Otherwise it would look healthy while it refuses writes or starts no pods.
//! Its containers keep running, the init system restarts it, and another server can take the lead.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{Builder, JoinHandle};

/// The status of a Rust program whose main thread has panicked.
const PANIC_STATUS: i32 = 101;

pub fn spawn(name: &'static str, work: impl FnOnce() + Send + 'static) -> std::io::Result<JoinHandle<()>> {
    // Such a thread must not hang with the disk of the log.
    crate::logging::start_thread();
    Builder::new().name(name.into()).spawn(move || {
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            tracing::error!("the server exits, because it cannot work without its thread {name}");
            std::process::exit(PANIC_STATUS);
        }
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const IS_CHILD: &str = "STEAD_TEST_PANICS";

    #[test]
    fn a_panic_ends_the_process() {
        if std::env::var_os(IS_CHILD).is_some() {
            // If the process outlives the thread, this test passes in the child, and the parent sees status 0.
            return drop(spawn("plane", || panic!("a fault")).unwrap().join());
        }
        spawn("plane", || ()).unwrap().join().unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "vital_thread::tests::a_panic_ends_the_process"]).env(IS_CHILD, "1");
        assert_eq!(child.output().unwrap().status.code(), Some(PANIC_STATUS));
    }
}
