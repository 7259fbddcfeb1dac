//! Commands that the server runs for an administrator without sudo.

pub const COMMAND: &str = "run-for-user";
