//! How a process finds a cluster on its machine and calls its server.
//!
//! [`Client`] has its calls by path in `requests.rs`, those by key in `objects.rs`, and those of Stead's own routes
//! beside their types in [`routes`]. `exchange.rs` runs hyper on a connection of `socket.rs`.

mod error;
mod exchange;
pub mod kubeconfig;
mod objects;
pub mod profile;
mod requests;
pub mod rights;
pub mod routes;
pub mod settings;
mod socket;
#[cfg(test)]
mod tests;

pub use error::{Error, Result};
pub use exchange::Body;
pub use requests::{Client, List, encoded};
pub use socket::{RUN, SOCKET};
