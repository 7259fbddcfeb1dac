//! Who has made a request, and to which address: as the connection says, or as a trusted proxy in front does.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderValue};
use stead_kinds::ingress::config::Forwarding;

use super::worker::Peer;

#[derive(Clone)]
pub struct Origin {
    pub address: IpAddr,
    /// The address as headers have it, and the value of `X-Forwarded-For` if it has more.
    pub text: HeaderValue,
    pub chain: Option<HeaderValue>,
    pub scheme: HeaderValue,
    pub host: HeaderValue,
    pub port: HeaderValue,
}

pub fn is_trusted(forwarding: &Forwarding, address: IpAddr) -> bool {
    forwarding.trusted.is_empty() || forwarding.trusted.iter().any(|range| range.contains(address))
}

impl Origin {
    pub fn of(peer: &Peer, host: HeaderValue) -> Origin {
        // A balancer that speaks the PROXY protocol may have ended TLS.
        let scheme =
            HeaderValue::from_static(if peer.proxy.is_some() && peer.port == "443" { "https" } else { peer.scheme() });
        Origin {
            address: peer.address.ip(),
            text: peer.text.clone(),
            chain: None,
            scheme,
            host,
            port: peer.port.clone(),
        }
    }

    pub fn follow(&mut self, forwarding: &Forwarding, peer: &Peer, headers: &HeaderMap) {
        let reads_address =
            forwarding.uses_headers || (forwarding.uses_address_header && !forwarding.uses_proxy_protocol);
        if !reads_address || !is_trusted(forwarding, self.address) {
            return;
        }
        // Each proxy appends its client, so the last address that is no proxy's is the one that nobody can forge.
        let lines = headers.get_all(forwarding.address_header.as_deref().unwrap_or("x-forwarded-for"));
        let hops = lines.iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).rev();
        for address in hops.map_while(|hop| parse_address(str::from_utf8(hop).ok()?.trim())) {
            self.address = address;
            if !is_trusted(forwarding, address) {
                break;
            }
        }
        self.text = self.address.to_string().parse().unwrap_or(peer.text.clone());
        if !forwarding.uses_headers {
            return;
        }
        let host = headers
            .get(forwarding.host_header.as_deref().unwrap_or("x-forwarded-host"))
            .and_then(|all| all.to_str().ok()?.split(',').next());
        let host =
            host.map(str::trim).filter(|host| super::request::is_authority(host)).and_then(|host| host.parse().ok());
        for (own, told) in [
            (&mut self.host, host.as_ref()),
            (&mut self.scheme, headers.get("x-forwarded-proto")),
            (&mut self.port, headers.get("x-forwarded-port")),
        ] {
            if let Some(told) = told {
                *own = told.clone();
            }
        }
        self.chain = forwarding.appends_address.then(|| chain(headers, peer)).flatten();
    }
}

fn parse_address(text: &str) -> Option<IpAddr> {
    Some(text.parse::<IpAddr>().or_else(|_| text.parse::<SocketAddr>().map(|socket| socket.ip())).ok()?.to_canonical())
}

/// The client's `X-Forwarded-For` with its own address at the end.
pub fn chain(headers: &HeaderMap, peer: &Peer) -> Option<HeaderValue> {
    let all: Vec<&[u8]> =
        headers.get_all("x-forwarded-for").iter().chain([&peer.text]).map(HeaderValue::as_bytes).collect();
    all.join(&b", "[..]).try_into().ok()
}
