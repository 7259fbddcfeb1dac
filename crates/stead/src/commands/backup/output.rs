//! The file of an archive. It gets its name when all of it is on disk, and only its owner can read it: it has the
//! cluster's keys and Secrets.

use std::fs::{self, File};
use std::io::Write;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Result, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use stead_file_tree::room::{Metered, Room};

pub fn write_file(file: &Path, write: impl FnOnce(&mut dyn Write) -> Result<()>) -> Result<()> {
    ensure!(file.is_file() || !file.exists(), "it is no regular file; - writes to standard output");
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let partial = stead_file_tree::copy::partial(file);
    let attempt = || -> Result<()> {
        let _ = fs::remove_file(&partial);
        // A file without a name goes with this process. Not every file system has them.
        let unnamed =
            rustix::fs::open(directory, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR);
        let is_unnamed = unnamed.is_ok();
        let out = unnamed
            .map(File::from)
            .or_else(|_| File::options().write(true).create_new(true).mode(0o600).open(&partial))?;
        let mut metered = Metered(&out, &mut Room::of(directory)?);
        if file.extension().is_some_and(|end| end == "gz" || end == "tgz") {
            let mut compressed = GzEncoder::new(metered, Compression::fast());
            write(&mut compressed)?;
            compressed.finish()?;
        } else {
            write(&mut metered)?;
        }
        if is_unnamed {
            out.sync_all()?;
            rustix::fs::linkat(
                CWD,
                format!("/proc/self/fd/{}", out.as_raw_fd()),
                CWD,
                &partial,
                AtFlags::SYMLINK_FOLLOW,
            )?;
        }
        out.sync_all()?;
        fs::rename(&partial, file)?;
        // Older archives may be removed next.
        Ok(File::open(directory)?.sync_all()?)
    };
    attempt().inspect_err(|_| drop(fs::remove_file(&partial)))
}
