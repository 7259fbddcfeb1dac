//! Reads data back, and says which backups cannot be restored.

use std::collections::BTreeMap;

use anyhow::Result;
use rustic_core::Id;
use rustic_core::repofile::BlobType;

use crate::audit::Audit;
use crate::backend::path_in;
use crate::catalog::Snapshots;
use crate::failure::damage;
use crate::index::{Blob, CORRUPT_PACKS, Index, Pack, State};
use crate::open::Opened;
use crate::{Report, parallel};

/// Reads one of so many parts of the packs, and those that were corrupt before.
pub fn check(opened: &Opened, part: u32, parts: u32, may_write: bool) -> Result<Report> {
    let snapshots = Snapshots::read(opened)?;
    let mut index = Index::read(opened)?;
    let is_due = |pack: &&Pack| match pack.state {
        State::Sound | State::Marked => pack.entry.id.as_u32() % parts.max(1) == part,
        State::Corrupt => true,
        State::Missing => false,
    };
    let due: Vec<&Pack> = index.packs.iter().filter(is_due).collect();
    opened.meter.start(due.iter().map(|pack| u64::from(pack.entry.pack_size())).sum());
    let changes = parallel::map(&due, |pack| {
        // The second reading rules out a fault on the way.
        let is_intact = pack.is_intact(opened)? || pack.is_intact(opened)?;
        opened.meter.add(pack.entry.pack_size().into());
        let was_intact = pack.state != State::Corrupt;
        Ok((is_intact != was_intact).then_some((*pack.entry.id, if is_intact { State::Sound } else { State::Corrupt })))
    })?;
    let changes: BTreeMap<Id, State> = changes.into_iter().flatten().collect();
    for (pack, state) in changes.iter().filter(|_| may_write) {
        if *state == State::Corrupt {
            note_corrupt(opened, pack)?;
        } else {
            // If the note stays, it costs only another copy of the pack's data.
            let _ = opened.backend.remove(&path_in(CORRUPT_PACKS, pack));
        }
    }
    index.set_states(&changes);
    let mut report =
        Report { damaged: Vec::new(), unreadable: [&snapshots.unreadable[..], &index.unreadable].concat() };
    let mut audit = Audit::new(opened, &index, State::Corrupt);
    for mut backup in snapshots.backups() {
        backup.damage = damage(audit.backup(&snapshots, &backup.id))?.or(backup.damage);
        if backup.damage.is_some() {
            report.damaged.push(backup);
        }
    }
    opened.require_presence()?;
    Ok(report)
}

/// Keeps all later backups, of any cluster, from building on this pack.
pub fn note_corrupt(opened: &Opened, pack: &Id) -> Result<()> {
    opened.backend.write(&path_in(CORRUPT_PACKS, pack), format!("{:.0}\n", jiff::Timestamp::now()).into_bytes())
}

/// For data that a restore has found corrupt, so that the next backup need not wait for a check to store it again.
pub fn note_packs_of(opened: &Opened, id: Id) -> Result<()> {
    for (pack, _) in Index::read(opened)?.copies(Blob { kind: BlobType::Data, id }) {
        if pack.state < State::Corrupt && !pack.is_intact(opened)? {
            note_corrupt(opened, &pack.entry.id)?;
        }
    }
    Ok(())
}
