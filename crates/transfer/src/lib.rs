//! The decisions of all jobs that copy the data of volumes: moves, group snapshots, backups, restores and checks.
//!
//! A [`Job`] is a state machine without I/O. Time, objects and answers go in, and calls come out. The crate
//! `transfer-io` carries the calls out on real machines, and the simulator on a model of disks. Start with `moment.rs`.

pub mod context;
pub mod job;
pub mod jobs;
pub mod layout;
pub mod limits;
mod lost_files;
pub mod manifest;
pub mod moment;
pub mod protocol;
pub mod repository;
pub mod saved;
pub mod subject;

pub use job::Job;
pub use stead_kinds::stead::job::{Failure, FailureKind, Progress};

pub type Result<T> = std::result::Result<T, Failure>;

fn refused(why: impl std::fmt::Display) -> Failure {
    FailureKind::Refused.because(format!("{why:#}"))
}
