//! What the sets and claims survive, and how full the disks are.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_safety::Subject;
use stead_safety::fill::Fill;

use crate::{Client, Result};

pub const PATH: &str = "/-/safety";

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Safety {
    pub items: Vec<Subject>,
    /// By node, and only for a user who may list nodes.
    pub disks: Option<BTreeMap<String, Fill>>,
    pub named_disks: Option<BTreeMap<String, BTreeMap<String, Fill>>>,
    /// How far replicas have been copied, in percent, by `NAMESPACE/CLAIM`.
    pub syncs: BTreeMap<String, u8>,
}

impl Client<'_> {
    /// Makes the next answers, also those on problems, show what the repositories have now. These report any error.
    pub fn look_into_repositories(self) {
        // This namespace has no claims to assess.
        let _ = self.get(&format!("{PATH}?fresh=true&namespace=kube-node-lease"));
    }

    pub fn safety(self) -> Result<Safety> {
        match self.get_as(PATH) {
            // A user who may not list backups, or a server of an earlier release.
            Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(Safety::default()),
            answer => answer,
        }
    }
}
