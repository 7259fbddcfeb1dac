//! The file with the restores that claims have had. It lies beside archives, and in the data directory for the backups
//! on the cluster's own disks and for objects that are restored later.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use stead_planner::history::{Notes, with_earlier};

const FILE: &str = ".stead-restores.json";

pub enum Stored {
    Notes(Notes),
    /// The crash that calls for a restore may have done that.
    Damaged(PathBuf),
}

pub fn read(directory: &Path) -> Result<Stored> {
    let file = directory.join(FILE);
    let bytes = match fs::read(&file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Stored::Notes(Notes::new())),
        bytes => bytes.with_context(|| format!("read {}", file.display()))?,
    };
    Ok(serde_json::from_slice(&bytes).map_or(Stored::Damaged(file), Stored::Notes))
}

/// Adds the notes that the claims have today. They replace a damaged file.
pub fn add(directory: &Path, notes: &Notes) -> Result<()> {
    let earlier = match read(directory)? {
        Stored::Notes(earlier) => earlier,
        Stored::Damaged(_) => Notes::new(),
    };
    stead_io::files::write_private(&directory.join(FILE), &serde_json::to_vec(&with_earlier(notes, &earlier))?)
}

pub fn add_to_data_dir(data_dir: &Path, notes: &Notes) -> Result<()> {
    let _turn = take_turn(data_dir)?;
    add(data_dir, notes)
}

/// A file that cannot be read counts as empty. A restore reports such a file.
pub fn for_advice(data_dir: &Path) -> Notes {
    match read(data_dir) {
        Ok(Stored::Notes(notes)) => notes,
        Ok(Stored::Damaged(_)) | Err(_) => Notes::new(),
    }
}

/// Removes what a crash has left of a write.
pub fn remove_unfinished(data_dir: &Path) -> Result<()> {
    let _turn = take_turn(data_dir)?;
    match fs::remove_file(stead_io::files::unfinished(&data_dir.join(FILE))) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

/// The server and its commands write the file in the data directory at the same time.
fn take_turn(data_dir: &Path) -> Result<File> {
    let turn = File::create(data_dir.join(stead_client::RUN).join("restores.lock"))?;
    turn.lock()?;
    Ok(turn)
}
