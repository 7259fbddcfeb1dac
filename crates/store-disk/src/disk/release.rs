//! Frees the blocks of deleted files a few at a time. Freeing a gigabyte at once delays the syncs of the log by tenths
//! of a second.
//!
//! Guarantee: a file that has another name or another reader, such as a running backup, stays whole.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

const STEP_BYTES: u64 = 4 << 20;
const PAUSE: Duration = Duration::from_millis(20);

/// Frees them on a thread that nobody waits for. After any error, closing a file frees the rest.
pub fn gradually(mut deleted: Vec<File>) {
    deleted.retain(|file| file.metadata().is_ok_and(|known| known.len() > STEP_BYTES));
    if !deleted.is_empty() {
        let work = move || deleted.into_iter().try_for_each(|file| shrink(&file));
        let _ = std::thread::Builder::new().name("release".into()).spawn(work);
    }
}

fn shrink(file: &File) -> io::Result<()> {
    loop {
        std::thread::sleep(PAUSE);
        let known = file.metadata()?;
        if known.len() == 0 || known.nlink() > 0 || !stead_file_tree::sys::is_opened_once(file.as_fd()) {
            return Ok(());
        }
        file.set_len(known.len().saturating_sub(STEP_BYTES))?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_that_nobody_else_can_read_shrinks() {
        const LENGTH: u64 = 2 * STEP_BYTES + 1;
        let path = std::env::temp_dir().join(format!("stead-release-{}", std::process::id()));
        let create = || File::create(&path).inspect(|file| file.set_len(LENGTH).unwrap()).unwrap();
        let left = |file: &File| shrink(file).and_then(|()| file.metadata()).unwrap().len();
        let file = create();
        assert_eq!(left(&file), LENGTH, "it has a name");
        let _reader = File::open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert_eq!(left(&file), LENGTH, "it has a reader");
        let file = create();
        std::fs::remove_file(&path).unwrap();
        assert_eq!(left(&file), 0);
    }
}
