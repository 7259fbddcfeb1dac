//! What NetworkPolicies allow, as plain data.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::proxy::Protocol;

/// The rules of all pods of this machine that a policy selects. A copy shares what it has with the original, and what
/// differs between the two is found without a look at the rest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PolicyRules {
    /// The clients that may connect to each pod, by its address. Pods that are not here are open.
    pub ingress: OrdMap<IpAddr, Allowed>,
    /// By address, where the pod may open connections to.
    pub egress: OrdMap<IpAddr, Allowed>,
    /// The pods that [`Peer::Group`] stands for.
    pub groups: OrdMap<GroupId, OrdSet<Member>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    Ingress,
    Egress,
}

/// All that is allowed in one direction. Shared, and equal for pods that the same policies select.
pub type Allowed = Arc<BTreeSet<Allowance>>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Allowance {
    pub peer: Peer,
    /// `None`: every port of every protocol.
    pub port: Option<PortRange>,
}

/// The other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Peer {
    /// Refuses these pods, whatever else is allowed. It sorts first, and so does its rule.
    Never(GroupId),
    /// Refuses all but these pods, DNS and the API, whatever else is allowed.
    Only(GroupId),
    Anyone,
    /// From the first to the last address.
    Range(IpAddr, IpAddr),
    Group(GroupId),
}

/// Ports of the pod that is connected to, from the first to the last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortRange {
    pub protocol: Protocol,
    pub first: u16,
    pub last: u16,
}

/// The identity of a group of pods: how policies describe it. Policies with the same description share the group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupId {
    pub text: Arc<str>,
    /// Whether its members are single ports of pods: a port's name stands for another number in each pod.
    pub of_ports: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    pub ip: IpAddr,
    /// In groups of ports only.
    pub port: Option<(Protocol, u16)>,
}

impl PolicyRules {
    pub fn of(&self, direction: Direction) -> &OrdMap<IpAddr, Allowed> {
        match direction {
            Direction::Ingress => &self.ingress,
            Direction::Egress => &self.egress,
        }
    }
}

impl PortRange {
    pub const fn all(protocol: Protocol) -> PortRange {
        PortRange { protocol, first: 0, last: u16::MAX }
    }
}

impl fmt::Display for PolicyRules {
    /// One line for each pod and direction, then one for each group.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (word, pods) in [("from", &self.ingress), ("to", &self.egress)] {
            for (ip, allowed) in pods {
                write!(f, "{ip} {word}")?;
                allowed.iter().try_for_each(|one| write!(f, " {one}"))?;
                writeln!(f, "{}", if allowed.is_empty() { " nobody" } else { "" })?;
            }
        }
        for (id, members) in &self.groups {
            write!(f, "{} =", id.text)?;
            members.iter().try_for_each(|one| write!(f, " {one}"))?;
            writeln!(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for Allowance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.peer {
            Peer::Never(id) => write!(f, "!{}", id.text)?,
            Peer::Only(id) => write!(f, "only:{}", id.text)?,
            Peer::Anyone => write!(f, "*")?,
            Peer::Range(first, last) => write!(f, "{first}-{last}")?,
            Peer::Group(id) => write!(f, "{}", id.text)?,
        }
        match self.port {
            None => Ok(()),
            Some(PortRange { protocol, first: 0, last: u16::MAX }) => write!(f, ":*/{}", protocol.as_str()),
            Some(PortRange { protocol, first, last }) if first == last => write!(f, ":{first}/{}", protocol.as_str()),
            Some(PortRange { protocol, first, last }) => write!(f, ":{first}-{last}/{}", protocol.as_str()),
        }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.ip)?;
        self.port.map_or(Ok(()), |(protocol, port)| write!(f, ":{port}/{}", protocol.as_str()))
    }
}
