//! SCTP through Services and NetworkPolicies. An association begins with an INIT chunk; it is sent and received as a
//! plain packet, since not every kernel has SCTP sockets.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, ipproto, recv, sendto, socket};
use stead_net::policy::{Allowance, Peer, PortRange};
use stead_net::proxy::{PortId, ServicePort};

use super::machine::*;
use super::*;

const PATIENCE: Duration = Duration::from_millis(500);

fn open(netns: &Netns) -> OwnedFd {
    let opened = netns.run(|| socket(AddressFamily::INET, SocketType::RAW, Some(ipproto::SCTP))).unwrap().unwrap();
    set_socket_timeout(&opened, Timeout::Recv, Some(PATIENCE)).unwrap();
    opened
}

/// The packet that opens an association.
fn init(from: u16, to: u16) -> Vec<u8> {
    let mut packet = [&from.to_be_bytes()[..], &to.to_be_bytes(), &[0; 8]].concat();
    // Type, flags, length; tag, window, streams in both directions, first number.
    packet.extend([1, 0, 0, 20, 0, 0, 0, 7, 0, 1, 0, 0, 0, 1, 0, 1, 0, 0, 0, 1]);
    let mut sum = !0u32;
    for byte in &packet {
        sum ^= u32::from(*byte);
        for _ in 0..8 {
            sum = (sum >> 1) ^ if sum & 1 == 1 { 0x82f6_3b78 } else { 0 };
        }
    }
    packet[8..12].copy_from_slice(&(!sum).to_le_bytes());
    packet
}

/// The port that the server is asked at when the client asks this one; `None` if nothing arrives.
fn arrives(client: &Netns, from: u16, to: (&str, u16), server: &OwnedFd) -> Option<u16> {
    let address = SocketAddrV4::new(ip(to.0), 0);
    sendto(open(client), &init(from, to.1), SendFlags::empty(), &address).unwrap();
    let mut packet = [0; 256];
    recv(server, &mut packet[..], RecvFlags::empty()).ok()?;
    let header = usize::from(packet[0] & 15) * 4;
    Some(u16::from_be_bytes([packet[header + 2], packet[header + 3]]))
}

#[test]
#[ignore = "needs root"]
fn sctp_services_lead_to_their_pods_and_policies_know_their_ports() {
    let machine = Machine::new();
    let network = machine.network();
    let (a_ip, a) = pod(&network, "node-0", "uid-a");
    let (_, client) = pod(&network, "node-1", "uid-client");
    let server = open(&a);
    let port = ServicePort { protocol: Protocol::Sctp, ..service("10.96.3.4", &[(a_ip, 36412)]) };
    let id = PortId { namespace: "core".into(), service: "amf".into(), port: String::new(), protocol: Protocol::Sctp };
    let services = Ruleset { ports: [(id, Arc::new(port))].into() };
    network.apply(stead_api::IpFamily::V4, &services).unwrap();
    assert_eq!(arrives(&client, 1001, ("10.96.3.4", 80), &server), Some(36412));
    assert_eq!(arrives(&client, 1002, ("10.96.3.4", 81), &server), None);

    let allow = |first, last| {
        let port = Some(PortRange { protocol: Protocol::Sctp, first, last });
        let mut policies = PolicyRules::default();
        policies.ingress.insert(a_ip.into(), Arc::new(BTreeSet::from([Allowance { peer: Peer::Anyone, port }])));
        network.isolate(stead_api::IpFamily::V4, &policies).unwrap();
        network.apply(stead_api::IpFamily::V4, &services).unwrap();
    };
    allow(36400, 36420);
    assert_eq!(arrives(&client, 1003, ("10.96.3.4", 80), &server), Some(36412));
    allow(36413, 36420);
    assert_eq!(arrives(&client, 1004, ("10.96.3.4", 80), &server), None);
}
