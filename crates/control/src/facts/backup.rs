//! The state and the origin of SetBackups and their snapshots.

use stead_api::{Key, Object};
use stead_apiserver::admission::DRILL_OF;
pub use stead_apiserver::admission::RETAINED_ID;
pub use stead_apiserver::admission::{DRILL_REQUEST, HOOKS_ONLY};
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus};
use stead_store::Snapshot;

use crate::facts::names::{CLAIM, NAMESPACE, SET_BACKUP, STATEFUL_SET};
use crate::facts::ordinal::ordinal_in;
use crate::facts::owner::OwnerId;

/// The node with the data of a content.
pub const MANAGED_BY: &str = "snapshot.storage.kubernetes.io/managed-by";

/// On a backup: the name of its schedule.
pub const SCHEDULE: &str = "stead.local/schedule";

/// On a backup that its schedule no longer keeps. Its repository can lose it at any moment.
pub const EXPIRED: &str = "stead.local/expired";

/// The schedule that has made a backup, if any.
pub fn schedule_of(backup: &Object) -> Vec<Key> {
    backup.meta.annotation(SCHEDULE).map(|name| Key::new(SET_BACKUP, &backup.key.namespace, name)).into_iter().collect()
}

pub const SEED_SUFFIX: &str = "-seed";

/// The set and the ordinal, if a backup was made to start a replica.
pub fn made_for(backup: &Object) -> Option<(OwnerId, i64)> {
    let set = backup.meta.controller()?;
    Some((OwnerId::controlling(backup)?, ordinal_in(&set.name, backup.key.name.strip_suffix(SEED_SUFFIX)?)?))
}

/// The StatefulSet of a backup, unless its spec cannot be read. That of another application names no object.
pub fn set_of(backup: &Object) -> Option<Key> {
    Some(Key::new(STATEFUL_SET, &backup.key.namespace, BackupSpec::of(backup).ok()?.subject()))
}

/// With the name of a SetBackup, the key of the job that runs its drill. No object has this kind.
pub const DRILL: stead_api::KindName = "drills";
/// Why a sandbox has ended that a person did not want.
pub const SANDBOX_DELETED: &str = "it was deleted";

/// The SetBackup whose drill has made a namespace. Only controllers can write that annotation.
pub fn drill_of(namespace: &Object) -> Option<Key> {
    let (home, name) = namespace.meta.annotation(DRILL_OF)?.split_once('/')?;
    Some(Key::new(SET_BACKUP, home, name))
}

/// The namespace whose backups this one restores: itself, unless it is a drill's.
pub fn home_of<'a>(snapshot: &'a Snapshot, namespace: &'a str) -> &'a str {
    let owner = snapshot.find(NAMESPACE, "", namespace).and_then(|found| found.meta.annotation(DRILL_OF));
    owner.and_then(|text| text.split_once('/')).map_or(namespace, |(home, _)| home)
}

/// A restore passes such a backup over, so a drill of it would prove the wrong data.
pub fn is_given_up(snapshot: &Snapshot, backup: &Object) -> bool {
    let claim = |name: &str| Some(snapshot.find(CLAIM, &backup.key.namespace, name)?.value());
    stead_planner::history::is_given_up(&BackupStatus::of(backup), claim)
}

pub fn is_in_drill(snapshot: &Snapshot, object: &Object) -> bool {
    *home_of(snapshot, &object.key.namespace) != *object.key.namespace
}

/// Replaces the time in [`HOOKS_ONLY`] when the volumes are copied.
pub const RELEASED: &str = "released";
