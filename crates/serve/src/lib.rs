//! The server: the threads, sockets and files around the crates that decide.
//!
//! Start at `run` (run.rs). `plane_thread.rs` is the control plane's thread, `node/agent_thread.rs` the node agents',
//! `http.rs` the HTTP server, and `http/streams.rs` connects clients with containers.
//! `cargo xtask tidy` checks the order of the modules.

pub mod admin;
pub mod alerts;
pub mod api_client;
pub mod audit;
mod audit_lapse;
pub mod auth;
pub mod bodies;
pub mod config;
pub mod dashboard;
pub mod down;
pub mod fairness;
mod fills;
pub mod forward;
pub mod http;
pub mod joined;
pub mod link;
pub mod machines;
mod mailbox;
mod maintenance;
pub mod metrics;
pub mod metrics_page;
pub mod node;
pub mod nodes;
pub mod outbound;
pub mod own_etcd;
pub mod peers;
mod plane_parts;
pub mod plane_thread;
pub mod preflight;
pub mod process;
mod proxies;
pub mod recovery;
pub mod refusals;
pub mod registry;
mod remote_effects;
pub mod run;
pub mod sandbox_room;
pub mod sandboxes;
mod server;
pub mod servers;
pub mod settings;
mod sightings;
pub mod site;
pub mod stop;
pub mod store;
mod upload;
mod volumes;

pub use config::Options;
pub use run::run;
pub use server::{KUBERNETES_VERSION, Role, Server};
pub use stop::{forget, stop};
