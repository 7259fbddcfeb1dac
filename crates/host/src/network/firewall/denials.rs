//! Makes the administrator's denials hold for the cluster's published ports.
//!
//! A packet to such a port is translated and forwarded, so the input chain with `ufw deny 5432` never sees it. The
//! table `stead-ID-denials` therefore sends each new connection through a copy of that chain before the translation.
//! The table exists only while there is something to deny, and is replaced in one transaction.

use std::collections::BTreeSet;
use std::net::IpAddr;

use nlink::netlink::nftables::types::FibFlags;
use nlink::netlink::nftables::{
    BaseChain, Chain, ChainName, CmpOp, CtState, Expr, Family, FilterHook, PayloadBase, Priority, Register, Rule,
};
use nlink::netlink::types::route::RouteType;
use nlink::netlink::{Connection, Nftables};

use super::Error;
use super::accept::{ClusterRules, Hook};
use super::chains::{End, ForeignChain, ForeignTable};
use super::copy::{ChainCopy, Refusals};
use super::published::PublishedPort;
use super::sets::FollowedSet;

/// After connection tracking and `mangle`, and before the cluster's first `nat` hook.
const BEFORE_TRANSLATION: Priority = Priority::Custom(-102);

/// The connections from other hosts that have to pass the copy of a chain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gate {
    PublishedPorts,
    /// The input chain sees another port than the client has asked for, so the copy decides in its place.
    ProxyPorts,
    /// The cluster's rules stand before a jump that ends in a refusal, and so before the denials behind that jump.
    ForwardedToPods,
    /// firewalld accepts all that was translated. The copy judges these packets before they are.
    ClusterIps,
}

fn gates(table: &ForeignTable, chain: &ForeignChain, published: &BTreeSet<PublishedPort>) -> Vec<Gate> {
    let has_published = !published.is_empty();
    let mut gates = Vec::new();
    if chain.hook == Hook::Input && has_published {
        gates.push(Gate::PublishedPorts);
        if table.refuses_translated(chain) && published.iter().any(|one| one.proxy_port.is_some()) {
            gates.push(Gate::ProxyPorts);
        }
    }
    if chain.hook == Hook::Forward && chain.end.is_some() {
        if has_published && chain.end != Some(End::Policy) {
            gates.push(Gate::ForwardedToPods);
        }
        if !table.refuses_translated(chain) {
            gates.push(Gate::ClusterIps);
        }
    }
    gates
}

pub async fn update(
    nft: &Connection<Nftables>,
    own: &ClusterRules,
    published: &BTreeSet<PublishedPort>,
    tables: &[ForeignTable],
) -> Result<Vec<FollowedSet>, Error> {
    let name = format!("{}-denials", own.name);
    let name = name.as_str();
    let mut batch = nft.transaction();
    let mut has_changes = false;
    for old in nft.list_tables().await?.iter().filter(|table| table.name == name) {
        batch = batch.del_table(name, old.family);
        has_changes = true;
    }
    let mut families = Vec::new();
    let mut followed = Vec::new();
    let mut last_number = 0;
    for (table, chain) in tables.iter().flat_map(|table| table.chains.iter().map(move |chain| (table, chain))) {
        for gate in gates(table, chain, published) {
            let refusals = match gate {
                Gate::PublishedPorts | Gate::ForwardedToPods => Refusals::OfPortsAndSenders,
                Gate::ProxyPorts | Gate::ClusterIps => Refusals::All,
            };
            let mut copy = ChainCopy::new(table.family, &table.name, &table.rules, name, &mut last_number);
            let entry = copy.chain(&chain.name, refusals)?;
            if !copy.has_refusal && refusals != Refusals::All {
                continue;
            }
            has_changes = true;
            if !families.contains(&table.family) {
                families.push(table.family);
                batch = batch.add_table(name, table.family);
            }
            followed.extend(copy.followed);
            batch = copy.messages.into_iter().fold(batch, |batch, message| batch.raw(message));
            let base = format!("to-{entry}");
            batch = batch.add_chain(Chain::new(name, base.as_str())?.family(table.family).base(gate.hook()));
            let empty = Rule::new(name, &base).family(table.family);
            for rule in gate.rules(own, published, table.family, &empty, &ChainName::new(&entry)?) {
                batch = batch.add_rule(rule);
            }
        }
    }
    if has_changes {
        batch.commit(nft).await?;
    }
    Ok(followed)
}

pub async fn follow(nft: &Connection<Nftables>, sets: &[FollowedSet]) -> Result<(), Error> {
    for set in sets {
        let additions = set.additions()?;
        if !additions.is_empty() {
            additions.into_iter().fold(nft.transaction(), |batch, message| batch.raw(message)).commit(nft).await?;
        }
    }
    Ok(())
}

impl Gate {
    fn hook(self) -> BaseChain {
        match self {
            Gate::ForwardedToPods => BaseChain::filter(FilterHook::Forward, Priority::Filter),
            _ => BaseChain::filter(FilterHook::Prerouting, BEFORE_TRANSLATION),
        }
    }

    fn rules(
        self,
        own: &ClusterRules,
        published: &BTreeSet<PublishedPort>,
        family: Family,
        empty: &Rule,
        copy: &ChainName,
    ) -> Vec<Rule> {
        let rule = || empty.clone();
        let mut rules = vec![
            rule().match_ct_state(CtState::ESTABLISHED | CtState::RELATED).accept(),
            rule().match_iif("lo").accept(),
            rule().match_iif_prefix(&own.link_prefix).accept(),
        ];
        match self {
            Gate::ForwardedToPods => rules.push(rule().match_oif_prefix(&own.link_prefix).goto(copy.clone())),
            Gate::ClusterIps => {
                for range in own.service_ranges.iter().filter(|range| sees(family, range.addr())) {
                    let to_service = || rule().match_daddr(range.network(), range.prefix_len());
                    rules.extend([to_service().jump(copy.clone()), to_service().drop()]);
                }
            }
            Gate::PublishedPorts | Gate::ProxyPorts => {
                for one in published.iter().filter(|one| self == Gate::PublishedPorts || one.proxy_port.is_some()) {
                    let to_port = rule()
                        .match_l4proto(one.protocol.number())
                        .expr(Expr::Payload { dreg: Register::R0, base: PayloadBase::Transport, offset: 2, len: 2 })
                        .expr(Expr::Cmp { sreg: Register::R0, op: CmpOp::Eq, data: one.port.to_be_bytes().to_vec() });
                    let to_address = match one.address {
                        None => to_port.match_fib_type(FibFlags::DADDR, RouteType::Local),
                        Some(ip) if sees(family, ip) => to_port.match_daddr(ip, if ip.is_ipv4() { 32 } else { 128 }),
                        Some(_) => continue,
                    };
                    if self == Gate::ProxyPorts {
                        rules.extend([to_address.clone().jump(copy.clone()), to_address.drop()]);
                    } else {
                        rules.push(to_address.goto(copy.clone()));
                    }
                }
            }
        }
        rules
    }
}

/// Whether a table of this family sees the packets to an address.
pub fn sees(family: Family, address: IpAddr) -> bool {
    family == Family::Inet || (family == Family::Ip) == address.is_ipv4()
}
