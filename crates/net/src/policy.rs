//! NetworkPolicies: which connections of the pods on this machine are allowed, as plain data.
//!
//! Contract: [`PolicyRules`] has the pods that a policy selects, each with all that any policy allows; the host turns
//! it into kernel rules. A pod that is not in it is open. Ports are those of pods: the host decides after Services have
//! been translated.
//! Source: the API documentation of `networking.k8s.io/v1`.

mod compile;
mod follow;
mod rules;

pub use follow::Policies;
pub use rules::{Allowance, Allowed, Direction, GroupId, Member, Peer, PolicyRules, PortRange};

#[cfg(test)]
mod tests;
