//! Writes the outlines of copies as restic's trees.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use jiff::Timestamp;
use rustic_core::repofile::{BlobType, Metadata, Node, NodeType, SnapshotFile, SnapshotSummary, Tree};
use rustic_core::{Id, TreeId};
use rustix::fs::FileType;
use stead_file_tree::copy::thin::{Entry, Kind, Outline};
use stead_file_tree::copy::{Attributes, New};
use stead_file_tree::ledger::Uploaded;

use crate::cipher::sha256;
use crate::packer::Packer;

/// Takes nodes depth first and by name, as restic's trees are sorted.
pub struct Trees<'a> {
    packer: &'a Packer<'a>,
    /// The directory that takes nodes now.
    path: PathBuf,
    nodes: Vec<Node>,
    /// The nodes of each directory above it. The last node of each leads down to it.
    above: Vec<Vec<Node>>,
    summary: SnapshotSummary,
}

impl<'a> Trees<'a> {
    pub fn new(packer: &'a Packer) -> Trees<'a> {
        Trees {
            packer,
            path: PathBuf::new(),
            nodes: Vec::new(),
            above: Vec::new(),
            summary: SnapshotSummary::default(),
        }
    }

    pub fn add_member(&mut self, member: &str, outline: &Outline, uploaded: &HashMap<&OsStr, Uploaded>) -> Result<()> {
        let mut name_counts: HashMap<&OsStr, u64> = HashMap::new();
        for (_, entry) in &outline.entries {
            if let Kind::Link(first) = &entry.kind {
                *name_counts.entry(first).or_insert(1) += 1;
            }
        }
        let mut linked: HashMap<&OsStr, &Entry> = HashMap::new();
        for (inner, entry) in &outline.entries {
            let (first, entry) = match &entry.kind {
                Kind::Link(first) => (&**first, *linked.get(&**first).context("a link leads to no file")?),
                _ => (&**inner, entry),
            };
            let path = Path::new(member).join(inner);
            let mut node = node_of(&path, entry)?;
            node.content =
                uploaded.get(first).map(|file| file.chunks.iter().map(|chunk| Id::new(chunk.id).into()).collect());
            if let Some(&count) = name_counts.get(first) {
                linked.insert(first, entry);
                // Unlike the real inode, this stays the same on another disk, and so does the tree.
                let digest = sha256(Path::new(member).join(first).as_os_str().as_bytes());
                node.meta.inode = u64::from_le_bytes(digest[..8].try_into()?);
                node.meta.device_id = u64::from_le_bytes(digest[8..16].try_into()?);
                node.meta.links = count;
            }
            self.add(&path, node)?;
        }
        Ok(())
    }

    fn add(&mut self, path: &Path, node: Node) -> Result<()> {
        let parent = path.parent().context("a member has no name")?;
        while !parent.starts_with(&self.path) {
            self.leave_directory()?;
        }
        if parent != self.path {
            let attributes = Attributes { mode: 0o755, ..Attributes::default() };
            self.add(parent, node_of(parent, &Entry { kind: Kind::Other(New::Directory), attributes })?)?;
        }
        let is_directory = node.is_dir();
        self.summary.total_dirs_processed += u64::from(is_directory);
        self.summary.total_files_processed += u64::from(!is_directory);
        self.summary.total_bytes_processed += node.meta.size;
        self.nodes.push(node);
        if is_directory {
            self.above.push(std::mem::take(&mut self.nodes));
            self.path = path.into();
        }
        Ok(())
    }

    fn leave_directory(&mut self) -> Result<TreeId> {
        let nodes = std::mem::replace(&mut self.nodes, self.above.pop().unwrap_or_default());
        let mut json = serde_json::to_vec(&Tree { nodes })?;
        json.push(b'\n');
        let id = Id::new(self.packer.add(BlobType::Tree, &json)?).into();
        if let Some(directory) = self.nodes.last_mut() {
            directory.subtree = Some(id);
        }
        self.path.pop();
        Ok(id)
    }

    pub fn finish(mut self, snapshot: &mut SnapshotFile) -> Result<()> {
        while !self.above.is_empty() {
            self.leave_directory()?;
        }
        snapshot.tree = self.leave_directory()?;
        snapshot.summary = Some(self.summary);
        Ok(())
    }
}

fn node_of(path: &Path, Entry { kind, attributes }: &Entry) -> Result<Node> {
    let (file_type, node_type) = match kind {
        Kind::File(_) => (FileType::RegularFile, NodeType::File),
        Kind::Other(New::Directory) => (FileType::Directory, NodeType::Dir),
        Kind::Other(New::Symlink(target)) => (FileType::Symlink, NodeType::from_link(Path::new(target))),
        &Kind::Other(New::Special { mode, device }) => match FileType::from_raw_mode(mode) {
            FileType::BlockDevice => (FileType::BlockDevice, NodeType::Dev { device }),
            FileType::CharacterDevice => (FileType::CharacterDevice, NodeType::Chardev { device }),
            FileType::Fifo => (FileType::Fifo, NodeType::Fifo),
            _ => (FileType::Socket, NodeType::Socket),
        },
        Kind::Link(_) => bail!("a link leads to another"),
    };
    let [_, (seconds, nanoseconds)] = attributes.times;
    let modified = Timestamp::new(seconds, nanoseconds.cast_signed()).ok();
    let mut meta = Metadata {
        mode: Some(crate::mode::to_go(file_type.as_raw_mode() | attributes.mode)),
        mtime: modified,
        // No restore sets these two, and their real values would keep an unchanged directory from being stored once.
        atime: modified,
        ctime: modified,
        links: (file_type != FileType::Directory).into(),
        uid: Some(attributes.owner.0),
        gid: Some(attributes.owner.1),
        size: if let Kind::File(contents) = kind { contents.version.size } else { 0 },
        ..Metadata::default()
    };
    for (name, value) in &attributes.extended {
        // The library does not export the type.
        let attribute = serde_json::json!({"name": String::from_utf8_lossy(name), "value": BASE64.encode(value)});
        meta.extended_attributes.push(serde_json::from_value(attribute)?);
    }
    Ok(Node::new_node(path.file_name().unwrap_or_default(), node_type, meta))
}
