//! An IPv4 address range in CIDR form.
//!
//! Contract: a [`Cidr`] stores its lowest address, so equal ranges are equal values.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

/// An IPv4 range such as `10.244.0.0/16`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cidr {
    base: u32,
    len: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not an IPv4 range: {0:?}")]
pub struct BadCidr(pub String);

impl Cidr {
    /// The range of `len` leading bits around `addr`; `None` when `len` is over 32.
    pub fn new(addr: Ipv4Addr, len: u8) -> Option<Cidr> {
        (len <= 32).then(|| Cidr { base: u32::from(addr) & mask(len), len })
    }

    /// The range that holds one address.
    pub fn host(addr: Ipv4Addr) -> Cidr {
        Cidr { base: addr.into(), len: 32 }
    }

    pub fn first(self) -> Ipv4Addr {
        self.base.into()
    }

    pub fn last(self) -> Ipv4Addr {
        (self.base | !mask(self.len)).into()
    }

    pub fn prefix_len(self) -> u8 {
        self.len
    }

    pub fn mask(self) -> Ipv4Addr {
        mask(self.len).into()
    }

    /// The number of addresses. The range of all addresses has one more than fits, which nobody misses.
    pub fn size(self) -> u32 {
        1u32.checked_shl(32 - u32::from(self.len)).unwrap_or(u32::MAX)
    }

    pub fn contains(self, addr: Ipv4Addr) -> bool {
        u32::from(addr) & mask(self.len) == self.base
    }

    pub fn overlaps(self, other: Cidr) -> bool {
        let shorter = mask(self.len.min(other.len));
        self.base & shorter == other.base & shorter
    }

    /// The address at `index`, counted from the first. `None` outside the range.
    pub fn nth(self, index: u32) -> Option<Ipv4Addr> {
        let addr = Ipv4Addr::from(self.base.checked_add(index)?);
        self.contains(addr).then_some(addr)
    }

    /// The addresses that may be given to somebody: all but the first and the last, which many programs take for the
    /// network's and the broadcast's.
    pub fn usable(self) -> impl Iterator<Item = Ipv4Addr> {
        (1..self.size() - 1).filter_map(move |index| self.nth(index))
    }

    pub fn is_usable(self, addr: Ipv4Addr) -> bool {
        self.contains(addr) && addr != self.first() && addr != self.last()
    }
}

fn mask(len: u8) -> u32 {
    u32::MAX.checked_shl(32 - u32::from(len)).unwrap_or(0)
}

impl FromStr for Cidr {
    type Err = BadCidr;

    fn from_str(text: &str) -> Result<Cidr, BadCidr> {
        let parse = || {
            let (addr, len) = text.split_once('/')?;
            Cidr::new(addr.parse().ok()?, len.parse().ok()?)
        };
        parse().ok_or_else(|| BadCidr(text.to_owned()))
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.first(), self.len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cidr(text: &str) -> Cidr {
        text.parse().unwrap()
    }

    #[test]
    fn a_range_is_normalised_and_knows_its_ends() {
        let range = cidr("10.244.3.7/24");
        assert_eq!(range.to_string(), "10.244.3.0/24");
        assert_eq!(range.last(), Ipv4Addr::new(10, 244, 3, 255));
        assert!(range.contains(Ipv4Addr::new(10, 244, 3, 200)));
        assert!(!range.contains(Ipv4Addr::new(10, 244, 4, 0)));
        assert_eq!(range.nth(256), None);
        assert_eq!(cidr("0.0.0.0/0").last(), Ipv4Addr::BROADCAST);
    }

    #[test]
    fn the_ends_of_a_range_are_given_to_nobody() {
        let range = cidr("10.64.0.0/30");
        assert_eq!((range.size(), cidr("0.0.0.0/0").size()), (4, u32::MAX));
        let usable: Vec<Ipv4Addr> = range.usable().collect();
        assert_eq!(usable, [Ipv4Addr::new(10, 64, 0, 1), Ipv4Addr::new(10, 64, 0, 2)]);
        assert!(usable.into_iter().all(|one| range.is_usable(one)));
        assert!(![0, 3, 4].iter().any(|last| range.is_usable(Ipv4Addr::new(10, 64, 0, *last))));
        assert_eq!((cidr("10.0.0.0/31").usable().count(), cidr("10.0.0.0/32").usable().count()), (0, 0));
    }

    #[test]
    fn ranges_overlap_when_one_holds_the_other() {
        assert!(cidr("10.0.0.0/8").overlaps(cidr("10.244.0.0/16")));
        assert!(cidr("10.244.0.5/32").overlaps(cidr("10.244.0.0/16")));
        assert!(!cidr("10.244.0.0/24").overlaps(cidr("10.244.1.0/24")));
        assert!(cidr("0.0.0.0/0").overlaps(cidr("10.96.0.0/16")));
    }

    #[test]
    fn bad_text_is_refused() {
        for text in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0/8", "fd00::/8", "10.0.0.0/-1"] {
            assert_eq!(text.parse::<Cidr>(), Err(BadCidr(text.into())));
        }
    }
}
