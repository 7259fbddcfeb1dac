//! The commands that visit all machines: `stead upgrade`, `stead logs --node` and `stead support`.
//!
//! A command has a session with each machine (`session.rs`). Of an upgrade, `order.rs` decides, `upgrade.rs` runs in
//! the command, and `install.rs` and `trial.rs` run on the machine.

mod cluster;
mod install;
mod launcher;
pub mod logs;
mod order;
mod redact;
mod release;
mod running;
pub mod session;
pub mod support;
pub mod trial;
pub mod upgrade;
