//! The results of drills, as encrypted files in a directory that restic ignores. A new result is a new file, so that
//! a cluster which may only append can record it.

use anyhow::Result;
use rustic_core::Id;
use serde::{Deserialize, Serialize};
use stead_kinds::stead::drill::DrillResult;

use crate::Backup;
use crate::backend::path_in;
use crate::failure::Kind;
use crate::open::Opened;

const DIRECTORY: &str = "stead-drills";

#[derive(Serialize, Deserialize)]
struct Note {
    backup: String,
    /// Higher than that of each earlier note, whatever the clocks say.
    number: u64,
    result: DrillResult,
    #[serde(default)]
    was_checked: bool,
}

/// In the order of their numbers.
fn read(opened: &Opened) -> Result<Vec<(Id, Note)>> {
    let files = match opened.backend.read_all(DIRECTORY) {
        // The policy of a bucket may name only the directories of earlier releases.
        Err(error) if Kind::of(&error) == Kind::Refused => return Ok(Vec::new()),
        files => files?,
    };
    let mut notes: Vec<(Id, Note)> =
        files.iter().filter_map(|(id, file)| Some((*id, opened.cipher.decode(file)?))).collect();
    notes.sort_by_key(|(_, note)| note.number);
    Ok(notes)
}

pub fn note(opened: &Opened, backup: String, result: DrillResult, was_checked: bool) -> Result<()> {
    let number = read(opened)?.last().map_or(0, |(_, last)| last.number + 1);
    opened.backend.add(DIRECTORY, opened.cipher.encode(&Note { backup, number, result, was_checked })?).map(drop)
}

pub fn add_results(opened: &Opened, backups: &mut [Backup]) -> Result<()> {
    for (_, note) in read(opened)? {
        if let Some(backup) = backups.iter_mut().find(|backup| backup.id == note.backup)
            && note.result.replaces(backup.drill)
        {
            backup.drill = Some(note.result);
            backup.was_checked = note.was_checked;
        }
    }
    Ok(())
}

pub fn paths_of(opened: &Opened, backups: &[String]) -> Result<Vec<String>> {
    let notes = read(opened)?.into_iter().filter(|(_, note)| backups.contains(&note.backup));
    Ok(notes.map(|(id, _)| path_in(DIRECTORY, &id)).collect())
}
