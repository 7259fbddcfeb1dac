//! Has a machine probe the paths of its pods at once, for `stead up`, `join` and `doctor`.

use std::path::Path;

use stead_client::Client;
use stead_client::routes::network::{Faults, PATH_BROKEN};

use crate::complain;

/// `None` if nothing was probed: no node runs, or one of an earlier release.
pub fn probe(data_dir: &Path) -> Option<Faults> {
    Client::new(data_dir).probe_paths().ok()?
}

pub(crate) fn warn(data_dir: &Path) {
    for fault in probe(data_dir).unwrap_or_default().values() {
        complain!("stead: {fault}");
    }
}

/// For `stead why`, whose rules would blame a program. A user who may not read the status learns nothing.
pub(crate) fn warn_of_known(data_dir: &Path) {
    let status = Client::new(data_dir).status_with_problems().unwrap_or_default();
    for problem in status.all_problems().iter().filter(|problem| problem.name == PATH_BROKEN) {
        complain!("stead: mend the network first, which may be the cause: {}", problem.line());
    }
}
