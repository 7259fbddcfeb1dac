//! What a person may do to the record of a replicated volume: its validation, and `stead volume promote`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolume;
use serde::de::IgnoredAny;
use stead_api::Errors;

use super::{RECORD, REPLICATED, Replicas};
use crate::validation::Path;

const AHEAD: &str =
    "this replica is newer than the volume's record, which must come from a backup; see `stead volume promote`; term ";

/// The trouble of a replica with a later term than the record. The term travels in this text, because nodes of earlier
/// releases would drop a new field of the record, and the server would then refuse their reports.
pub fn ahead_of_record(term: u64) -> String {
    format!("{AHEAD}{term}")
}

/// An operator's choice of the replica that the volume goes on with.
pub struct Promotion<'a> {
    pub node: &'a str,
    /// The term of that replica, if its node does not report it.
    pub term: Option<u64>,
    /// Whether the node of the recorded primary is deleted, fenced or out of service.
    pub is_primary_gone: bool,
}

impl Replicas {
    fn reported_term(&self, node: &str) -> Option<u64> {
        self.troubles.get(node)?.strip_prefix(AHEAD)?.parse().ok()
    }

    /// The record with another primary. Writes that only the other replica has are given up.
    ///
    /// # Errors
    /// If that is needless, or could leave two primaries.
    pub fn promoted(&self, asked: &Promotion) -> Result<Replicas, String> {
        let node = asked.node;
        let primary = &self.primary;
        let term = asked.term.or(self.reported_term(node));
        if let Some(newer) = self.troubles.keys().find(|other| self.reported_term(other) > term) {
            return Err(format!("the replica on node {newer} is newer"));
        }
        match term {
            Some(term) if term <= self.term => return Err(format!("--term must be above the record's {}", self.term)),
            Some(_) => {}
            None if node == primary => return Err(format!("node {node} has the primary already")),
            None if !self.involves(node) || !self.is_formatted => return Err(format!("node {node} has no replica")),
            None if self.is_in_sync() => {
                return Err(
                    "the second replica is up to date, and takes over by itself after a drain or a fence".into()
                );
            }
            None if !asked.is_primary_gone && !self.troubles.contains_key(primary) => {
                return Err(format!(
                    "node {primary} has newer data and may still write; if it is gone for good: kubectl delete node {primary}"
                ));
            }
            None => {}
        }
        let mut next = self.clone();
        next.version += 1;
        next.is_mounted = false;
        // A backup from before the formatting must not have the replica formatted again.
        next.is_formatted = true;
        next.primary = node.to_owned();
        next.begin_term(primary.clone());
        if node == primary {
            next.peer.clone_from(&self.peer);
        } else {
            next.retired.extend(self.peer.clone());
        }
        next.retired.remove(node);
        next.term = term.unwrap_or(next.term);
        Ok(next)
    }
}

fn annotation<'a>(volume: &'a PersistentVolume, name: &str) -> Option<&'a str> {
    volume.metadata.annotations.as_ref()?.get(name).map(String::as_str)
}

pub fn validate(volume: &PersistentVolume, old: Option<&PersistentVolume>, errors: &mut Errors) {
    let at = Path::root("metadata.annotations");
    for name in [RECORD, REPLICATED] {
        let before = old.and_then(|old| annotation(old, name));
        let after = annotation(volume, name);
        let checked = match after {
            _ if after == before => Ok(()),
            None => Err("may not be removed".to_owned()),
            Some(text) if name == RECORD => check_record(text, before, volume.metadata.deletion_timestamp.is_some()),
            Some(text) if text.parse::<i64>().is_ok_and(|seconds| seconds >= 0) => Ok(()),
            Some(_) => Err("must be a number of seconds".to_owned()),
        };
        if let Err(why) = checked {
            at.key(name).invalid(errors, after.unwrap_or_default(), why);
        }
    }
}

fn check_record(text: &str, before: Option<&str>, is_deleting: bool) -> Result<(), String> {
    let record = Replicas::read(text)?;
    let fields = |text: &str| serde_json::from_str::<BTreeMap<String, IgnoredAny>>(text).unwrap_or_default();
    let known = fields(&record.text());
    if let Some(unknown) = fields(text).keys().find(|name| !known.contains_key(*name)) {
        return Err(format!("unknown field `{unknown}`"));
    }
    // Without a primary the nodes delete their replicas.
    if record.primary.is_empty() && !is_deleting {
        return Err("primary must name a node".into());
    }
    if record.peer.as_ref() == Some(&record.primary) {
        return Err("primary and peer must differ".into());
    }
    let Some(before) = before.and_then(Replicas::parse) else { return Ok(()) };
    if record.id != before.id || record.number != before.number {
        return Err("id and number are immutable".into());
    }
    if record.term < before.term || before.is_formatted && !record.is_formatted {
        return Err("term and isFormatted may not go back".into());
    }
    let has_other_members = record.primary != before.primary || record.peer != before.peer;
    if has_other_members && !record.primary.is_empty() && (record.term == before.term || record.is_in_sync()) {
        return Err("other nodes need a higher term and an outdated peer; use `stead volume promote`".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persistentvolume::replicas::{PeerState, Report};

    fn degraded() -> Replicas {
        let peer = Some("b".into());
        Replicas { id: "x".into(), term: 3, primary: "a".into(), peer, is_formatted: true, ..Replicas::default() }
    }

    fn promote(record: &Replicas, node: &str, is_primary_gone: bool) -> Result<Replicas, String> {
        let next = record.promoted(&Promotion { node, term: None, is_primary_gone })?;
        check_record(&next.text(), Some(&record.text()), false).unwrap();
        Ok(next)
    }

    #[test]
    fn mistakes_in_the_record_are_refused() {
        let good = degraded().text();
        for (right, wrong, why) in [
            ("}}", "}", "EOF"),
            ("\"peer\"", "\"pear\"", "unknown field `pear`"),
            ("Outdated", "outdated", "unknown variant"),
            ("\"a\"", "\"b\"", "must differ"),
            ("\"a\"", "\"\"", "must name a node"),
            ("\"a\"", "\"c\"", "higher term"),
            ("\"x\"", "\"y\"", "immutable"),
            (":3", ":2", "go back"),
            ("true", "false", "go back"),
        ] {
            let said = check_record(&good.replace(right, wrong), Some(&good), false).unwrap_err();
            assert!(said.contains(why), "{wrong}: {said}");
        }
        assert_eq!(check_record(&good, Some("damaged"), false), Ok(()));
    }

    #[test]
    fn an_outdated_replica_is_promoted_only_without_a_working_primary() {
        let record = degraded();
        assert!(promote(&record, "b", false).unwrap_err().contains("may still write"));
        assert!(promote(&record, "c", true).unwrap_err().contains("no replica"));
        let in_sync = Replicas { peer_state: PeerState::UpToDate, ..degraded() };
        assert!(promote(&in_sync, "b", true).unwrap_err().contains("by itself"));
        let swapped = Replicas { primary: "b".into(), peer: Some("a".into()), term: 4, version: 1, ..degraded() };
        assert_eq!(promote(&record, "b", true), Ok(swapped));
    }

    #[test]
    fn a_restored_record_takes_the_term_of_the_newest_replica() {
        let record = degraded().after("b", Report::Trouble(Some(ahead_of_record(7)))).unwrap();
        assert!(promote(&record, "a", false).unwrap_err().contains("on node b is newer"));
        let next = promote(&record, "b", false).unwrap();
        assert!(next.term == 7 && next.primary == "b" && next.troubles.is_empty());
    }
}
