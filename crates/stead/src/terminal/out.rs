//! Prints without panicking. A closed pipe, as in `stead status | head -1`, is no error and stops no work; any other
//! failure to write is reported once and makes the exit code 1.

use std::fmt::Arguments;
use std::io::{ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use super::advice::aimed;

static HAS_FAILED: AtomicBool = AtomicBool::new(false);

/// `println!` that does not panic.
#[macro_export]
macro_rules! tell {
    ($($what:tt)*) => { $crate::terminal::out::line(::std::format_args!($($what)*)) };
}

/// `eprintln!` that does not panic.
#[macro_export]
macro_rules! complain {
    ($($what:tt)*) => { $crate::terminal::out::complaint(::std::format_args!($($what)*)) };
}

/// Prints a line.
pub fn line(what: Arguments) {
    text(format_args!("{}\n", aimed(what.to_string())));
}

/// Prints text that has its own line ends.
pub fn text(what: Arguments) {
    let mut out = std::io::stdout().lock();
    let Err(error) = out.write_fmt(what).and_then(|()| out.flush()) else { return };
    if error.kind() != ErrorKind::BrokenPipe && !HAS_FAILED.swap(true, Ordering::Relaxed) {
        complaint(format_args!("stead: standard output takes no more: {error}"));
    }
}

/// Prints a line to standard error and ignores failures.
pub fn complaint(what: Arguments) {
    let _ = writeln!(std::io::stderr(), "{}", aimed(what.to_string()));
}

/// Whether the shell has started this process with `&`. Reading the terminal would then stop it.
pub fn is_in_background() -> bool {
    rustix::termios::tcgetpgrp(std::io::stdin()).is_ok_and(|foreground| foreground != rustix::process::getpgrp())
}

/// Whether writing to standard output failed.
pub fn has_failed() -> bool {
    HAS_FAILED.load(Ordering::Relaxed)
}
