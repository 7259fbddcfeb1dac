//! The files of one container's log: `0.log` and its rotated files, `0.log.1` or `0.log.20260102-150405`.
//!
//! Contract: files are identified by device and inode instead of name, because a rotation renames them while they are
//! being read. They are opened before they are read, so a deleted file is still read to its end. Numbered files are
//! older the higher their number, dated ones the earlier their date. Compressed and temporary files are ignored.

use std::cmp::Reverse;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::line::LogLine;

/// How often to list the files again if they change while they are being opened. A rotation takes microseconds.
const OPEN_ATTEMPTS_MAX: usize = 16;
/// The size of the blocks in which a file is searched backwards for its last lines.
const TAIL_BLOCK_BYTES: u64 = 64 * 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileId(u64, u64);

pub(crate) struct LogFile {
    pub id: FileId,
    pub file: File,
    /// The position to continue reading at.
    pub offset: u64,
    /// Its length when it was opened.
    pub length: u64,
}

impl LogFile {
    fn open(path: &Path) -> io::Result<LogFile> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        Ok(LogFile { id: FileId(metadata.dev(), metadata.ino()), file, offset: 0, length: metadata.len() })
    }
}

/// The log file of an attempt of a container (its restart count).
pub fn log_file(container_directory: &Path, attempt: u32) -> PathBuf {
    container_directory.join(format!("{attempt}.log"))
}

/// The id of the file that currently has the log's own name.
pub(crate) fn current_id(path: &Path) -> Option<FileId> {
    let metadata = fs::metadata(path).ok()?;
    Some(FileId(metadata.dev(), metadata.ino()))
}

/// Opens all files of the log, oldest first. The log's own file must exist, unless a rotation is in progress.
pub(crate) fn open_all(path: &Path) -> io::Result<Vec<LogFile>> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let before = names(path)?;
        let opened: io::Result<Vec<LogFile>> = before.iter().map(|name| LogFile::open(name)).collect();
        let ids = |files: &[LogFile]| files.iter().map(|f| f.id).collect::<Vec<_>>();
        match opened {
            Ok(files) => {
                let after: Vec<FileId> = names(path)?.iter().filter_map(|name| current_id(name)).collect();
                if ids(&files) == after || attempt == OPEN_ATTEMPTS_MAX {
                    return Ok(files);
                }
            }
            Err(error) if attempt == OPEN_ATTEMPTS_MAX || error.kind() != io::ErrorKind::NotFound => return Err(error),
            Err(_) => {}
        }
    }
}

/// The paths of the files, oldest first. The log's own name comes last.
pub(crate) fn names(path: &Path) -> io::Result<Vec<PathBuf>> {
    let invalid = || io::Error::from(io::ErrorKind::InvalidInput);
    let (directory, own) = (path.parent().ok_or_else(invalid)?, path.file_name().ok_or_else(invalid)?);
    let mut rotated = Vec::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        rotated.extend(rotation(own, &name).map(|age| (age, directory.join(&name))));
    }
    rotated.sort();
    Ok(rotated.into_iter().map(|(_, path)| path).chain([path.to_owned()]).collect())
}

/// Sorts oldest first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rotation {
    Dated(String),
    Numbered(Reverse<u16>),
}

fn rotation(own: &OsStr, name: &OsStr) -> Option<Rotation> {
    let suffix = name.to_str()?.strip_prefix(own.to_str()?)?.strip_prefix('.')?;
    if let Ok(number) = suffix.parse() {
        return Some(Rotation::Numbered(Reverse(number)));
    }
    let is_date = suffix.bytes().all(|byte| byte.is_ascii_digit() || b"-T:Z".contains(&byte));
    is_date.then(|| Rotation::Dated(suffix.to_owned()))
}

/// Drops files and moves offsets so that only the last `lines` lines remain. An unfinished last line counts, too.
pub(crate) fn skip_to_tail(files: &mut Vec<LogFile>, lines: u64) -> io::Result<()> {
    let mut wanted = lines;
    // Right after a rotation the current file is empty, and has no unfinished line.
    let newest = files.iter().rposition(|file| file.length > 0).unwrap_or(0);
    for index in (0..=newest).rev() {
        let Some(file) = files.get_mut(index) else { continue };
        if let Some(offset) = tail_offset(&file.file, file.length, &mut wanted, index == newest)? {
            file.offset = offset;
            files.drain(..index);
            return Ok(());
        }
    }
    Ok(())
}

/// Finds the start of the last `wanted` lines of a file, reading backwards; `None` if it has no more than these.
/// `is_last`: whether the file's last line is that of the log.
fn tail_offset(file: &File, mut end: u64, wanted: &mut u64, mut is_last: bool) -> io::Result<Option<u64>> {
    let mut tail: Vec<u8> = Vec::new();
    if *wanted == 0 && end > 0 {
        return Ok(Some(end));
    }
    // `tail` contains the file's bytes from `end` to the first line that was counted.
    while end > 0 {
        let start = end.saturating_sub(TAIL_BLOCK_BYTES);
        let mut block = vec![0; (end - start) as usize];
        file.read_exact_at(&mut block, start)?;
        block.append(&mut tail);
        end = start;
        // The lines that end in this block, last one first. The first line may start in an earlier block.
        let mut line_end = block.len();
        while let Some(newline) =
            block.get(..line_end.saturating_sub(1)).and_then(|b| b.iter().rposition(|c| *c == b'\n'))
        {
            if std::mem::take(&mut is_last) | is_full(&block[newline + 1..line_end]) {
                if *wanted == 0 {
                    return Ok(Some(start + line_end as u64));
                }
                *wanted -= 1;
            }
            line_end = newline + 1;
        }
        block.truncate(line_end);
        tail = block;
    }
    if std::mem::take(&mut is_last) | is_full(&tail) {
        if *wanted == 0 {
            return Ok(Some(tail.len() as u64));
        }
        *wanted -= 1;
    }
    Ok(None)
}

fn is_full(line: &[u8]) -> bool {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    LogLine::parse(line).is_some_and(|line| line.is_full)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_is_found_right_after_a_rotation() {
        let dir = std::env::temp_dir().join(format!("stead-tail-rotated-{}", std::process::id()));
        let line = "2026-01-02T15:04:05.000000000Z stdout F text\n";
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("0.log.1"), line.repeat(2)).unwrap();
        fs::write(dir.join("0.log"), "").unwrap();
        let mut files = open_all(&dir.join("0.log")).unwrap();
        fs::remove_dir_all(dir).unwrap();
        skip_to_tail(&mut files, 1).unwrap();
        assert_eq!(files[0].offset, line.len() as u64);
    }
}
