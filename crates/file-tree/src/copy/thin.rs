//! A copy for a repository: an outline of the tree, and only the data that the repository lacks.
//!
//! Its directory has the outline, and a sparse file for each file that may differ from the ledger. So it takes the room
//! of the changes since the last upload, whatever the size of the volume and the number of its files.

use std::collections::{BTreeMap, btree_map};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::changes::Changes;
use super::file::{Attributes, reflink};
use super::mirror::{Mirror, Pass};
use super::target::{New, Target, first_below};
use super::{Exclusions, Writers};
use crate::ledger::{Digester, Ledger, Piece, Version, read_checked, write_checked};
use crate::room::{ENTRY_BYTES, Room};
use crate::sparse::Sparse;

const OUTLINE: &str = "outline";
const ATTEMPTS_MAX: usize = 100;
const STEP_BYTES: usize = 256 << 10;

#[derive(Serialize, Deserialize)]
pub struct Outline {
    /// The directory that it shows.
    pub source: OsString,
    pub excluded: Exclusions,
    /// The file with the ledger that it was made against.
    pub ledger: Option<OsString>,
    pub digester: Digester,
    /// Depth first and by name. The first is the root, whose path is empty.
    pub entries: Vec<(OsString, Entry)>,
}

#[derive(Serialize, Deserialize)]
pub struct Entry {
    pub kind: Kind,
    pub attributes: Attributes,
}

#[derive(Serialize, Deserialize)]
pub enum Kind {
    File(Contents),
    /// A further name of the earlier entry with this path, which has the attributes.
    Link(OsString),
    Other(New),
}

#[derive(Serialize, Deserialize)]
pub struct Contents {
    pub version: Version,
    /// Its size without holes.
    pub data_bytes: u64,
    pub pieces: Vec<Piece>,
    /// The file in the copy's directory with the pieces that may differ, and with all data after the last piece.
    pub staged: Option<OsString>,
}

impl Outline {
    pub fn of_copy(directory: &Path) -> io::Result<Outline> {
        read_checked(&directory.join(OUTLINE))
    }

    /// A directory that nobody changes serves as its own copy.
    pub fn of_directory(directory: &Path, excluded: &Exclusions) -> io::Result<Outline> {
        let mut thin = Thin::default();
        let mut mirror = Mirror::without(excluded.clone());
        let pass = Pass { changes: &Changes::default(), writers: &Writers::default(), settled_before: Timestamp::MIN };
        mirror.update(directory, (&mut thin, Path::new("")), &pass)?;
        if mirror.is_of(directory) {
            Ok(thin.take_outline(directory, excluded))
        } else {
            Err(super::missing(directory))
        }
    }

    pub(super) fn write(&self, directory: &Path) -> io::Result<()> {
        write_checked(&directory.join(OUTLINE), self)
    }

    /// About what a restore takes of a disk.
    pub fn data_bytes(&self) -> u64 {
        self.files().map(|(_, contents)| contents.data_bytes).sum()
    }

    pub fn files(&self) -> impl Iterator<Item = (&OsStr, &Contents)> {
        self.entries.iter().filter_map(|(path, entry)| match &entry.kind {
            Kind::File(contents) => Some((&**path, contents)),
            Kind::Link(_) | Kind::Other(_) => None,
        })
    }
}

#[derive(Default)]
pub(super) struct Thin {
    ledger: Ledger,
    ledger_file: Option<OsString>,
    entries: BTreeMap<PathBuf, Entry>,
    /// `None`: the files stay where they are.
    staging: Option<Staging>,
}

struct Staging {
    directory: PathBuf,
    room: Room,
    files_made: u64,
    wanted: Vec<u8>,
    found: Vec<u8>,
}

impl Thin {
    pub fn new(directory: &Path, ledger: PathBuf) -> io::Result<Thin> {
        let room = Room::of(directory)?;
        let staging =
            Staging { directory: directory.into(), room, files_made: 0, wanted: Vec::new(), found: Vec::new() };
        Ok(Thin {
            ledger: Ledger::read(&ledger),
            ledger_file: Some(ledger.into()),
            entries: BTreeMap::new(),
            staging: Some(staging),
        })
    }

    pub fn take_outline(&mut self, source: &Path, excluded: &Exclusions) -> Outline {
        let entries = std::mem::take(&mut self.entries).into_iter().map(|(path, entry)| (path.into(), entry)).collect();
        Outline {
            source: source.into(),
            excluded: excluded.clone(),
            ledger: self.ledger_file.clone(),
            digester: self.ledger.digester,
            entries,
        }
    }

    fn replace(&mut self, path: &Path, kind: Kind) -> io::Result<()> {
        let entry = Entry { kind, attributes: Attributes::default() };
        if let btree_map::Entry::Vacant(vacant) = self.entries.entry(path.into()) {
            vacant.insert(entry);
        } else {
            self.remove(path)?;
            self.entries.insert(path.into(), entry);
        }
        Ok(())
    }
}

impl Target for Thin {
    fn create(&mut self, path: &Path, new: New) -> io::Result<()> {
        self.replace(path, Kind::Other(new))
    }

    fn link(&mut self, first: &Path, path: &Path) -> io::Result<()> {
        self.replace(path, Kind::Link(first.into()))
    }

    fn contents(&mut self, from: &File, version: Version, path: &Path) -> io::Result<()> {
        let contents = if let Some(known) = self.ledger.unchanged(version) {
            Contents { version, data_bytes: known.data_bytes, pieces: self.ledger.pieces(version), staged: None }
        } else if let Some(staging) = &mut self.staging {
            let earlier = match self.entries.get_mut(path) {
                Some(Entry { kind: Kind::File(earlier), .. }) => earlier.staged.take(),
                _ => None,
            };
            staging.stage(from, version, earlier, &self.ledger)?
        } else {
            Contents {
                version,
                data_bytes: Sparse::of(from)?.data_bytes(),
                pieces: Vec::new(),
                staged: Some(path.into()),
            }
        };
        self.replace(path, Kind::File(contents))
    }

    fn attributes(&mut self, path: &Path, attributes: Attributes) -> io::Result<()> {
        // No pass creates the root.
        let root = || Entry { kind: Kind::Other(New::Directory), attributes: Attributes::default() };
        self.entries.entry(path.into()).or_insert_with(root).attributes = attributes;
        Ok(())
    }

    fn remove(&mut self, path: &Path) -> io::Result<()> {
        while let Some(entry) = first_below(&self.entries, path).and_then(|first| self.entries.remove(&first)) {
            if let Kind::File(Contents { staged: Some(name), .. }) = entry.kind
                && let Some(staging) = &self.staging
            {
                fs::remove_file(staging.directory.join(name))?;
            }
        }
        Ok(())
    }
}

impl Staging {
    /// `earlier` is the name under which an earlier pass has staged the file.
    fn stage(
        &mut self,
        from: &File,
        version: Version,
        earlier: Option<OsString>,
        ledger: &Ledger,
    ) -> io::Result<Contents> {
        self.room.take(ENTRY_BYTES)?;
        self.files_made += 1;
        let name = earlier.unwrap_or_else(|| self.files_made.to_string().into());
        let to =
            File::options().read(true).write(true).create(true).truncate(false).open(self.directory.join(&name))?;
        // A clone takes no room, so the comparison can wait until the pods run again.
        let is_clone = reflink(from, &to).is_ok();
        let mut attempts_left = ATTEMPTS_MAX;
        loop {
            let source = Sparse::of(if is_clone { &to } else { from })?;
            let version = version.with_size(source.size);
            let mut pieces = ledger.pieces(version);
            if !is_clone {
                match self.copy_changes(&source, &to, &mut pieces, &ledger.digester) {
                    // Its writer has cut it meanwhile.
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && attempts_left > 0 => {
                        attempts_left -= 1;
                        continue;
                    }
                    copied => copied?,
                }
            }
            return Ok(Contents { version, data_bytes: source.data_bytes(), pieces, staged: Some(name) });
        }
    }

    fn copy_changes(&mut self, from: &Sparse, to: &File, pieces: &mut [Piece], digester: &Digester) -> io::Result<()> {
        to.set_len(from.size)?;
        let before = Sparse::of(to)?;
        for piece in pieces.iter_mut() {
            // What an earlier pass has staged hardly returns to its uploaded state.
            piece.may_differ = before.is_data(piece.range()) || !digester.finds(piece, from, &mut self.wanted)?;
            if piece.may_differ {
                self.copy_range(from, &before, to, piece.range())?;
            }
        }
        self.copy_range(from, &before, to, Piece::end_of(pieces)..from.size)
    }

    /// Writes only what differs from `before`, which is the earlier state of `to`.
    fn copy_range(&mut self, from: &Sparse, before: &Sparse, to: &File, range: Range<u64>) -> io::Result<()> {
        for start in range.clone().step_by(STEP_BYTES) {
            let step = start..range.end.min(start + STEP_BYTES as u64);
            for span in data_of_either(from, before, step) {
                from.read(span.clone(), &mut self.wanted)?;
                before.read(span.clone(), &mut self.found)?;
                if self.wanted != self.found {
                    self.room.take(self.wanted.len() as u64)?;
                    to.write_all_at(&self.wanted, span.start)?;
                }
            }
        }
        Ok(())
    }
}

/// The parts of the range that are not a hole in both files, in order.
fn data_of_either(one: &Sparse, other: &Sparse, range: Range<u64>) -> Vec<Range<u64>> {
    let mut parts = Vec::from_iter(one.data_in(range.clone()).chain(other.data_in(range)));
    parts.sort_by_key(|part| part.start);
    let mut merged: Vec<Range<u64>> = Vec::new();
    for part in parts {
        match merged.last_mut() {
            Some(last) if part.start <= last.end => last.end = last.end.max(part.end),
            _ => merged.push(part),
        }
    }
    merged
}
