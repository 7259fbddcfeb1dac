//! Reads the end of this machine's logs, and what follows.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use stead_client::profile;

pub const FILE: &str = "stead.log";
pub const ACCESS_LOG: &str = "ingress.log";
pub const BLOCK_BYTES: u64 = 64 << 10;
/// How often to look for new lines.
pub const PAUSE: Duration = Duration::from_millis(200);

/// The command that prints the log of a server that systemd starts.
pub fn journal(data_dir: &Path, lines: usize, follows: bool) -> Command {
    let mut journal = Command::new("journalctl");
    journal.args(["--no-pager", "--unit", &profile::unit(data_dir), "--lines"]).arg(lines.to_string());
    if follows {
        journal.arg("--follow");
    }
    journal
}

/// Copies the last lines of a log, and then new ones each time that `wait_for_more` returns true.
pub fn copy(
    file: &mut File,
    path: &Path,
    lines: usize,
    out: &mut impl Write,
    wait_for_more: impl Fn() -> io::Result<bool>,
) -> io::Result<()> {
    let begin = last_lines(file, lines)?;
    file.seek(SeekFrom::Start(begin))?;
    loop {
        io::copy(file, out)?;
        out.flush()?;
        if !wait_for_more()? {
            return Ok(());
        }
        // Somebody moved the log away or emptied it: what comes next is at the beginning.
        let own = file.metadata()?;
        match fs::metadata(path) {
            Ok(now) if now.ino() != own.ino() => *file = File::open(path)?,
            _ if own.len() < file.stream_position()? => drop(file.seek(SeekFrom::Start(0))?),
            _ => {}
        }
    }
}

/// Where the last lines of a file begin.
fn last_lines(file: &mut File, lines: usize) -> io::Result<u64> {
    let end = file.seek(SeekFrom::End(0))?;
    if lines == 0 {
        return Ok(end);
    }
    let (mut begin, mut found) = (end, 0);
    while begin > 0 {
        let from = begin.saturating_sub(BLOCK_BYTES);
        let mut block = vec![0; (begin - from) as usize];
        file.seek(SeekFrom::Start(from))?;
        file.read_exact(&mut block)?;
        for (place, _) in block.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n') {
            let after = from + place as u64 + 1;
            // The line end of the last line begins no line.
            found += usize::from(after != end);
            if found == lines {
                return Ok(after);
            }
        }
        begin = from;
    }
    Ok(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_found_over_blocks() {
        let path = std::env::temp_dir().join(format!("stead-logs-{}", std::process::id()));
        let long = "x".repeat(BLOCK_BYTES as usize);
        fs::write(&path, format!("one\n{long}\nthree\nfour\n")).unwrap();
        let last = |lines: usize| {
            let mut file = File::open(&path).unwrap();
            let begin = last_lines(&mut file, lines).unwrap();
            file.seek(SeekFrom::Start(begin)).unwrap();
            let mut text = String::new();
            file.read_to_string(&mut text).unwrap();
            text
        };
        assert_eq!(last(0), "");
        assert_eq!(last(1), "four\n");
        assert_eq!(last(2), "three\nfour\n");
        assert_eq!(last(3), format!("{long}\nthree\nfour\n"));
        assert_eq!(last(4).len(), last(9).len());
        assert!(last(9).starts_with("one\n"));
        fs::write(&path, "no end").unwrap();
        assert_eq!(last(1), "no end");
        fs::remove_file(&path).unwrap();
    }
}
