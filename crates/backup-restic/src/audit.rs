//! Finds out whether the repository has all data of a backup, without the library that has written or pruned it.
//!
//! Guarantees: only evidence of loss gives [`Kind::Damaged`]. A tree that several backups share is read once.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use rustic_core::Id;
use rustic_core::repofile::{BlobType, SnapshotFile};
use serde::{Deserialize, Serialize};

use crate::catalog::{self, RECORD, Snapshots};
use crate::failure::Kind;
use crate::index::{self, Blob, Index, State};
use crate::open::Opened;

/// In the record: the [`Totals`] of each member. Backups of earlier releases lack it.
pub const MEMBERS_FILE: &str = "members.json";
/// Stead's own backups are far less deep.
const DEPTH_MAX: usize = 1000;
/// The nonce and the MAC of a blob.
const OVERHEAD_BYTES: u32 = 32;

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Files, directories and all else.
    pub entries: u64,
    pub bytes: u64,
}

#[derive(Deserialize)]
struct Tree {
    nodes: Option<Vec<Node>>,
}

#[derive(Deserialize)]
struct Node {
    name: String,
    content: Option<Vec<Id>>,
    subtree: Option<Id>,
}

pub struct Audit<'a> {
    opened: &'a Opened,
    index: &'a Index,
    /// The worst state of a pack that may be counted on.
    worst: State,
    trees: BTreeMap<Id, Totals>,
    /// All blobs of the trees so far.
    pub needed: BTreeSet<Blob>,
    /// The packs in which a blob was unreadable.
    pub corrupt_packs: BTreeSet<Id>,
}

impl<'a> Audit<'a> {
    pub fn new(opened: &'a Opened, index: &'a Index, worst: State) -> Audit<'a> {
        Audit { opened, index, worst, trees: BTreeMap::new(), needed: BTreeSet::new(), corrupt_packs: BTreeSet::new() }
    }

    /// Compares a whole backup with its record.
    pub fn backup(&mut self, snapshots: &Snapshots, backup: &str) -> Result<()> {
        let recorded = self.record(snapshots, backup)?;
        let members: BTreeSet<String> = match &recorded {
            Some(recorded) => recorded.keys().cloned().collect(),
            None => snapshots.members_of(backup),
        };
        members.iter().try_for_each(|member| self.member(snapshots, backup, member, recorded.as_ref()).map(drop))
    }

    /// Checks the record, and returns what it says about the members.
    pub fn record(&mut self, snapshots: &Snapshots, backup: &str) -> Result<Option<BTreeMap<String, Totals>>> {
        self.member(snapshots, backup, RECORD, None)?;
        let directory = self.directory(snapshots.part(backup, RECORD)?, RECORD)?;
        let Some(file) = self.nodes(directory)?.into_iter().find(|node| node.name == MEMBERS_FILE) else {
            return Ok(None);
        };
        let mut json = Vec::new();
        for id in file.content.unwrap_or_default() {
            json.extend(self.read(Blob { id, kind: BlobType::Data })?);
        }
        serde_json::from_slice(&json).map_err(|_| Kind::Damaged.error("its record is unreadable"))
    }

    pub fn member(
        &mut self,
        snapshots: &Snapshots,
        backup: &str,
        member: &str,
        recorded: Option<&BTreeMap<String, Totals>>,
    ) -> Result<Totals> {
        let part = snapshots.part(backup, member)?;
        let found = self.directory(part, member).and_then(|tree| self.tree(tree)).with_context(|| member.to_owned())?;
        if let Some(expected) = recorded.and_then(|recorded| recorded.get(member)) {
            if found != *expected {
                return Err(Kind::Damaged.error(format!(
                    "{member} has {} of {} files and {} of {} bytes",
                    found.entries, expected.entries, found.bytes, expected.bytes
                )));
            }
        } else if self.is_cut_short(part)? {
            return Err(Kind::Damaged.error(format!("restic has repaired or rewritten the snapshot with {member}")));
        }
        Ok(found)
    }

    /// restic names the original in each snapshot that it has changed or copied, and keeps the summary since 0.17.
    fn is_cut_short(&mut self, part: &SnapshotFile) -> Result<bool> {
        match part.summary.as_ref().filter(|_| part.original.is_some()) {
            Some(summary) => Ok(self.tree(*part.tree)?.bytes != summary.total_bytes_processed),
            None => Ok(catalog::is_rewritten(part)),
        }
    }

    fn directory(&mut self, part: &SnapshotFile, path: &str) -> Result<Id> {
        let mut tree = *part.tree;
        for name in path.split('/') {
            let child = self.nodes(tree)?.into_iter().find(|node| node.name == name).and_then(|node| node.subtree);
            tree = child.ok_or_else(|| Kind::Damaged.error("its snapshot lacks it"))?;
        }
        Ok(tree)
    }

    pub fn tree(&mut self, id: Id) -> Result<Totals> {
        self.walk(id, 0)
    }

    fn walk(&mut self, id: Id, depth: usize) -> Result<Totals> {
        if let Some(known) = self.trees.get(&id) {
            return Ok(*known);
        }
        anyhow::ensure!(depth <= DEPTH_MAX, "a snapshot has more than {DEPTH_MAX} directories within each other");
        let mut totals = Totals::default();
        for node in self.nodes(id)? {
            let below = node.subtree.map(|subtree| self.walk(subtree, depth + 1)).transpose()?.unwrap_or_default();
            totals.entries += 1 + below.entries;
            totals.bytes += below.bytes;
            for id in node.content.unwrap_or_default() {
                totals.bytes += self.data_length(id).with_context(|| format!("file {:?}", node.name))?;
            }
        }
        self.trees.insert(id, totals);
        Ok(totals)
    }

    fn data_length(&mut self, id: Id) -> Result<u64> {
        let blob = Blob { id, kind: BlobType::Data };
        let (pack, entry) = self.index.require(blob, self.worst)?;
        if pack.state == State::Corrupt && !self.needed.contains(&blob) {
            self.read(blob)?;
        }
        self.needed.insert(blob);
        let place = entry.location;
        Ok(place.uncompressed_length.map_or(place.length.saturating_sub(OVERHEAD_BYTES), u32::from).into())
    }

    fn nodes(&mut self, id: Id) -> Result<Vec<Node>> {
        let blob = Blob { id, kind: BlobType::Tree };
        self.needed.insert(blob);
        let tree: Tree = serde_json::from_slice(&self.read(blob)?)
            .map_err(|error| Kind::Damaged.error(format!("tree {id}: {error}")))?;
        Ok(tree.nodes.unwrap_or_default())
    }

    /// Reads the copy that a restore would read.
    fn read(&mut self, blob: Blob) -> Result<Vec<u8>> {
        let (pack, entry) = self.index.require(blob, self.worst)?;
        let pack = *pack.entry.id;
        let stored = self.opened.backend.read_in_pack(
            &pack,
            blob.kind == BlobType::Tree,
            entry.location.offset,
            entry.location.length,
        )?;
        index::unpack(&self.opened.cipher, entry, &stored).ok_or_else(|| {
            self.corrupt_packs.insert(pack);
            Kind::Damaged.error(format!("pack {} is corrupt", pack.to_hex().as_str()))
        })
    }
}
