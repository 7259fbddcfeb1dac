//! Has a machine probe the paths of its pods at once, for `stead up`, `join` and `doctor`.

use std::collections::BTreeMap;
use std::path::Path;

use stead_client::client;
use stead_client::routes::paths::{PROBLEM, ROUTE};

use crate::commands::status::problems;
use crate::complain;

/// The faults by step. `None` if nothing was probed: no node runs, or one of an earlier release.
pub fn probe(data_dir: &Path) -> Option<BTreeMap<String, String>> {
    stead_json::from_value(client::get(data_dir, ROUTE).ok()?).ok()
}

pub(crate) fn warn(data_dir: &Path) {
    for fault in probe(data_dir).unwrap_or_default().values() {
        complain!("stead: {fault}");
    }
}

/// For `stead why`, whose rules would blame a program. A user who may not read the status learns nothing.
pub(crate) fn warn_of_known(data_dir: &Path) {
    let status = client::get(data_dir, problems::STATUS).unwrap_or_default();
    for problem in problems::of_status(&status).iter().filter(|problem| problem.name == PROBLEM) {
        complain!("stead: mend the network first, which may be the cause: {}", problem.line());
    }
}
