//! The identity of a cluster, which is kept in annotations of the namespace kube-system.

use jiff::Timestamp;
use stead_api::{Key, KindName, Object};
use stead_json::Value;
use stead_store::{Event, Snapshot};

use super::names::NAMESPACE;

pub const NAME: &str = "stead.local/cluster-name";
/// Only a restored cluster has it. The id of any other is the namespace's uid.
pub const ID: &str = "stead.local/cluster-id";
/// Ids with commas between them, the nearest first.
pub const ANCESTORS: &str = "stead.local/restored-from";
/// The time of the restore, until the owner takes over.
pub const SUSPENDED_SINCE: &str = "stead.local/schedules-suspended-since";
/// A JSON list of the directories to which `stead backup --to` has written archives, the latest first.
pub const ARCHIVE_DIRECTORIES: &str = "stead.local/archive-directories";

pub const SUSPENSION: &str =
    "suspended, because this cluster is a restored copy; if it replaces the original, run `stead repository take-over`";

pub fn key() -> Key {
    Key::new(NAMESPACE, "", "kube-system")
}

pub fn archive_directories(namespace: &Value) -> Vec<String> {
    let text = namespace["metadata"]["annotations"][ARCHIVE_DIRECTORIES].as_str().unwrap_or_default();
    serde_json::from_str(text).unwrap_or_default()
}

/// Whether a schedule has come with a restore, so that the original cluster may still be running it.
pub fn is_suspended(snapshot: &Snapshot, schedule: &Object) -> bool {
    let since = snapshot.get(&key()).and_then(|namespace| namespace.meta.annotation(SUSPENDED_SINCE));
    since.is_some_and(|text| schedule.meta.creation_timestamp <= Some(text.parse().unwrap_or(Timestamp::MAX)))
}

/// Whether the cluster was restored and has not taken over, so that its original may still run.
pub fn is_restored_copy(snapshot: &Snapshot) -> bool {
    snapshot.get(&key()).is_some_and(|namespace| namespace.meta.annotation(SUSPENDED_SINCE).is_some())
}

/// All objects of a kind, if the event may have ended the suspension.
pub fn woken_by_take_over(snapshot: &Snapshot, event: &Event, kind: KindName) -> Vec<Key> {
    if event.object.meta.annotation(ID).is_none() || *event.key() != key() {
        return Vec::new();
    }
    snapshot.list(kind, "").map(|object| object.key.clone()).collect()
}
