//! The node agent, in the place of the kubelet: a pure state machine between the API server's snapshot and one machine.
//!
//! [`NodeAgent::step`] takes an input (a new head, a reply, an observation of the machine) and returns API requests and
//! runtime actions. Start with `agent.rs`, then `pod.rs` (the next actions of a pod), `pod/status.rs` (its `status`)
//! and `action.rs` (the contract with the machine).
//!
//! Guarantees: no clock, chance or I/O (Pure). There is no state file: after a restart the agent plans again from the
//! machine's [`World`](action::World) and the snapshot, and it plans nothing before it has both. It confirms a pod's
//! deletion, by uid, only when the pod's containers, sandbox and mounts are gone (AtMostOne).
//!
//! To add a runtime ability, add an `Action` variant, plan it, and handle its `Observation` in `agent/observe.rs`; the
//! compiler lists the rest.

pub mod action;
mod agent;
mod cgroup;
pub mod config;
mod container;
mod event;
mod eviction;
pub mod feed;
mod heartbeat;
mod huge_pages;
pub mod image;
pub mod machine;
mod node;
mod pod;
pub mod policy;
mod probe;
mod probe_action;
pub mod replica;
mod retired;
mod sandbox;
mod shutdown;
#[cfg(test)]
mod tests;
mod token;
mod volume;
pub mod volume_store;

pub use agent::NodeAgent;
pub use agent::messages::{Input, Output, RequestId};
pub use config::{NodeConfig, Threshold, node_user};
pub use eviction::thresholds::{EvictionHard, Resource};
pub use volume::directory_owner::node_of_directory;
pub use volume::reclaim::is_being_reclaimed;
pub use volume::taken_over::is_report_of_files;
pub use volume::{DIRECTORY_FINALIZER, DIRECTORY_PROVISIONER};
