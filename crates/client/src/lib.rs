//! How a process finds a cluster on its machine and calls its server.

pub mod client;
pub mod kubeconfig;
pub mod profile;
pub mod rights;
pub mod routes;
pub mod settings;
