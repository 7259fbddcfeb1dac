//! The proxies of Ingresses and Gateways. They serve by the tables that the crate `net` makes, and share one way of
//! forwarding.
//!
//! A table never changes and each thread has its own connections, so a request waits for no other thread. Annotations
//! are decoded only in `stead_kinds::ingress`, so that warnings and behaviour cannot differ. Affinity cookies name
//! pods, not addresses.

pub mod gateway;
pub mod ingress;
pub mod redirects;
mod server;
mod streams;
mod threads;

pub use server::{Kinds, Next, Server, Service};
