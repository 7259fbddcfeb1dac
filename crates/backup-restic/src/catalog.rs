//! The backups of a repository, as the tags of its snapshots describe them. Tags survive `restic copy`, which the ids
//! of snapshots do not.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use rustic_core::FileType;
use rustic_core::repofile::SnapshotFile;

use crate::backend::path_of;
use crate::failure::Kind;
use crate::library::Files;
use crate::open::Opened;
use crate::retention::Policy;
use crate::{Backup, Identity};

/// The member with the objects of a backup.
pub const RECORD: &str = "record";
const ID: &str = "stead-backup";
const APPEND_ONLY: &str = "append-only";
/// Between a claim and its creation, in a key of the description. Earlier releases take that for a volume with files.
const CREATED: &str = " created ";

/// The snapshots of a repository, also those of other programs.
#[derive(Default)]
pub(crate) struct Snapshots {
    pub all: Vec<SnapshotFile>,
    pub files: Files,
    pub unreadable: Vec<String>,
    /// The positions in `all`, by the id of the backup.
    by_backup: BTreeMap<String, Vec<usize>>,
}

impl Snapshots {
    pub fn read(opened: &Opened) -> Result<Snapshots> {
        let mut snapshots = Snapshots::default();
        for (id, bytes) in opened.backend.read_all(FileType::Snapshot.dirname())? {
            let Some(snapshot) = opened.cipher.decode::<SnapshotFile>(&bytes) else {
                snapshots.unreadable.push(path_of(FileType::Snapshot, &id));
                continue;
            };
            snapshots.by_backup.entry(id_of(&snapshot).into()).or_default().push(snapshots.all.len());
            snapshots.all.push(SnapshotFile { id: id.into(), ..snapshot });
            snapshots.files.insert(id, bytes);
        }
        snapshots.by_backup.remove("");
        Ok(snapshots)
    }

    fn of(&self, backup: &str) -> impl Iterator<Item = &SnapshotFile> {
        self.by_backup.get(backup).into_iter().flatten().map(|position| &self.all[*position])
    }

    /// The snapshot with a member of a backup.
    pub fn part(&self, backup: &str, member: &str) -> Result<&SnapshotFile> {
        let part = self.of(backup).filter(|part| has_member(part, member)).min_by_key(|part| is_rewritten(part));
        part.ok_or_else(|| Kind::Damaged.error(format!("it does not have {member} of backup {backup}")))
    }

    /// Without the record.
    pub fn members_of(&self, backup: &str) -> BTreeSet<String> {
        let paths = self.of(backup).flat_map(|part| part.paths.iter());
        paths.map(|path| path.trim_start_matches('/').to_owned()).filter(|member| member != RECORD).collect()
    }

    /// The oldest comes first.
    pub fn backups(&self) -> Vec<Backup> {
        let mut all: Vec<Backup> =
            self.by_backup.keys().filter_map(|id| self.part(id, RECORD).ok()).map(backup_of).collect();
        for backup in &mut all {
            // An intruder can add a record with the id of another backup, and both go together.
            for record in self.of(&backup.id).filter(|part| has_member(part, RECORD)) {
                backup.is_append_only |= tag(record, APPEND_ONLY) == "true";
                backup.time = backup.time.min(record.time.timestamp());
            }
            let missing = backup.volumes.saturating_sub(self.members_of(&backup.id).len() as u64);
            backup.damage =
                (missing > 0).then(|| format!("the snapshots of {missing} of its {} volumes are gone", backup.volumes));
        }
        all.sort_by_key(|backup| backup.time);
        all
    }

    /// Sets [`Backup::received`], where retention needs it.
    pub fn add_receipts(&self, opened: &Opened, backups: &mut [Backup]) -> Result<()> {
        if !backups.iter().any(|backup| backup.is_append_only) {
            return Ok(());
        }
        let times = opened.backend.write_times(FileType::Snapshot.dirname())?;
        for backup in backups {
            let records = self.of(&backup.id).filter(|part| has_member(part, RECORD));
            let all: Option<Vec<Timestamp>> = records.map(|record| times.get(&*record.id).copied()).collect();
            backup.received = all.and_then(|all| all.into_iter().max());
        }
        Ok(())
    }
}

/// `restic repair snapshots` and `restic rewrite` tag their result, unless they replace the original.
pub(crate) fn is_rewritten(snapshot: &SnapshotFile) -> bool {
    snapshot.tags.contains("repaired") || snapshot.tags.contains("rewrite")
}

pub(crate) fn tag<'a>(snapshot: &'a SnapshotFile, name: &str) -> &'a str {
    snapshot.tags.iter().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

/// Empty for a snapshot that Stead has not made.
pub(crate) fn id_of(snapshot: &SnapshotFile) -> &str {
    tag(snapshot, ID)
}

pub(crate) fn has_member(snapshot: &SnapshotFile, member: &str) -> bool {
    snapshot.paths.contains(&format!("/{member}"))
}

fn backup_of(record: &SnapshotFile) -> Backup {
    let [id, name, namespace, set, series] =
        [ID, "name", "namespace", "set", "series"].map(|name| tag(record, name).to_owned());
    let [volumes, bytes] = ["volumes", "bytes"].map(|name| tag(record, name).parse().unwrap_or(0));
    let is_incomplete = tag(record, "incomplete") == "true";
    let mut has_files: BTreeMap<String, bool> =
        serde_json::from_str(record.description.as_deref().unwrap_or_default()).unwrap_or_default();
    let claim_in =
        |key: String| key.split_once(CREATED).and_then(|(claim, time)| Some((claim.into(), time.parse().ok()?)));
    let claims =
        has_files.extract_if(.., |key, _| key.contains(CREATED)).filter_map(|(key, _)| claim_in(key)).collect();
    let cluster = Identity {
        id: tag(record, "cluster").into(),
        name: tag(record, "cluster-name").into(),
        ancestors: tag(record, "ancestors").split_terminator('+').map(str::to_owned).collect(),
        has_taken_over: tag(record, "taken-over") == "true",
    };
    Backup {
        cluster,
        policy: Policy::from_tag(tag(record, "policy")),
        damage: None,
        drill: None,
        was_checked: false,
        is_append_only: false,
        received: None,
        claims,
        has_files,
        id,
        name,
        namespace,
        set,
        series,
        time: record.time.timestamp(),
        volumes,
        bytes,
        is_incomplete,
    }
}

pub(crate) fn new_snapshot(backup: &Backup) -> SnapshotFile {
    let mut description = backup.has_files.clone();
    description.extend(backup.claims.iter().map(|(claim, time)| (format!("{claim}{CREATED}{time}"), true)));
    let mut snapshot = SnapshotFile {
        time: backup.time.to_zoned(TimeZone::UTC),
        description: serde_json::to_string(&description).ok().filter(|_| !description.is_empty()),
        ..SnapshotFile::default()
    };
    let texts = [
        (ID, &backup.id),
        ("name", &backup.name),
        ("namespace", &backup.namespace),
        ("set", &backup.set),
        ("series", &backup.series),
        ("cluster", &backup.cluster.id),
        ("cluster-name", &backup.cluster.name),
        ("ancestors", &backup.cluster.ancestors.join("+")),
        ("taken-over", &if backup.cluster.has_taken_over { "true".into() } else { String::new() }),
        (APPEND_ONLY, &if backup.is_append_only { "true".into() } else { String::new() }),
        ("policy", &backup.policy.as_ref().map(Policy::to_tag).unwrap_or_default()),
    ];
    let texts = texts.into_iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| format!("{name}={text}"));
    let numbers = [("volumes", backup.volumes), ("bytes", backup.bytes)].into_iter().filter(|(_, number)| *number > 0);
    let tags = texts.chain(numbers.map(|(name, number)| format!("{name}={number}")));
    tags.chain(backup.is_incomplete.then(|| "incomplete=true".into())).for_each(|tag| snapshot.tags.add(tag));
    snapshot
}
