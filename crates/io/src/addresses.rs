//! The addresses of this machine.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

/// This sends nothing; it only asks the routing table.
pub fn source_towards(peer: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(peer).and_then(|()| socket.local_addr()).ok().map(|own| own.ip())
}

/// The machine's addresses on its default route.
pub fn host_addresses() -> Vec<IpAddr> {
    let source = source_towards((Ipv4Addr::new(192, 0, 2, 254), 9).into());
    Vec::from_iter(source.filter(|ip| !ip.is_loopback() && !ip.is_unspecified()))
}

/// Whether an address is on an interface of this machine. If the kernel cannot tell, it counts as one.
pub fn is_local(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == std::io::ErrorKind::AddrNotAvailable)
}
