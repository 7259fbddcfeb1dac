//! Translates one Service port into chains and elements of the shared sets.
//!
//! Contract: the result depends only on the port. Names are derived from the port's id, so they are stable, and contain
//! only characters that `nft` accepts in names.
//! Entry chains apply the traffic policies and lead to a pool. A pool selects an endpoint, at random or the one that
//! the client had before, and translates the destination. A pool without endpoints drops packets (N-09, N-11); a port
//! without any endpoints is rejected.

use std::collections::{BTreeMap, BTreeSet};

use nlink::netlink::nftables::types::FibFlags;
use nlink::netlink::nftables::{CmpOp, Expr, NumgenKind, Register, Rule};
use nlink::netlink::types::route::RouteType;
use stead_api::IpNet;
use stead_net::proxy::{Endpoint, PortId, ServicePort};

use super::base::Base;
use super::family::EitherFamily;
use super::table::{AffinitySet, SharedKey, chain_name};

/// The chains and set elements of one Service port.
#[derive(Default)]
pub struct Rendered {
    pub chains: Vec<(String, Vec<Rule>)>,
    pub affinity: BTreeSet<AffinitySet>,
    /// Elements of the shared sets, with the chain that each leads to.
    pub shared: BTreeMap<SharedKey, Option<String>>,
}

pub fn render(base: &Base, id: &PortId, port: &ServicePort) -> Rendered {
    let mut out = Rendered::default();
    let name = format!("{:016x}", stead_api::fnv1a(id.to_string().as_bytes()));
    let external = port.external_ips.iter().copied();
    if port.endpoints.is_empty() && port.local.values().all(Vec::is_empty) {
        for ip in external.chain(port.cluster_ip) {
            let key = SharedKey::RefusedAddress(ip, port.protocol, port.port);
            out.shared.insert(key, None);
        }
        if let Some(node_port) = port.node_port {
            let key = SharedKey::RefusedNodePort(port.protocol, node_port);
            out.shared.insert(key, None);
        }
        return out;
    }

    let mut port_rules = PortRules { base, port, name: &name, out: &mut out };
    let all = port_rules.pool("all", &port.endpoints);
    let all = port_rules.nearest_entry(all);
    let locals = port_rules.local_pools();
    let internal = port_rules.internal_entry(&all, &locals);
    let is_external = port.node_port.is_some() || !port.external_ips.is_empty();
    let entry = is_external.then(|| port_rules.external_entry(&all, &locals));
    let guarded = entry.as_ref().and_then(|entry| port_rules.guarded_entry(entry));

    if let Some(cluster_ip) = port.cluster_ip {
        out.shared.insert(SharedKey::Address(cluster_ip, port.protocol, port.port), Some(internal));
    }
    for ip in external {
        let key = SharedKey::Address(ip, port.protocol, port.port);
        let is_guarded = port.guard.as_ref().is_some_and(|guard| guard.ips.contains(&ip));
        out.shared.entry(key).or_insert_with(|| if is_guarded { guarded.clone() } else { entry.clone() });
    }
    if let Some(node_port) = port.node_port {
        out.shared.insert(SharedKey::NodePort(port.protocol, node_port), entry);
    }
    for endpoint in port.endpoints.iter().chain(port.local.values().flatten()) {
        out.shared.insert(SharedKey::Hairpin(endpoint.ip), None);
    }
    out
}

struct PortRules<'a> {
    base: &'a Base,
    port: &'a ServicePort,
    name: &'a str,
    out: &'a mut Rendered,
}

/// Pools with only the endpoints on this machine's nodes.
struct LocalPools {
    /// One for each node in [`Base::nodes`].
    by_node: Vec<String>,
    /// All of them together, for addresses that do not belong to a node.
    any: String,
}

impl PortRules<'_> {
    fn chain(&mut self, name: String, rules: Vec<Rule>) -> String {
        self.out.chains.push((name.clone(), rules));
        name
    }

    fn local_pools(&mut self) -> Option<LocalPools> {
        let port = self.port;
        if !port.internal_local && !port.external_local {
            return None;
        }
        let of_node = |name: &str| port.local.get(name).map_or(&[][..], Vec::as_slice);
        let names: Vec<String> = self.base.nodes.iter().map(|n| n.name.clone()).collect();
        let by_node = (names.iter().enumerate())
            .map(|(i, node)| self.pool(&format!("node{i}"), of_node(node)))
            .collect::<Vec<_>>();
        let any = match by_node.as_slice() {
            [only] => only.clone(),
            _ => {
                let here: BTreeSet<Endpoint> = names.iter().flat_map(|node| of_node(node)).copied().collect();
                self.pool("local", &here.into_iter().collect::<Vec<_>>())
            }
        };
        Some(LocalPools { by_node, any })
    }

    /// The chain that leads each node to the endpoints that it prefers, and all others to `all` (N-12). A node is known
    /// by the address of the client, or by its own that the client asked.
    fn nearest_entry(&mut self, all: String) -> String {
        let (base, port) = (self.base, self.port);
        if port.near.is_empty() {
            return all;
        }
        let chain = format!("nearest-{}", self.name);
        let (mut from, mut to) = (Vec::new(), Vec::new());
        for (i, node) in base.nodes.iter().enumerate() {
            let Some(near) = port.near.get(&node.name) else { continue };
            let pool = self.pool(&format!("near{i}"), near);
            let rule = || base.rule(&chain);
            from.push(rule().source_in(node.range).goto(chain_name(&pool)));
            to.push(rule().destination_in(node.ip).goto(chain_name(&pool)));
        }
        from.extend(to);
        from.push(base.rule(&chain).goto(chain_name(&all)));
        self.chain(chain, from)
    }

    /// The chain for the cluster IP (N-11). Programs of the machine come from the first node's address, but may use
    /// what any of its nodes has.
    fn internal_entry(&mut self, all: &str, locals: &Option<LocalPools>) -> String {
        let Some(locals) = locals.as_ref().filter(|_| self.port.internal_local) else {
            return all.to_owned();
        };
        let chain = format!("internal-{}", self.name);
        let from_machine = self.base.rule(&chain).source_in(self.base.nodes[0].ip);
        let mut rules = vec![from_machine.goto(chain_name(&locals.any))];
        for (node, pool) in self.base.nodes.iter().zip(&locals.by_node) {
            let from_node = self.base.rule(&chain).source_in(node.range);
            rules.push(from_node.goto(chain_name(pool)));
        }
        rules.push(self.base.rule(&chain).goto(chain_name(&locals.any)));
        self.chain(chain, rules)
    }

    /// The chain for node ports and external addresses (N-09). With policy Local, clients in the cluster and on the
    /// machine still get all endpoints, except from a node that is another one than theirs. Programs of a machine with
    /// several nodes are clients from outside to each, unless they choose the address of a node.
    fn external_entry(&mut self, all: &str, locals: &Option<LocalPools>) -> String {
        let base = self.base;
        let chain = format!("external-{}", self.name);
        let rule = || base.rule(&chain);
        let mut rules = Vec::new();
        match locals.as_ref().filter(|_| self.port.external_local) {
            None => {
                rules.push(rule().set_mark(base.mark));
                rules.push(rule().goto(chain_name(all)));
            }
            Some(locals) => {
                let pods = base.pod_range;
                let from_machine = || rule().match_fib_type(FibFlags::SADDR, RouteType::Local);
                let own = [from_machine().set_mark(base.mark), from_machine().goto(chain_name(all))];
                let mut to_nodes = Vec::new();
                for (node, pool) in base.nodes.iter().zip(&locals.by_node) {
                    let to_node = || rule().destination_in(node.ip);
                    if base.nodes.len() > 1 {
                        to_nodes.push(to_node().source_in(base.nodes[0].range.network()).goto(chain_name(pool)));
                    }
                    let from_itself = to_node().source_in(node.range);
                    to_nodes.push(from_itself.goto(chain_name(all)));
                    to_nodes.push(to_node().goto(chain_name(pool)));
                }
                match base.nodes.len() {
                    1 => rules.extend(own.into_iter().chain(to_nodes)),
                    _ => rules.extend(to_nodes.into_iter().chain(own)),
                }
                let from_pod = rule().source_in(pods);
                rules.push(from_pod.goto(chain_name(all)));
                rules.push(rule().goto(chain_name(&locals.any)));
            }
        }
        self.chain(chain, rules)
    }

    /// The chain for load balancer IPs with `loadBalancerSourceRanges`: it drops the packets of all other clients.
    fn guarded_entry(&mut self, entry: &str) -> Option<String> {
        let sources = &self.port.guard.as_ref()?.sources;
        let chain = format!("guard-{}", self.name);
        let admit = |range: &IpNet| {
            let from = self.base.rule(&chain).source_in(*range);
            from.goto(chain_name(entry))
        };
        let mut rules: Vec<Rule> = sources.iter().map(admit).collect();
        rules.push(self.base.rule(&chain).drop());
        Some(self.chain(chain, rules))
    }

    /// The chain that selects one of the endpoints.
    fn pool(&mut self, label: &str, endpoints: &[Endpoint]) -> String {
        let chain = format!("{label}-{}", self.name);
        let rules = match (endpoints, self.port.affinity_seconds) {
            ([], _) => vec![self.base.rule(&chain).drop()],
            (_, Some(seconds)) => self.sticky(&chain, endpoints, seconds),
            (_, None) => {
                let translate = |(endpoint, left): (&Endpoint, u32)| {
                    one_in(left, self.translating(&chain)).set_destination(endpoint.ip, endpoint.port)
                };
                endpoints.iter().zip(left(endpoints)).map(translate).collect()
            }
        };
        self.chain(chain, rules)
    }

    /// Matches the protocol of the port, although only its packets get here: without that `nft` refuses to load the
    /// rule, and with it any saved ruleset that contains our table.
    fn translating(&self, chain: &str) -> Rule {
        self.base.rule(chain).match_l4proto(self.port.protocol.number())
    }

    /// Selects the endpoint that has this client in its set, else one at random. Either way the client's timeout starts
    /// again (N-08).
    fn sticky(&mut self, chain: &str, endpoints: &[Endpoint], seconds: u32) -> Vec<Rule> {
        let (mut known, mut chosen) = (Vec::new(), Vec::new());
        for (endpoint, left) in endpoints.iter().zip(left(endpoints)) {
            let set = format!("clients-{}-{}-{}", self.name, endpoint.ip, endpoint.port).replace(':', ".");
            let is_known = self.base.rule(chain).match_in_set(self.base.layout.source, &set);
            let to = self.sticky_endpoint(set, *endpoint, seconds);
            known.push(is_known.goto(chain_name(&to)));
            chosen.push(one_in(left, self.base.rule(chain)).goto(chain_name(&to)));
        }
        known.extend(chosen);
        known
    }

    fn sticky_endpoint(&mut self, set: String, endpoint: Endpoint, seconds: u32) -> String {
        let chain = format!("endpoint-{}-{}-{}", self.name, endpoint.ip, endpoint.port).replace(':', ".");
        let affinity = AffinitySet { name: set.clone(), seconds };
        if self.out.affinity.insert(affinity) {
            let remember = self.base.rule(&chain).update_in_set(self.base.layout.source, &set, None);
            let translate = self.translating(&chain).set_destination(endpoint.ip, endpoint.port);
            self.chain(chain.clone(), vec![remember, translate]);
        }
        chain
    }
}

/// For each endpoint, how many are left including itself.
fn left(endpoints: &[Endpoint]) -> impl Iterator<Item = u32> {
    (1..=endpoints.len() as u32).rev()
}

/// Applies the rule to one of `left` packets, at random. Together with [`left`] this gives every endpoint the same
/// share.
fn one_in(left: u32, rule: Rule) -> Rule {
    if left == 1 {
        return rule;
    }
    let number = Expr::Numgen { dreg: Register::R0, kind: NumgenKind::Random, modulus: left, offset: 0 };
    rule.expr(number).expr(Expr::Cmp { sreg: Register::R0, op: CmpOp::Eq, data: 0u32.to_ne_bytes().to_vec() })
}
