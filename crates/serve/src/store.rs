//! The store on disk: its log, its encryption, and commits that wait for a disk.

pub mod disk;
pub(crate) mod encryption;
pub mod exported;
pub mod journal;
pub mod persist;
pub mod repair;
pub mod restore;
