//! Finds the backups that have lost data, from the listings, the index and the trees. Unlike a check it reads no
//! contents, so it knows only those corrupt packs that a check or a restore has noted.
//!
//! Guarantee: it takes no lock and writes nothing to the repository.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use rustic_core::{FileType, Id};
use serde::{Deserialize, Serialize};

use crate::audit::Audit;
use crate::catalog::Snapshots;
use crate::failure::damage;
use crate::index::{CORRUPT_PACKS, Index, State};
use crate::lock::{self, Sharing};
use crate::open::Opened;
use crate::{Backup, Report};

const PRUNING_WAIT: Duration = Duration::from_secs(60);

/// A backup that was whole stays so until a file goes or is noted as corrupt, so it need not be examined again.
#[derive(Default, Serialize, Deserialize)]
struct Memo {
    /// The sizes of all snapshots, index files and packs.
    files: BTreeMap<Id, u64>,
    corrupt: BTreeSet<Id>,
    whole: BTreeSet<String>,
}

impl Memo {
    fn of_listings(opened: &Opened) -> Result<Memo> {
        let mut memo = Memo { corrupt: opened.backend.list(CORRUPT_PACKS)?.into_keys().collect(), ..Memo::default() };
        for kind in [FileType::Snapshot, FileType::Index, FileType::Pack] {
            memo.files.extend(opened.backend.list(kind.dirname())?);
        }
        Ok(memo)
    }

    fn has_lost_nothing_since(&self, earlier: &Memo) -> bool {
        self.corrupt.is_subset(&earlier.corrupt)
            && earlier.files.iter().all(|(id, size)| self.files.get(id) == Some(size))
    }
}

pub fn examine(opened: &Opened, memo_file: Option<&Path>) -> Result<Report> {
    if let Ok(report) = examine_once(opened, memo_file)
        && report.damaged.is_empty()
    {
        return Ok(report);
    }
    // A pruning may have removed files meanwhile.
    lock::wait_until_free(opened, Sharing::Shared, PRUNING_WAIT)?;
    examine_once(opened, memo_file)
}

fn examine_once(opened: &Opened, memo_file: Option<&Path>) -> Result<Report> {
    let snapshots = Snapshots::read(opened)?;
    let mut memo = Memo::of_listings(opened)?;
    let earlier: Option<Memo> = memo_file.and_then(|file| serde_json::from_slice(&std::fs::read(file).ok()?).ok());
    if let Some(earlier) = earlier.filter(|earlier| memo.has_lost_nothing_since(earlier)) {
        memo.whole = earlier.whole;
    }
    let mut report = Report::default();
    let mut due = snapshots.backups();
    due.retain(|backup| !memo.whole.contains(&backup.id));
    if due.is_empty() {
        return Ok(report);
    }
    let index = Index::read(opened)?;
    let mut audit = Audit::new(opened, &index, State::Corrupt);
    for backup in due {
        match damage(audit.backup(&snapshots, &backup.id))? {
            Some(why) => report.damaged.push(Backup { damage: Some(why), ..backup }),
            None => drop(memo.whole.insert(backup.id)),
        }
    }
    opened.require_presence()?;
    if let Some(file) = memo_file {
        // Without it, the next time only takes longer.
        let _ = stead_io::files::write_private(file, &serde_json::to_vec(&memo)?);
    }
    Ok(report)
}

/// Why each of these members of a backup cannot be restored, for those that cannot.
pub fn damaged_members(opened: &Opened, backup: &str, members: &[String]) -> Result<BTreeMap<String, String>> {
    let snapshots = Snapshots::read(opened)?;
    let index = Index::read(opened)?;
    let mut audit = Audit::new(opened, &index, State::Corrupt);
    let recorded = audit.record(&snapshots, backup)?;
    let mut damaged = BTreeMap::new();
    for member in members {
        if let Some(why) = damage(audit.member(&snapshots, backup, member, recorded.as_ref()).map(drop))? {
            damaged.insert(member.clone(), why);
        }
    }
    opened.require_presence()?;
    Ok(damaged)
}
