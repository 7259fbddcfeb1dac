//! Removes backups, and the data that no snapshot uses.
//!
//! Guarantees: the library only proposes removals. They happen after an audit has found every needed blob in what will
//! remain. Unused data is marked when it is a day old and deleted a day later, because earlier releases and readers
//! without write access take no locks.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use jiff::{SignedDuration, Timestamp};
use rustic_core::repofile::{BlobType, IndexFile, IndexPack, SnapshotFile};
use rustic_core::{FileType, Id, PruneOptions};

use crate::audit::Audit;
use crate::backend::{path_in, path_of};
use crate::catalog::{self, RECORD, Snapshots};
use crate::failure::Kind;
use crate::index::{Blob, CORRUPT_PACKS, Index, State};
use crate::library::Files;
use crate::lock::Lock;
use crate::open::Opened;
use crate::parallel;

/// Parts without a record belong to a backup that has failed, once they are this old.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(7 * 24);
const REMOVALS_PER_CONFIRMATION: usize = 200;

pub fn prune(opened: &Opened, lock: &Lock, forgotten: &[String]) -> Result<()> {
    forget(opened, lock, forgotten)?;
    free_data(opened, lock).context("unused data is not deleted")
}

fn forget(opened: &Opened, lock: &Lock, forgotten: &[String]) -> Result<()> {
    let snapshots = Snapshots::read(opened)?;
    let listed: BTreeSet<String> = snapshots.backups().into_iter().map(|backup| backup.id).collect();
    let goes = |snapshot: &&SnapshotFile| {
        let id = catalog::id_of(snapshot);
        // An unreadable file may be its record.
        let is_abandoned = !listed.contains(id)
            && snapshots.unreadable.is_empty()
            && Timestamp::now().duration_since(snapshot.time.timestamp()) > ABANDONED_AFTER;
        !id.is_empty() && (is_abandoned || forgotten.iter().any(|other| other == id))
    };
    // Records go first, so that no backup is listed without its parts.
    let (records, parts): (Vec<_>, Vec<_>) =
        snapshots.all.iter().filter(goes).partition(|one| catalog::has_member(one, RECORD));
    for group in [records, parts] {
        remove(opened, lock, group.iter().map(|snapshot| path_of(FileType::Snapshot, &snapshot.id)))?;
    }
    remove(opened, lock, crate::drills::paths_of(opened, forgotten)?.into_iter())
}

fn remove(opened: &Opened, lock: &Lock, paths: impl Iterator<Item = String>) -> Result<()> {
    for some in paths.collect::<Vec<_>>().chunks(REMOVALS_PER_CONFIRMATION) {
        lock.confirm()?;
        parallel::map(some, |path| opened.backend.remove(path))?;
    }
    Ok(())
}

fn free_data(opened: &Opened, lock: &Lock) -> Result<()> {
    let snapshots = Snapshots::read(opened)?;
    let index = Index::read(opened)?;
    if let Some(path) = snapshots.unreadable.iter().chain(&index.unreadable).next() {
        return Err(Kind::Damaged.error(format!("{path} is unreadable; put it back or remove it")));
    }
    let needed = needed_by(snapshots.all.iter(), Audit::new(opened, &index, State::Marked))?;
    let options = PruneOptions::default().keep_pack(jiff::Span::new().hours(23));
    let shown = index_for_pruning(opened, &index, &needed)?;
    let ((), proposal) = opened.with_library(snapshots.files.clone(), shown, |repository| {
        Ok(repository.prune(&options, repository.prune_plan(&options)?)?)
    })?;

    let latest = Snapshots::read(opened)?;
    let remaining = Index::read_without(opened, &proposal.removals)?;
    for blob in needed {
        remaining.require(blob, State::Sound).context("the pruning would lose data")?;
    }
    let unseen = latest.all.iter().filter(|snapshot| !snapshots.files.contains_key(&*snapshot.id));
    needed_by(unseen, Audit::new(opened, &remaining, State::Sound))?;
    for repacked in
        remaining.packs.iter().filter(|pack| pack.state == State::Sound && index.pack(&pack.entry.id).is_none())
    {
        if !repacked.is_intact(opened)? {
            crate::check::note_corrupt(opened, &repacked.entry.id)?;
            return Err(Kind::Damaged.error(format!("the new pack {} is corrupt", repacked.entry.id)));
        }
    }

    for kind in [FileType::Index, FileType::Pack] {
        remove(
            opened,
            lock,
            proposal.removals.iter().filter(|(own, _)| *own == kind).map(|(_, id)| path_of(kind, id)),
        )?;
    }
    let notes = opened.backend.list(CORRUPT_PACKS)?;
    remove(
        opened,
        lock,
        notes.keys().filter(|pack| remaining.pack(pack).is_none()).map(|pack| path_in(CORRUPT_PACKS, pack)),
    )
}

fn needed_by<'a>(snapshots: impl Iterator<Item = &'a SnapshotFile>, mut audit: Audit) -> Result<BTreeSet<Blob>> {
    for snapshot in snapshots {
        audit.tree(*snapshot.tree).with_context(|| match catalog::id_of(snapshot) {
            "" => format!("snapshot {}", snapshot.id),
            backup => format!("backup {backup}"),
        })?;
    }
    Ok(audit.needed)
}

/// The index files, changed so that the library deletes damaged packs and leaves ambiguous blobs alone.
///
/// It knows a blob by its digest alone, and takes a file and a tree with the same bytes for copies of each other. It
/// never touches a young pack, so the packs of such blobs get the present time.
fn index_for_pruning(opened: &Opened, index: &Index, needed: &BTreeSet<Blob>) -> Result<Files> {
    let mut pinned = BTreeSet::<Id>::new();
    for blob in needed {
        let twin = Blob { kind: if blob.kind == BlobType::Tree { BlobType::Data } else { BlobType::Tree }, ..*blob };
        if index.copies(twin).next().is_some() {
            pinned.insert(*index.require(*blob, State::Marked)?.0.entry.id);
        }
    }
    let mut files = Files::new();
    for (id, bytes) in &index.files {
        let old: IndexFile = opened.cipher.decode(bytes).context("read the index")?;
        let mut new = IndexFile::default();
        for (entries, is_marked) in [(old.packs, false), (old.packs_to_delete, true)] {
            for entry in entries {
                if index.pack(&entry.id).is_some_and(|pack| pack.state > State::Marked) {
                    new.packs_to_delete.push(IndexPack {
                        time: Some(Timestamp::UNIX_EPOCH),
                        blobs: Vec::new(),
                        ..entry
                    });
                } else if pinned.contains(&*entry.id) && !entry.blobs.is_empty() {
                    new.packs.push(IndexPack { time: Some(Timestamp::now()), ..entry.clone() });
                    // The library rewrites a file that has a pack both ways, and keeps the pack.
                    new.packs_to_delete.extend(is_marked.then_some(entry));
                } else if is_marked {
                    new.packs_to_delete.push(entry);
                } else {
                    new.packs.push(entry);
                }
            }
        }
        files.insert(*id, opened.cipher.encode(&new)?.into());
    }
    Ok(files)
}
