//! Puts floating addresses on the machine's own links, and announces them by ARP (RFC 5227).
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

/// The EtherType, and an ARP header for Ethernet and IPv4 up to the operation.
const ARP_HEADER: [u8; 8] = [8, 6, 0, 1, 8, 0, 6, 4];
const FRAME_BYTES: usize = 42;
const FRAMES_AT_ONCE: usize = 1024;
/// After connection tracking, and before any address is translated.
const BEFORE_TRANSLATION: Priority = Priority::Custom(-150);

/// An address of the machine on a link with others.
#[derive(Clone, Copy, Debug)]
pub struct Link {
    index: u32,
    pub address: Ipv4Addr,
    pub range: Cidr,
}

pub struct Addresses {
    route: Connection<Route>,
    /// The interface of each address that the machine holds.
    held: BTreeMap<Ipv4Addr, u32>,
    sockets: BTreeMap<u32, (OwnedFd, Vec<u8>)>,
}

impl Addresses {
    pub fn open() -> nlink::Result<Addresses> {
        Ok(Addresses { route: Connection::<Route>::new()?, held: BTreeMap::new(), sockets: BTreeMap::new() })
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

    /// Holds these addresses, and no others, for some seconds from now, and announces them.
    pub async fn hold(&mut self, wanted: &BTreeSet<Ipv4Addr>, links: &[Link], seconds: u32) -> nlink::Result<()> {
        let place = |address: &Ipv4Addr| {
            Some((*address, links.iter().find(|link| link.range.contains(*address) && link.address != *address)?.index))
        };
        for (address, index) in std::mem::replace(&mut self.held, wanted.iter().filter_map(place).collect()) {
            if self.held.get(&address) != Some(&index) {
                // Otherwise it expires.
                let _ = self.route.del_address_by_index(index, address.into(), 32).await;
            }
        }
        self.sockets.retain(|index, _| self.held.values().any(|used| used == index));
        for (&address, &index) in &self.held {
            // As a /32 it is never the source of the machine's own connections.
            self.route
                .replace_address(
                    Ipv4Address::with_index(index, address, 32).preferred_lifetime(seconds).valid_lifetime(seconds),
                )
                .await?;
            let (socket, mac) = match self.sockets.entry(index) {
                std::collections::btree_map::Entry::Occupied(known) => known.into_mut(),
                std::collections::btree_map::Entry::Vacant(place) => {
                    let mac =
                        self.route.get_link_by_index(index).await?.and_then(|link| Some(link.address()?.to_vec()));
                    place.insert((arp_socket(index)?, mac.unwrap_or_default()))
                }
            };
            let frame =
                [&[0xff; 6], &mac[..], &ARP_HEADER, &[0, 1], mac, &address.octets(), &[0; 6], &address.octets()]
                    .concat();
            rustix::net::send(socket, &frame, SendFlags::empty()).map_err(io::Error::from)?;
        }
        Ok(())
    }

    /// The held addresses that another machine has claimed since the last call.
    pub fn claimed_by_others(&self) -> BTreeSet<Ipv4Addr> {
        let (mut claimed, mut frame) = (BTreeSet::new(), [0; FRAME_BYTES]);
        for (socket, mac) in self.sockets.values() {
            for _ in 0..FRAMES_AT_ONCE {
                let Ok((FRAME_BYTES, _)) = rustix::net::recv(socket, &mut frame, RecvFlags::empty()) else { break };
                let sender = Ipv4Addr::new(frame[28], frame[29], frame[30], frame[31]);
                if frame[12..20] == ARP_HEADER && frame[22..28] != **mac && self.held.contains_key(&sender) {
                    claimed.insert(sender);
                }
            }
        }
        claimed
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
