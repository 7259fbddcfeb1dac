//! Finds the place in another program's chain where it drops traffic that none of its rules is about. The cluster's
//! rules have to be there.
//!
//! Contract: rules for specific packets are respected. Only the part that applies to all remaining packets is changed
//! for this cluster's traffic: the chain's policy, or the first unconditional rule that drops or rejects, possibly in a
//! chain that it jumps to.

use std::collections::BTreeMap;

use nlink::netlink::nftables::{ChainType, Family};
use nlink::netlink::{Connection, Nftables};

use super::accept::Hook;
use super::foreign_rule::{ForeignRule, OUR_TABLES, Verdict};

/// The kernel's limit on nested jumps.
const DEPTH_MAX: usize = 16;
const POLICY_DROP: u32 = 0;
const TABLE_DORMANT: u32 = 1;
const TABLE_OWNER: u32 = 2;

/// A table of another program that filters IP packets.
pub struct ForeignTable {
    pub family: Family,
    pub name: String,
    /// The kernel lets only the owner change it. That of firewalld has one since 2.2.
    pub has_owner: bool,
    pub chains: Vec<ForeignChain>,
    pub rules: Chains,
}

/// A base chain of such a table.
pub struct ForeignChain {
    pub name: String,
    pub hook: Hook,
    pub end: Option<End>,
}

impl ForeignTable {
    pub fn rules_of(&self, chain: &ForeignChain) -> &[ForeignRule] {
        self.rules.get(&chain.name).map(Vec::as_slice).unwrap_or_default()
    }

    /// Whether the chain's default refuses packets whose destination was translated. That of firewalld does not.
    pub fn refuses_translated(&self, chain: &ForeignChain) -> bool {
        chain.end.is_some() && !self.rules_of(chain).iter().any(ForeignRule::accepts_all_translated)
    }

    pub fn refuses_by_default(&self) -> bool {
        self.chains.iter().any(|chain| chain.end.is_some())
    }
}

/// The rules of a table, by chain and in order.
pub type Chains = BTreeMap<String, Vec<ForeignRule>>;

pub async fn foreign_tables(nft: &Connection<Nftables>, with_ipv6: bool) -> nlink::Result<Vec<ForeignTable>> {
    let mut tables = Vec::new();
    for table in nft.list_tables().await? {
        let is_ip = matches!(table.family, Family::Ip | Family::Inet) || with_ipv6 && table.family == Family::Ip6;
        if !is_ip || table.name.starts_with(OUR_TABLES) || table.flags & TABLE_DORMANT != 0 {
            continue;
        }
        let mut bases = nft.list_chains_in(table.name.as_str(), table.family).await?;
        bases.retain(|chain| chain.chain_type == Some(ChainType::Filter));
        if bases.is_empty() {
            continue;
        }
        let mut rules = Chains::new();
        for rule in nft.list_rules(&table.name, table.family).await? {
            rules.entry(rule.chain.clone()).or_default().push(ForeignRule::new(&rule));
        }
        let mut chains = Vec::new();
        for chain in bases {
            let Some(hook) = chain.hook.and_then(Hook::of_number) else { continue };
            let end = end(&rules, &chain.name, chain.policy == Some(POLICY_DROP));
            chains.push(ForeignChain { name: chain.name, hook, end });
        }
        let has_owner = table.flags & TABLE_OWNER != 0;
        tables.push(ForeignTable { family: table.family, name: table.name, has_owner, chains, rules });
    }
    Ok(tables)
}

/// Where a chain drops all remaining packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Before(u64),
    /// The chain's policy drops them.
    Policy,
}

/// Finds where the chain drops all remaining packets. `None` if it accepts them.
fn end(chains: &Chains, chain: &str, drops: bool) -> Option<End> {
    for rule in chains.get(chain).into_iter().flatten().filter(|rule| !rule.is_conditional) {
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
