//! Ports of the host that a cluster uses as node ports or host ports, and conflicts with other users of the same port.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use super::ruleset::Protocol;

/// A port on one address of the host, or on all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    pub port: u16,
    pub protocol: Protocol,
    pub address: Option<IpAddr>,
}

/// The object that uses a port: a Service with a node port, or a pod with a host port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortUser {
    pub kind: &'static str,
    pub namespace: String,
    pub name: String,
}

/// The ports that a cluster uses, with their users.
pub type HostPortUsers = BTreeMap<HostPort, BTreeSet<PortUser>>;

/// A port that somebody else uses as well.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PortConflict {
    pub port: HostPort,
    pub user: PortUser,
    /// The name of the other user.
    pub other: String,
}

/// The ports of `ours` that others use as well.
pub fn port_conflicts<'a>(
    ours: &HostPortUsers,
    others: impl Iterator<Item = (&'a str, &'a BTreeSet<HostPort>)>,
) -> BTreeSet<PortConflict> {
    let mut found = BTreeSet::new();
    for (other, theirs) in others {
        for (port, users) in ours {
            if theirs.iter().any(|one| port.conflicts_with(one)) {
                let conflict =
                    |user: &PortUser| PortConflict { port: *port, user: user.clone(), other: other.to_owned() };
                found.extend(users.iter().map(conflict));
            }
        }
    }
    found
}

impl HostPort {
    fn conflicts_with(&self, other: &HostPort) -> bool {
        let same_address = self.address.is_none() || other.address.is_none() || self.address == other.address;
        self.port == other.port && self.protocol == other.protocol && same_address
    }

    /// Parses the output of `Display`.
    pub fn parse(text: &str) -> Option<HostPort> {
        let (place, protocol) = text.split_once('/')?;
        let (address, port) = place.split_once(':')?;
        let address = if address == "*" { None } else { Some(address.parse().ok()?) };
        Some(HostPort { port: port.parse().ok()?, protocol: Protocol::parse(protocol)?, address })
    }
}

/// `*:30080/TCP`
impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address {
            Some(address) => write!(f, "{address}:{}/{}", self.port, self.protocol.as_str()),
            None => write!(f, "*:{}/{}", self.port, self.protocol.as_str()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn port(text: &str) -> HostPort {
        let port = HostPort::parse(text).expect("a port");
        assert_eq!(port.to_string(), text);
        port
    }

    #[test]
    fn users_of_the_same_port_conflict() {
        let web = PortUser { kind: "Service", namespace: "default".into(), name: "web".into() };
        let ours = |text: &str| HostPortUsers::from([(port(text), BTreeSet::from([web.clone()]))]);
        let conflict = |own: &str, other: &str| {
            let theirs = BTreeSet::from([port(other)]);
            let found = port_conflicts(&ours(own), [("there", &theirs)].into_iter());
            assert!(found.iter().all(|one| one.user == web && one.other == "there"));
            found.len() == 1
        };
        assert!(conflict("*:30080/TCP", "*:30080/TCP"));
        assert!(conflict("*:8080/TCP", "127.0.0.1:8080/TCP") && conflict("127.0.0.1:8080/TCP", "*:8080/TCP"));
        assert!(!conflict("192.0.2.1:8080/TCP", "127.0.0.1:8080/TCP"));
        assert!(!conflict("*:30080/TCP", "*:30080/UDP") && !conflict("*:30080/TCP", "*:30081/TCP"));
        assert_eq!(HostPort::parse("30080/TCP"), None);
    }
}
