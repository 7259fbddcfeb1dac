//! Container logs in CRI format: `<rfc3339nano> stdout F line`.
//!
//! Guarantees: [`Writer`] writes every chunk of output with one write call. Files are rotated between lines, as
//! [`LogRotation`] says. [`LogFollow`] reads them for `kubectl logs`.
//! Upstream: the CRI logging format.

pub mod directory;
pub(crate) mod files;
mod follow;
mod line;

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use stead_node::policy::LogRotation;

pub use self::follow::{LogFollow, LogOptions};
use crate::log::directory::LogDirectory;

/// Longer lines are split into parts with tag `P`.
const LINE_BYTES_MAX: usize = 16 << 10;
/// How much of a log makes a termination message.
const MESSAGE_LINES_MAX: u64 = 80;
const MESSAGE_BYTES_MAX: usize = 2048;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    fn name(self) -> &'static str {
        match self {
            Stream::Stdout => "stdout",
            Stream::Stderr => "stderr",
        }
    }
}

/// Writes the log of one container.
pub struct Writer {
    path: PathBuf,
    file: File,
    size: u64,
    rotation: LogRotation,
    stdout: Vec<u8>,
    stderr: Vec<u8>,
}

impl Writer {
    pub fn open(path: &Path, rotation: LogRotation) -> io::Result<Writer> {
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir)?;
        }
        let file = open_private(path)?;
        let size = file.metadata()?.len();
        let path = path.to_path_buf();
        Ok(Writer { path, file, size, rotation, stdout: Vec::new(), stderr: Vec::new() })
    }

    /// Writes the complete lines of a chunk of output. If the disk is full lines are lost, but the container continues.
    pub fn write(&mut self, now: Timestamp, stream: Stream, mut chunk: &[u8]) {
        let mut out = Vec::with_capacity(chunk.len() * 2 + 128);
        // Formatted once per chunk, which may contain thousands of lines.
        let prefix = prefix(now, stream);
        let rest = match stream {
            Stream::Stdout => &mut self.stdout,
            Stream::Stderr => &mut self.stderr,
        };
        while !chunk.is_empty() {
            let room = LINE_BYTES_MAX - rest.len();
            match chunk.iter().take(room).position(|b| *b == b'\n') {
                Some(end) => {
                    rest.extend_from_slice(&chunk[..end]);
                    push_line(&mut out, &prefix, 'F', rest);
                    chunk = &chunk[end + 1..];
                }
                None => {
                    let take = room.min(chunk.len());
                    rest.extend_from_slice(&chunk[..take]);
                    chunk = &chunk[take..];
                    if rest.len() == LINE_BYTES_MAX {
                        push_line(&mut out, &prefix, 'P', rest);
                    }
                }
            }
        }
        self.append(&out);
    }

    /// Ends a stream. If its last line has no newline, that is preserved.
    pub fn finish(&mut self, now: Timestamp, stream: Stream) {
        let rest = match stream {
            Stream::Stdout => &mut self.stdout,
            Stream::Stderr => &mut self.stderr,
        };
        if !rest.is_empty() {
            let mut out = Vec::new();
            push_line(&mut out, &prefix(now, stream), 'P', rest);
            self.append(&out);
        }
    }

    fn append(&mut self, lines: &[u8]) {
        if lines.is_empty() {
            return;
        }
        if self.file.write_all(lines).is_ok() {
            self.size += lines.len() as u64;
        }
        if self.size >= self.rotation.file_bytes {
            let _ = self.rotate();
        }
    }

    fn rotate(&mut self) -> io::Result<()> {
        for number in (1..self.rotation.files.saturating_sub(1)).rev() {
            let _ = fs::rename(rotated(&self.path, number), rotated(&self.path, number + 1));
        }
        fs::rename(&self.path, rotated(&self.path, 1))?;
        self.file = open_private(&self.path)?;
        self.size = 0;
        Ok(())
    }
}

/// Not readable for other users, like the logs of other runtimes.
fn open_private(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).mode(0o640).open(path)
}

fn prefix(now: Timestamp, stream: Stream) -> String {
    // Always nine digits, so that lines can be sorted as text.
    format!("{now:.9} {} ", stream.name())
}

fn push_line(out: &mut Vec<u8>, prefix: &str, tag: char, line: &mut Vec<u8>) {
    out.extend_from_slice(prefix.as_bytes());
    out.push(tag as u8);
    out.push(b' ');
    out.append(line);
    out.push(b'\n');
}

fn rotated(path: &Path, number: u32) -> PathBuf {
    let mut name = path.as_os_str().to_os_string();
    name.push(format!(".{number}"));
    PathBuf::from(name)
}

/// Deletes a log, including its rotated files.
pub fn remove(path: &Path) -> io::Result<()> {
    let is_gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    LogDirectory::of_machine().remove_link(path);
    let files = match files::names(path) {
        Err(error) if is_gone(&error) => return Ok(()),
        names => names?,
    };
    for file in files {
        match fs::remove_file(file) {
            Err(error) if is_gone(&error) => {}
            removed => removed?,
        }
    }
    Ok(())
}

/// The last output of a container for its termination message.
pub fn tail(path: &Path) -> io::Result<String> {
    let options = LogOptions { tail_lines: Some(MESSAGE_LINES_MAX), ..LogOptions::default() };
    let mut reader = follow::Reader::open(path.to_path_buf(), options)?;
    let mut text = Vec::new();
    loop {
        let chunk = reader.chunk()?;
        if chunk.is_empty() {
            return Ok(String::from_utf8_lossy(&text).into_owned());
        }
        text.extend(chunk);
        text.drain(..text.len().saturating_sub(MESSAGE_BYTES_MAX));
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::watch;

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::new(1_700_000_000 + second, 5).unwrap()
    }

    async fn read(path: &Path, options: LogOptions) -> String {
        let (_running, ended) = watch::channel(false);
        let mut log = LogFollow::open(path, options, ended).await.unwrap();
        let mut text = Vec::new();
        while let Some(chunk) = log.next().await {
            text.extend(chunk.unwrap());
        }
        String::from_utf8(text).unwrap()
    }

    fn dir(name: &str) -> PathBuf {
        let dir = std::env::temp_dir().join(format!("stead-log-{}-{name}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        dir
    }

    #[tokio::test]
    async fn lines_are_written_whole_however_the_output_is_chunked() {
        let dir = dir("chunks");
        let path = dir.join("0.log");
        let mut log = Writer::open(&path, LogRotation::default()).unwrap();
        log.write(at(0), Stream::Stdout, b"one\ntw");
        log.write(at(1), Stream::Stderr, b"oops\n");
        log.write(at(2), Stream::Stdout, b"o\n\nlast");
        log.finish(at(3), Stream::Stdout);
        assert_eq!(
            fs::read_to_string(&path).unwrap(),
            "2023-11-14T22:13:20.000000005Z stdout F one\n\
             2023-11-14T22:13:21.000000005Z stderr F oops\n\
             2023-11-14T22:13:22.000000005Z stdout F two\n\
             2023-11-14T22:13:22.000000005Z stdout F \n\
             2023-11-14T22:13:23.000000005Z stdout P last\n"
        );
        assert_eq!(read(&path, LogOptions::default()).await, "one\noops\ntwo\n\nlast");
        let tail = LogOptions { tail_lines: Some(2), timestamps: true, ..LogOptions::default() };
        assert_eq!(read(&path, tail).await, "2023-11-14T22:13:22.000000005Z \n2023-11-14T22:13:23.000000005Z last");
        assert_eq!(read(&path, LogOptions { since: Some(at(2)), ..LogOptions::default() }).await, "two\n\nlast");
        assert_eq!(read(&path, LogOptions { limit_bytes: Some(5), ..LogOptions::default() }).await, "one\no");
        fs::remove_dir_all(dir).unwrap();
    }

    #[tokio::test]
    async fn a_long_line_is_split_on_disk_and_joined_for_the_reader() {
        let dir = dir("long");
        let path = dir.join("0.log");
        let mut log = Writer::open(&path, LogRotation::default()).unwrap();
        let long = "x".repeat(LINE_BYTES_MAX * 2 + 7);
        log.write(at(0), Stream::Stdout, format!("{long}\nnext\n").as_bytes());
        let tags: Vec<String> =
            fs::read_to_string(&path).unwrap().lines().map(|l| l.split(' ').nth(2).unwrap().to_string()).collect();
        assert_eq!(tags.join(""), "PPFF");
        assert_eq!(read(&path, LogOptions::default()).await, format!("{long}\nnext\n"));
        assert_eq!(read(&path, LogOptions { tail_lines: Some(1), ..LogOptions::default() }).await, "next\n");
        fs::remove_dir_all(dir).unwrap();
    }

    #[tokio::test]
    async fn rotation_keeps_five_files_and_loses_nothing_for_a_follower() {
        let dir = dir("rotate");
        let path = dir.join("0.log");
        let mut log = Writer::open(&path, LogRotation::default()).unwrap();
        log.rotation.file_bytes = 200;
        log.write(at(0), Stream::Stdout, b"first\n");
        let (_running, ended) = watch::channel(false);
        let options = LogOptions { follow: true, ..LogOptions::default() };
        let mut follower = LogFollow::open(&path, options, ended).await.unwrap();
        for number in 1..=3 {
            log.write(at(number), Stream::Stdout, format!("line {number}\n").as_bytes());
        }
        let mut seen = Vec::new();
        while !seen.ends_with(b"line 3\n") {
            seen.extend(follower.next().await.unwrap().unwrap());
        }
        assert_eq!(seen, b"first\nline 1\nline 2\nline 3\n");
        for number in 4..=40 {
            log.write(at(number), Stream::Stdout, format!("line {number}\n").as_bytes());
        }
        assert_eq!(files::names(&path).unwrap().len(), 5);
        assert!(read(&path, LogOptions::default()).await.ends_with("line 39\nline 40\n"));
        remove(&path).unwrap();
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
        fs::remove_dir_all(dir).unwrap();
    }
}
