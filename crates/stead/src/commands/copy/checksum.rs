//! SHA-256 of a directory tree. It shares no code with the transfer that it verifies.

use std::collections::HashMap;
use std::fs::{self, File, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use ring::digest::{self, SHA256};
use rustix::fs::SeekFrom;
use rustix::io::Errno;

const CHUNK: usize = 64 << 10;
static ZEROS: [u8; CHUNK] = [0; CHUNK];
/// A node or a file server sets these by itself.
const LOCAL_ATTRIBUTES: [&[u8]; 2] = [b"security.selinux", b"system.nfs4_acl"];

#[derive(Clone, Copy, PartialEq)]
pub enum Depth {
    /// Shows whether one directory has changed.
    Metadata,
    /// Shows whether two directories are equal, also on file systems with other holes or coarser times.
    Contents,
}

pub fn hex(digest: digest::Digest) -> String {
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A digest that fits into the name of an object.
pub fn short(text: &str) -> String {
    hex(digest::digest(&SHA256, text.as_bytes()))[..12].to_owned()
}

/// Visits a directory and everything below it, in a fixed order.
pub fn walk(root: &Path, mut visit: impl FnMut(&Path, &Metadata) -> Result<()>) -> Result<()> {
    let mut left = vec![root.to_owned()];
    while let Some(path) = left.pop() {
        let metadata = path.symlink_metadata().with_context(|| path.display().to_string())?;
        visit(&path, &metadata).with_context(|| path.display().to_string())?;
        if metadata.is_dir() {
            let start = left.len();
            for entry in fs::read_dir(&path).with_context(|| path.display().to_string())? {
                left.push(entry?.path());
            }
            left[start..].sort();
        }
    }
    Ok(())
}

pub fn of_tree(root: &Path, depth: Depth) -> Result<String> {
    let mut sum = digest::Context::new(&SHA256);
    let mut add = |bytes: &[u8]| {
        sum.update(&(bytes.len() as u64).to_le_bytes());
        sum.update(bytes);
    };
    let mut first_names: HashMap<(u64, u64), PathBuf> = HashMap::new();
    walk(root, |path, metadata| {
        let name = path.strip_prefix(root)?;
        add(name.as_os_str().as_bytes());
        if !metadata.is_dir() && metadata.nlink() > 1 {
            let first = first_names.entry((metadata.dev(), metadata.ino())).or_insert_with(|| name.to_owned());
            if first != name {
                add(first.as_os_str().as_bytes());
                return Ok(());
            }
        }
        let size = if metadata.is_file() { metadata.len() } else { metadata.rdev() };
        add(format!("{} {} {} {} {size}", metadata.mode(), metadata.uid(), metadata.gid(), metadata.mtime()).as_bytes());
        let mut attributes = stead_file_tree::xattr::read(path)?;
        attributes.retain(|(name, _)| !LOCAL_ATTRIBUTES.contains(&name.as_slice()));
        attributes.sort();
        for (name, value) in attributes {
            add(&name);
            add(&value);
        }
        if depth == Depth::Metadata {
            add(&metadata.mtime_nsec().to_le_bytes());
        } else if metadata.is_symlink() {
            add(fs::read_link(path)?.as_os_str().as_bytes());
        } else if metadata.is_file() {
            add(of_file(&File::open(path)?, size)?.as_ref());
        }
        Ok(())
    })?;
    Ok(hex(sum.finish()))
}

/// Chunks of zeros do not count, so holes need not be read.
fn of_file(file: &File, size: u64) -> Result<digest::Digest> {
    let mut sum = digest::Context::new(&SHA256);
    let mut buffer = vec![0; CHUNK];
    let mut offset = 0;
    while offset < size {
        offset = match rustix::fs::seek(file, SeekFrom::Data(offset)) {
            Err(Errno::NXIO) => break,
            data => data? / CHUNK as u64 * CHUNK as u64,
        };
        let length = size.saturating_sub(offset).min(CHUNK as u64) as usize;
        file.read_exact_at(&mut buffer[..length], offset)?;
        if buffer[..length] != ZEROS[..length] {
            sum.update(&offset.to_le_bytes());
            sum.update(&buffer[..length]);
        }
        offset += CHUNK as u64;
    }
    Ok(sum.finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_difference_counts_except_holes() {
        let root = std::env::temp_dir().join(format!("stead-checksum-{}", std::process::id()));
        let after = |change: &str| {
            fs::create_dir(&root).unwrap();
            let script = format!("echo 1 > a; ln a b; ln -s a c; truncate -s 1M d; {change}; touch -hd @5 . *");
            assert!(
                std::process::Command::new("sh").args(["-ec", &script]).current_dir(&root).status().unwrap().success()
            );
            let sum = of_tree(&root, Depth::Contents).unwrap();
            fs::remove_dir_all(&root).unwrap();
            sum
        };
        let original = after("true");
        assert_eq!(after("head -c 1M /dev/zero > d"), original);
        for change in
            ["echo 2 > a", "rm b; cp a b", "ln -sf b c", "truncate -s 2M d", "chmod +x a", "mv d e", "mkdir e"]
        {
            assert_ne!(after(change), original, "{change}");
        }
    }
}
