//! The steps of a transaction, and the sets that all Service ports of a cluster's table share.

use std::net::IpAddr;

use nlink::netlink::nftables::{Chain, ChainName, Rule, Set, SetElement};
use stead_net::proxy::Protocol;

use super::family::address_element;

/// One change of a transaction.
pub enum Step {
    AddTable,
    DeleteTable,
    AddChain(Box<Chain>),
    FlushChain(String),
    DeleteChain(String),
    AddRule(Box<Rule>),
    AddSet(Box<Set>),
    DeleteSet(String),
    AddElements(Box<Set>, Vec<SetElement>),
    DeleteElements(Box<Set>, Vec<SetElement>),
}

/// The sets that all Service ports share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SharedSet {
    /// Address, protocol, port → chain.
    Addresses,
    /// Protocol, port → chain, for all addresses of the machine.
    NodePorts,
    /// Addresses of Services without endpoints.
    RefusedAddresses,
    RefusedNodePorts,
    /// The endpoints, each as a pair of equal addresses: matches packets of a pod that was selected as its own
    /// endpoint.
    Hairpin,
}

impl SharedSet {
    pub const ALL: [SharedSet; 5] = [
        SharedSet::Addresses,
        SharedSet::NodePorts,
        SharedSet::RefusedAddresses,
        SharedSet::RefusedNodePorts,
        SharedSet::Hairpin,
    ];

    pub fn name(self) -> &'static str {
        match self {
            SharedSet::Addresses => "addresses",
            SharedSet::NodePorts => "node-ports",
            SharedSet::RefusedAddresses => "refused-addresses",
            SharedSet::RefusedNodePorts => "refused-node-ports",
            SharedSet::Hairpin => "hairpin",
        }
    }
}

pub fn chain_name(name: &str) -> ChainName {
    ChainName::new(name).expect("chain names are short and without NUL")
}

/// The set of clients that an endpoint has served recently (N-08).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AffinitySet {
    pub name: String,
    pub seconds: u32,
}

/// The key of an element in a shared set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SharedKey {
    Address(IpAddr, Protocol, u16),
    NodePort(Protocol, u16),
    RefusedAddress(IpAddr, Protocol, u16),
    RefusedNodePort(Protocol, u16),
    Hairpin(IpAddr),
}

impl SharedKey {
    pub fn set(self) -> SharedSet {
        match self {
            SharedKey::Address(..) => SharedSet::Addresses,
            SharedKey::NodePort(..) => SharedSet::NodePorts,
            SharedKey::RefusedAddress(..) => SharedSet::RefusedAddresses,
            SharedKey::RefusedNodePort(..) => SharedSet::RefusedNodePorts,
            SharedKey::Hairpin(..) => SharedSet::Hairpin,
        }
    }

    pub fn element(self) -> SetElement {
        let end = |protocol: Protocol, port| [SetElement::inet_proto(protocol.number()), SetElement::port(port)];
        match self {
            SharedKey::Address(ip, protocol, port) | SharedKey::RefusedAddress(ip, protocol, port) => {
                SetElement::concat([address_element(ip)].into_iter().chain(end(protocol, port)))
            }
            SharedKey::NodePort(protocol, port) | SharedKey::RefusedNodePort(protocol, port) => {
                SetElement::concat(end(protocol, port))
            }
            SharedKey::Hairpin(ip) => SetElement::concat([address_element(ip), address_element(ip)]),
        }
    }
}
