//! The store on disk: a log of batches, bases that replace it, and their encryption. Start at [`disk::Disk`].
//!
//! All objects are in memory, so the disk needs no tree. With redb's, creates and patches were a quarter to a third
//! slower. The log is only appended to: writing into zeroed space would halve the time of a sync on ext4, but a copy of
//! a running cluster's log could then have a gap.
//!
//! Only the files are encrypted. If a start finds any value, deleted or not, that the first key has not written, a new
//! base replaces them.

pub mod disk;
pub mod encryption;
pub mod exported;
pub mod restore;
