//! What the rules need to know beyond the stored objects.

use std::net::SocketAddr;

use stead_api::{KindName, Object};
use stead_safety::Sightings;

/// The server answers these questions with the rights of the user who reads the findings.
pub trait Observer {
    /// An empty namespace stands for the whole cluster.
    fn may_list(&self, kind: KindName, namespace: &str) -> bool;
    /// The sockets on which a pod listens, if they can be seen from here.
    fn listeners(&self, pod: &Object) -> Option<Vec<Listener>>;
    /// Opens a TCP connection. It takes a pod instead of an address, because users can write addresses into objects.
    fn connect(&self, pod: &Object, port: u16, greeting: Greeting) -> Reply;
    /// The recent requests of the pod's ServiceAccount that the API has refused and would refuse again.
    fn refusals(&self, pod: &Object) -> Vec<Refusal>;
    /// The last listings of the repositories.
    fn sightings(&self) -> Sightings;
}

#[derive(Clone)]
pub struct Listener {
    pub address: SocketAddr,
    /// The protocol is spelled as in a Service.
    pub protocol: &'static str,
}

/// What is sent on a test connection.
#[derive(Clone, Copy, PartialEq)]
pub enum Greeting {
    Nothing,
    Http,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    NotTried(&'static str),
    Failed(String),
    /// The connection was accepted, and these are the first bytes of the answer to the greeting.
    Accepted(Vec<u8>),
}

pub struct Refusal {
    pub message: String,
    /// Whether the token was this pod's. Otherwise it was bound to no pod, and anybody may have used it.
    pub is_own: bool,
}
