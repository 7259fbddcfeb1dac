//! Notices that a claim has lost all its files, as when somebody empties its directory or its disk is not mounted.
//!
//! A node that sees files on the volume notes that on the claim. From then on it looks again before it starts a
//! container, which would write new ones. If they are gone, the claim counts as made anew, like one that was deleted.

use jiff::Timestamp;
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

/// On a claim: [`GONE`], or the time of its creation or last restore if a node has seen files since then. So the note
/// holds neither for a copy of the claim, nor after a restore, which may empty it on purpose.
pub const SEEN_FILES: &str = "stead.local/seen-files";
pub const GONE: &str = "gone";

/// What the node of a claim's pod does about its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watch {
    /// The claim was created with the wish to start empty, or the loss of its files is being recorded.
    Off,
    ForFirstFiles,
    ForLoss,
}

impl Watch {
    pub fn of(claim: &Object) -> Watch {
        let annotation = |name| claim.meta.annotation(name);
        let may_be_empty = annotation(MAY_START_EMPTY) == Some("true") && annotation(ACCEPTED_AT).is_none();
        match annotation(SEEN_FILES) {
            _ if may_be_empty => Watch::Off,
            Some(GONE) => Watch::Off,
            Some(text) if text.parse().ok() == Some(last_change(claim)) => Watch::ForLoss,
            _ => Watch::ForFirstFiles,
        }
    }
}

fn last_change(claim: &Object) -> Timestamp {
    let restored = claim.meta.annotation(RESTORED).and_then(|text| History::parse(text).last_restore());
    restored.max(claim.meta.created()).unwrap_or_default()
}

/// The merge patch by which a node reports what it has watched for.
pub fn report(claim: &Object, resource_version: &str) -> Option<Value> {
    let value = match Watch::of(claim) {
        Watch::Off => return None,
        Watch::ForFirstFiles => json!(last_change(claim)),
        Watch::ForLoss => json!(GONE),
    };
    Some(json!({"metadata": {"resourceVersion": resource_version, "annotations": {SEEN_FILES: value}}}))
}

/// Whether a merge patch says no more than that. The write itself checks the resourceVersion.
pub fn is_report(claim: &Object, patch: &Value) -> bool {
    let version = patch["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    version.parse::<u64>().is_ok_and(|number| number > 0) && report(claim, version).as_ref() == Some(patch)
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
