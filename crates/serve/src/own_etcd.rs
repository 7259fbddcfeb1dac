//! What ties the member of `stead up --ha` ([`stead_etcd::OwnEtcd`]) to a server: its start, its Nodes and its
//! commands.

pub mod commands;
pub(crate) mod keeper;
pub(crate) mod start;
mod waiting;
