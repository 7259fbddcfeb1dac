//! Where each blob is, and whether its pack is sound. Unlike the library, this tells blobs apart by type and digest.

use std::collections::BTreeMap;

use anyhow::Result;
use rustic_core::repofile::{BlobType, IndexBlob, IndexFile, IndexPack};
use rustic_core::{FileType, Id};

use crate::backend::path_of;
use crate::cipher::{Cipher, id_of};
use crate::failure::Kind;
use crate::library::Files;
use crate::open::Opened;

/// The directory with a file for each pack in which a check has found damage. restic does not look there.
pub const CORRUPT_PACKS: &str = "stead-corrupt";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Blob {
    pub id: Id,
    pub kind: BlobType,
}

impl Blob {
    pub fn of(entry: &IndexBlob) -> Blob {
        Blob { id: *entry.id, kind: entry.tpe }
    }
}

/// From best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Sound,
    /// A pruning has marked it for deletion. restic does not read it.
    Marked,
    /// Some of its blobs may still be readable.
    Corrupt,
    Missing,
}

pub struct Pack {
    pub entry: IndexPack,
    pub state: State,
}

/// One copy of a blob, by its positions in the lists.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    blob: Blob,
    state: State,
    pack: usize,
    entry: usize,
}

pub struct Index {
    /// The readable index files.
    pub files: Files,
    pub unreadable: Vec<String>,
    /// Sorted by id.
    pub packs: Vec<Pack>,
    places: Vec<Place>,
}

impl Index {
    /// Read the snapshots before this: their index files are older than they are.
    pub fn read(opened: &Opened) -> Result<Index> {
        Index::read_without(opened, &[])
    }

    /// The index as it will be after these removals.
    pub fn read_without(opened: &Opened, removals: &[(FileType, Id)]) -> Result<Index> {
        let mut files = opened.backend.read_all(FileType::Index.dirname())?;
        let mut sizes = opened.backend.list(FileType::Pack.dirname())?;
        for (_, id) in removals {
            files.remove(id);
            sizes.remove(id);
        }
        let corrupt = opened.backend.list(CORRUPT_PACKS)?;
        let mut index = Index { files: Files::new(), unreadable: Vec::new(), packs: Vec::new(), places: Vec::new() };
        for (id, bytes) in files {
            let Some(file) = opened.cipher.decode::<IndexFile>(&bytes) else {
                index.unreadable.push(path_of(FileType::Index, &id));
                continue;
            };
            index.files.insert(id, bytes);
            for (entries, usual) in [(file.packs, State::Sound), (file.packs_to_delete, State::Marked)] {
                for entry in entries {
                    let state = match sizes.get(&*entry.id) {
                        None => State::Missing,
                        Some(size) if *size != u64::from(entry.pack_size()) || corrupt.contains_key(&*entry.id) => {
                            State::Corrupt
                        }
                        Some(_) => usual,
                    };
                    index.packs.push(Pack { entry, state });
                }
            }
        }
        index.packs.sort_by_key(|pack| (pack.entry.id, pack.entry.blobs.is_empty(), pack.state));
        index.packs.dedup_by_key(|pack| pack.entry.id);
        index.set_states(&BTreeMap::new());
        Ok(index)
    }

    pub fn set_states(&mut self, states: &BTreeMap<Id, State>) {
        self.places.clear();
        for (number, pack) in self.packs.iter_mut().enumerate() {
            pack.state = *states.get(&*pack.entry.id).unwrap_or(&pack.state);
            for (entry, blob) in pack.entry.blobs.iter().enumerate() {
                self.places.push(Place { blob: Blob::of(blob), state: pack.state, pack: number, entry });
            }
        }
        self.places.sort_unstable();
    }

    pub fn pack(&self, id: &Id) -> Option<&Pack> {
        self.packs.binary_search_by_key(id, |pack| *pack.entry.id).ok().map(|number| &self.packs[number])
    }

    /// The best comes first.
    pub fn copies(&self, blob: Blob) -> impl Iterator<Item = (&Pack, &IndexBlob)> {
        let first = self.places.partition_point(|place| place.blob < blob);
        self.places[first..].iter().take_while(move |place| place.blob == blob).map(|place| {
            let pack = &self.packs[place.pack];
            (pack, &pack.entry.blobs[place.entry])
        })
    }

    /// The best copy, or the damage if that is in a worse state than `worst`.
    pub fn require(&self, blob: Blob, worst: State) -> Result<(&Pack, &IndexBlob)> {
        let why = match self.copies(blob).next() {
            Some((pack, entry)) if pack.state <= worst => return Ok((pack, entry)),
            Some((pack, _)) => pack.describe(),
            None => format!("blob {} is in no index", blob.id),
        };
        Err(Kind::Damaged.error(why))
    }

    /// Index files for the library, with only the best copy of each blob.
    pub fn for_library(&self, cipher: &Cipher, worst: State) -> Result<Files> {
        let mut files = Files::new();
        for pack in self.packs.iter().filter(|pack| pack.state <= worst) {
            let mut entry = pack.entry.clone();
            entry
                .blobs
                .retain(|blob| self.copies(Blob::of(blob)).next().is_some_and(|(best, _)| best.entry.id == entry.id));
            files.insert(*entry.id, cipher.encode(&IndexFile { packs: vec![entry], ..IndexFile::default() })?.into());
        }
        Ok(files)
    }
}

impl Pack {
    pub fn describe(&self) -> String {
        let state = match self.state {
            State::Sound => "sound",
            State::Marked => "marked for deletion",
            State::Corrupt => "corrupt",
            State::Missing => "missing",
        };
        format!("pack {} is {state}", self.entry.id.to_hex().as_str())
    }

    /// Reads the pack, and compares it and each of its blobs with their digests.
    pub fn is_intact(&self, opened: &Opened) -> Result<bool> {
        let bytes = opened.backend.read(&path_of(FileType::Pack, &self.entry.id))?;
        let is_readable = |blob: &IndexBlob| {
            let start = blob.location.offset as usize;
            bytes
                .get(start..start + blob.location.length as usize)
                .and_then(|part| unpack(&opened.cipher, blob, part))
                .is_some()
        };
        Ok(id_of(&bytes) == *self.entry.id && self.entry.blobs.iter().all(is_readable))
    }
}

/// The content of a blob, unless it is damaged.
pub fn unpack(cipher: &Cipher, entry: &IndexBlob, stored: &[u8]) -> Option<Vec<u8>> {
    let mut content = cipher.decrypt(stored)?;
    if let Some(length) = entry.location.uncompressed_length {
        content = zstd::bulk::decompress(&content, length.get() as usize).ok()?;
    }
    (id_of(&content) == *entry.id).then_some(content)
}
