//! The controllers and the scheduler.
//!
//! A controller is a constant: its name, its watches, and a function from a [`View`] and a key to a [`Plan`]. It does
//! not know why it is called, cannot fail and has no side effects. The crate `plane` applies plans through the same
//! write path as the requests of users.
//!
//! Each module imports only those before it: [`facts`], [`index`], [`plan`], [`controllers`]. The last one has the
//! recipe for a new controller.

pub mod controllers;
pub mod facts;
pub mod index;
pub mod plan;

#[cfg(any(test, feature = "fixture"))]
pub mod fixture;

pub use controllers::ALL;
pub use controllers::scheduler::volumes::reaches;
pub use controllers::storage::backup::retained as retained_backup;
pub use controllers::storage::backup::{configuration, duties, repository, resumption, stored as stored_backup};
pub use controllers::storage::volume::directory::{PROVISIONED_BY, is_directory};
pub use controllers::storage::volume::{group_snapshot, snapshot, snapshot_content};
pub use facts::names;
pub use facts::namespace_content::Content;
pub use plan::effect::{CertificateOrder, Effect, MemberCopy, Sweep, Upload, Work};
pub use plan::usage::{ContainerUsage, Measured, Usage};
pub use plan::{Action, Controller, EventType, Note, Plan, Settles, View, Watch};
pub use stead_apiserver::drain;
