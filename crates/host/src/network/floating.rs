//! Puts floating addresses on the machine's own links, and sends and receives the ARP packets about them.
//!
//! Guarantee: each address has a lifetime of seconds, so the kernel removes it when this process dies or hangs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::OwnedFd;

use nlink::netlink::addr::Ipv4Address;
use nlink::netlink::nftables::{BaseChain, Chain, CtState, Family, FilterHook, NFT_TABLE_F_OWNER, Priority, Rule};
use nlink::{Connection, Nftables, Route};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use stead_api::Cidr;
use stead_net::floating::claim::{Mac, Packet};

/// The EtherType, and an ARP header for Ethernet and IPv4 up to the operation.
const ARP_HEADER: [u8; 8] = [8, 6, 0, 1, 8, 0, 6, 4];
const FRAME_BYTES: usize = 42;
const FRAMES_AT_ONCE: usize = 1024;
/// After connection tracking, and before any address is translated.
const BEFORE_TRANSLATION: Priority = Priority::Custom(-150);

/// An address of the machine on a link with others.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    pub index: u32,
    pub address: Ipv4Addr,
    pub range: Cidr,
}

impl Link {
    /// The link on which a floating address belongs.
    pub fn of(address: Ipv4Addr, links: &[Link]) -> Option<Link> {
        links.iter().find(|link| link.range.contains(address) && link.address != address).copied()
    }

    /// The hosts of this link that the kernel has dealt with, those that have answered first.
    pub fn neighbours(&self) -> Vec<Ipv4Addr> {
        let table = std::fs::read_to_string("/proc/thread-self/net/arp").unwrap_or_default();
        let mut lines: Vec<&str> = table.lines().collect();
        lines.sort_by_key(|line| line.split_whitespace().nth(2) == Some("0x0"));
        let addresses = lines.iter().filter_map(|line| line.split(' ').next()?.parse().ok());
        addresses.filter(|address| self.range.contains(*address)).collect()
    }
}

/// The machine's own address on the link of a floating one. A lookup of the route would give its holder that one.
pub fn own_address_beside(floating: Ipv4Addr) -> Option<Ipv4Addr> {
    let read = async || Addresses::open()?.links().await;
    let links = super::on_separate_thread(|runtime| {
        runtime.block_on(read()).map_err(|error| super::NetworkError::new("read", "addresses", error))
    });
    Link::of(floating, &links.ok()?).map(|link| link.address)
}

/// An ARP request or reply of another host.
pub struct Heard {
    pub mac: Mac,
    /// It is 0.0.0.0 in a probe.
    pub sender: Ipv4Addr,
    pub target: Ipv4Addr,
}

/// ARP on one interface.
pub struct Arp {
    socket: OwnedFd,
    /// `None` unless the interface is Ethernet.
    mac: Option<Mac>,
    /// Those of all interfaces: a second card on the same link answers for the first, too.
    own_macs: BTreeSet<Mac>,
}

impl Arp {
    pub fn send(&self, packet: Packet, address: Ipv4Addr) {
        match packet {
            Packet::Probe => self.request(Ipv4Addr::UNSPECIFIED, address),
            Packet::Announcement => self.request(address, address),
        }
    }

    /// A request that the interface does not take counts as one that was lost on the link.
    pub fn request(&self, sender: Ipv4Addr, target: Ipv4Addr) {
        let Some(mac) = &self.mac else { return };
        let frame =
            [&[0xff; 6], &mac[..], &ARP_HEADER, &[0, 1], mac, &sender.octets(), &[0; 6], &target.octets()].concat();
        let _ = rustix::net::send(&self.socket, &frame, SendFlags::empty());
    }

    /// What has arrived since the last call.
    pub fn receive(&self) -> Vec<Heard> {
        let mut heard = Vec::new();
        let mut frame = [0; FRAME_BYTES];
        for _ in 0..FRAMES_AT_ONCE {
            let Ok((length, _)) = rustix::net::recv(&self.socket, &mut frame, RecvFlags::empty()) else { break };
            let address = |at: usize| Ipv4Addr::new(frame[at], frame[at + 1], frame[at + 2], frame[at + 3]);
            let mac: Mac = std::array::from_fn(|n| frame[22 + n]);
            if length == FRAME_BYTES && frame[12..20] == ARP_HEADER && !self.own_macs.contains(&mac) {
                heard.push(Heard { mac, sender: address(28), target: address(38) });
            }
        }
        heard
    }
}

pub struct Addresses {
    route: Connection<Route>,
    /// The interface of each address that the machine holds.
    held: BTreeMap<Ipv4Addr, u32>,
}

impl Addresses {
    pub fn open() -> nlink::Result<Addresses> {
        Ok(Addresses { route: Connection::<Route>::new()?, held: BTreeMap::new() })
    }

    pub async fn arp(&self, link: Link) -> nlink::Result<Arp> {
        let mut arp = Arp { socket: arp_socket(link.index)?, mac: None, own_macs: BTreeSet::new() };
        for interface in self.route.get_links().await? {
            let mac = interface.address().and_then(|bytes| Mac::try_from(bytes).ok());
            arp.own_macs.extend(mac);
            if interface.ifindex() == link.index {
                arp.mac = mac;
            }
        }
        Ok(arp)
    }

    /// Whether the link has this address already, as after a restart of the process.
    pub async fn has(&self, link: Link, address: Ipv4Addr) -> nlink::Result<bool> {
        let all = self.route.get_addresses().await?;
        Ok(all.iter().any(|one| one.ifindex() == link.index && one.primary_address() == Some(&IpAddr::V4(address))))
    }

    pub async fn links(&self) -> nlink::Result<Vec<Link>> {
        let mut links = Vec::new();
        for one in self.route.get_addresses().await?.iter().filter(|one| one.prefix_len() < 32) {
            if let Some(&IpAddr::V4(address)) = one.primary_address().filter(|address| !address.is_loopback())
                && self.route.get_link_by_index(one.ifindex()).await?.is_some_and(|link| link.has_carrier())
            {
                links.extend(Cidr::new(address, one.prefix_len()).map(|range| Link {
                    index: one.ifindex(),
                    address,
                    range,
                }));
            }
        }
        Ok(links)
    }

    /// Holds these addresses, and no others, for some seconds from now.
    pub async fn hold(&mut self, wanted: &BTreeSet<Ipv4Addr>, links: &[Link], seconds: u32) -> nlink::Result<()> {
        let place = |address: &Ipv4Addr| Some((*address, Link::of(*address, links)?.index));
        for (address, index) in std::mem::replace(&mut self.held, wanted.iter().filter_map(place).collect()) {
            if self.held.get(&address) != Some(&index) {
                // Otherwise it expires.
                let _ = self.route.del_address_by_index(index, address.into(), 32).await;
            }
        }
        for (&address, &index) in &self.held {
            // As a /32 it is never the source of the machine's own connections.
            self.route
                .replace_address(
                    Ipv4Address::with_index(index, address, 32).preferred_lifetime(seconds).valid_lifetime(seconds),
                )
                .await?;
        }
        Ok(())
    }

    /// Drops the first packet of each connection to the held addresses for as long as the result lives. Clients send it
    /// again after a second.
    pub async fn delay_new_connections(&self, cluster: &str) -> nlink::Result<impl Send + use<>> {
        let (nft, table) = (Connection::<Nftables>::new()?, format!("stead-{cluster}-handover"));
        let chain = Chain::new(table.as_str(), "delay")?
            .family(Family::Ip)
            .base(BaseChain::filter(FilterHook::Prerouting, BEFORE_TRANSLATION));
        let mut batch = nft.transaction().add_table_with_flags(&table, Family::Ip, NFT_TABLE_F_OWNER).add_chain(chain);
        for address in self.held.keys() {
            let rule = Rule::new(&table, "delay")
                .family(Family::Ip)
                .match_daddr_v4(*address, 32)
                .match_l4proto(libc::IPPROTO_TCP as u8);
            batch = batch.add_rule(rule.match_ct_state(CtState::NEW).drop());
        }
        batch.commit(&nft).await?;
        Ok(nft)
    }
}

fn arp_socket(interface: u32) -> io::Result<OwnedFd> {
    let socket = rustix::net::socket_with(
        AddressFamily::PACKET,
        SocketType::RAW,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        None,
    )?;
    crate::sys::bind_to_arp(std::os::fd::AsFd::as_fd(&socket), interface).map(|()| socket)
}
