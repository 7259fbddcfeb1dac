//! The kinds of the group `stead.local` as Rust types. That of VolumeMoves is in `persistentvolume/moves.rs`.

pub mod job;
