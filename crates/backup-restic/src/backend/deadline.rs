//! Gives each operation on a directory a deadline, which the kernel does not have for a hard mount or a frozen disk.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use rustic_core::BytesList;
use stead_io::stall;

use super::Files;
use super::directory::Directory;

pub struct Deadline {
    pub directory: Arc<Directory>,
    /// Its name for [`stall`].
    pub part: String,
    pub limit: Duration,
}

impl Deadline {
    fn run<T: Send + 'static>(
        &self,
        path: &str,
        operation: impl FnOnce(&Directory, &str) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let directory = Arc::clone(&self.directory);
        let path = path.to_owned();
        stall::within(&self.part, self.limit, move || operation(&directory, &path))?
    }
}

impl Files for Deadline {
    fn list(&self, path: &str) -> Result<Vec<super::Listed>> {
        self.run(path, Directory::list)
    }

    fn read(&self, path: &str, range: Option<Range<u64>>) -> Result<Vec<u8>> {
        self.run(path, move |directory, path| directory.read(path, range))
    }

    fn write(&self, path: &str, content: &BytesList) -> Result<()> {
        let content = content.clone();
        self.run(path, move |directory, path| directory.write(path, &content))
    }

    fn remove(&self, path: &str) -> Result<()> {
        self.run(path, Directory::remove)
    }

    fn create(&self) -> Result<()> {
        self.run("", |directory, _| directory.create())
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, Mode, mkfifoat};

    use super::*;
    use crate::Kind;

    #[test]
    fn a_directory_that_hangs_is_an_outage_and_no_damage() {
        let name = format!("stead-hanging-{}", std::process::id());
        let fifo = std::env::temp_dir().join(&name);
        mkfifoat(CWD, &fifo, Mode::RWXU).unwrap();
        let directory = Arc::new(Directory(std::env::temp_dir()));
        let files = Deadline { directory, part: name.clone(), limit: Duration::from_millis(50) };
        assert_eq!(Kind::of(&files.read(&name, None).unwrap_err()), Kind::Transient);
        assert!(files.remove(&name).is_err() && fifo.exists());
        std::fs::write(&fifo, "").unwrap();
        while files.remove(&name).is_err() {}
        assert!(!fifo.exists());
    }
}
