//! Writes a directory of a backup to the disk.
//!
//! The library's own restore panics if a read or a write fails, and goes on if an owner cannot be set. Here each
//! failure is an error, each piece is compared with its digest, and every file is new, so that no name leads through a
//! link.

use std::collections::HashMap;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{DirBuilderExt, FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use anyhow::{Context, Result, anyhow, ensure};
use rustic_core::repofile::{BlobType, Node, NodeType};
use rustic_core::{DataId, IndexedFullStatus, LsOptions};
use rustix::fs::{AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags};
use stead_file_tree::room::{ENTRY_BYTES, Room};
use stead_io::channel::Meter;

/// They mostly wait for the repository.
const READERS: usize = 8;
/// Blocks of this size that are all zeros become holes.
const HOLE_BYTES: usize = 64 << 10;
const DEPTH_MAX: usize = 300;
/// Small files wait for the sync at the end, which merges their writes.
const WRITE_BACK_BYTES_MIN: usize = 256 << 10;

pub type Repository = rustic_core::Repository<IndexedFullStatus>;

/// Everything below a directory, each directory before what is in it.
pub fn below<'a>(
    repository: &'a Repository,
    root: &'a Node,
) -> Result<impl Iterator<Item = Result<(PathBuf, Node)>> + 'a> {
    static ALL: LazyLock<LsOptions> = LazyLock::new(|| LsOptions::default().recursive(true));
    Ok(repository.ls(root, &ALL)?.map(|entry| Ok(entry?)))
}

/// A blob, and the places in one file where it stands. A large hole is one blob many times.
struct Piece {
    file: Arc<File>,
    blob: DataId,
    offset: u64,
    repeats: u64,
}

/// `to` must not exist. It is on disk afterwards.
pub fn restore(repository: &Repository, root: &Node, to: &Path, meter: &Meter) -> Result<()> {
    ensure!(root.is_dir(), "it is no directory");
    restore_any(repository, root, to, meter)
}

/// The same for a file of any kind.
pub fn restore_any(repository: &Repository, root: &Node, to: &Path, meter: &Meter) -> Result<()> {
    let (parent, (pieces, queue)) = (to.parent().context("it has no place")?, sync_channel(READERS));
    let queue = Mutex::new(Some(queue));
    std::thread::scope(|scope| {
        let read = || {
            fetch_pieces(repository, &queue, parent, meter)
                .inspect_err(|_| drop(queue.lock().map(|mut queue| queue.take())))
        };
        let readers: Vec<_> = (0..READERS).map(|_| scope.spawn(read)).collect();
        let created = Room::of(parent)
            .map_err(Into::into)
            .and_then(|room| Creator { repository, pieces, room, links: HashMap::new() }.create(root, to, 0));
        readers
            .into_iter()
            .try_for_each(|reader| reader.join().map_err(|_| anyhow!("a thread has panicked"))?)
            .and(created)
    })?;
    for entry in below(repository, root)?.filter(|_| root.is_dir()) {
        let (inner, node) = entry?;
        set_attributes(&node, &to.join(&inner))
            .with_context(|| format!("set the attributes of {}", inner.display()))?;
    }
    set_attributes(root, to)?;
    Ok(rustix::fs::syncfs(File::open(parent)?)?)
}

struct Creator<'a> {
    repository: &'a Repository,
    pieces: SyncSender<Piece>,
    room: Room,
    /// The first name of each file with several.
    links: HashMap<(u64, u64), PathBuf>,
}

impl Creator<'_> {
    fn create(&mut self, node: &Node, path: &Path, depth: usize) -> Result<()> {
        self.room.take(ENTRY_BYTES)?;
        ensure!(node.is_dir() == node.subtree.is_some(), "it is damaged: {} is half a directory", path.display());
        if node.meta.links > 1 && !node.is_dir() {
            let first = self.links.entry((node.meta.device_id, node.meta.inode)).or_insert_with(|| path.to_owned());
            if first != path {
                return Ok(fs::hard_link(first, path)?);
            }
        }
        let (kind, device) = match node.node_type {
            NodeType::Dir => return self.directory(node, path, depth),
            NodeType::File => return self.file(node, path),
            NodeType::Symlink { .. } => return Ok(std::os::unix::fs::symlink(node.node_type.to_link(), path)?),
            NodeType::Dev { device } => (FileType::BlockDevice, device),
            NodeType::Chardev { device } => (FileType::CharacterDevice, device),
            NodeType::Fifo => (FileType::Fifo, 0),
            NodeType::Socket => (FileType::Socket, 0),
        };
        Ok(rustix::fs::mknodat(CWD, path, kind, Mode::RUSR, device)?)
    }

    fn directory(&mut self, node: &Node, path: &Path, depth: usize) -> Result<()> {
        ensure!(depth <= DEPTH_MAX, "it has more than {DEPTH_MAX} directories within each other");
        fs::DirBuilder::new().mode(0o700).create(path).with_context(|| format!("make {}", path.display()))?;
        for child in self.repository.get_tree(&node.subtree.unwrap_or_default())?.nodes {
            let name = child.name();
            ensure!(Path::new(&name).file_name() == Some(&name), "it is damaged: {name:?} is no name of a file");
            self.create(&child, &path.join(name), depth + 1)?;
        }
        Ok(())
    }

    fn file(&mut self, node: &Node, path: &Path) -> Result<()> {
        let (file, mut offset) = (Arc::new(File::create_new(path)?), 0);
        file.set_len(node.meta.size)?;
        for run in node.content.as_deref().unwrap_or_default().chunk_by(PartialEq::eq) {
            let (blob, repeats) = (run[0], run.len() as u64);
            self.pieces.send(Piece { file: Arc::clone(&file), blob, offset, repeats })?;
            offset += repeats * u64::from(self.repository.get_index_entry(&blob)?.data_length());
        }
        ensure!(offset == node.meta.size, "it is damaged: {} has {offset} of {} bytes", path.display(), node.meta.size);
        Ok(())
    }
}

fn fetch_pieces(
    repository: &Repository,
    queue: &Mutex<Option<Receiver<Piece>>>,
    disk: &Path,
    meter: &Meter,
) -> Result<()> {
    let (mut room, zeros) = (Room::of(disk)?, vec![0; HOLE_BYTES]);
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.recv().ok();
    while let Some(Piece { file, blob, offset, repeats }) = next() {
        let data =
            repository.cat_blob(BlobType::Data, &blob.to_hex()).ok().filter(|data| crate::cipher::id_of(data) == *blob);
        // A failure of the storage is reported in place of this.
        let data = data.ok_or_else(|| crate::failure::Failure {
            kind: crate::Kind::Damaged,
            message: format!("it is damaged: blob {blob} is corrupt; `stead verify REPOSITORY` names the backups"),
            corrupt_data: Some(*blob),
        })?;
        for (at, block) in
            (offset..).step_by(HOLE_BYTES).zip(data.chunks(HOLE_BYTES)).filter(|(_, block)| !zeros.starts_with(block))
        {
            room.take(repeats * block.len() as u64)?;
            (0..repeats).try_for_each(|repeat| file.write_all_at(block, at + repeat * data.len() as u64))?;
        }
        if data.len() >= WRITE_BACK_BYTES_MIN {
            stead_file_tree::copy::begin_write_back(&file, offset, repeats * data.len() as u64);
        }
        meter.add(repeats * data.len() as u64);
    }
    Ok(())
}

/// The order matters: another owner takes capabilities and modes away.
fn set_attributes(Node { meta, .. }: &Node, path: &Path) -> Result<()> {
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::lchown(path, meta.uid, meta.gid).map_err(|error| {
            stead_io::user::require_mapped(meta.uid.unwrap_or(0), meta.gid.as_slice()).err().unwrap_or(error)
        })?;
    }
    if !path.is_symlink() {
        fs::set_permissions(path, Permissions::from_mode(crate::mode::permissions_of(meta.mode.unwrap_or(0))))?;
    }
    for attribute in &meta.extended_attributes {
        rustix::fs::lsetxattr(
            path,
            &attribute.name,
            attribute.value.as_deref().unwrap_or_default(),
            XattrFlags::empty(),
        )?;
    }
    let nanoseconds = meta.mtime.unwrap_or_default().as_nanosecond();
    let time = Timespec {
        tv_sec: nanoseconds.div_euclid(1_000_000_000) as _,
        tv_nsec: nanoseconds.rem_euclid(1_000_000_000) as _,
    };
    Ok(rustix::fs::utimensat(
        CWD,
        path,
        &Timestamps { last_access: time, last_modification: time },
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}
