//! Allocates pod addresses from the range of one node.
//!
//! Contract: addresses are allocated in ascending order, and a released one is reused only after the whole range was
//! used, so that clients which still know the address of a deleted pod do not reach a new one right away. The first two
//! addresses of the range (network and node) and the last one are never allocated. Nothing is stored on disk: addresses
//! in use are read from the interfaces.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use stead_api::Cidr;

/// The pod addresses of one node.
#[derive(Debug)]
pub struct Pool {
    range: Cidr,
    used: BTreeSet<Ipv4Addr>,
    /// The last allocated address. The search continues after it.
    last: Ipv4Addr,
}

impl Pool {
    /// `None` if the range is too small for a node and a pod.
    pub fn new(range: Cidr) -> Option<Pool> {
        (range.prefix_len() <= 29).then(|| Pool { range, used: BTreeSet::new(), last: node_address(range) })
    }

    pub fn range(&self) -> Cidr {
        self.range
    }

    /// The node's own address, the first usable one of the range.
    pub fn node(&self) -> Ipv4Addr {
        node_address(self.range)
    }

    /// Marks an address as used. Returns false if it cannot belong to a pod or is used already.
    pub fn claim(&mut self, ip: Ipv4Addr) -> bool {
        let claimed = self.is_assignable(ip) && self.used.insert(ip);
        if claimed {
            self.last = self.last.max(ip);
        }
        claimed
    }

    /// Allocates the next free address; `None` if all are used or reserved.
    pub fn allocate(&mut self, is_reserved: impl Fn(Ipv4Addr) -> bool) -> Option<Ipv4Addr> {
        let (low, high) = (u32::from(self.node()) + 1, u32::from(self.range.last()) - 1);
        let last = u32::from(self.last);
        let behind = (last + 1).max(low)..=high;
        let around = low..=last.min(high);
        let ip = behind.chain(around).map(Ipv4Addr::from).find(|ip| !self.used.contains(ip) && !is_reserved(*ip))?;
        self.used.insert(ip);
        self.last = ip;
        Some(ip)
    }

    pub fn release(&mut self, ip: Ipv4Addr) {
        self.used.remove(&ip);
    }

    fn is_assignable(&self, ip: Ipv4Addr) -> bool {
        self.range.contains(ip) && ip > self.node() && ip < self.range.last()
    }
}

fn node_address(range: Cidr) -> Ipv4Addr {
    Ipv4Addr::from(u32::from(range.first()) + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(range: &str) -> Pool {
        Pool::new(range.parse().unwrap()).unwrap()
    }

    fn ip(text: &str) -> Ipv4Addr {
        text.parse().unwrap()
    }

    #[test]
    fn addresses_are_allocated_in_ascending_order_and_released_ones_reused_last() {
        let mut pool = pool("10.244.1.0/29");
        assert_eq!(pool.node(), ip("10.244.1.1"));
        assert_eq!(pool.allocate(|_| false), Some(ip("10.244.1.2")));
        assert_eq!(pool.allocate(|_| false), Some(ip("10.244.1.3")));
        pool.release(ip("10.244.1.2"));
        for rest in ["10.244.1.4", "10.244.1.5", "10.244.1.6", "10.244.1.2"] {
            assert_eq!(pool.allocate(|_| false), Some(ip(rest)));
        }
        assert_eq!(pool.allocate(|_| false), None);
        pool.release(ip("10.244.1.4"));
        assert_eq!(pool.allocate(|_| false), Some(ip("10.244.1.4")));
    }

    #[test]
    fn claimed_addresses_are_not_allocated_and_the_search_continues_after_them() {
        let mut pool = pool("10.244.1.0/28");
        assert!(pool.claim(ip("10.244.1.7")));
        assert!(!pool.claim(ip("10.244.1.7")));
        for refused in ["10.244.1.0", "10.244.1.1", "10.244.1.15", "10.244.2.7"] {
            assert!(!pool.claim(ip(refused)), "{refused}");
        }
        assert_eq!(pool.allocate(|_| false), Some(ip("10.244.1.8")));
    }

    #[test]
    fn a_reserved_address_is_left_for_the_pod_that_claims_it() {
        let mut pool = pool("10.244.1.0/29");
        assert_eq!(pool.allocate(|one| one == ip("10.244.1.2")), Some(ip("10.244.1.3")));
        assert!(pool.claim(ip("10.244.1.2")));
    }

    #[test]
    fn a_range_that_is_too_small_is_refused() {
        assert!(Pool::new("10.0.0.0/30".parse().unwrap()).is_none());
    }
}
