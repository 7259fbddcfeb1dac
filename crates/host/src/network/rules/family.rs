//! What differs between the rules for IPv4 and for IPv6. Each family has a table of its own, with the same chains.

use std::net::IpAddr;

use nlink::netlink::nftables::types::PacketField;
use nlink::netlink::nftables::{CtKey, Family, Register, Rule, SetElement, SetKeyType};
use stead_api::IpNet;

pub struct Layout {
    pub table: Family,
    pub key: SetKeyType,
    pub source: PacketField,
    pub destination: PacketField,
    pub original_destination: CtKey,
    /// In the IP header. The destination follows the source.
    pub source_offset: u32,
    pub address_bytes: u32,
    /// The two registers that follow an address in the first one.
    pub after_address: [Register; 2],
    /// Ends a rule with the ICMP message "port unreachable".
    pub refuse: fn(Rule) -> Rule,
    /// The same with "administratively prohibited".
    pub prohibit: fn(Rule) -> Rule,
}

/// RFC 791 and RFC 1812.
pub const IPV4: Layout = Layout {
    table: Family::Ip,
    key: SetKeyType::Ipv4Addr,
    source: PacketField::Ip4Saddr,
    destination: PacketField::Ip4Daddr,
    original_destination: CtKey::DstIp,
    source_offset: 12,
    address_bytes: 4,
    after_address: [Register::Reg32_01, Register::Reg32_02],
    refuse: |rule| rule.reject_icmp(3),
    prohibit: |rule| rule.reject_icmp(13),
};

/// RFC 8200 and RFC 4443.
pub const IPV6: Layout = Layout {
    table: Family::Ip6,
    key: SetKeyType::Ipv6Addr,
    source: PacketField::Ip6Saddr,
    destination: PacketField::Ip6Daddr,
    original_destination: CtKey::DstIp6,
    source_offset: 8,
    address_bytes: 16,
    after_address: [Register::Reg32_04, Register::Reg32_05],
    refuse: |rule| rule.reject_icmpv6(4),
    prohibit: |rule| rule.reject_icmpv6(1),
};

pub fn address_element(address: IpAddr) -> SetElement {
    match address {
        IpAddr::V4(address) => SetElement::ipv4(address),
        IpAddr::V6(address) => SetElement::ipv6(address),
    }
}

pub fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}

/// The parts of a rule that take addresses of either family.
pub trait EitherFamily {
    fn source_in(self, range: impl Into<IpNet>) -> Rule;
    fn destination_in(self, range: impl Into<IpNet>) -> Rule;
    fn between(self, field: PacketField, first: IpAddr, last: IpAddr) -> Rule;
    fn set_source(self, address: IpAddr) -> Rule;
    fn set_destination(self, address: IpAddr, port: u16) -> Rule;
    fn refuse(self, layout: &Layout) -> Rule;
}

impl EitherFamily for Rule {
    fn source_in(self, range: impl Into<IpNet>) -> Rule {
        let range = range.into();
        self.match_saddr(range.network(), range.prefix_len())
    }

    fn destination_in(self, range: impl Into<IpNet>) -> Rule {
        let range = range.into();
        self.match_daddr(range.network(), range.prefix_len())
    }

    fn between(self, field: PacketField, first: IpAddr, last: IpAddr) -> Rule {
        match (first, last) {
            (IpAddr::V4(first), IpAddr::V4(last)) => self.match_range(field, first, last),
            (IpAddr::V6(first), IpAddr::V6(last)) => self.match_range(field, first, last),
            _ => unreachable!("both ends come from one range"),
        }
    }

    fn set_source(self, address: IpAddr) -> Rule {
        match address {
            IpAddr::V4(address) => self.snat(address, None),
            IpAddr::V6(address) => self.snat_v6(address, None),
        }
    }

    fn set_destination(self, address: IpAddr, port: u16) -> Rule {
        match address {
            IpAddr::V4(address) => self.dnat(address, Some(port)),
            IpAddr::V6(address) => self.dnat_v6(address, Some(port)),
        }
    }

    fn refuse(self, layout: &Layout) -> Rule {
        (layout.refuse)(self)
    }
}
