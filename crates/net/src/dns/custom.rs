//! Names outside the cluster's domain that it answers itself: those of the ConfigMap `coredns-custom`, and the
//! machine's.
//!
//! The server block with the longest matching zone counts. As in CoreDNS its rewrites come first, then its hosts, then
//! its forwarding. No block makes a name of the cluster fail.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use stead_api::Revision;
use stead_kinds::configmap::coredns::{self, Block, Custom};
use stead_store::Snapshot;

use super::name::{Name, is_within};
use super::wire::{Records, kind};
use super::zone::{Found, TTL_SECONDS};

const MACHINE: &[u8] = b"\x04host\x08minikube\x08internal\0";

pub struct CustomNames {
    machine: Ipv4Addr,
    /// That of the ConfigMap.
    revision: Option<Revision>,
    blocks: Vec<Block>,
    /// With the number of their block, the longest first.
    zones: Vec<(Name, usize)>,
    pointers: BTreeMap<Name, Records>,
}

impl CustomNames {
    pub fn new(machine: Ipv4Addr) -> CustomNames {
        CustomNames { machine, revision: None, blocks: Vec::new(), zones: Vec::new(), pointers: BTreeMap::new() }
    }

    pub fn follow(&mut self, snapshot: &Snapshot) {
        let map = snapshot.find("configmaps", coredns::NAMESPACE, coredns::NAME);
        let revision = map.map(|map| map.revision());
        if revision == self.revision {
            return;
        }
        let blocks = map.map(|map| Custom::of(&map.view()).blocks).unwrap_or_default();
        *self = CustomNames { revision, blocks, ..CustomNames::new(self.machine) };
        for (number, block) in self.blocks.iter().enumerate() {
            self.zones.extend(block.zones.iter().filter_map(|zone| Some((Name::parse(zone)?, number))));
            for (name, addresses) in block.hosts.iter().filter(|(name, _)| block.has_reverse && !name.starts_with('*'))
            {
                let Some(name) = Name::parse(name) else { continue };
                for address in addresses {
                    self.pointers.entry(Name::reverse(*address)).or_default().push(
                        kind::PTR,
                        block.hosts_ttl,
                        name.wire(),
                    );
                }
            }
        }
        self.zones.sort_by_key(|(zone, _)| std::cmp::Reverse(zone.wire().len()));
    }

    pub fn block(&self, name: &[u8]) -> Option<&Block> {
        self.zones.iter().find(|(zone, _)| is_within(name, zone.wire())).map(|(_, number)| &self.blocks[*number])
    }

    pub fn find(&self, name: &[u8], asked: u16) -> Option<Found<'static>> {
        if let Some(records) = self.pointers.get(name) {
            return Some(Found::Made(records.clone(), kind::PTR));
        }
        let listed = self.block(name).filter(|block| !block.hosts.is_empty()).and_then(|block| {
            let name = Name::of_wire(name).to_string();
            let addresses =
                block.hosts.get(&name).or_else(|| block.hosts.get(&format!("*.{}", name.split_once('.')?.1)))?;
            Some((&addresses[..], block.hosts_ttl))
        });
        let machine = [IpAddr::V4(self.machine)];
        let (addresses, ttl) = listed.or((name == MACHINE).then_some((&machine, TTL_SECONDS)))?;
        let mut records = Records::default();
        for address in addresses {
            match (address, asked) {
                (IpAddr::V4(address), kind::A | kind::ANY) => records.push(kind::A, ttl, &address.octets()),
                (IpAddr::V6(address), kind::AAAA) => records.push(kind::AAAA, ttl, &address.octets()),
                _ => {}
            }
        }
        Some(Found::Made(records, asked))
    }
}

/// `None` if no rule changes the name.
pub fn rewritten(block: &Block, name: &[u8]) -> Option<Name> {
    let mut text = block.rewrites.first().map(|_| Name::of_wire(name).to_string())?;
    for rule in &block.rewrites {
        if rule.pattern.is_match(&text) {
            text = Name::parse(&rule.pattern.replace_all(&text, &rule.replacement))?.to_string();
            if !rule.continues {
                break;
            }
        }
    }
    Name::parse(&text).filter(|target| target.wire() != name)
}

/// The servers for a name, which are none for those of the machine. `None` if the block does not forward it.
pub fn servers(block: Option<&Block>, name: &[u8]) -> Option<Vec<SocketAddr>> {
    let Some(block) = block else { return Some(Vec::new()) };
    let mut forwards = block.forwards.iter().filter(|_| !block.ends_at_hosts);
    forwards
        .find(|(zone, _)| Name::parse(zone).is_some_and(|zone| is_within(name, zone.wire())))
        .map(|(_, to)| to.clone())
}
