//! Writes copies of volumes into one restic snapshot.
//!
//! Guarantee (Complete): each file gets chunks for all of its size, or the snapshot is not made.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use rustic_core::repofile::SnapshotFile;
use serde::{Deserialize, Serialize};
use stead_file_tree::copy::Exclusions;
use stead_file_tree::copy::live::file_below;
use stead_file_tree::copy::thin::{Contents, Outline};
use stead_file_tree::ledger::{Ledger, Piece, Uploaded};
use stead_file_tree::sparse::Sparse;

use crate::chunks::Chunker;
use crate::index::Index;
use crate::lock::Lock;
use crate::open::Opened;
use crate::trees::Trees;
use crate::{Backup, catalog, packer, parallel};

/// A directory that nobody changes, and that becomes a member of a backup.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Source {
    /// Its path in the backup, without the first slash.
    pub name: String,
    pub path: PathBuf,
    pub excluded: Exclusions,
    pub is_thin: bool,
}

impl Source {
    pub fn outline(&self) -> Result<Outline> {
        let outline =
            if self.is_thin { Outline::of_copy(&self.path) } else { Outline::of_directory(&self.path, &self.excluded) };
        let outline = outline.with_context(|| format!("read {}", self.path.display()))?;
        ensure!(
            outline.excluded == self.excluded,
            "the excluded paths of {} have changed during the backup",
            self.name
        );
        Ok(outline)
    }
}

pub struct Saved {
    /// It is not written yet.
    pub snapshot: SnapshotFile,
    /// The size of the files without their holes.
    pub data_bytes: u64,
}

pub fn save(opened: &Opened, lock: &Lock, index: &Index, backup: &Backup, sources: &[Source]) -> Result<Saved> {
    let mut sources = sources.to_vec();
    sources.sort_by(|one, other| Path::new(&one.name).cmp(Path::new(&other.name)));
    let outlines: Vec<Outline> = sources.iter().map(Source::outline).collect::<Result<_>>()?;
    let staged = outlines.iter().flat_map(Outline::files).filter(|(_, contents)| contents.staged.is_some());
    opened.meter.start(staged.map(|(_, contents)| contents.version.size).sum());

    let mut snapshot = catalog::new_snapshot(backup);
    let mut ledgers = Vec::new();
    packer::run(opened, lock, index, |packer| {
        let mut trees = Trees::new(packer);
        for (source, outline) in sources.iter().zip(&outlines) {
            let chunker = Chunker::new(opened, packer, outline.digester)?;
            let upload = |&(path, contents): &(_, _)| {
                let uploaded = upload_file(&chunker, source, outline, path, contents);
                Ok((path, uploaded.with_context(|| format!("read {} of {}", OsStr::display(path), source.name))?))
            };
            let uploaded = HashMap::from_iter(parallel::map(&Vec::from_iter(outline.files()), upload)?);
            ensure!(source.path.is_dir(), "the copy of {} was deleted meanwhile", source.name);
            trees.add_member(&source.name, outline, &uploaded)?;
            snapshot.paths.add(format!("/{}", source.name));
            let files = uploaded.into_values().map(|file| (file.version.file, file)).collect();
            ledgers.extend(outline.ledger.as_ref().map(|file| (file, Ledger { digester: outline.digester, files })));
        }
        trees.finish(&mut snapshot)
    })?;
    for (file, ledger) in ledgers {
        keep(&ledger, Path::new(file));
    }
    Ok(Saved { snapshot, data_bytes: outlines.iter().map(Outline::data_bytes).sum() })
}

/// Without the ledger the next backup is slower and needs more room, which is no reason to fail this one.
pub fn keep(ledger: &Ledger, file: &Path) {
    let _ = ledger.write(file);
}

fn upload_file(
    chunker: &Chunker,
    source: &Source,
    outline: &Outline,
    path: &OsStr,
    contents: &Contents,
) -> Result<Uploaded> {
    let mut lost = contents.pieces.iter().filter(|piece| !piece.may_differ && !chunker.has(&piece.chunk)).peekable();
    if lost.peek().is_some() {
        upload_again(chunker, outline, path, lost).map_err(|error| {
            crate::Kind::Transient.error(format!(
                "the repository has lost data that this backup needs, as a pruning can cause, and the volume cannot \
                 supply it ({error:#}); back up again"
            ))
        })?;
    }
    let chunks = match &contents.staged {
        Some(name) => chunker.store_file(&Sparse::of(&File::open(source.path.join(name))?)?, &contents.pieces)?,
        None => contents.pieces.iter().map(|piece| piece.chunk).collect(),
    };
    let size: u64 = chunks.iter().map(|chunk| u64::from(chunk.length)).sum();
    ensure!(size == contents.version.size, "its copy has {size} of {} bytes", contents.version.size);
    Ok(Uploaded { version: contents.version, data_bytes: contents.data_bytes, chunks })
}

/// `restic prune` may have removed chunks since the ledger was checked. The volume still has them, unless it has
/// changed.
fn upload_again<'a>(
    chunker: &Chunker,
    outline: &Outline,
    path: &OsStr,
    lost: impl Iterator<Item = &'a Piece>,
) -> Result<()> {
    let file = file_below(&File::open(&outline.source)?, Path::new(path))?;
    let file = Sparse::of(&file)?;
    let mut buffer = Vec::new();
    for piece in lost {
        file.read(piece.range(), &mut buffer)?;
        ensure!(chunker.store(&buffer)?.id == piece.chunk.id, "the file has changed since");
    }
    Ok(())
}
