//! The data that claims have left outside of the backups which a plan or the status can list.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::claims::Claim;
use crate::point::Point;

/// For each name, `NAMESPACE/NAME`, the claims that have had it and were archived. The oldest comes first.
pub type ArchivedClaims = BTreeMap<String, Vec<ArchivedClaim>>;

/// The last backup of a claim in an archive, or in a repository that only a command has named.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchivedClaim {
    pub created: Timestamp,
    pub time: Timestamp,
    /// The argument of `stead restore --from`, quoted for a shell.
    pub place: String,
}

/// For each name, when a claim first had data that is still on a retained volume, in a snapshot or in an archive.
#[derive(Clone, Debug, Default)]
pub struct Traces(BTreeMap<String, Timestamp>);

impl Traces {
    pub fn add(&mut self, claim: String, time: Timestamp) {
        let first = self.0.entry(claim).or_insert(time);
        *first = time.min(*first);
    }

    pub fn add_snapshots(&mut self, snapshots: impl Iterator<Item = Point>) {
        for point in snapshots {
            for claim in point.held.into_keys() {
                self.add(claim, point.time);
            }
        }
    }

    /// By `NAMESPACE/NAME`.
    pub fn first(&self, claim: &str) -> Option<Timestamp> {
        self.0.get(claim).copied()
    }

    pub fn add_to<'a>(&self, claims: impl IntoIterator<Item = (&'a String, &'a mut Claim)>) {
        for (name, claim) in claims {
            claim.first_trace = self.first(name);
        }
    }
}
