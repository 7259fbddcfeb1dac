//! The service proxy, in the place of kube-proxy: the forwarding rules of a node as plain data.
//!
//! Contract: a [`Ruleset`] has the addresses and the endpoints of every Service port, with traffic policies already
//! applied. The host turns it into kernel rules.
//! Source: behaviour rows N-01 to N-14.

mod health_checks;
mod host_ports;
mod port_mappings;
mod reserved;
mod rules;
mod ruleset;

pub use health_checks::HealthCheck;
pub use host_ports::{HostPort, HostPortUsers, PortConflict, PortUser, port_conflicts};
pub use reserved::{Refusal, Reserved};
pub use rules::Proxy;
pub use ruleset::{Endpoint, Guard, PortId, Protocol, Ruleset, ServicePort};

#[cfg(test)]
mod tests;
