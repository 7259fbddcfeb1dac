//! Backups of a whole cluster: `stead backup`, `stead restore`, and the server's part in them. SetBackups are a
//! controller's.
//!
//! A backup is a data directory in a tar archive. Its objects are lines of text, of which the next start makes a store,
//! so no other program has to know the store's files. Volumes are staged on the volumes' own disk. A backup in a
//! repository has the same layout.

pub mod checkpoint;
pub mod create;
pub mod disk;
pub mod identity;
pub mod inventory;
pub mod recovery;
pub mod restore;
pub mod schedules;
pub mod session;
pub mod staging;
pub mod volume;

mod archive;
mod drill;
mod repository;

pub use stead_transfer::manifest;
