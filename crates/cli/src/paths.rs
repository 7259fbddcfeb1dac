//! Has a machine probe the paths of its pods at once, for `stead up`, `join` and `doctor`.

use std::collections::BTreeMap;
use std::path::Path;

use crate::{client, complain};

pub const ROUTE: &str = "/-/paths";

/// The faults by step. `None` if nothing was probed: no node runs, or one of an earlier release.
pub fn probe(data_dir: &Path) -> Option<BTreeMap<String, String>> {
    stead_json::from_value(client::get(data_dir, ROUTE).ok()?).ok()
}

pub(crate) fn warn(data_dir: &Path) {
    for fault in probe(data_dir).unwrap_or_default().values() {
        complain!("stead: {fault}");
    }
}
