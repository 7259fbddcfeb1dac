//! Writes the snapshots of a backup: its parts, and last its record.
//!
//! Guarantees: a snapshot is written only after an audit has found all its data in sound packs, under a lock that has
//! kept prunings away. What was in a missing or corrupt pack is stored again.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use rustic_core::FileType;
use rustic_core::repofile::SnapshotFile;

use crate::Backup;
use crate::audit::{Audit, MEMBERS_FILE};
use crate::backend::path_of;
use crate::catalog::{self, RECORD, Snapshots};
use crate::failure::{Kind, damage};
use crate::index::{Index, State};
use crate::lock::Lock;
use crate::open::Opened;
use crate::tasks::Member;
use crate::{check, save};

const ATTEMPTS_MAX: usize = 3;

/// Returns the sum of the files' sizes.
pub fn save_part(opened: &Opened, lock: &Lock, backup: &Backup, members: &[Member]) -> Result<u64> {
    let earlier = Snapshots::read(opened)?;
    // `restic forget` must not let the part of a backup that then fails displace that of a listed one.
    let host = format!("{}/unfinished", backup.restic_host());
    save_audited(opened, lock, &earlier, Index::read(opened)?, backup, members, host)
}

fn save_audited(
    opened: &Opened,
    lock: &Lock,
    earlier: &Snapshots,
    mut index: Index,
    backup: &Backup,
    members: &[Member],
    host: String,
) -> Result<u64> {
    let mut parents = &earlier.all[..];
    let mut why = String::new();
    for _ in 0..ATTEMPTS_MAX {
        let shown = index.for_library(&opened.cipher, State::Sound)?;
        drop(index);
        let (bytes, mut held_back) = opened.with_library(earlier.files.clone(), shown, |repository| {
            save::save(&repository.to_indexed_ids()?, parents, backup, members, &opened.meter)
        })?;
        let snapshot: SnapshotFile =
            opened.cipher.decode(&held_back.take(FileType::Snapshot)?).context("read the new snapshot")?;
        index = Index::read(opened)?;
        let mut audit = Audit::new(opened, &index, State::Sound);
        let Some(found) = damage(audit.tree(*snapshot.tree))? else {
            lock.confirm()?;
            write_snapshot(opened, snapshot, host)?;
            return Ok(bytes);
        };
        // The library counts on the trees of a parent without looking for them. It also skips a tree if it has just
        // stored a file with the same digest. Neither happens in a second run without parents.
        for pack in &audit.corrupt_packs {
            check::note_corrupt(opened, pack)?;
        }
        index = Index::read(opened)?;
        parents = &[];
        why = found;
    }
    Err(Kind::Damaged.error(format!("it loses data of the new backup: {why}; run `stead backup --verify`")))
}

fn write_snapshot(opened: &Opened, snapshot: SnapshotFile, hostname: String) -> Result<()> {
    let file = opened.cipher.encode(&SnapshotFile { hostname, id: Default::default(), ..snapshot })?;
    opened.backend.add(FileType::Snapshot.dirname(), file).map(drop)
}

/// Adds the totals of the members to the directory `record`, and writes that.
pub fn commit(
    opened: &Opened,
    lock: &Lock,
    backup: &Backup,
    record: &Path,
    members: &[String],
    may_remove: bool,
) -> Result<()> {
    let snapshots = Snapshots::read(opened)?;
    let index = Index::read(opened)?;
    let mut audit = Audit::new(opened, &index, State::Sound);
    let mut totals = BTreeMap::new();
    for member in members {
        totals.insert(member, audit.member(&snapshots, &backup.id, member, None)?);
    }
    std::fs::write(record.join(MEMBERS_FILE), serde_json::to_vec(&totals)?)?;
    let record = [Member { name: RECORD.into(), path: record.into(), stamps: None }];
    save_audited(opened, lock, &Snapshots::default(), index, backup, &record, backup.restic_host())?;
    // The backup is listed and whole by now, so nothing here can fail it. A draft that stays goes with its backup.
    for draft in snapshots.all.iter().filter(|part| catalog::id_of(part) == backup.id) {
        if write_snapshot(opened, draft.clone(), backup.restic_host()).is_ok() && may_remove {
            let _ = opened.backend.remove(&path_of(FileType::Snapshot, &draft.id));
        }
    }
    Ok(())
}
