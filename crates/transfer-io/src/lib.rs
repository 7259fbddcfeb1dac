//! Takes the data of volumes to other machines and to repositories: moves, backups, and the replicas of DRBD.
//!
//! The crate `transfer` decides. `runner.rs` runs its jobs on a server, and `machine.rs` carries out their orders on
//! each machine. A machine keeps its replicas by itself (`replicas.rs`), because they need that at once.

pub mod archive;
pub mod drill;
mod machine;
pub mod refill;
pub mod replicas;
pub mod repository;
pub mod runner;
pub mod session;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result};
use stead_api::Request;
use stead_host::Host;
use stead_store::Snapshot;

pub use self::machine::serve_session;
pub use crate::session::Route;

/// What the jobs and the sessions of one process share.
#[derive(Default)]
pub struct Transfers {
    pub jobs: runner::Running,
    reservations: machine::Reservations,
}

/// The process of a server, or of a machine that has joined. All calls may block.
pub trait Server: Send + Sync {
    /// A machine that has joined sees only its part of the objects.
    fn snapshot(&self) -> Snapshot;
    fn leads(&self) -> bool;
    /// Fails unless this process leads.
    fn write_as_leader(&self, request: Request) -> Result<()>;
    fn write(&self, request: Request) -> Result<()>;
    fn hosts(&self) -> &BTreeMap<String, Arc<Host>>;
    fn data_dir(&self) -> &Path;
    fn copy_settings(&self, to: &Path) -> Result<()>;
    /// A stream to [`serve_session`] on the machine of a node, or `None` if that lacks the route.
    fn connect(&self, node: &str, route: Route) -> Result<Option<UnixStream>>;
    /// Does nothing if no other machine has loaded it.
    fn fetch_image(&self, image: &str) -> Result<()>;
    fn transfers(&self) -> &Transfers;
    fn address_of(&self, node: &str) -> Option<Ipv4Addr>;
    /// What the two replicas of a volume know each other by.
    fn replica_secret(&self, volume: &str, term: u64) -> Result<String>;
}

fn host<'a>(server: &'a dyn Server, node: &str) -> Result<&'a Arc<Host>> {
    server.hosts().get(node).with_context(|| format!("node {node} does not run on this machine"))
}
