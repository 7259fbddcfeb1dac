//! Trees of files, with their owners, modes, attributes, links and holes.
//!
//! [`copy`] mirrors a tree that is being written to, on one machine or between two. [`archive`] writes trees as tar,
//! and [`unpack`] makes trees of archives and image layers. [`room`] keeps all of them from filling a disk.

pub mod archive;
pub mod compression;
pub mod contents;
pub mod copy;
pub mod digest;
#[cfg(test)]
mod fixture;
pub mod ledger;
pub mod room;
pub mod sparse;
pub mod sys;
pub mod unpack;
pub mod usage;
pub mod xattr;
