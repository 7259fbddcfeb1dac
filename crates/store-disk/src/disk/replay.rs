//! Reads the store's files: the last base and the logs after it, side by side and frame by frame.
//!
//! Guarantees: the result contains all batches up to some point, each completely. Only the end of the last log may be
//! incomplete, because only there can an unacknowledged write have been interrupted. Every other inconsistency is an
//! error that prevents the start.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use stead_api::Revision;
use stead_store::durable::key_of_bytes;

use super::format::{FRAME_BYTES, FileType, Frame, HEADER_BYTES, Header, Put, records};
use super::log::Tail;
use super::name::{self, Files};

const READ_BYTES: usize = 256 << 10;

/// The content of the files.
#[derive(Default)]
pub struct Replayed {
    pub revision: Revision,
    /// In the order of their keys, as they are stored.
    pub values: Vec<(Vec<u8>, Bytes)>,
    /// The length of the base; zero without one.
    pub base_bytes: u64,
    /// The length of the logs before the last.
    pub earlier_bytes: u64,
    /// The start revision and the random number of each log.
    pub salts: Vec<(Revision, u64)>,
    /// The end of the last log. `None` if there is no log, and so no store.
    pub tail: Option<Tail>,
}

/// Called with every key and value in the files, including replaced ones.
pub type Seen<'a> = &'a (dyn Fn(&[u8], &[u8]) + Sync);

/// Reads a store's directory.
///
/// # Errors
/// A file is missing or damaged. The message names the key if it is readable.
pub fn replay(dir: &Path, files: &Files, seen: Seen<'_>) -> Result<Replayed> {
    let copier = &Copier { seen };
    let base = files.bases.last().map(|base| name::path(dir, FileType::Base, *base));
    let reader = base.as_ref().map(|path| Reader::open(path, FileType::Base)).transpose()?;
    let revision = reader.as_ref().map_or(0, |reader| reader.header.revision);
    let mut replayed = Replayed { revision, ..Replayed::default() };
    let (base, changes) = std::thread::scope(|scope| {
        let base = base.zip(reader).map(|(path, reader)| scope.spawn(move || read_base(&path, reader, copier)));
        let changes = replayed.read_logs(dir, files, copier);
        (base.map(|base| base.join().unwrap_or_else(|panic| resume_unwind(panic))), changes)
    });
    let (entries, base_bytes) = base.transpose()?.unwrap_or_default();
    Ok(Replayed { values: merge(entries, changes?), base_bytes, ..replayed })
}

/// The values of a base after the changes of its logs.
fn merge(mut base: Vec<Entry>, changes: Changes) -> Vec<(Vec<u8>, Bytes)> {
    // Bases are written in this order, so it takes one pass.
    base.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    let (mut values, mut base) = (Vec::with_capacity(base.len() + changes.len()), base.into_iter().peekable());
    let existing = |(key, value): Entry| Some((key, value?));
    for change in changes {
        values.extend(std::iter::from_fn(|| base.next_if(|(key, _)| *key < change.0)).filter_map(existing));
        base.next_if(|(key, _)| *key == change.0);
        values.extend(existing(change));
    }
    values.extend(base.filter_map(existing));
    values
}

/// Also returns the length of the file.
fn read_base(path: &Path, mut reader: Reader, copier: &Copier) -> Result<(Vec<Entry>, u64)> {
    let mut entries = Vec::new();
    loop {
        let frame = reader.next()?.map_err(|damage| damage.error(path))?;
        if frame.after != entries.len() as u64 || frame.revision != reader.header.revision {
            bail!("{} is damaged: its parts do not belong together", path.display());
        }
        if frame.records == 0 && reader.left == 0 {
            return Ok((entries, reader.at));
        }
        copier.copy(&reader, &frame, &mut entries).map_err(|damage| damage.error(path))?;
    }
}

impl Replayed {
    fn read_logs(&mut self, dir: &Path, files: &Files, copier: &Copier) -> Result<Changes> {
        let (start, mut changes) = (self.revision, Changes::new());
        let logs: Vec<Revision> = files.logs.iter().copied().filter(|log| *log >= start).collect();
        if logs.first() != Some(&start) && (!logs.is_empty() || !files.bases.is_empty()) {
            bail!("{} is missing", name::path(dir, FileType::Log, start).display());
        }
        for (nth, log) in logs.iter().enumerate() {
            let path = name::path(dir, FileType::Log, *log);
            if *log != self.revision {
                bail!("between revisions {} and {log} a log is missing before {}", self.revision, path.display());
            }
            self.earlier_bytes += self.tail.take().map_or(0, |tail| tail.length);
            self.read_log(path, nth + 1 == logs.len(), copier, &mut changes)?;
        }
        Ok(changes)
    }

    fn read_log(&mut self, path: PathBuf, is_last: bool, copier: &Copier, changes: &mut Changes) -> Result<()> {
        let mut reader = Reader::open(&path, FileType::Log)?;
        let (salt, start) = (reader.header.salt, reader.header.revision);
        if start != self.revision {
            bail!("{} is damaged: it begins at revision {start}", path.display());
        }
        self.salts.push((start, salt));
        let mut length = reader.at;
        while reader.left > 0 {
            let whole = match reader.next()? {
                Ok(frame) if frame.after != self.revision => {
                    bail!(
                        "{} is damaged: revision {} does not follow {}",
                        path.display(),
                        frame.revision,
                        self.revision
                    )
                }
                Ok(frame) => copier.copy(&reader, &frame, changes).map(|()| frame),
                Err(damage) => Err(damage),
            };
            match whole {
                Ok(frame) => (self.revision, length) = (frame.revision, reader.at),
                Err(damage) if !is_last || Frame::is_in(salt, &rest(&path, length + 1)?) => {
                    return Err(damage.error(&path).context(format!("after revision {}", self.revision)));
                }
                Err(_) => break,
            }
        }
        self.tail = Some(Tail { path, salt, start, revision: self.revision, length });
        Ok(())
    }
}

/// A key with its value, or with `None` if it was removed.
type Entry = (Vec<u8>, Option<Bytes>);
/// The last entry of each key in the logs.
type Changes = BTreeMap<Vec<u8>, Option<Bytes>>;

/// Copies records out of the readers' buffers, for both threads.
struct Copier<'a> {
    seen: Seen<'a>,
}

impl Copier<'_> {
    /// Copies all records of a frame, or none if one is damaged.
    fn copy(&self, reader: &Reader, frame: &Frame, to: &mut impl Extend<Entry>) -> Result<(), Damage> {
        let puts = records(reader.header.salt, frame, &reader.bytes).map_err(|key| Damage { key })?;
        let copy = |(key, value): Put| {
            (key.to_vec(), value.inspect(|value| (self.seen)(key, value)).map(Bytes::copy_from_slice))
        };
        to.extend(puts.into_iter().map(copy));
        Ok(())
    }
}

/// An incomplete or damaged frame.
#[derive(Default)]
struct Damage {
    /// The key of its first damaged record; empty if unknown.
    key: Vec<u8>,
}

impl Damage {
    fn error(self, path: &Path) -> anyhow::Error {
        match key_of_bytes(&self.key) {
            Ok(key) => {
                anyhow::anyhow!("stored object {key} is damaged: its checksum does not match, in {}", path.display())
            }
            Err(_) => anyhow::anyhow!("{} is damaged", path.display()),
        }
    }
}

/// Reads frame after frame.
struct Reader {
    file: BufReader<File>,
    header: Header,
    /// The records of the last frame.
    bytes: Vec<u8>,
    at: u64,
    left: u64,
}

impl Reader {
    fn open(path: &Path, file_type: FileType) -> Result<Reader> {
        let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
        let length = file.metadata()?.len();
        let mut file = BufReader::with_capacity(READ_BYTES, file);
        let mut header = [0; HEADER_BYTES];
        let Some(left) = length.checked_sub(HEADER_BYTES as u64) else { bail!("{} is cut off", path.display()) };
        file.read_exact(&mut header)?;
        let header = Header::read(file_type, &header).map_err(|why| anyhow::anyhow!("{} {why}", path.display()))?;
        Ok(Reader { file, header, bytes: Vec::new(), at: HEADER_BYTES as u64, left })
    }

    /// The next frame's head, with its records in `bytes`.
    fn next(&mut self) -> std::io::Result<Result<Frame, Damage>> {
        let Some(left) = self.left.checked_sub(FRAME_BYTES as u64) else { return Ok(Err(Damage::default())) };
        let mut head = [0; FRAME_BYTES];
        self.file.read_exact(&mut head)?;
        let Some(frame) = Frame::read(self.header.salt, &head) else { return Ok(Err(Damage::default())) };
        // Limited to the rest of the file, because the length may be damaged.
        let there = frame.bytes.min(left);
        self.bytes.clear();
        self.file.by_ref().take(there).read_to_end(&mut self.bytes)?;
        self.at += FRAME_BYTES as u64 + there;
        self.left = left - there;
        if there < frame.bytes {
            let key = records(self.header.salt, &frame, &self.bytes).err().unwrap_or_default();
            return Ok(Err(Damage { key }));
        }
        Ok(Ok(frame))
    }
}

/// The bytes of a file from an offset on.
fn rest(path: &Path, from: u64) -> Result<Vec<u8>> {
    use std::io::Seek;
    let mut file = File::open(path)?;
    file.seek(std::io::SeekFrom::Start(from))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}
