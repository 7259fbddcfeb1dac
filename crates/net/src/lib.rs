//! The cluster's network as pure functions: Service rules ([`proxy`]), which connections NetworkPolicies allow
//! ([`policy`]), DNS answers ([`dns`]), the `resolv.conf` of pods ([`resolver`]) and which pod an HTTP request goes to
//! ([`ingress`], [`gateway`]).
//!
//! Guarantees: rules and DNS answers depend only on the objects of one snapshot. They keep an index that is updated
//! from changed objects. Nothing here reads a clock, a socket or a file.
//! Source: behaviour rows D-01 to D-22 and N-01 to N-13.

pub mod catalog;
pub mod dns;
pub mod floating;
pub mod gateway;
pub mod ingress;
pub mod policy;
pub mod proxy;
pub mod resolver;

#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
