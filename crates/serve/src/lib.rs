//! The server: the threads, sockets and files around the crates that decide.
//!
//! Start at `run` (run.rs). `plane_thread.rs` is the control plane's thread, `node/agent_thread.rs` the node agents', `http.rs` the
//! HTTP server, and `http/streams.rs` connects clients with containers.

pub mod admin;
pub mod audit;
pub mod auth;
pub mod config;
pub mod dashboard;
pub mod fairness;
pub mod http;
pub mod joined;
pub mod machines;
pub mod metrics;
pub mod node;
pub mod outbound;
pub mod own_etcd;
pub mod plane_thread;
pub mod preflight;
mod proxies;
pub mod registry;
pub mod run;
mod server;
pub mod servers;
pub mod settings;
pub mod site;
pub mod stop;
pub mod store;
mod volumes;

pub use config::Options;
pub use run::run;
pub use server::{KUBERNETES_VERSION, Role, Server};
pub use stop::{forget, stop};
