//! The part of `stead recover` that has to do with volumes: it finds them (`objects.rs`) and their backups
//! (`catalog.rs`), and restores the lost ones under their claims (`lost_volumes.rs`).

pub mod catalog;
pub mod lost_volumes;
pub mod objects;
