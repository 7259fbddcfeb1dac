//! HAProxy's PROXY protocol, by which a balancer tells the address of its client. Both versions are read, and version 1
//! is sent.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use ppp::{HeaderResult, v1, v2};
use stead_kinds::ingress::config::Forwarding;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::ingress::worker::Peer;

/// `PROXY UNKNOWN` with its line break.
const SHORTEST: usize = 15;
const LINE_BYTES_MAX: usize = 107;

/// Reads the header and nothing after it. None: the connection has none.
pub async fn read(client: &mut TcpStream, forwarding: &Forwarding, peer: Peer) -> Option<Peer> {
    let header = timeout(forwarding.proxy_protocol_timeout, header(client)).await.ok()?.ok()?;
    let (source, port): (SocketAddr, u16) = match HeaderResult::parse(&header) {
        HeaderResult::V1(Err(_)) | HeaderResult::V2(Err(_)) => return None,
        _ if !crate::ingress::origin::is_trusted(forwarding, peer.address.ip()) => return Some(peer),
        HeaderResult::V1(Ok(v1::Header { addresses: v1::Addresses::Tcp4(both), .. }))
        | HeaderResult::V2(Ok(v2::Header {
            command: v2::Command::Proxy, addresses: v2::Addresses::IPv4(both), ..
        })) => ((both.source_address, both.source_port).into(), both.destination_port),
        HeaderResult::V1(Ok(v1::Header { addresses: v1::Addresses::Tcp6(both), .. }))
        | HeaderResult::V2(Ok(v2::Header {
            command: v2::Command::Proxy, addresses: v2::Addresses::IPv6(both), ..
        })) => ((both.source_address, both.source_port).into(), both.destination_port),
        // The balancer's own health check.
        _ => return Some(peer),
    };
    Some(Peer { proxy: Some(peer.address.ip()), place: peer.place, ..Peer::new(source, port.into())? })
}

async fn header(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut header = vec![0; SHORTEST];
    client.read_exact(&mut header).await?;
    if header.starts_with(v2::PROTOCOL_PREFIX) {
        header.push(client.read_u8().await?);
        let length = u16::from_be_bytes([header[SHORTEST - 1], header[SHORTEST]]);
        client.take(length.into()).read_to_end(&mut header).await?;
    }
    while header.starts_with(b"PROXY ") && !header.ends_with(b"\n") && header.len() < LINE_BYTES_MAX {
        let mut next = [0; LINE_BYTES_MAX];
        let seen = client.peek(&mut next).await?.max(1);
        let length = next[..seen].iter().position(|byte| *byte == b'\n').map_or(seen, |end| end + 1);
        client.read_exact(&mut next[..length]).await?;
        header.extend(&next[..length]);
    }
    Ok(header)
}

pub fn line(source: SocketAddr, own: Ipv4Addr, port: u16) -> Vec<u8> {
    let own = if source.is_ipv6() { IpAddr::V6(own.to_ipv6_mapped()) } else { own.into() };
    v1::Addresses::from((source, SocketAddr::new(own, port))).to_string().into_bytes()
}
