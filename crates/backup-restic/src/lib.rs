//! Backups in restic's format, in a directory or a bucket, through `rustic_core`.
//!
//! A backup is several restic snapshots with one id in their tags: a part from each machine, and last the record, which
//! has the objects. Without its record a backup does not exist, so one that fails harms no other.
//!
//! The library reads trees and plans prunings (`library.rs`). Its archiver can only read whole files, so `save.rs`
//! writes the backups. The results of both take effect only after `audit.rs` has checked them.
//!
//! [`Run::run`] carries out a [`Task`] in a process of its own. The binary has to call [`worker::main`] for
//! [`worker::COMMAND`].

mod audit;
mod backend;
mod catalog;
mod check;
mod chunks;
mod cipher;
mod commit;
mod drills;
mod examine;
mod extract;
mod failure;
mod index;
mod library;
mod lock;
mod machines;
mod mode;
mod open;
mod packer;
mod parallel;
mod preload;
mod prune;
mod restore;
mod restores;
mod save;
mod tasks;
#[cfg(test)]
mod tests;
mod trees;
pub mod worker;

pub use access::{Spelling, parse_settings, unquoted};
pub use backend::cache::CACHE;
pub use catalog::RECORD;
pub use failure::Kind;
pub use preload::LiveVolume;
pub use save::Source;
use stead_transfer::repository::access;
pub use stead_transfer::repository::identity::keep_one_cluster;
pub use stead_transfer::repository::{Access, Backup, Identity, Mode, Policy, Report, Retention, retention};
pub use tasks::{LOCK_WAIT, Member, Task};
pub use worker::Run;
