//! A machine's part in `stead upgrade`, `stead logs --node` and `stead support`.
//!
//! A command has a session with each machine (`session.rs`). `install.rs` takes a new binary, and `trial.rs` installs
//! it only after it has worked.

pub mod cluster;
pub mod install;
mod launcher;
pub mod log_files;
pub mod logs;
mod running;
pub mod session;
pub mod systemd;
pub mod trial;
