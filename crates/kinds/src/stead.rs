//! The kinds of the group `stead.local` as Rust types, for reading and writing.
//!
//! The served schemas and the manual's reference come from these types, so users read the doc comment of each field.
//! After a change, run `UPDATE_EXPECT=1 cargo test -p stead-kinds --lib schemas`, then `cargo xtask reference`.
//!
//! Guarantees: whatever the schemas accept decodes. Other objects, as of a later release, are [`Unreadable`]; no
//! default takes the place of their spec. A status write changes only the fields that its writer has changed.

pub mod condition;
pub mod drill;
pub mod job;
mod reading;
pub mod repository;
#[cfg(test)]
mod schema;
pub mod set_backup;
pub mod set_restore;
#[cfg(test)]
mod tests;
pub mod volume_move;
mod writing;

use std::fmt;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_api::Object;
use stead_json::{Value, json};

use self::condition::Condition;
pub use self::reading::Unreadable;
use self::repository::{BackupRepository, RepositorySpec, RepositoryStatus};
use self::set_backup::{BackupSpec, BackupStatus, SetBackup};
use self::set_restore::{RestoreSpec, RestoreStatus, SetRestore};
use self::volume_move::{Move, MoveSpec, VolumeMove};
pub use self::writing::Patch;

pub const API_VERSION: &str = "stead.local/v1";

/// The status of one of these kinds.
pub trait Status {
    /// Makes this the status of an object. The fields that the object has with the same meaning stay as they are
    /// written, and so do those that this release does not know.
    fn write_to(&self, object: &mut Value);
}

/// A status with a [`Phase`].
pub trait Phased: Status {
    /// Sets the phase, its message and the condition Ready.
    fn set_phase(&mut self, phase: Phase, message: Option<String>, now: Timestamp);
}

/// Gives a kind its readers and writers. They are not generic, so that only this crate compiles the decoders.
macro_rules! own_kind {
    ($kind:ident, $spec:ident, $status:ident) => {
        impl $kind {
            /// Reads the whole object. Whoever acts on an object, or promises something of it, begins here.
            pub fn of(object: &Object) -> Result<$kind, Unreadable> {
                $kind::of_value(&object.value())
            }

            pub fn of_value(object: &Value) -> Result<$kind, Unreadable> {
                Ok($kind { spec: reading::spec(object)?, status: reading::status(object)? })
            }
        }

        impl $spec {
            pub fn of(object: &Object) -> Result<$spec, Unreadable> {
                $spec::of_value(&object.value())
            }

            pub fn of_value(object: &Value) -> Result<$spec, Unreadable> {
                reading::spec(object)
            }

            /// Changes only the fields that differ, so those of a later release stay.
            pub fn write_to(&self, object: &mut Value) -> Result<(), Unreadable> {
                let before = $spec::of_value(object)?;
                writing::apply(&mut object["spec"], &writing::encode(&before), &writing::encode(self));
                Ok(())
            }

            /// A new object with this spec.
            pub fn object(&self, metadata: Value) -> Value {
                let spec = writing::encode(self);
                json!({"apiVersion": API_VERSION, "kind": stringify!($kind), "metadata": metadata, "spec": spec})
            }
        }

        impl $status {
            /// Reads the fields of the status that decode, also of an [`Unreadable`] object.
            pub fn of(object: &Object) -> $status {
                $status::of_value(&object.value())
            }

            pub fn of_value(object: &Value) -> $status {
                reading::readable_status(object)
            }
        }

        impl Status for $status {
            fn write_to(&self, object: &mut Value) {
                let before = $status::of_value(object);
                if before != *self {
                    writing::apply(&mut object["status"], &writing::encode(&before), &writing::encode(self));
                }
            }
        }
    };
    ($kind:ident, $spec:ident, $status:ident: Phased) => {
        own_kind!($kind, $spec, $status);

        impl Phased for $status {
            fn set_phase(&mut self, phase: Phase, message: Option<String>, now: Timestamp) {
                self.conditions.set(Condition::of_phase(phase), now);
                self.phase = phase;
                self.message = message;
            }
        }
    };
}

own_kind!(SetBackup, BackupSpec, BackupStatus: Phased);
own_kind!(SetRestore, RestoreSpec, RestoreStatus: Phased);
own_kind!(BackupRepository, RepositorySpec, RepositoryStatus: Phased);
own_kind!(VolumeMove, MoveSpec, Move);

/// The phase of a SetBackup, a SetRestore or a BackupRepository.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum Phase {
    /// The hook `before-snapshot` runs.
    Preparing,
    Copying,
    /// The hook `after-snapshot` runs.
    Resuming,
    /// A SetBackup that only runs hooks has ended.
    Resumed,
    Uploading,
    Restoring,
    Ready,
    /// The object has been Ready, and cannot be used now.
    Unavailable,
    Failed,
    Scheduled,
    /// The schedule belongs to a restored cluster that has not taken over.
    Suspended,
    #[default]
    #[serde(other)]
    Pending,
}

impl Phase {
    pub fn of(object: &Object) -> Phase {
        stead_json::from_value(object.value()["status"]["phase"].clone()).unwrap_or_default()
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// How many backups of a schedule stay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct KeepRules {
    /// How many complete backups of the schedule are kept. Without another rule the default is 7.
    #[cfg_attr(test, schemars(range(min = 1, max = 1000)))]
    pub keep: Option<usize>,
    /// The repository also keeps the last backup of so many days.
    #[cfg_attr(test, schemars(range(min = 1, max = 1000)))]
    pub keep_daily: Option<usize>,
    /// The repository also keeps the last backup of so many weeks.
    #[cfg_attr(test, schemars(range(min = 1, max = 1000)))]
    pub keep_weekly: Option<usize>,
    /// The repository also keeps the last backup of so many months.
    #[cfg_attr(test, schemars(range(min = 1, max = 1000)))]
    pub keep_monthly: Option<usize>,
}
