//! The rules that accept a cluster's traffic in the chains of others.
//!
//! Contract: in chains that iptables shows, rules use only the matches of iptables, even where nftables has its own:
//! iptables refuses to work with a table that contains anything else. The comment of each rule starts with the
//! cluster's name.
//! Upstream: the KUBE-FORWARD chain of kube-proxy, and the rules that network plugins add to FORWARD.
//! Numbers: `linux/netfilter/nf_tables.h`, `xt_conntrack.h`, `xt_tcpudp.h`, `xt_comment.h`.

use std::collections::BTreeSet;

use nlink::netlink::nftables::{Family, RawMessage};
use stead_api::IpNet;
use stead_net::proxy::Protocol;

use super::attributes::{attribute, nest, number, text};
use super::denials::sees;
use crate::network::rules::octets;

/// The netfilter hook of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    Input,
    Forward,
    Output,
}

impl Hook {
    /// `enum nf_inet_hooks`.
    pub fn of_number(number: u32) -> Option<Hook> {
        match number {
            1 => Some(Hook::Input),
            2 => Some(Hook::Forward),
            3 => Some(Hook::Output),
            _ => None,
        }
    }
}

/// The program that shows the chain, and so determines the form of the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Iptables,
    Nft,
}

/// A rule that accepts packets for which all tests hold.
pub struct AcceptRule {
    pub comment: String,
    tests: Vec<Test>,
}

#[derive(Clone, Copy)]
enum Side {
    From,
    To,
}

enum Test {
    /// The name of the interface, or its prefix.
    Link(Side, Link),
    /// The packet belongs to an established connection.
    Answers,
    /// The destination was translated.
    Translated,
    /// The same, from an address outside of this range of Services: the packet came to a published port.
    Published(IpNet),
    Port(Protocol, Side, u16),
}

#[derive(Clone)]
enum Link {
    Loopback,
    Pods(String),
}

/// What the rules of a cluster depend on.
#[derive(Default)]
pub struct ClusterRules {
    /// The prefix of the rules' comments.
    pub name: String,
    pub link_prefix: String,
    pub api_port: u16,
    pub has_ipv6: bool,
    /// The addresses of pods and of the DNS server.
    pub ranges: Vec<IpNet>,
    pub service_ranges: Vec<IpNet>,
    /// The sockets of the proxy whose connections have passed a copy of the input chains already (see `denials`).
    pub proxy_ports: BTreeSet<(Protocol, u16)>,
}

impl ClusterRules {
    /// The rules for a hook, in order. Packets that are routed to pods from outside are accepted only for published
    /// ports.
    pub fn rules(&self, hook: Hook, family: Family) -> Vec<AcceptRule> {
        use Side::{From, To};
        let pods = |side| Test::Link(side, Link::Pods(self.link_prefix.clone()));
        let loopback = |side| Test::Link(side, Link::Loopback);
        let api = |side| Test::Port(Protocol::Tcp, side, self.api_port);
        let rule = |what: &str, tests| AcceptRule { comment: format!("{} {what}", self.name), tests };
        let port = self.api_port;
        match hook {
            Hook::Forward => {
                let mut rules =
                    vec![rule("from pods", vec![pods(From)]), rule("answers to pods", vec![pods(To), Test::Answers])];
                for range in self.service_ranges.iter().filter(|range| sees(family, range.addr())) {
                    rules.push(rule(
                        &format!("to published ports, not {range}"),
                        vec![pods(To), Test::Published(*range)],
                    ));
                }
                rules
            }
            Hook::Input => {
                let mut rules = vec![
                    rule("answers of pods", vec![pods(From), Test::Answers]),
                    rule(&format!("API {port}"), vec![pods(From), api(To)]),
                    rule("kubelet", vec![pods(From), Test::Port(Protocol::Tcp, To, stead_node::config::KUBELET_PORT)]),
                    rule("Ingresses by HTTP", vec![pods(From), Test::Port(Protocol::Tcp, To, 80)]),
                    rule("Ingresses by HTTPS", vec![pods(From), Test::Port(Protocol::Tcp, To, 443)]),
                    rule("Gateways and Services", vec![pods(From), Test::Translated]),
                    rule(&format!("API {port} on this machine"), vec![loopback(From), api(To)]),
                    rule(&format!("answers of API {port}"), vec![loopback(From), api(From)]),
                ];
                for (protocol, port) in self.proxy_ports.iter().filter(|_| family != Family::Ip6) {
                    let tests = vec![Test::Port(*protocol, To, *port), Test::Published(self.service_ranges[0])];
                    rules.push(rule(&format!("proxy {port}/{}", protocol.as_str()), tests));
                }
                rules
            }
            Hook::Output => vec![
                rule("to pods", vec![pods(To)]),
                rule(&format!("API {port} on this machine"), vec![loopback(To), api(To)]),
                rule(&format!("answers of API {port}"), vec![loopback(To), api(From)]),
            ],
        }
    }
}

pub const NEW_RULE: u8 = 6;
pub const CREATE: u16 = 0x400;
pub const APPEND: u16 = 0x800;

/// The netlink message that inserts a rule before the rule with the handle `before`, or appends it to the chain.
pub fn message(
    rule: &AcceptRule,
    family: Family,
    table: &str,
    chain: &str,
    syntax: Syntax,
    before: Option<u64>,
) -> RawMessage {
    let mut attributes = [text(1, table), text(2, chain), nest(4, &rule.expressions(syntax))].concat();
    match syntax {
        Syntax::Iptables => {
            for test in &rule.tests {
                if let Test::Port(protocol, ..) = test {
                    attributes.extend(compatibility(protocol.number()));
                }
            }
        }
        Syntax::Nft => {
            let comment = rule.comment.as_bytes();
            let len = u8::try_from(comment.len() + 1).unwrap_or(u8::MAX);
            attributes.extend(attribute(7, &[&[0, len], comment, &[0]].concat()));
        }
    }
    let place = before.map(|handle| attribute(6, &handle.to_be_bytes()));
    let flags = if place.is_some() { CREATE } else { CREATE | APPEND };
    attributes.extend(place.unwrap_or_default());
    RawMessage::new(NEW_RULE, family).flags(flags).attrs(attributes)
}

/// The protocol of a rule, which the kernel compares with the one that a match of iptables requires.
pub fn compatibility(protocol: u8) -> Vec<u8> {
    nest(5, &[number(1, protocol.into()), number(2, 0)].concat())
}

impl AcceptRule {
    fn expressions(&self, syntax: Syntax) -> Vec<u8> {
        let mut all: Vec<u8> = self.tests.iter().flat_map(|test| test.expressions(syntax)).collect();
        if syntax == Syntax::Iptables {
            let mut comment = self.comment.clone().into_bytes();
            comment.resize(COMMENT_BYTES, 0);
            all.extend(xt_match("comment", 0, &comment));
        }
        all.extend(expression("counter", &[]));
        let accept = nest(2, &nest(2, &number(1, 1)));
        all.extend(expression("immediate", &[number(1, 0), accept].concat()));
        all
    }
}

impl Test {
    fn expressions(&self, syntax: Syntax) -> Vec<u8> {
        match (self, syntax) {
            (Test::Link(side, link), _) => {
                let key = if matches!(side, Side::From) { META_IIFNAME } else { META_OIFNAME };
                let name = match link {
                    Link::Loopback => b"lo\0".to_vec(),
                    Link::Pods(prefix) => prefix.clone().into_bytes(),
                };
                [meta(key), equal(&name)].concat()
            }
            (Test::Answers, Syntax::Iptables) => xt_match("conntrack", 3, &conntrack(ESTABLISHED | RELATED)),
            (Test::Translated, Syntax::Iptables) => xt_match("conntrack", 3, &conntrack(XT_DNAT)),
            (Test::Published(services), Syntax::Iptables) => xt_match("conntrack", 3, &translated_except(*services)),
            (Test::Published(services), Syntax::Nft) => {
                let key = if services.addr().is_ipv4() { CT_DST_IP } else { CT_DST_IP6 };
                let load = expression("ct", &[number(1, REGISTER), number(2, key), attribute(3, &[ORIGINAL])].concat());
                let is_outside = differs(&octets(services.netmask()), &octets(services.network()));
                [has_bits(CT_STATUS, IPS_DST_NAT), load, is_outside].concat()
            }
            (Test::Answers, Syntax::Nft) => has_bits(CT_STATE, (ESTABLISHED | RELATED).into()),
            (Test::Translated, Syntax::Nft) => has_bits(CT_STATUS, IPS_DST_NAT),
            (Test::Port(protocol, side, port), Syntax::Iptables) => {
                let range = |is_it: bool| if is_it { [*port, *port] } else { [0, u16::MAX] };
                let ports = [range(matches!(side, Side::From)), range(matches!(side, Side::To))].concat();
                let mut info: Vec<u8> = ports.into_iter().flat_map(u16::to_ne_bytes).collect();
                // No TCP option, no flags, nothing inverted. For UDP, most of this is padding.
                info.extend([0; 4]);
                [meta(META_L4PROTO), equal(&[protocol.number()]), xt_match(&protocol.as_str().to_lowercase(), 0, &info)]
                    .concat()
            }
            (Test::Port(protocol, side, port), Syntax::Nft) => {
                let offset = if matches!(side, Side::From) { 0 } else { 2 };
                let load = [number(1, REGISTER), number(2, 2), number(3, offset), number(4, 2)].concat();
                [
                    meta(META_L4PROTO),
                    equal(&[protocol.number()]),
                    expression("payload", &load),
                    equal(&port.to_be_bytes()),
                ]
                .concat()
            }
        }
    }
}

const REGISTER: u32 = 1;
const META_IIFNAME: u32 = 6;
const META_OIFNAME: u32 = 7;
pub const META_L4PROTO: u32 = 16;
const CT_STATE: u32 = 0;
pub const CT_STATUS: u32 = 2;
const CT_DST_IP: u32 = 20;
const CT_DST_IP6: u32 = 22;
const ORIGINAL: u8 = 0;
const ESTABLISHED: u16 = 1 << 1;
const RELATED: u16 = 1 << 2;
const IPS_DST_NAT: u32 = 1 << 5;
/// The same for the conntrack match of iptables.
const XT_DNAT: u16 = 1 << 7;
const COMMENT_BYTES: usize = 256;

pub fn expression(name: &str, data: &[u8]) -> Vec<u8> {
    nest(1, &[text(1, name), nest(2, data)].concat())
}

fn meta(key: u32) -> Vec<u8> {
    expression("meta", &[number(1, REGISTER), number(2, key)].concat())
}

fn value(kind: u16, bytes: &[u8]) -> Vec<u8> {
    nest(kind, &attribute(1, bytes))
}

fn equal(bytes: &[u8]) -> Vec<u8> {
    expression("cmp", &[number(1, REGISTER), number(2, 0), value(3, bytes)].concat())
}

/// Tests whether the connection has any of these bits.
fn has_bits(key: u32, bits: u32) -> Vec<u8> {
    let load = expression("ct", &[number(1, REGISTER), number(2, key)].concat());
    [load, differs(&bits.to_ne_bytes(), &[0; 4])].concat()
}

/// Tests whether the register differs from `other` in the bits of `mask`.
fn differs(mask: &[u8], other: &[u8]) -> Vec<u8> {
    let zero = vec![0; mask.len()];
    let masked =
        [number(1, REGISTER), number(2, REGISTER), number(3, mask.len() as u32), value(4, mask), value(5, &zero)];
    let unequal = [number(1, REGISTER), number(2, 1), value(3, other)];
    [expression("bitwise", &masked.concat()), expression("cmp", &unequal.concat())].concat()
}

fn xt_match(name: &str, revision: u32, info: &[u8]) -> Vec<u8> {
    expression("match", &[text(1, name), number(2, revision), attribute(3, info)].concat())
}

const MATCH_FLAGS_AT: usize = 146;
const MATCH_STATE: u16 = 1;

/// A `struct xt_conntrack_mtinfo3` that matches any of these states.
fn conntrack(states: u16) -> Vec<u8> {
    const BYTES: usize = 168;
    const STATES_AT: usize = 150;
    let mut info = vec![0; BYTES];
    info[MATCH_FLAGS_AT..][..2].copy_from_slice(&MATCH_STATE.to_ne_bytes());
    info[STATES_AT..][..2].copy_from_slice(&states.to_ne_bytes());
    info
}

/// The same for `--ctstate DNAT ! --ctorigdst RANGE`.
fn translated_except(range: IpNet) -> Vec<u8> {
    const DESTINATION_AT: usize = 32;
    const MASK_AT: usize = 48;
    const INVERT_FLAGS_AT: usize = 148;
    const MATCH_DESTINATION: u16 = 1 << 3;
    let mut info = conntrack(XT_DNAT);
    let mut write = |at: usize, bytes: &[u8]| info[at..][..bytes.len()].copy_from_slice(bytes);
    write(DESTINATION_AT, &octets(range.network()));
    write(MASK_AT, &octets(range.netmask()));
    write(MATCH_FLAGS_AT, &(MATCH_STATE | MATCH_DESTINATION).to_ne_bytes());
    write(INVERT_FLAGS_AT, &MATCH_DESTINATION.to_ne_bytes());
    info
}
