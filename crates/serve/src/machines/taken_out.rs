//! What a machine tells its owner once the cluster no longer has its Node: the way back with its volumes.

use std::path::Path;
use std::{fmt, fs};

use stead_client::profile;

/// In the data directory: the advice, for `stead status`.
const FILE: &str = "taken-out";

#[derive(Clone, Copy)]
pub(crate) enum WayBack {
    JoinAsNode,
    JoinAsServer,
    /// A server on an etcd of its user needs no token.
    Up,
}

/// The error that ends the process of such a machine.
#[derive(Debug)]
pub(crate) struct TakenOut(String);

impl fmt::Display for TakenOut {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for TakenOut {}

pub(crate) fn note(dir: &Path, way: WayBack) -> TakenOut {
    let place = profile::place(dir);
    let join = |flag: &str| {
        let with = if place.is_empty() { String::new() } else { format!(", with{place}") };
        format!(
            "`stead token create{flag} --print-join-command` on a server, and here the command that it prints{with}"
        )
    };
    let how = match way {
        WayBack::JoinAsNode => join(""),
        WayBack::JoinAsServer => join(" --server"),
        WayBack::Up => format!("`stead up{place}`"),
    };
    let text =
        format!("the cluster no longer has this node; its volumes are kept. To bring it back with them, run {how}");
    if let Err(error) = stead_io::files::write_private(&dir.join(FILE), text.as_bytes()) {
        tracing::warn!("{error:#}");
    }
    TakenOut(text)
}

/// `None` unless the machine has learned that it is out.
pub fn advice(dir: &Path) -> Option<String> {
    fs::read_to_string(dir.join(FILE)).ok()
}

pub(crate) fn forget(dir: &Path) {
    let _ = fs::remove_file(dir.join(FILE));
}
