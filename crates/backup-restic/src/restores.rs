//! The restores that claims have had, as encrypted files in a directory that restic ignores. Files are only added.

use anyhow::Result;
use stead_planner::history::Notes;

use crate::catalog::Snapshots;
use crate::failure::Kind;
use crate::open::Opened;

const DIRECTORY: &str = "stead-restores";

pub fn read(opened: &Opened) -> Result<Notes> {
    match opened.backend.read_all(DIRECTORY) {
        // The policy of a bucket may name only the directories of earlier releases.
        Err(error) if Kind::of(&error) == Kind::Refused => Ok(Notes::new()),
        files => Ok(files?.values().filter_map(|file| opened.cipher.decode::<Notes>(file)).flatten().collect()),
    }
}

/// Adds the notes that are new. A tenant's repository learns nothing of other namespaces.
pub fn note(opened: &Opened, notes: &Notes) -> Result<()> {
    let mut new = notes - &read(opened)?;
    if !new.is_empty() {
        let backups = Snapshots::read(opened)?.backups();
        new.retain(|note| backups.iter().any(|backup| note.concerns(backup)));
    }
    if !new.is_empty() {
        opened.backend.add(DIRECTORY, opened.cipher.encode(&new)?)?;
    }
    Ok(())
}
