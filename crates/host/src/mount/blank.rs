//! Tells a blank device from one with data. A missing signature proves nothing: a superblock may be damaged, and
//! a database on a raw device has none.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

/// A device is blank if it begins with so many MiB of zeros.
const MEBIBYTES: usize = 64;

pub fn is_blank(device: &Path) -> io::Result<bool> {
    let mut start = File::open(device)?.take((MEBIBYTES as u64) << 20);
    let zeros = vec![0; 1 << 20];
    let mut buffer = zeros.clone();
    loop {
        let count = start.read(&mut buffer)?;
        if count == 0 {
            return Ok(true);
        }
        if buffer[..count] != zeros[..count] {
            return Ok(false);
        }
    }
}

pub fn erase(device: &Path) -> io::Result<()> {
    let mut device = File::options().write(true).open(device)?;
    let zeros = vec![0; 1 << 20];
    for _ in 0..MEBIBYTES {
        device.write_all(&zeros)?;
    }
    device.sync_all()
}

/// What an administrator runs to give up all data on a device.
pub fn erase_command(device: &Path) -> String {
    format!("wipefs -a {0} && dd if=/dev/zero of={0} bs=1M count={MEBIBYTES} conv=fsync", device.display())
}
