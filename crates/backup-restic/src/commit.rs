//! Writes the snapshots of a backup: its parts, and last its record.
//!
//! Guarantees: a snapshot is written only after an audit has found all its data in sound packs, under a lock that has
//! kept prunings away. What was in a missing or corrupt pack is stored again.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use rustic_core::FileType;
use rustic_core::repofile::SnapshotFile;

use crate::Backup;
use crate::audit::{Audit, MEMBERS_FILE};
use crate::backend::path_of;
use crate::catalog::{self, RECORD, Snapshots};
use crate::check;
use crate::failure::{Kind, damage};
use crate::index::{Index, State};
use crate::lock::Lock;
use crate::open::Opened;
use crate::save::{Saved, Source, save};

const ATTEMPTS_MAX: usize = 3;

/// Returns the size of the files without their holes.
pub fn save_part(opened: &Opened, lock: &Lock, backup: &Backup, members: &[Source]) -> Result<u64> {
    // `restic forget` must not let the part of a backup that then fails displace that of a listed one.
    let host = format!("{}/unfinished", backup.restic_host());
    save_audited(opened, lock, Index::read(opened)?, backup, members, host)
}

fn save_audited(
    opened: &Opened,
    lock: &Lock,
    mut index: Index,
    backup: &Backup,
    members: &[Source],
    host: String,
) -> Result<u64> {
    let mut why = String::new();
    for _ in 0..ATTEMPTS_MAX {
        let Saved { snapshot, data_bytes } = save(opened, lock, &index, backup, members)?;
        drop(index);
        index = Index::read(opened)?;
        let mut audit = Audit::new(opened, &index, State::Sound);
        let Some(found) = damage(audit.tree(*snapshot.tree))? else {
            lock.confirm()?;
            write_snapshot(opened, snapshot, host)?;
            return Ok(data_bytes);
        };
        for pack in &audit.corrupt_packs {
            check::note_corrupt(opened, pack)?;
        }
        index = Index::read(opened)?;
        why = found;
    }
    Err(Kind::Damaged.error(format!("it loses data of the new backup: {why}; run `stead verify REPOSITORY`")))
}

fn write_snapshot(opened: &Opened, snapshot: SnapshotFile, hostname: String) -> Result<()> {
    let file = opened.cipher.encode(&SnapshotFile { hostname, id: Default::default(), ..snapshot })?;
    opened.backend.add(FileType::Snapshot.dirname(), file).map(drop)
}

/// Adds the totals of the members to the directory `record`, and writes that.
pub fn commit(opened: &Opened, lock: &Lock, backup: &Backup, record: &Path, members: &[String]) -> Result<()> {
    let snapshots = Snapshots::read(opened)?;
    let index = Index::read(opened)?;
    let mut audit = Audit::new(opened, &index, State::Sound);
    let mut totals = BTreeMap::new();
    for member in members {
        totals.insert(member, audit.member(&snapshots, &backup.id, member, None)?);
    }
    std::fs::write(record.join(MEMBERS_FILE), serde_json::to_vec(&totals)?)?;
    let record = [Source { name: RECORD.into(), path: record.into(), ..Source::default() }];
    save_audited(opened, lock, index, backup, &record, backup.restic_host())?;
    // The backup is listed and whole by now, so nothing here can fail it. A draft that stays goes with its backup.
    for draft in snapshots.all.iter().filter(|part| catalog::id_of(part) == backup.id) {
        if write_snapshot(opened, draft.clone(), backup.restic_host()).is_ok() && !backup.is_append_only {
            let _ = opened.backend.remove(&path_of(FileType::Snapshot, &draft.id));
        }
    }
    Ok(())
}
