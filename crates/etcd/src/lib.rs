//! etcd: a client for any, and the member that Stead runs beside each server.
//!
//! `membership.rs` decides the changes of members, and `own.rs` has the process and its files.

mod client;
pub mod membership;
pub mod options;
pub mod own;

pub use client::administration::EtcdMember;
pub use client::{Client, Watch};
pub use options::EtcdOptions;
pub use own::OwnEtcd;
