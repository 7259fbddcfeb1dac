//! The addresses at which other machines reach the cluster. They are annotations of the namespace `kube-system`, which
//! every machine sees.

use std::net::Ipv4Addr;

use stead_api::{Cidr, Object};
use stead_store::Snapshot;

pub const NAMESPACE: &str = "kube-system";
pub const ADDRESS: &str = "stead.local/site-address";
pub const RANGE: &str = "stead.local/site-range";
/// The `--listen-address` of each running server.
pub const LISTEN_ADDRESSES: &str = "stead.local/listen-addresses";
pub const RANGE_SIZE_MAX: u32 = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    pub first: Ipv4Addr,
    pub last: Ipv4Addr,
}

impl AddressRange {
    /// Parses `FIRST-LAST` or a CIDR, all of whose addresses count, as in MetalLB.
    pub fn parse(text: &str) -> Option<AddressRange> {
        let (first, last) = match text.split_once('-') {
            Some((first, last)) => (first.trim().parse().ok()?, last.trim().parse().ok()?),
            None => text.trim().parse().ok().map(|range: Cidr| (range.first(), range.last()))?,
        };
        (last.to_bits().checked_sub(first.to_bits())? < RANGE_SIZE_MAX).then_some(AddressRange { first, last })
    }

    pub fn contains(self, address: Ipv4Addr) -> bool {
        (self.first..=self.last).contains(&address)
    }
}

impl std::fmt::Display for AddressRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    pub address: Option<Ipv4Addr>,
    pub range: Option<AddressRange>,
    pub listen_addresses: Vec<Ipv4Addr>,
}

impl Site {
    pub fn of(snapshot: &Snapshot) -> Site {
        snapshot.find("namespaces", "", NAMESPACE).map(|namespace| Site::in_namespace(namespace)).unwrap_or_default()
    }

    pub fn in_namespace(namespace: &Object) -> Site {
        let text = |name: &str| namespace.meta.annotation(name).unwrap_or_default();
        Site {
            address: text(ADDRESS).parse().ok(),
            range: AddressRange::parse(text(RANGE)),
            listen_addresses: text(LISTEN_ADDRESSES).split(',').filter_map(|one| one.parse().ok()).collect(),
        }
    }

    /// The addresses whose ports Ingresses, Gateways and load balancers divide among them.
    pub fn common_addresses(&self) -> Vec<Ipv4Addr> {
        self.address.map_or_else(|| self.listen_addresses.clone(), |address| vec![address])
    }

    /// All addresses that load balancers may have besides those of the cluster's own range.
    pub fn ranges(&self) -> impl Iterator<Item = Cidr> {
        self.common_addresses()
            .into_iter()
            .chain(self.range.into_iter().flat_map(|range| range.first..=range.last))
            .map(Cidr::host)
    }

    pub fn has_floating_addresses(&self) -> bool {
        self.address.is_some() || self.range.is_some()
    }

    pub fn is_floating(&self, address: Ipv4Addr) -> bool {
        self.address == Some(address) || self.range.is_some_and(|range| range.contains(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_read_in_both_forms_and_have_a_limit() {
        let shown = |text| AddressRange::parse(text).map(|range| range.to_string());
        assert_eq!(shown("10.0.0.8/30").unwrap(), "10.0.0.8-10.0.0.11");
        assert_eq!(shown(" 10.0.0.8 - 10.0.0.8").unwrap(), "10.0.0.8-10.0.0.8");
        for wrong in ["10.0.0.9-10.0.0.8", "10.0.0.0/8", "10.0.0.1-9", ""] {
            assert_eq!(shown(wrong), None, "{wrong}");
        }
    }
}
