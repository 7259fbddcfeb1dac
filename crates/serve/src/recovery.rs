//! The server's part in a recovery. `stead_recovery` has the decisions.
//!
//! `timeline.rs` stores the forks, `rivals.rs` asks the servers that were left behind, and `given_up.rs` saves the
//! writes of the side that gives way. `survey.rs` finds out for `stead recover` what this machine has.
//! `dispute.rs` is the view of a server that was left behind. `restore_notes.rs` saves the histories of claims.

pub(crate) mod dispute;
pub mod given_up;
pub mod renewal;
pub(crate) mod restore_notes;
pub mod rivals;
pub(crate) mod shared_storage;
mod stored;
pub mod survey;
pub mod timeline;
