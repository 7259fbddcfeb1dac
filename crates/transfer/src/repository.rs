//! What jobs know of a repository: the way to it, its backups, and their retention. The crate `backup-restic` does the
//! I/O.

pub mod access;
pub mod identity;

use serde::{Deserialize, Serialize};
pub use stead_planner::clusters::Identity;
pub use stead_planner::listing::Backup;
pub use stead_planner::retention::{self, Policy, Retention};

pub use self::access::{Access, Mode};

const FINDINGS_SHOWN_MAX: usize = 3;

/// The result of a check that has run to its end.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// Each has its `damage`.
    pub damaged: Vec<Backup>,
    /// Index and snapshot files. A backup whose record is among them is not even listed.
    pub unreadable: Vec<String>,
}

impl Report {
    pub fn findings(&self) -> Vec<String> {
        let of_backups = self.damaged.iter().rev().map(|backup| {
            format!("backup {} ({}): {}", backup.name, backup.id, backup.damage.as_deref().unwrap_or_default())
        });
        of_backups.chain(self.unreadable.iter().map(|path| format!("{path} is unreadable"))).collect()
    }

    /// `None` if all is intact.
    pub fn summary(&self) -> Option<String> {
        let mut findings = self.findings();
        let more = findings.split_off(findings.len().min(FINDINGS_SHOWN_MAX)).len();
        if more > 0 {
            findings.push(format!("and {more} more"));
        }
        (!findings.is_empty()).then(|| format!("it is damaged: {}", findings.join("; ")))
    }
}
