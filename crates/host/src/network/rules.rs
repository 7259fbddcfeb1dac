//! Programs Services and NetworkPolicies into the kernel: one nftables table per cluster and address family, and one
//! transaction per [`Ruleset`].
//!
//! Contract: the table `stead-<cluster id>` forwards according to the last applied ruleset, and never to a part of one.
//! Only Service ports that differ from the last ruleset are sent. Sets with clients (session affinity) are kept as long
//! as their endpoint exists. After a restart the old table stays in force until the first ruleset replaces it.
//! If the kernel rejects a transaction, nothing changes, and the next one replaces the whole table. The same happens
//! after another program has removed the table or loaded an older version of it, as `nft flush ruleset` and a saved
//! ruleset do. Source: behaviour rows N-01 to N-13, N-22.

mod base;
mod family;
mod flows;
mod policy;
mod port;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;

use nlink::netlink::nftables::Verdict;
use nlink::netlink::{Connection, Nftables};
use stead_api::IpFamily;
use stead_net::policy::PolicyRules;
use stead_net::proxy::{PortId, Ruleset, ServicePort};

use super::config::{NetworkConfig, NetworkError};
use base::Base;
pub use family::octets;
use policy::Isolation;
use port::Rendered;
use table::{AffinitySet, SharedKey, Step};

/// A number of elements that always fits into one netlink attribute (64 KiB).
const ELEMENTS_PER_MESSAGE: usize = 256;
/// Enough for some 50,000 Service ports in one transaction.
const SEND_BUFFER_BYTES: usize = 64 << 20;

pub struct Rules {
    nft: Connection<Nftables>,
    base: Base,
    /// What the next transaction brings into force.
    pub policies: PolicyRules,
    /// The ruleset in the kernel; `None` if that is unknown and the table has to be replaced.
    applied: Option<Applied>,
    /// The handle of the table that we created. A table that others create with the same name has another handle.
    handle: Option<u64>,
}

/// The ruleset in the kernel.
#[derive(Default)]
struct Applied {
    ruleset: Ruleset,
    claims: Claims,
    isolation: Isolation,
}

/// The Service ports that want an element of the shared sets, with the chain that it leads to. The first port in order
/// gets the element, so that two Services with the same address do not replace each other all the time.
type Claims = BTreeMap<SharedKey, BTreeMap<PortId, Option<String>>>;

impl Rules {
    /// The rules of each family that the cluster has.
    pub async fn open_all(config: &NetworkConfig) -> Result<BTreeMap<IpFamily, Rules>, NetworkError> {
        let mut all = BTreeMap::new();
        for base in std::iter::once(Base::new(config)).chain(Base::of_ipv6(config)) {
            all.insert(IpFamily::of(base.pod_range.addr()), Rules::open(base).await?);
        }
        Ok(all)
    }

    async fn open(base: Base) -> Result<Rules, NetworkError> {
        let nft = connect()?;
        let mut rules = Rules { nft, base, policies: PolicyRules::default(), applied: None, handle: None };
        if rules.table_handle().await?.is_none() {
            rules.apply(Ruleset::default()).await?;
        }
        Ok(rules)
    }

    pub async fn apply(&mut self, wanted: Ruleset) -> Result<(), NetworkError> {
        let mut steps = Vec::new();
        let there = self.table_handle().await?;
        let known = match self.applied.take().filter(|_| there.is_some() && there == self.handle) {
            Some(known) => known,
            None => {
                self.handle = None;
                if there.is_some() {
                    steps.push(Step::DeleteTable);
                }
                steps.push(Step::AddTable);
                self.base.create(&mut steps);
                Applied::default()
            }
        };
        let stale = flows::stale(&known.ruleset, &wanted);
        let mut next = change(&self.base, known, wanted, &mut steps);
        next.isolation = next.isolation.change(&self.base, self.policies.clone(), &mut steps);
        if !steps.is_empty() {
            self.commit(steps).await?;
        }
        if self.handle.is_none() {
            self.handle = self.table_handle().await?;
        }
        self.applied = Some(next);
        flows::forget(stale).await.map_err(|e| fail("forget flows of", "changed UDP ports", e))
    }

    /// Replaces the table if it has lost its rules but kept its handle, as after `nft flush table`.
    pub async fn repair(&mut self) -> Result<(), NetworkError> {
        let table = self.base.table.as_str();
        let found =
            self.nft.list_rules(table, self.base.layout.table).await.map_err(|e| fail("read table", table, e))?;
        let is_flushed = self.base.hooks().iter().any(|(chain, _)| found.iter().all(|rule| rule.chain != *chain));
        match self.applied.take_if(|_| is_flushed) {
            Some(last) => self.apply(last.ruleset).await,
            None => Ok(()),
        }
    }

    pub async fn remove_all(&mut self) -> Result<(), NetworkError> {
        self.applied = None;
        let table = self.base.table.as_str();
        let deleted = self.nft.del_table_if_exists(table, self.base.layout.table).await;
        deleted.map_err(|e| fail("delete table", table, e))?;
        Ok(())
    }

    /// The handle of the table; `None` if it does not exist.
    async fn table_handle(&self) -> Result<Option<u64>, NetworkError> {
        let table = self.base.table.as_str();
        let tables = self.nft.list_tables_in(self.base.layout.table).await;
        let tables = tables.map_err(|e| fail("look for table", table, e))?;
        Ok(tables.iter().find(|t| t.name == table).map(|t| t.handle))
    }

    async fn commit(&self, steps: Vec<Step>) -> Result<(), NetworkError> {
        let table = self.base.table.as_str();
        let family = self.base.layout.table;
        let mut batch = self.nft.transaction();
        for step in steps {
            batch = match step {
                Step::AddTable => batch.add_table(table, family),
                Step::DeleteTable => batch.del_table(table, family),
                Step::AddChain(chain) => batch.add_chain(*chain),
                Step::FlushChain(name) => batch.flush_chain(table, &name, family),
                Step::DeleteChain(name) => batch.del_chain(table, &name, family),
                Step::AddRule(rule) => batch.add_rule(*rule),
                Step::AddSet(set) => batch.add_set(*set),
                Step::DeleteSet(name) => batch.del_set(table, &name, family),
                Step::AddElements(set, elements) => {
                    elements.chunks(ELEMENTS_PER_MESSAGE).fold(batch, |batch, some| batch.add_set_elements(&set, some))
                }
                Step::DeleteElements(set, elements) => {
                    elements.chunks(ELEMENTS_PER_MESSAGE).fold(batch, |batch, some| batch.del_set_elements(&set, some))
                }
            };
        }
        let committed = batch.commit(&self.nft).await;
        committed.map_err(|e| fail("change table", table, e))
    }
}

/// A connection for large transactions: each is one message, which may exceed the usual limit of 200 KiB.
pub fn connect() -> Result<Connection<Nftables>, NetworkError> {
    let nft = Connection::<Nftables>::new().map_err(|e| fail("open netlink socket for", "nftables", e))?;
    rustix::net::sockopt::set_socket_send_buffer_size_force(nft.socket(), SEND_BUFFER_BYTES)
        // An ordinary user gets as much as net.core.wmem_max allows.
        .or_else(|_| rustix::net::sockopt::set_socket_send_buffer_size(nft.socket(), SEND_BUFFER_BYTES))
        .map_err(|e| NetworkError::new("size send buffer for", "nftables", e))?;
    Ok(nft)
}

/// Determines the steps from `known` to `wanted`. References to a chain or set are removed before it and added after
/// it.
fn change(base: &Base, known: Applied, wanted: Ruleset, steps: &mut Vec<Step>) -> Applied {
    let Applied { ruleset, mut claims, isolation } = known;
    let changed = |id: &PortId, port: &Arc<ServicePort>, other: &Ruleset| {
        let same = |o: &Arc<ServicePort>| Arc::ptr_eq(o, port) || o == port;
        !other.ports.get(id).is_some_and(same)
    };
    let going = render(base, &ruleset, |id, port| changed(id, port, &wanted));
    let coming = render(base, &wanted, |id, port| changed(id, port, &ruleset));
    if going.is_empty() && coming.is_empty() {
        return Applied { ruleset: wanted, claims, isolation };
    }

    let elements = move_claims(&mut claims, &going, &coming);
    let kept = |in_: &BTreeMap<PortId, Rendered>, id: &PortId, set: &AffinitySet| {
        in_.get(id).is_some_and(|r| r.affinity.contains(set))
    };
    for (key, _) in &elements.removed {
        steps.push(Step::DeleteElements(Box::new(base.shared(*key)), vec![key.element()]));
    }
    for old in going.values() {
        steps.extend(old.chains.iter().map(|(name, _)| Step::FlushChain(name.clone())));
    }
    for (id, old) in &going {
        let gone = old.affinity.iter().filter(|set| !kept(&coming, id, set));
        steps.extend(gone.map(|set| Step::DeleteSet(set.name.clone())));
        steps.extend(old.chains.iter().map(|(name, _)| Step::DeleteChain(name.clone())));
    }
    for (id, new) in &coming {
        steps.extend(new.chains.iter().map(|(name, _)| Step::AddChain(Box::new(base.chain(name)))));
        let fresh = new.affinity.iter().filter(|set| !kept(&going, id, set));
        steps.extend(fresh.map(|set| Step::AddSet(Box::new(base.affinity_set(set)))));
    }
    for new in coming.into_values() {
        let rules = new.chains.into_iter().flat_map(|(_, rules)| rules);
        steps.extend(rules.map(|rule| Step::AddRule(Box::new(rule))));
    }
    for (key, chain) in elements.added {
        let element = match chain {
            Some(name) => key.element().verdict(Verdict::GotoTo(table::chain_name(&name))),
            None => key.element(),
        };
        steps.push(Step::AddElements(Box::new(base.shared(key)), vec![element]));
    }
    Applied { ruleset: wanted, claims, isolation }
}

fn render(
    base: &Base,
    ruleset: &Ruleset,
    is_changed: impl Fn(&PortId, &Arc<ServicePort>) -> bool,
) -> BTreeMap<PortId, Rendered> {
    let changed = ruleset.ports.iter().filter(|(id, port)| is_changed(id, port));
    changed.map(|(id, port)| (id.clone(), port::render(base, id, port))).collect()
}

/// Elements to remove from and to add to the shared sets, each with the chain that it leads to.
struct ElementChanges {
    removed: Vec<(SharedKey, Option<String>)>,
    added: Vec<(SharedKey, Option<String>)>,
}

/// Updates the claims on shared elements. If the chain of an element is replaced, the element has to be added again,
/// because it would still refer to the old chain.
fn move_claims(
    claims: &mut Claims,
    going: &BTreeMap<PortId, Rendered>,
    coming: &BTreeMap<PortId, Rendered>,
) -> ElementChanges {
    let mut touched: BTreeMap<SharedKey, Option<(PortId, Option<String>)>> = BTreeMap::new();
    let winner = |claims: &Claims, key: &SharedKey| {
        let first = claims.get(key)?.first_key_value()?;
        Some((first.0.clone(), first.1.clone()))
    };
    for key in going.values().chain(coming.values()).flat_map(|r| r.shared.keys()) {
        touched.entry(*key).or_insert_with(|| winner(claims, key));
    }
    for (id, old) in going {
        for key in old.shared.keys() {
            if let Some(claimants) = claims.get_mut(key) {
                claimants.remove(id);
            }
        }
    }
    for (id, new) in coming {
        for (key, chain) in &new.shared {
            let claimants = claims.entry(*key).or_default();
            claimants.insert(id.clone(), chain.clone());
        }
    }
    claims.retain(|_, claimants| !claimants.is_empty());

    let mut moved = ElementChanges { removed: Vec::new(), added: Vec::new() };
    for (key, before) in touched {
        let after = winner(claims, &key);
        let is_remade = |(id, chain): &(PortId, Option<String>)| chain.is_some() && going.contains_key(id);
        let same = match (&before, &after) {
            (Some(b), Some(a)) => b.1 == a.1 && !is_remade(b),
            (None, None) => true,
            _ => false,
        };
        if !same {
            moved.removed.extend(before.map(|(_, chain)| (key, chain)));
            moved.added.extend(after.map(|(_, chain)| (key, chain)));
        }
    }
    moved
}

fn fail(op: &'static str, target: &str, source: nlink::Error) -> NetworkError {
    NetworkError::new(op, target, source)
}
