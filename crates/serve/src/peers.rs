//! How machines call each other. `machines.rs` has the routes that they serve.

pub(crate) mod images;
pub mod pipe;
pub mod remote;
pub mod routes;

use std::sync::Arc;

use http::request::Parts;
use stead_api::{Status, Target, User};

pub use self::remote::Remote;
use crate::Server;

pub const PREFIX: &str = "/stead/v1/";

/// The name in the certificate of every machine. Each has a CA of its own.
pub const NAME: &str = "stead-node";

/// The user as whom a request is served from the mirror.
pub fn caller(server: &Server, peer: Option<&User>, parts: &Parts) -> Result<Arc<User>, Status> {
    // The aggregator has the same certificate. It always names a user, and an APIService could point it here.
    peer.filter(|peer| peer.name == stead_apiserver::FRONT_PROXY && !parts.headers.contains_key("x-remote-user"))
        .ok_or_else(Status::unauthorized)?;
    let is_served = match stead_api::request::target(parts.uri.path()) {
        Target::Resource(of) => matches!(
            (&*of.plural, of.subresource.split('/').next()),
            ("pods", Some("exec" | "attach" | "portforward" | "log")) | ("nodes", Some("proxy"))
        ),
        _ => parts.uri.path().starts_with(PREFIX),
    };
    is_served.then(|| Arc::clone(&server.administrator)).ok_or_else(Status::no_such_path)
}

pub fn host(server: &Server, node: &str) -> Result<Arc<stead_host::Host>, Status> {
    server
        .hosts
        .get()
        .and_then(|hosts| hosts.get(node).cloned())
        .ok_or_else(|| Status::unavailable(format!("node {node} cannot be reached")))
}

pub fn escaped(text: &str) -> impl std::fmt::Display {
    percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC)
}
