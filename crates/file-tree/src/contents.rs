//! Whether a volume has files, and since when. Empty directories and its `lost+found` do not count, nor do the hidden
//! entries at its top, which `rm -r VOLUME/*` leaves.
//!
//! What cannot be read counts as an old file, so that nobody takes the volume for empty or new.

use std::fs::{self, Metadata};
use std::io;
use std::ops::ControlFlow;
use std::path::Path;

use jiff::Timestamp;

pub fn has_files(volume: &Path) -> bool {
    visit_files(volume, &mut |_| ControlFlow::Break(())).map_or(true, |flow| flow.is_break())
}

/// The earliest creation or modification of any of its files. A copy keeps only the latter.
pub fn oldest_file(volume: &Path) -> Option<Timestamp> {
    let mut oldest: Option<Timestamp> = None;
    let walked = visit_files(volume, &mut |file| {
        let time = [file.modified(), file.created()].into_iter().flatten().min();
        let time = time.and_then(|time| Timestamp::try_from(time).ok()).unwrap_or_default();
        oldest = Some(oldest.map_or(time, |known| known.min(time)));
        ControlFlow::Continue(())
    });
    if walked.is_ok() { oldest } else { Some(Timestamp::UNIX_EPOCH) }
}

/// The latest modification of its files and inner directories, which a deletion changes too. Times after `now` do not
/// count. `None` also if it cannot be read.
pub fn last_change(volume: &Path, now: Timestamp) -> Option<Timestamp> {
    let mut last = None;
    let walked = visit_entries(volume, &mut |entry| {
        let time = entry.modified().ok().and_then(|time| Timestamp::try_from(time).ok());
        last = last.max(time.filter(|time| *time <= now && (entry.is_file() || entry.is_dir())));
        ControlFlow::Continue(())
    });
    last.filter(|_| walked.is_ok())
}

fn visit_files(volume: &Path, visit: &mut dyn FnMut(&Metadata) -> ControlFlow<()>) -> io::Result<ControlFlow<()>> {
    visit_entries(volume, &mut |entry| if entry.is_dir() { ControlFlow::Continue(()) } else { visit(entry) })
}

fn visit_entries(volume: &Path, visit: &mut dyn FnMut(&Metadata) -> ControlFlow<()>) -> io::Result<ControlFlow<()>> {
    let mut directories = vec![volume.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            let name = entry.file_name();
            if directory == volume && (name == "lost+found" || name.as_encoded_bytes().starts_with(b".")) {
                continue;
            }
            let metadata = match entry.metadata() {
                // A pod has just deleted it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                found => found?,
            };
            if metadata.is_dir() {
                directories.push(entry.path());
            }
            if visit(&metadata).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
    }
    Ok(ControlFlow::Continue(()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_count() {
        let volume = &std::env::temp_dir().join(format!("stead-contents-{}", std::process::id()));
        assert!(has_files(volume) && oldest_file(volume) == Some(Timestamp::UNIX_EPOCH), "it cannot be read");
        for directory in ["lost+found", "sub/path"] {
            fs::create_dir_all(volume.join(directory)).unwrap();
        }
        fs::write(volume.join("lost+found/#12"), "").unwrap();
        fs::write(volume.join(".psql_history"), "").unwrap();
        assert!(!has_files(volume) && oldest_file(volume).is_none());
        let then = Timestamp::from_second(1000).unwrap();
        fs::write(volume.join("new"), "").unwrap();
        fs::File::create(volume.join("sub/path/copied")).unwrap().set_modified(then.into()).unwrap();
        assert!(has_files(volume) && has_files(&volume.join("new")));
        assert_eq!(oldest_file(volume), Some(then));
        assert!(last_change(volume, Timestamp::MAX) > Some(then) && last_change(volume, then) == Some(then));
        fs::remove_dir_all(volume).unwrap();
    }
}
