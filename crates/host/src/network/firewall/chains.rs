//! Finds the place in another program's chain where it drops traffic that none of its rules is about. The cluster's
//! rules have to be there.
//!
//! Contract: rules for specific packets are respected. Only the part that applies to all remaining packets is changed
//! for this cluster's traffic: the chain's policy, or the first unconditional rule that drops or rejects, possibly in a
//! chain that it jumps to.

use std::collections::BTreeMap;

use nlink::netlink::nftables::RuleInfo;

use super::attributes::{find, find_number, find_text, read};

/// The kernel's limit on nested jumps.
const DEPTH_MAX: usize = 16;

/// A rule of another program.
pub struct ForeignRule {
    pub handle: u64,
    /// The comment as shown by `nft` or `iptables`.
    pub comment: Option<String>,
    /// Whether the rule applies only to some packets.
    is_conditional: bool,
    verdict: Verdict,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Verdict {
    /// Continues with the next rule.
    None,
    Accept,
    Refuse,
    Jump(String),
    Goto(String),
    Return,
}

/// The rules of a table, by chain and in order.
pub type Chains = BTreeMap<String, Vec<ForeignRule>>;

pub fn chains(rules: Vec<RuleInfo>) -> Chains {
    let mut chains = Chains::new();
    for rule in rules {
        chains.entry(rule.chain.clone()).or_default().push(ForeignRule::new(&rule));
    }
    chains
}

/// Where a chain drops all remaining packets.
#[derive(Debug, PartialEq, Eq)]
pub enum End {
    Before(u64),
    /// The chain's policy drops them.
    Policy,
}

/// Finds where the chain drops all remaining packets. `None` if it accepts them.
pub fn end(chains: &Chains, chain: &str, drops: bool, is_ours: impl Fn(&ForeignRule) -> bool) -> Option<End> {
    for rule in chains.get(chain).into_iter().flatten().filter(|rule| !rule.is_conditional && !is_ours(rule)) {
        match &rule.verdict {
            Verdict::None => {}
            Verdict::Accept => return None,
            Verdict::Refuse => return Some(End::Before(rule.handle)),
            Verdict::Jump(next) if refuses(chains, next, 1) => return Some(End::Before(rule.handle)),
            Verdict::Jump(_) => {}
            // After a goto, packets that return get the policy of the base chain.
            Verdict::Goto(next) if refuses(chains, next, 1) || drops => return Some(End::Before(rule.handle)),
            Verdict::Return if drops => return Some(End::Before(rule.handle)),
            Verdict::Goto(_) | Verdict::Return => return None,
        }
    }
    drops.then_some(End::Policy)
}

/// Whether a chain drops every packet that none of its rules is about.
fn refuses(chains: &Chains, chain: &str, depth: usize) -> bool {
    for rule in chains.get(chain).into_iter().flatten() {
        match &rule.verdict {
            // Some packets return, and ours may be among them.
            Verdict::Return => return false,
            _ if rule.is_conditional => {}
            Verdict::None => {}
            Verdict::Accept => return false,
            Verdict::Refuse => return true,
            Verdict::Jump(next) if depth < DEPTH_MAX && refuses(chains, next, depth + 1) => return true,
            Verdict::Jump(_) => {}
            Verdict::Goto(next) => return depth < DEPTH_MAX && refuses(chains, next, depth + 1),
        }
    }
    false
}

impl ForeignRule {
    fn new(rule: &RuleInfo) -> ForeignRule {
        let mut seen = ForeignRule {
            handle: rule.handle,
            comment: rule.comment_text.clone(),
            is_conditional: false,
            verdict: Verdict::None,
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
}

/// See `enum nf_verdicts`: non-negative values decide about the packet, negative ones say where it continues.
fn verdict(immediate: &[u8]) -> Verdict {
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
