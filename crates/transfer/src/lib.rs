//! The decisions of all jobs that copy the data of volumes.

pub mod manifest;
pub mod repository;
