//! The two address families, and how pods and nodes get their IPv6 addresses.
//!
//! Only IPv4 addresses are allocated. A pod or a node has the same offset in both pod ranges.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv6Net};

use crate::Cidr;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum IpFamily {
    #[default]
    V4,
    V6,
}

impl IpFamily {
    pub fn of(address: IpAddr) -> IpFamily {
        if address.is_ipv4() { IpFamily::V4 } else { IpFamily::V6 }
    }

    /// As in `ipFamilies` and `addressType`.
    pub fn name(self) -> &'static str {
        match self {
            IpFamily::V4 => "IPv4",
            IpFamily::V6 => "IPv6",
        }
    }

    /// Parses an address. `None` for one of the other family, too.
    pub fn address(self, text: &str) -> Option<IpAddr> {
        text.parse().ok().filter(|address| IpFamily::of(*address) == self)
    }

    /// Parses a range. `None` for one of the other family, too.
    pub fn range(self, text: &str) -> Option<IpNet> {
        text.parse().ok().as_ref().map(IpNet::trunc).filter(|range| IpFamily::of(range.addr()) == self)
    }

    /// The address with this number. IPv4 takes the lowest 32 bits.
    pub fn numbered(self, number: u128) -> IpAddr {
        match self {
            IpFamily::V4 => Ipv4Addr::from(number as u32).into(),
            IpFamily::V6 => Ipv6Addr::from(number).into(),
        }
    }
}

pub fn address_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl From<Cidr> for IpNet {
    fn from(range: Cidr) -> IpNet {
        IpNet::new_assert(range.first().into(), range.prefix_len())
    }
}

/// The two pod ranges of a dual-stack cluster. A pod or a node has the same offset in both, so only IPv4 addresses are
/// allocated and recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodRanges {
    pub four: Cidr,
    /// At least as large.
    pub six: Ipv6Net,
}

impl PodRanges {
    pub fn ipv6_of(self, address: Ipv4Addr) -> Ipv6Addr {
        let offset = address.to_bits().wrapping_sub(self.four.first().to_bits());
        self.six.network().to_bits().wrapping_add(offset.into()).into()
    }

    /// The same for a node's part of the range.
    pub fn ipv6_range_of(self, range: Cidr) -> Ipv6Net {
        Ipv6Net::new_assert(self.ipv6_of(range.first()), 96 + range.prefix_len())
    }

    /// An address, followed by its IPv6 address if there are two ranges.
    pub fn both(ranges: Option<PodRanges>, address: IpAddr) -> Vec<IpAddr> {
        match (ranges, address) {
            (Some(ranges), IpAddr::V4(four)) => vec![address, ranges.ipv6_of(four).into()],
            _ => vec![address],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_addresses_have_the_same_offset() {
        let ranges = PodRanges { four: "10.244.128.0/17".parse().unwrap(), six: "fd00:1::/56".parse().unwrap() };
        assert_eq!(ranges.ipv6_of([10, 244, 130, 17].into()).to_string(), "fd00:1::211");
        assert_eq!(ranges.ipv6_range_of("10.244.130.0/24".parse().unwrap()).to_string(), "fd00:1::200/120");
    }
}
