//! What a machine reports to the leader about floating addresses, and the answer.
//!
//! Earlier releases send no report beside the ranges of their links, and are answered with the holders alone.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use stead_json::Value;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The machine's own address on each link of the site.
    pub own: Vec<Ipv4Addr>,
    pub claims: BTreeMap<Ipv4Addr, Use>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Use {
    pub held: bool,
    /// The MAC address of another host that uses the address.
    pub rival: Option<[u8; 6]>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Assignment {
    /// It is empty if no machine was ever fit.
    pub node: String,
    /// `None` while that machine does not report from the link.
    pub state: Option<Use>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Answer {
    pub addresses: BTreeMap<Ipv4Addr, Assignment>,
    /// The own addresses of the other machines that are reporting.
    pub witnesses: BTreeSet<Ipv4Addr>,
}

impl Use {
    /// An earlier release takes what it is given.
    pub const ASSUMED: Use = Use { held: true, rival: None };
}

impl Assignment {
    pub fn is_held(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.held)
    }

    pub fn rival(&self) -> Option<[u8; 6]> {
        self.state.as_ref()?.rival
    }
}

impl Answer {
    pub fn parse(value: &Value) -> Option<Answer> {
        let bytes = value.to_bytes();
        if value["addresses"].is_object() {
            return serde_json::from_slice(&bytes).ok();
        }
        let holders: BTreeMap<Ipv4Addr, String> = serde_json::from_slice(&bytes).ok()?;
        let mut answer = Answer::default();
        for (address, node) in holders {
            let state = (!node.is_empty()).then_some(Use::ASSUMED);
            answer.addresses.insert(address, Assignment { node, state });
        }
        Some(answer)
    }

    pub fn for_earlier_release(self) -> BTreeMap<Ipv4Addr, String> {
        self.addresses.into_iter().map(|(address, assignment)| (address, assignment.node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;

    #[test]
    fn the_answers_of_both_releases_are_understood() {
        let earlier = json!({"192.168.1.100": "a", "192.168.1.200": ""});
        let answer = Answer::parse(&earlier).unwrap();
        assert_eq!(Vec::from_iter(answer.addresses.values().map(Assignment::is_held)), [true, false]);
        assert_eq!(Answer::parse(&json!(answer)).unwrap().addresses, answer.addresses);
        assert_eq!(json!(answer.for_earlier_release()), earlier);
    }
}
