//! Streams between a command and a machine, which only the socket in the data directory gives.
//!
//! A call gives `None` if the machine, or the server on the way, runs a release without the route.

use std::os::unix::net::UnixStream;

use super::PREFIX;
use crate::{Client, Result, encoded};

/// The machine follows it.
pub const MAINTENANCE: &str = "/-/machines/";

/// The protocol and the node in the path of a session for volumes.
pub fn volume_session_in(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix(PREFIX)?.split_once('/')
}

impl Client<'_> {
    pub fn maintenance_session(self, machine: &str) -> Result<Option<UnixStream>> {
        self.upgrade(&format!("{MAINTENANCE}{}", encoded(machine)))
    }

    pub fn volume_session(self, protocol: &str, node: &str) -> Result<Option<UnixStream>> {
        self.upgrade(&format!("{PREFIX}{protocol}/{node}"))
    }
}
