//! The machines of clusters, as encrypted files in a directory that restic ignores. Files are only added.

use anyhow::Result;
use stead_planner::machines::Machines;

use crate::failure::Kind;
use crate::open::Opened;

const DIRECTORY: &str = "stead-machines";

pub fn read(opened: &Opened) -> Result<Vec<Machines>> {
    match opened.backend.read_all(DIRECTORY) {
        // The policy of a bucket may name only the directories of earlier releases.
        Err(error) if Kind::of(&error) == Kind::Refused => Ok(Vec::new()),
        files => Ok(files?.values().filter_map(|file| opened.cipher.decode(file)).collect()),
    }
}

pub fn note(opened: &Opened, machines: &Machines) -> Result<()> {
    if machines.is_news(&read(opened)?) {
        opened.backend.add(DIRECTORY, opened.cipher.encode(machines)?)?;
    }
    Ok(())
}
