//! Writes directories that nobody changes into one restic snapshot.
//!
//! Guarantee (Complete): the library skips what it cannot read, so its counts are compared with those of the
//! directories.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType, SnapshotFile};
use rustic_core::{
    BackupOptions, ErrorKind, IndexedIds, ParentOptions, ReadSource, ReadSourceEntry, ReadSourceOpen, Repository,
    RusticError, RusticResult,
};
use rustix::fs::FileType;
use stead_file_tree::copy::{Attributes, Stamps, Uncopied};
use stead_io::channel::Meter;

use crate::tasks::Member;
use crate::{Backup, catalog};

/// Returns the sum of the files' sizes.
pub fn save(
    repository: &Repository<impl IndexedIds>,
    earlier: &[SnapshotFile],
    backup: &Backup,
    members: &[Member],
    meter: &Meter,
) -> Result<u64> {
    let mut members = members.to_vec();
    members.sort_by(|one, other| Path::new(&one.name).cmp(Path::new(&other.name)));
    let paths: Vec<PathBuf> = members.iter().map(|member| Path::new("/").join(&member.name)).collect();
    let mut parents: Vec<String> = members.iter().filter_map(|member| parent_of(earlier, backup, member)).collect();
    parents.sort();
    parents.dedup();

    let (source, mut files, mut bytes) = (Source(members), 0, 0);
    for entry in source.walk() {
        let node = entry?.node;
        (files, bytes) = (files + u64::from(!node.is_dir()), bytes + node.meta.size);
    }
    meter.start(bytes);
    let options = BackupOptions::default()
        .no_scan(true)
        .parent_opts(ParentOptions::default().force(parents.is_empty()).parents(parents));
    let snapshot = repository.archive(&options, &source, catalog::new_snapshot(backup), &paths)?;
    let saved =
        snapshot.summary.map_or((0, 0), |summary| (summary.total_files_processed, summary.total_bytes_processed));
    if saved != (files, bytes) || source.0.iter().any(|member| !member.path.is_dir()) {
        bail!("only {} of {files} files could be read, with {} of {bytes} bytes", saved.0, saved.1);
    }
    Ok(bytes)
}

/// The cluster's last snapshot with this member. Files that have the stamp which they have there are not read again.
fn parent_of(earlier: &[SnapshotFile], backup: &Backup, member: &Member) -> Option<String> {
    let has_it = |one: &&SnapshotFile| {
        catalog::has_member(one, &member.name)
            && catalog::tag(one, "namespace") == backup.namespace
            && ["", &backup.cluster.id].contains(&catalog::tag(one, "cluster"))
    };
    Some(earlier.iter().filter(has_it).max_by_key(|one| one.time.timestamp())?.id.to_hex().to_string())
}

struct Source(Vec<Member>);

enum Unopened {
    Copy(PathBuf),
    /// The library opens it only if no earlier snapshot has its data after all.
    Original {
        stamps: Arc<Stamps>,
        inner: PathBuf,
    },
}

type Entry = ReadSourceEntry<Unopened>;

impl ReadSourceOpen for Unopened {
    type Reader = Box<dyn Read + Send>;

    fn open(self) -> RusticResult<Self::Reader> {
        let failed = |error| RusticError::from(ErrorKind::InputOutput, error);
        Ok(match self {
            Unopened::Copy(path) => Box::new(File::open(path).map_err(failed)?),
            Unopened::Original { stamps, inner } => Box::new(stamps.original(&inner).map_err(failed)?),
        })
    }
}

impl ReadSource for Source {
    type Open = Unopened;
    type Iter = Box<dyn Iterator<Item = RusticResult<Entry>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    fn entries(&self) -> Self::Iter {
        Box::new(
            self.walk().map(|entry| entry.map_err(|error| RusticError::new(ErrorKind::InputOutput, error.to_string()))),
        )
    }
}

impl Source {
    /// Depth first and by name, as restic's trees are sorted.
    fn walk(&self) -> impl Iterator<Item = Result<Entry>> + Send + use<> {
        self.0.clone().into_iter().flat_map(|member| {
            let stamps = member.stamps.as_deref().map_or(Ok(Stamps::default()), Stamps::read).map(Arc::new);
            let mut left = vec![PathBuf::new()];
            std::iter::from_fn(move || {
                let inner = left.pop()?;
                let entry = match &stamps {
                    Ok(stamps) => visit(&member, stamps, &inner, &mut left),
                    // They name files that the copy does not have.
                    Err(error) => Err(anyhow::anyhow!("its stamps: {error}")),
                };
                Some(entry.with_context(|| format!("read {}", member.path.join(inner).display())))
            })
        })
    }
}

fn visit(member: &Member, stamps: &Arc<Stamps>, inner: &Path, left: &mut Vec<PathBuf>) -> Result<Entry> {
    let (place, path) =
        (member.path.join(inner), Path::new("/").join(&member.name).join(inner).components().collect::<PathBuf>());
    if let Some(file) = stamps.uncopied(inner) {
        let meta = meta_of_uncopied(file, stamps.of(inner).context("it has no stamp")?)?;
        let node = Node::new_node(path.file_name().unwrap_or_default(), NodeType::File, meta);
        let original = Unopened::Original { stamps: Arc::clone(stamps), inner: inner.into() };
        return Ok(ReadSourceEntry { node, path, open: Some(original) });
    }
    let stat = place.symlink_metadata()?;
    let kind = match FileType::from_raw_mode(stat.mode()) {
        FileType::Directory => NodeType::Dir,
        FileType::Symlink => NodeType::from_link(&fs::read_link(&place)?),
        FileType::BlockDevice => NodeType::Dev { device: stat.rdev() },
        FileType::CharacterDevice => NodeType::Chardev { device: stat.rdev() },
        FileType::Fifo => NodeType::Fifo,
        FileType::RegularFile => NodeType::File,
        FileType::Socket | FileType::Unknown => NodeType::Socket,
    };
    if stat.is_dir() {
        let mut names = fs::read_dir(&place)?.map(|entry| Ok(entry?.file_name())).collect::<Result<Vec<_>>>()?;
        names.extend(stamps.uncopied_in(inner));
        names.sort();
        left.extend(names.iter().rev().map(|name| inner.join(name)).filter(|path| !stamps.excluded.covers(path)));
    }
    let (modified, has_links) = (Timestamp::try_from(stat.modified()?).ok(), !stat.is_dir() && stat.nlink() > 1);
    let meta = Metadata {
        mode: Some(crate::mode::to_go(stat.mode())),
        mtime: modified,
        atime: modified,
        // Those of the copy are new each time, and would keep an unchanged directory from being stored once.
        ctime: if stat.is_file() { Some(stamps.of(inner).unwrap_or_else(Timestamp::now)) } else { modified },
        inode: if has_links { stat.ino() } else { 0 },
        device_id: if has_links { stat.dev() } else { 0 },
        links: if stat.is_dir() { 0 } else { stat.nlink() },
        uid: Some(stat.uid()),
        gid: Some(stat.gid()),
        size: if stat.is_file() { stat.len() } else { 0 },
        ..meta_with(&stead_file_tree::xattr::read(&place)?)?
    };
    Ok(ReadSourceEntry {
        node: Node::new_node(path.file_name().unwrap_or_default(), kind, meta),
        path,
        open: Some(Unopened::Copy(place)),
    })
}

/// The same as a copy of the file would get.
fn meta_of_uncopied(file: &Uncopied, stamp: Timestamp) -> Result<Metadata> {
    let Attributes { owner: (uid, gid), mode, ref extended, times: [_, (seconds, nanoseconds)] } = file.attributes;
    let modified = Timestamp::new(seconds, nanoseconds.cast_signed()).ok();
    Ok(Metadata {
        mode: Some(crate::mode::to_go(FileType::RegularFile.as_raw_mode() | mode)),
        mtime: modified,
        atime: modified,
        ctime: Some(stamp),
        links: 1,
        uid: Some(uid),
        gid: Some(gid),
        size: file.size,
        ..meta_with(extended)?
    })
}

fn meta_with(extended_attributes: &[(Vec<u8>, Vec<u8>)]) -> Result<Metadata> {
    let mut meta = Metadata::default();
    for (name, value) in extended_attributes {
        // The library does not export the type.
        let attribute = serde_json::json!({"name": String::from_utf8_lossy(name), "value": BASE64.encode(value)});
        meta.extended_attributes.push(serde_json::from_value(attribute)?);
    }
    Ok(meta)
}
