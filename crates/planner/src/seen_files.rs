//! Notices that a claim has lost all its files, as when somebody empties its directory or its disk is not mounted.
//!
//! A node that sees files on the volume notes that on the claim. From then on Stead looks again before a container
//! starts and before a backup copies it. If they are gone, the claim counts as made anew, like one that was deleted.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_api::Object;
use stead_api::creation::MADE_ANEW;
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolumeclaim::{ACCEPTED_AT, MAY_START_EMPTY};
use stead_kinds::statefulset::EMPTIED;

use crate::claims::Claim;
use crate::history::{History, RESTORED};
use crate::replacements::outdated_answer;
use crate::start::{DATA_START, Start};

/// On a claim: [`GONE`], or the time of its creation, last restore or answer if a node has seen files since then. So
/// the note holds neither for a copy of the claim, nor after its owner has changed the files on purpose. If the owner
/// provides the directory, [`IN`] and its [`Directory`] follow.
pub const SEEN_FILES: &str = "stead.local/seen-files";
pub const GONE: &str = "gone";
pub const IN: &str = " in directory ";

/// What a machine sees at the path of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sight {
    pub has_files: bool,
    /// `None` if its file system does not tell.
    pub directory: Option<Directory>,
    pub is_mount_point: bool,
}

/// Tells a disk from the mount point below it, which may have files too. Device numbers do not outlast a reboot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directory {
    pub created: Timestamp,
    /// Two directories can be of one tick of the kernel's clock. It is 0 where the number may change.
    pub inode: u64,
}

impl Directory {
    fn parse(text: &str) -> Option<Directory> {
        let (inode, created) = text.split_once(" of ")?;
        Some(Directory { created: created.parse().ok()?, inode: inode.parse().ok()? })
    }
}

/// What a claim's files are watched for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watch {
    /// The claim was created with the wish to start empty, or the loss of its files is being recorded.
    Off,
    ForFirstFiles,
    ForLoss {
        directory: Option<Directory>,
    },
}

impl Watch {
    pub fn of(claim: &Object) -> Watch {
        let annotation = |name| claim.meta.annotation(name);
        let may_be_empty = annotation(MAY_START_EMPTY) == Some("true") && annotation(ACCEPTED_AT).is_none();
        let note = annotation(SEEN_FILES).unwrap_or_default();
        if may_be_empty || note == GONE {
            return Watch::Off;
        }
        let (since, directory) = note.split_once(IN).unwrap_or((note, ""));
        if since.parse().ok() == Some(last_change(claim)) {
            Watch::ForLoss { directory: Directory::parse(directory) }
        } else {
            Watch::ForFirstFiles
        }
    }

    pub fn is_for_loss(self) -> bool {
        matches!(self, Watch::ForLoss { .. })
    }

    pub fn is_loss(self, sight: Sight) -> bool {
        let Watch::ForLoss { directory } = self else { return false };
        !sight.has_files || directory.zip(sight.directory).is_some_and(|(noted, seen)| noted != seen)
    }
}

fn last_change(claim: &Object) -> Timestamp {
    let restored = claim.meta.annotation(RESTORED).and_then(|text| History::parse(text).last_restore());
    let answered = claim.meta.annotation(ACCEPTED_AT).and_then(|text| text.parse().ok());
    restored.max(answered).max(claim.meta.created()).unwrap_or_default()
}

/// The merge patch that reports what the claim is watched for.
pub fn report(claim: &Object, resource_version: &str, directory: Option<Directory>) -> Option<Value> {
    let note = match (Watch::of(claim), directory) {
        (Watch::Off, _) => return None,
        (Watch::ForFirstFiles, None) => last_change(claim).to_string(),
        (Watch::ForFirstFiles, Some(Directory { created, inode })) => {
            format!("{}{IN}{inode} of {created}", last_change(claim))
        }
        (Watch::ForLoss { .. }, _) => GONE.to_owned(),
    };
    Some(json!({"metadata": {"resourceVersion": resource_version, "annotations": {SEEN_FILES: note}}}))
}

/// Whether a merge patch says no more than that. The write itself checks the resourceVersion.
pub fn is_report(claim: &Object, patch: &Value) -> bool {
    let version = patch["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let note = patch["metadata"]["annotations"][SEEN_FILES].as_str().unwrap_or_default();
    let directory = note.split_once(IN).and_then(|(_, text)| Directory::parse(text));
    version.parse::<u64>().is_ok_and(|number| number > 0) && report(claim, version, directory).as_ref() == Some(patch)
}

/// The claim whose files are gone, as if it had been deleted and created empty now.
pub fn made_anew(mut claim: Value, now: Timestamp) -> Value {
    let own = Claim::alone(&claim);
    // Backups record milliseconds, and tell claims apart by them.
    let earliest = own.created.map_or(i64::MIN, |created| created.as_millisecond() + 1);
    let time = Timestamp::from_millisecond(now.as_millisecond().max(earliest)).unwrap_or(now);
    let start = if own.is_emptied() { Start::Emptied } else { Start::EmptyAt(time) };
    let outdated = outdated_answer(&claim, start);
    let annotations = &mut claim["metadata"]["annotations"];
    for name in outdated.iter().chain(&[SEEN_FILES, RESTORED]) {
        put(annotations, name, None);
    }
    if start != Start::Emptied {
        put(annotations, EMPTIED, None);
    }
    annotations[DATA_START] = start.annotation();
    annotations[MADE_ANEW] = json!(time);
    claim
}

#[cfg(test)]
mod tests {
    use stead_kinds::persistentvolumeclaim::BIND_COMPLETED;

    use super::*;
    use crate::claims::SavedClaim;
    use crate::history::Restore;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn a_claim_that_has_lost_its_files_lacks_what_its_earlier_backups_have() {
        let restored = History::default().with(Restore::new(at(50), at(110))).to_string();
        for (annotations, start) in [
            (json!({}), Start::EmptyAt(at(200))),
            (json!({BIND_COMPLETED: "yes"}), Start::EmptyAt(at(200))),
            (json!({RESTORED: restored, EMPTIED: "then"}), Start::EmptyAt(at(200))),
            (json!({MAY_START_EMPTY: "true", ACCEPTED_AT: at(120)}), Start::EmptyAt(at(200))),
            (json!({EMPTIED: "then"}), Start::Emptied),
        ] {
            let claim = json!({"metadata": {"creationTimestamp": at(100), "annotations": annotations}, "spec": {}});
            let once = made_anew(claim, at(200));
            let own = Claim::alone(&once);
            let lacks = |created, time| own.lacks(SavedClaim { created: Some(at(created)), time: at(time) });
            assert!(own.start() == start && lacks(100, 150) && !lacks(200, 250), "{once}");
            // The clock was set back.
            assert!(Claim::alone(&made_anew(once, at(150))).created > own.created);
        }
    }
}
