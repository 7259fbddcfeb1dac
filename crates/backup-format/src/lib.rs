//! What a backup of a whole cluster has, and where: for the server that stages it and the commands that read it.
//!
//! A backup is a data directory in a tar archive. Its objects are lines of text, of which the next start makes a store,
//! so no other program has to know the store's files. Volumes are staged on the volumes' own disk. A backup in a
//! repository has the same layout.

pub mod archived_claims;
pub mod inventory;
pub mod reset;
pub mod restore_notes;
pub mod schedules;
pub mod staging;
pub mod static_volumes;

pub mod archive;

pub use stead_transfer::manifest;
