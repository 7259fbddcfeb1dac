//! What can be done with a repository, and which lock each task takes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rustic_core::repofile::Node;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_file_tree::room::Room;
use stead_io::channel::Meter;
use stead_kinds::stead::drill::DrillResult;
use stead_planner::history::Notes;

use crate::access::{Access, Key, Mode};
use crate::audit::Audit;
use crate::backend::cache::Cache;
use crate::catalog::Snapshots;
use crate::failure::{Failure, Kind};
use crate::index::{CORRUPT_PACKS, Index, State};
use crate::lock::{self, Lock, Sharing};
use crate::open::Opened;
use crate::{Backup, LiveVolume, Source, check, commit, drills, examine, machines, preload, prune, restore, restores};

/// How long a task waits for a lock, unless it names its own time.
pub const LOCK_WAIT: Duration = Duration::from_secs(6 * 3600);

/// A directory of a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    /// Its path in the backup, without the first slash.
    pub name: String,
    /// Its place on this machine.
    pub path: PathBuf,
}

#[derive(Serialize, Deserialize)]
pub enum Task {
    /// Gives an [`Access`] with the id and the key, and the backups. See [`crate::Run::open`].
    Open {
        may_create: bool,
    },
    /// Waits until no pruning is under way, so that a backup need not wait with its copies on the disk.
    AwaitPruning,
    /// Fails if locks cannot be removed. Other tasks work all the same, but their locks pile up.
    TryLock,
    /// Uploads what has changed in volumes that are in use, and brings their ledgers up to date.
    Preload(Vec<LiveVolume>),
    /// Writes a part, and gives its size.
    Save {
        backup: Backup,
        members: Vec<Source>,
    },
    /// Writes the record, if the repository has all data of these members.
    Commit {
        backup: Backup,
        record: PathBuf,
        members: Vec<String>,
    },
    Restore {
        backup: String,
        members: Vec<Member>,
    },
    /// Restores only these paths of a member. None of them is in another.
    Extract {
        backup: String,
        member: Member,
        paths: Vec<PathBuf>,
    },
    NoteDrill {
        backup: String,
        result: DrillResult,
        was_checked: bool,
    },
    /// Does nothing with read-only access.
    NoteRestores(Notes),
    /// Gives the [`Notes`].
    ReadRestores,
    /// Does nothing with read-only access.
    NoteMachines(stead_planner::machines::Machines),
    /// Gives all those notes.
    ReadMachines,
    /// Removes backups and unused data. It waits this long for the locks of others.
    Prune {
        forgotten: Vec<String>,
        patience: Duration,
    },
    /// Compares each backup with its record, and reads back one of so many parts of the data. Gives a
    /// [`crate::Report`].
    Check {
        part: u32,
        parts: u32,
    },
    /// The same without reading data back, and only for the backups that may have changed since the last time.
    Examine,
    /// Gives the damage of those members that cannot be restored, by their names.
    ExamineMembers {
        backup: String,
        members: Vec<String>,
    },
}

pub(crate) fn perform(access: &Access, task: Task, meter: &Arc<Meter>) -> Result<Value> {
    let may_create = matches!(task, Task::Open { may_create: true }) && access.mode != Mode::ReadOnly;
    let opened = &Opened::new(access, may_create, meter)?;
    let cache = access.cache.as_ref().and_then(|all| Cache::of(all, &opened.id));
    let memo_file = cache.as_ref().map(Cache::memo_file);
    if let Some(cache) = cache {
        match task {
            // These prove what the storage has. What a check finds rotten must not live on in the cache.
            Task::Restore { .. } | Task::Extract { .. } | Task::ExamineMembers { .. } => {}
            Task::Examine if !opened.backend.list(CORRUPT_PACKS)?.is_empty() => {}
            Task::Check { .. } => cache.clear(),
            _ => opened.backend.read_through(cache),
        }
    }
    let outcome = perform_in(opened, access, task, memo_file.as_deref());
    let corrupt_data = outcome.as_ref().err().and_then(|error| Failure::of(error).corrupt_data);
    if let Some(id) = corrupt_data.filter(|_| access.mode != Mode::ReadOnly) {
        // The first error is the one to report.
        let _ = check::note_packs_of(opened, id);
    }
    outcome
}

fn perform_in(opened: &Opened, access: &Access, task: Task, memo_file: Option<&Path>) -> Result<Value> {
    let meter = &opened.meter;
    let lock_to_write = || match access.mode {
        Mode::ReadOnly => Err(Kind::Refused.error("it is read-only for this cluster")),
        _ => Lock::take(opened, Sharing::Shared, LOCK_WAIT),
    };
    // Backups can also be read from a full or read-only disk, and with credentials that may only read.
    let lock_to_read = || match lock_to_write() {
        Err(error) if Kind::of(&error) == Kind::Refused => {
            lock::wait_until_free(opened, Sharing::Shared, LOCK_WAIT).map(|()| None)
        }
        lock => lock.map(Some),
    };
    match task {
        Task::Open { .. } => {
            let access = Access {
                id: Some(opened.id.clone()),
                key: Key::Master(serde_json::to_value(&opened.key)?),
                ..access.clone()
            };
            let snapshots = Snapshots::read(opened)?;
            let mut backups = snapshots.backups();
            snapshots.add_receipts(opened, &mut backups)?;
            drills::add_results(opened, &mut backups)?;
            opened.require_presence()?;
            return Ok(json!([access, backups]));
        }
        Task::AwaitPruning => lock::wait_until_free(opened, Sharing::Shared, LOCK_WAIT)?,
        Task::TryLock => Lock::try_out(opened)?,
        Task::Preload(volumes) => preload::preload(opened, &lock_to_write()?, &volumes)?,
        Task::Save { backup, members } => {
            return Ok(commit::save_part(opened, &lock_to_write()?, &backup, &members)?.into());
        }
        Task::Commit { backup, record, members } => {
            let backup = Backup { is_append_only: access.mode == Mode::AppendOnly, ..backup };
            commit::commit(opened, &lock_to_write()?, &backup, &record, &members)?;
        }
        Task::NoteDrill { backup, result, was_checked } => {
            let _lock = lock_to_write()?;
            drills::note(opened, backup, result, was_checked)?;
        }
        Task::NoteRestores(_) | Task::NoteMachines(_) if access.mode == Mode::ReadOnly => {}
        Task::NoteRestores(notes) => restores::note(opened, &notes)?,
        Task::NoteMachines(note) => machines::note(opened, &note)?,
        Task::ReadMachines => return Ok(json!(machines::read(opened)?)),
        Task::ReadRestores => return Ok(json!(restores::read(opened)?)),
        Task::Restore { backup, members } => {
            let _lock = lock_to_read()?;
            let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
            let disk = members.first().and_then(|member| member.path.parent()).filter(|_| access.checks_room_first);
            read_members(opened, &backup, &names, disk, |repository, roots| {
                members
                    .iter()
                    .zip(roots)
                    .try_for_each(|(member, root)| restore::restore(repository, root, &member.path, meter))
            })?;
        }
        Task::Extract { backup, member, paths } => {
            let _lock = lock_to_read()?;
            read_members(opened, &backup, &[&member.name], None, |repository, roots| {
                crate::extract::extract(repository, &roots[0], &paths, &member.path, meter)
            })?;
        }
        Task::Prune { .. } if access.mode != Mode::ReadWrite => {
            return Err(Kind::Refused
                .error(format!("its access is {:?} for this cluster, so nothing can be removed", access.mode)));
        }
        Task::Prune { forgotten, patience } => {
            prune::prune(opened, &Lock::take(opened, Sharing::Exclusive, patience)?, &forgotten)?
        }
        Task::Check { part, parts } => {
            let lock = lock_to_read()?;
            let mut report = check::check(opened, part, parts, lock.is_some())?;
            // Without a lock, a backup may have been removed meanwhile.
            let listed = Snapshots::read(opened)?.backups();
            report.damaged.retain(|damaged| listed.iter().any(|backup| backup.id == damaged.id));
            return Ok(json!(report));
        }
        Task::Examine => return Ok(json!(examine::examine(opened, memo_file)?)),
        Task::ExamineMembers { backup, members } => {
            let _lock = lock_to_read()?;
            return Ok(json!(examine::damaged_members(opened, &backup, &members)?));
        }
    }
    Ok(Value::Null)
}

/// Compares members of a backup with its record, and then hands their directories to `read`.
fn read_members<T>(
    opened: &Opened,
    backup: &str,
    members: &[&str],
    needs_room_in: Option<&Path>,
    read: impl FnOnce(&restore::Repository, &[Node]) -> Result<T>,
) -> Result<T> {
    let snapshots = Snapshots::read(opened)?;
    let index = Index::read(opened)?;
    let mut audit = Audit::new(opened, &index, State::Corrupt);
    let unusable = || format!("backup {backup} cannot be restored");
    let recorded = audit.record(&snapshots, backup).with_context(unusable)?;
    let mut bytes = 0;
    for member in members {
        bytes += audit.member(&snapshots, backup, member, recorded.as_ref()).with_context(unusable)?.bytes;
    }
    if let Some(directory) = needs_room_in {
        // Each blob counts once, so large holes and hard links take nothing.
        let blobs = audit.needed.iter().filter_map(|blob| index.copies(*blob).next());
        Room::of(directory)?.require(blobs.map(|(_, entry)| u64::from(entry.location.data_length())).sum(), 0)?;
    }
    opened.meter.start(bytes);
    let shown = index.for_library(&opened.cipher, State::Corrupt)?;
    let (outcome, _) = opened.with_library(Default::default(), shown, |repository| {
        let repository = repository.to_indexed()?;
        let root = |member: &&str| Ok(repository.node_from_snapshot_and_path(snapshots.part(backup, member)?, member)?);
        read(&repository, &members.iter().map(root).collect::<Result<Vec<Node>>>()?)
    })?;
    Ok(outcome)
}
