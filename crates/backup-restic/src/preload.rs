//! Uploads the changed files of volumes while their pods write, so that the copy of a backup has little left to stage.
//!
//! It writes no snapshot, so it need not show one moment. A file that it cannot read is left to the copy, which reports
//! that.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::{Deserialize, Serialize};
use stead_file_tree::copy::Exclusions;
use stead_file_tree::copy::live::{LiveTree, can_clone};
use stead_file_tree::ledger::{CHUNK_BYTES_MIN, Ledger, Uploaded};
use stead_file_tree::sparse::Sparse;

use crate::chunks::Chunker;
use crate::index::Index;
use crate::lock::Lock;
use crate::open::Opened;
use crate::packer::{self, Packer};
use crate::{parallel, save};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LiveVolume {
    pub path: PathBuf,
    pub excluded: Exclusions,
    /// The file with its `Ledger`.
    pub ledger: PathBuf,
    /// A directory on the disk that will have its copy.
    pub staging: PathBuf,
}

pub fn preload(opened: &Opened, lock: &Lock, volumes: &[LiveVolume]) -> Result<()> {
    let ledgers: Vec<Ledger> = packer::run(opened, lock, &Index::read(opened)?, |packer| {
        volumes.iter().map(|volume| upload(opened, packer, volume)).collect()
    })?;
    for (volume, ledger) in volumes.iter().zip(ledgers) {
        save::keep(&ledger, &volume.ledger);
    }
    Ok(())
}

fn upload(opened: &Opened, packer: &Packer, volume: &LiveVolume) -> Result<Ledger> {
    let mut ledger = Ledger::read(&volume.ledger);
    let Ok(tree) = LiveTree::open(&volume.path) else { return Ok(ledger) };
    let Ok(found) = tree.files(&volume.excluded) else { return Ok(ledger) };
    let chunker = Chunker::new(opened, packer, ledger.digester)?;
    for known in ledger.files.values_mut().filter(|known| !known.chunks.iter().all(|chunk| chunker.has(chunk))) {
        known.version.changed = None;
    }
    // The clone of a large file takes neither room nor time, and spares it a second reading.
    let clones = can_clone(&volume.path, &volume.staging);
    let mut files = HashMap::new();
    let mut changed = Vec::new();
    for (path, version) in found {
        if ledger.unchanged(version).is_some() || clones && version.size >= CHUNK_BYTES_MIN {
            files.extend(ledger.files.remove_entry(&version.file));
        } else {
            changed.push((path, version));
        }
    }
    opened.meter.start(changed.iter().map(|(_, version)| version.size).sum());
    let uploaded = parallel::map(&changed, |(path, _)| match upload_file(&tree, path, &ledger, &chunker) {
        Err(error) if error.is::<io::Error>() => Ok(None),
        outcome => outcome.map(Some),
    })?;
    files.extend(uploaded.into_iter().flatten().map(|file| (file.version.file, file)));
    Ok(Ledger { files, ..ledger })
}

fn upload_file(tree: &LiveTree, path: &Path, ledger: &Ledger, chunker: &Chunker) -> Result<Uploaded> {
    let file = tree.file(path)?;
    // Any write from now on gives the file another version.
    let before = tree.version_of(&file)?;
    let sparse = Sparse::of(&file)?;
    let version = before.with_size(sparse.size);
    Ok(Uploaded {
        version,
        data_bytes: sparse.data_bytes(),
        chunks: chunker.store_file(&sparse, &ledger.pieces(version))?,
    })
}
