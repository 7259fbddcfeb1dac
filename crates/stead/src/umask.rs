//! Keeps the caller's umask away from the files that pods see.
//!
//! The server of any machine has the usual umask, and passes it on to all that it starts. A command has it only while
//! it works in the image store, which no other user can enter. So the files that commands write for their user, and the
//! programs that they start for them, keep the caller's. Restores and imports give each file its recorded mode.

use std::path::Path;

use rustix::fs::Mode;
use rustix::process::umask;

const USUAL: Mode = Mode::WGRP.union(Mode::WOTH);

/// A stricter umask of the caller still closes a new data directory, and with it all that the server keeps there.
pub fn set_for_server(data_dir: &Path) {
    let callers = umask(USUAL);
    if !USUAL.contains(callers) {
        umask(callers | USUAL);
        // The server tries again, and reports the error with its remedy.
        let _ = stead_io::files::make_dirs(data_dir, 0o755);
        umask(USUAL);
    }
}

/// The umask belongs to the process, so no other thread may write files for the user meanwhile.
pub fn with_usual<T>(work: impl FnOnce() -> T) -> T {
    let callers = umask(USUAL);
    let outcome = work();
    umask(callers);
    outcome
}
