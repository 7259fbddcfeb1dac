//! The decisions of a recovery, without I/O.
//!
//! `plan.rs` turns what `stead recover` has found (`findings.rs`) into steps. `timeline.rs` says what two parts of one
//! cluster do when they meet after a recovery.

pub mod findings;
pub mod plan;
pub mod step;
pub mod timeline;
