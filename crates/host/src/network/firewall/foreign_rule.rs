//! What Stead has to know about a rule of another program, read from its expressions.
//!
//! Numbers: `linux/netfilter/nf_tables.h`, `xt_tcpudp.h`.

use nlink::netlink::nftables::RuleInfo;

use super::accept::{CT_STATUS, META_L4PROTO};
use super::attributes::{find, find_number, find_text, read};

/// The prefix of the tables of all clusters, and of the comments of their rules.
pub const OUR_TABLES: &str = "stead-";

const META_MARK: u32 = 3;
const LINK_HEADER: u32 = 0;
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;
/// The keys of `ct` for the mark, the source address in each family, and the destination port.
const CT_SENDER_AND_PORT: [u32; 5] = [3, 8, 19, 21, 12];

/// A rule of another program.
pub struct ForeignRule {
    pub handle: u64,
    /// The comment as shown by `nft` or `iptables`.
    pub comment: Option<String>,
    /// Whether the rule applies only to some packets.
    pub is_conditional: bool,
    pub verdict: Verdict,
    expressions: Vec<u8>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Continues with the next rule.
    None,
    Accept,
    Refuse,
    Jump(String),
    Goto(String),
    Return,
}

impl ForeignRule {
    pub fn new(rule: &RuleInfo) -> ForeignRule {
        let mut seen = ForeignRule {
            handle: rule.handle,
            comment: rule.comment_text.clone(),
            is_conditional: false,
            verdict: Verdict::None,
            expressions: rule.expression_bytes.clone(),
        };
        for (_, expression) in read(&rule.expression_bytes) {
            let data = find(expression, 2).unwrap_or_default();
            match find_text(expression, 1).unwrap_or_default() {
                "counter" | "log" | "notrack" => {}
                "match" if find_text(data, 1) == Some("comment") => {
                    seen.comment = find_text(data, 3).map(str::to_owned);
                }
                "target" if find_text(data, 1) == Some("REJECT") => seen.verdict = Verdict::Refuse,
                "target" if matches!(find_text(data, 1), Some("LOG" | "NFLOG" | "TRACE")) => {}
                "reject" => seen.verdict = Verdict::Refuse,
                "immediate" if find_number(data, 1) == Some(0) => seen.verdict = verdict(data),
                _ => seen.is_conditional = true,
            }
        }
        seen
    }

    /// The name and the attributes of each expression.
    pub fn expressions(&self) -> impl Iterator<Item = (&str, &[u8])> {
        read(&self.expressions)
            .map(|(_, one)| (find_text(one, 1).unwrap_or_default(), find(one, 2).unwrap_or_default()))
    }

    pub fn is_of_a_cluster(&self) -> bool {
        let name = self.comment.as_deref().and_then(|comment| comment.strip_prefix(OUR_TABLES)?.split_once(' '));
        self.verdict == Verdict::Accept && name.is_some_and(|(id, _)| id.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }

    pub fn tests_port_or_sender(&self) -> bool {
        self.expressions().any(|(name, data)| match name {
            // The source MAC, the source address of IPv6 or IPv4, and the ports. In IPv4, 8 is the single byte of the
            // TTL.
            "payload" => match field(data) {
                Some((NETWORK_HEADER, 8) | (TRANSPORT_HEADER, 0)) => find_number(data, 4) > Some(1),
                Some((LINK_HEADER, 6) | (NETWORK_HEADER, 12) | (TRANSPORT_HEADER, 2)) => true,
                _ => false,
            },
            // Another rule has set the mark, for a port or a sender.
            "meta" => find_number(data, 2) == Some(META_MARK),
            "ct" => find_number(data, 2).is_some_and(|key| CT_SENDER_AND_PORT.contains(&key)),
            "match" => match find_text(data, 1).unwrap_or_default() {
                // Both ranges of ports are full where the match is only about flags.
                "tcp" | "udp" | "sctp" => {
                    find(data, 3).is_some_and(|info| !info.starts_with(&[0, 0, 255, 255].repeat(2)))
                }
                name => ["multiport", "iprange", "set", "mac", "recent", "geoip", "mark", "connmark"].contains(&name),
            },
            _ => false,
        })
    }

    /// Whether it has a verdict, looks one up, or marks or remembers packets for later rules.
    pub fn takes_part_in_decisions(&self) -> bool {
        self.verdict != Verdict::None
            || self.expressions().any(|(name, data)| match name {
                "lookup" => find_number(data, 3) == Some(0),
                "match" => find_text(data, 1) == Some("recent"),
                // With a source register, these write.
                "meta" => find(data, 3).is_some(),
                "ct" => find(data, 4).is_some(),
                "target" => is_marking(data),
                _ => name == "dynset",
            })
    }

    pub fn adds_to_set(&self, set: &str) -> bool {
        self.expressions().any(|(name, data)| name == "dynset" && find_text(data, 1) == Some(set))
    }

    /// Whether it is `ct status dnat accept`.
    pub fn accepts_all_translated(&self) -> bool {
        self.verdict == Verdict::Accept
            && self.is_conditional
            && self.expressions().all(|(name, data)| match name {
                "ct" => find_number(data, 2) == Some(CT_STATUS),
                _ => ["bitwise", "cmp", "counter", "immediate"].contains(&name),
            })
    }

    /// The `-p` of an iptables rule. Releases of iptables load it in either of two ways.
    pub fn protocol(&self) -> Option<u8> {
        let mut expressions = self.expressions();
        expressions.find(|(name, data)| match *name {
            "meta" => find_number(data, 2) == Some(META_L4PROTO),
            "payload" => matches!(field(data), Some((NETWORK_HEADER, 6 | 9))) && find_number(data, 4) == Some(1),
            _ => false,
        })?;
        let (_, comparison) = expressions.next().filter(|(name, _)| *name == "cmp")?;
        find(find(comparison, 3)?, 1)?.first().copied()
    }
}

/// See `enum nf_verdicts`: non-negative values decide about the packet, negative ones say where it continues.
pub fn verdict(immediate: &[u8]) -> Verdict {
    let of = || find(find(immediate, 2)?, 2);
    let Some(verdict) = of() else { return Verdict::None };
    let next = || find_text(verdict, 2).unwrap_or_default().to_owned();
    match find_number(verdict, 1).map(u32::cast_signed) {
        Some(0) => Verdict::Refuse,
        Some(1) => Verdict::Accept,
        Some(-3) => Verdict::Jump(next()),
        Some(-4) => Verdict::Goto(next()),
        Some(-5) => Verdict::Return,
        _ => Verdict::None,
    }
}

/// Whether a target of iptables leaves a note for later rules.
pub fn is_marking(target: &[u8]) -> bool {
    matches!(find_text(target, 1), Some("MARK" | "CONNMARK" | "SET"))
}

/// The header and the offset from which a `payload` loads.
fn field(payload: &[u8]) -> Option<(u32, u32)> {
    find_number(payload, 2).zip(find_number(payload, 3))
}
