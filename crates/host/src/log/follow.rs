//! Reads a container's log for `kubectl logs`, as an asynchronous sequence of chunks.
//!
//! Contract: complete lines in their original order, across rotations. `tail` searches backwards from the end. When
//! following the log, the reader waits with inotify, never with a timer, and ends after everything that was written
//! before it learns that the container has exited. Files are read on tokio's blocking pool, one chunk at a time, so a
//! slow client takes the memory of one chunk.
//! Rule: behaviour row K-06; the options are those of `PodLogOptions`.

use std::collections::VecDeque;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use jiff::Timestamp;
use rustix::fs::inotify;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;

use super::Stream;
use super::files::{FileId, LogFile, current_id, open_all, skip_to_tail};
use super::line::LogLine;

/// How many bytes to read from a file at once. A chunk of output has about the same size.
const READ_BYTES: usize = 64 * 1024;
/// Longer lines cannot come from a log, and are skipped.
const LINE_BYTES_MAX: usize = 1024 * 1024;

/// The options of `kubectl logs`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LogOptions {
    pub follow: bool,
    pub timestamps: bool,
    /// Start with the last lines, this many.
    pub tail_lines: Option<u64>,
    /// Only lines written at or after this time.
    pub since: Option<Timestamp>,
    /// Stop after this many bytes, even within a line.
    pub limit_bytes: Option<u64>,
    /// Only lines of this stream.
    pub stream: Option<Stream>,
}

impl LogOptions {
    /// The later one of `sinceTime` and `sinceSeconds` before now.
    pub fn since(now: Timestamp, since_seconds: Option<i64>, since_time: Option<Timestamp>) -> Option<Timestamp> {
        let seconds_ago = since_seconds.map(|seconds| {
            let at = now.as_second().saturating_sub(seconds);
            Timestamp::new(at, now.subsec_nanosecond()).unwrap_or(Timestamp::MIN)
        });
        seconds_ago.max(since_time)
    }
}

/// A log that is being read.
pub struct LogFollow {
    /// `None` while the blocking pool uses it.
    reader: Option<Reader>,
    changes: Option<AsyncFd<OwnedFd>>,
    ended: watch::Receiver<bool>,
}

impl LogFollow {
    /// Opens the log file of an attempt. `ended` becomes true, or its sender is dropped, when the container has exited
    /// and all its output is in the log. It only matters when following.
    pub async fn open(path: &Path, options: LogOptions, ended: watch::Receiver<bool>) -> io::Result<LogFollow> {
        // Created before the files are read for the first time, so that no change is missed.
        let changes = if options.follow { Some(watch_directory(path)?) } else { None };
        let path = path.to_owned();
        let reader = blocking(move || Reader::open(path, options)).await?;
        Ok(LogFollow { reader: Some(reader), changes, ended })
    }

    /// The next chunk; `None` at the end of the log. Dropping the future before it has completed ends the log.
    pub async fn next(&mut self) -> Option<io::Result<Bytes>> {
        loop {
            let has_ended = *self.ended.borrow() || self.ended.has_changed().is_err();
            let mut reader = self.reader.take()?;
            let read = blocking(move || {
                let chunk = reader.chunk()?;
                Ok((reader, chunk))
            });
            let (reader, chunk) = match read.await {
                Ok(read) => read,
                Err(error) => return Some(Err(error)),
            };
            if !chunk.is_empty() {
                self.reader = Some(reader);
                return Some(Ok(chunk.into()));
            }
            if reader.is_done() || has_ended {
                return None;
            }
            self.reader = Some(reader);
            if let Err(error) = self.change().await {
                return Some(Err(error));
            }
        }
    }

    /// Waits for a change in the log's directory, or for the exit of the container.
    async fn change(&mut self) -> io::Result<()> {
        let Some(changes) = &self.changes else { return Ok(()) };
        tokio::select! {
            // In any case the files are read again, and `ended` is checked.
            _ = self.ended.wait_for(|ended| *ended) => {}
            ready = changes.readable() => {
                let mut ready = ready?;
                let mut events = [MaybeUninit::uninit(); 4096];
                let mut reader = inotify::Reader::new(changes.get_ref(), &mut events);
                while reader.next().is_ok() {}
                ready.clear_ready();
            }
        }
        Ok(())
    }
}

#[expect(deprecated, reason = "its successor is unsafe; an owned descriptor stays what it is, so this one is sound")]
fn watch_directory(path: &Path) -> io::Result<AsyncFd<OwnedFd>> {
    let directory = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let watch = inotify::init(inotify::CreateFlags::CLOEXEC | inotify::CreateFlags::NONBLOCK)?;
    let flags = inotify::WatchFlags::MODIFY | inotify::WatchFlags::CREATE | inotify::WatchFlags::MOVED_TO;
    inotify::add_watch(&watch, directory, flags)?;
    AsyncFd::new(watch)
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|_| Err(io::Error::other("reading the log panicked")))
}

/// The part that reads the files and never waits.
pub(super) struct Reader {
    path: PathBuf,
    options: LogOptions,
    /// The files to read, oldest first. The first one is the current one.
    files: VecDeque<LogFile>,
    /// The start of a line that is still incomplete.
    rest: Vec<u8>,
    /// Skipping the remainder of a line that is too long.
    skipping: bool,
    /// The last text returned was only the first part of a line.
    in_line: bool,
    left: u64,
}

impl Reader {
    pub fn open(path: PathBuf, options: LogOptions) -> io::Result<Reader> {
        let mut files = open_all(&path)?;
        if let Some(lines) = options.tail_lines {
            skip_to_tail(&mut files, lines)?;
        }
        Ok(Reader {
            path,
            left: options.limit_bytes.unwrap_or(u64::MAX),
            options,
            files: files.into(),
            rest: Vec::new(),
            skipping: false,
            in_line: false,
        })
    }

    /// Whether the output is complete, whatever is written to the log.
    fn is_done(&self) -> bool {
        self.left == 0 || !self.options.follow
    }

    /// The text of the next lines; empty if there are none at the moment.
    pub fn chunk(&mut self) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        while out.is_empty() && self.left > 0 {
            if self.fill()? {
                self.lines(&mut out);
            } else if !self.next_file()? {
                if !self.options.follow {
                    let torn = std::mem::take(&mut self.rest);
                    self.line(&torn, false, &mut out);
                }
                break;
            }
        }
        Ok(out)
    }

    /// Reads more of the current file. Returns false at its end.
    fn fill(&mut self) -> io::Result<bool> {
        let Some(file) = self.files.front_mut() else { return Ok(false) };
        let old = self.rest.len();
        // Without `follow` the log ends where `tail` has counted from, however fast the container writes.
        let left = if self.options.follow { u64::MAX } else { file.length.saturating_sub(file.offset) };
        self.rest.resize(old + left.min(READ_BYTES as u64) as usize, 0);
        let count = file.file.read_at(&mut self.rest[old..], file.offset)?;
        self.rest.truncate(old + count);
        file.offset += count as u64;
        Ok(count > 0)
    }

    /// Continues with the next file after the end of the current one. Returns false if there is none.
    fn next_file(&mut self) -> io::Result<bool> {
        let Some(read) = self.files.front() else { return Ok(false) };
        if self.files.len() == 1 {
            if !self.options.follow || current_id(&self.path).is_none_or(|id| id == read.id) {
                return Ok(false);
            }
            let newer = newer_than(open_all(&self.path)?, read.id);
            self.files.extend(newer);
            if self.files.len() == 1 {
                return Ok(false);
            }
            // The file may have grown between reaching its end and its rotation. Read it once more, now that it no
            // longer changes.
            return Ok(true);
        }
        self.files.pop_front();
        self.rest.clear();
        self.skipping = false;
        Ok(true)
    }

    fn lines(&mut self, out: &mut Vec<u8>) {
        let rest = std::mem::take(&mut self.rest);
        let mut lines = rest.split_inclusive(|byte| *byte == b'\n');
        for line in &mut lines {
            match line.strip_suffix(b"\n") {
                Some(_) if std::mem::take(&mut self.skipping) => {}
                Some(line) => self.line(line, true, out),
                None => self.rest = line.to_vec(),
            }
        }
        if self.rest.len() > LINE_BYTES_MAX {
            self.skipping = true;
        }
        if self.skipping {
            self.rest.clear();
        }
    }

    fn line(&mut self, raw: &[u8], is_whole: bool, out: &mut Vec<u8>) {
        let Some(line) = LogLine::parse(raw) else { return };
        let wanted = self.options.stream.is_none_or(|stream| stream == line.stream);
        let recent = self.options.since.is_none_or(|since| line.time().is_some_and(|time| time >= since));
        if !wanted || !recent || self.left == 0 {
            return;
        }
        let start = out.len();
        if self.options.timestamps && !self.in_line {
            line.push_time(out);
        }
        out.extend_from_slice(line.text);
        self.in_line = !line.is_full;
        if line.is_full && is_whole {
            out.push(b'\n');
        }
        let length = (out.len() - start) as u64;
        if length > self.left {
            out.truncate(start + self.left as usize);
        }
        self.left = self.left.saturating_sub(length);
    }
}

/// The files newer than the one that was read. If that one is gone, all remaining ones are newer.
fn newer_than(files: Vec<LogFile>, read: FileId) -> impl Iterator<Item = LogFile> {
    let known = files.iter().position(|file| file.id == read).map_or(0, |at| at + 1);
    files.into_iter().skip(known)
}

#[cfg(test)]
mod tests;
