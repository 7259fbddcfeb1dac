//! The parts that make rustls accept the certificates and keys that Go and OpenSSL accept. Every TLS configuration is
//! built from them.

mod curves;
mod identity;
mod leaf;
mod messages;
pub mod policy;
mod verify;

pub use curves::{is_signature_of, provider};
pub use identity::{certified, check_identity, client_config, identity};
pub use messages::{describe, explained};
pub use verify::{Authorities, Verifier};
