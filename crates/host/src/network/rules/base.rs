//! The part of a cluster's table that does not depend on its Services: hooks, shared sets, masquerading and filters.
//!
//! Contract: a packet to a Service address that was not translated is rejected, never forwarded. Traffic from pods to
//! addresses outside the pod range is masqueraded. Packets marked by an external entry, and packets from a pod to
//! itself, get the node's address as source, so that replies pass this machine.
//! Pods of other clusters on this machine are treated like external clients: they reach only what this cluster
//! publishes, not the addresses of its pods and Services. Each cluster handles the addresses of its own nodes first, in
//! a hook before the common one, so two clusters may use the same node port.

use std::net::{IpAddr, Ipv6Addr};

use nlink::netlink::nftables::types::{CtStatus, FibFlags, FibResult};
use nlink::netlink::nftables::{
    BaseChain, Chain, CmpOp, CtDirection, CtKey, CtState, Expr, Field, FilterHook, LookupExpr, Match, MetaKey, NatHook,
    PayloadBase, Priority, Register, Rule, Set, SetKeyType, Value,
};
use nlink::netlink::types::route::RouteType;
use stead_api::IpNet;

use super::family::{EitherFamily, IPV4, IPV6, Layout, octets};
use super::policy;
use super::table::{AffinitySet, SharedKey, SharedSet, Step, chain_name};
use crate::network::config::NetworkConfig;
use crate::network::links::HOST_MAC;

/// The maximum number of clients in a session affinity set. Further clients are balanced without affinity.
const AFFINITY_CLIENTS_MAX: u32 = 65_536;
/// Runs before the common `nat` hooks, for the nodes' own addresses.
const BEFORE_DSTNAT: Priority = Priority::Custom(-101);

/// The properties of a cluster's table that do not change.
pub struct Base {
    pub table: String,
    pub layout: Layout,
    pub pod_range: IpNet,
    pub service_range: IpNet,
    /// The addresses of those two Services, which have only IPv4.
    pub dns_and_api: Vec<IpAddr>,
    balancer_range: Option<IpNet>,
    pub nodes: Vec<Node>,
    link_prefix: String,
    dns_link: String,
    /// Packets with this mark get the node's address as source. Derived from the cluster's id, so that clusters on one
    /// machine do not handle each other's packets.
    pub mark: u32,
}

/// A node of this machine, in the family of the table.
pub struct Node {
    pub name: String,
    pub ip: IpAddr,
    pub range: IpNet,
}

impl Base {
    /// The table for IPv6, if the cluster has that.
    pub fn of_ipv6(config: &NetworkConfig) -> Option<Base> {
        let (ranges, pods) = (config.ipv6?, config.dual_stack()?);
        let nodes = config.nodes.iter().map(|node| Node {
            name: node.name.clone(),
            ip: pods.ipv6_of(node.node_ip()).into(),
            range: pods.ipv6_range_of(node.range).into(),
        });
        Some(Base {
            layout: IPV6,
            pod_range: ranges.pods.into(),
            service_range: ranges.services.into(),
            dns_and_api: Vec::new(),
            balancer_range: None,
            nodes: nodes.collect(),
            ..Base::new(config)
        })
    }

    /// The table for IPv4.
    pub fn new(config: &NetworkConfig) -> Base {
        let hash = stead_api::fnv1a(config.cluster_id.as_bytes());
        Base {
            table: format!("stead-{}", config.cluster_id),
            layout: IPV4,
            pod_range: config.pod_range.into(),
            service_range: config.service_range.into(),
            dns_and_api: config.service_range.nth(1).into_iter().chain([config.dns_ip]).map(IpAddr::V4).collect(),
            balancer_range: config.balancer_range.map(Into::into),
            nodes: config
                .nodes
                .iter()
                .map(|node| Node { name: node.name.clone(), ip: node.node_ip().into(), range: node.range.into() })
                .collect(),
            link_prefix: config.link_prefix(),
            dns_link: config.dns_link(),
            mark: 0x4000_0000 | (hash as u32 & 0x0fff_ffff),
        }
    }

    pub fn create(&self, steps: &mut Vec<Step>) {
        for set in SharedSet::ALL {
            steps.push(Step::AddSet(Box::new(self.shared_set(set))));
        }
        for name in [SERVICES, NODE_PORTS, OTHER_CLUSTERS] {
            steps.push(Step::AddChain(Box::new(self.chain(name))));
        }
        for (name, hook) in self.hooks() {
            steps.push(Step::AddChain(Box::new(self.chain(name).base(hook))));
        }
        // The first packet of a connection has passed all other rules of this chain.
        let established = self.rule("filter-forward").match_ct_state(CtState::ESTABLISHED).accept();
        steps.push(Step::AddRule(Box::new(established)));
        let rules = self.translation_rules();
        let rules =
            rules.into_iter().chain(self.source_rules()).chain(self.other_cluster_rules()).chain(self.guard_rules());
        steps.extend(rules.map(|rule| Step::AddRule(Box::new(rule))));
        // Last in its hooks: what it lets pass is not looked at again.
        policy::create(self, steps);
    }

    pub fn hooks(&self) -> [(&'static str, BaseChain); 8] {
        let nat = BaseChain::nat;
        let filter = |hook| BaseChain::filter(hook, Priority::Filter);
        [
            ("prerouting-node", nat(NatHook::Prerouting, BEFORE_DSTNAT)),
            ("output-node", nat(NatHook::Output, BEFORE_DSTNAT)),
            ("prerouting", nat(NatHook::Prerouting, Priority::DstNat)),
            ("output", nat(NatHook::Output, Priority::DstNat)),
            ("postrouting", nat(NatHook::Postrouting, Priority::SrcNat)),
            ("filter-input", filter(FilterHook::Input)),
            ("filter-forward", filter(FilterHook::Forward)),
            ("filter-output", filter(FilterHook::Output)),
        ]
    }

    /// Selects the chain for a packet's destination.
    fn translation_rules(&self) -> Vec<Rule> {
        let mut rules = Vec::new();
        for hook in ["prerouting-node", "output-node"] {
            for node in &self.nodes {
                let to_node = self.rule(hook).destination_in(node.ip);
                rules.push(to_node.jump(chain_name(NODE_PORTS)));
            }
        }
        for hook in ["prerouting", "output"] {
            rules.push(self.rule(hook).jump(chain_name(SERVICES)));
        }
        let by_address = LookupExpr::new(SharedSet::Addresses.name(), Register::R0);
        rules.push(
            with(self.rule(SERVICES), address_and_port(&self.layout))
                .expr(Expr::Lookup(by_address.dreg(Register::Verdict))),
        );
        if self.pod_range.addr().is_ipv6() {
            // IPv6 cannot route from loopback to a pod. Without this, clients of `localhost` would hang instead of
            // trying IPv4.
            rules.push(self.rule(SERVICES).match_daddr_v6(Ipv6Addr::LOCALHOST, 128).accept());
        }
        // The nodes' addresses may lie in the Service range that a user has configured. That range has no node ports.
        let services = self.service_range;
        rules.push(
            self.rule(SERVICES)
                .match_daddr_not(services.network(), services.prefix_len())
                .match_fib_type(FibFlags::DADDR, RouteType::Local)
                .jump(chain_name(NODE_PORTS)),
        );
        let by_port = LookupExpr::new(SharedSet::NodePorts.name(), Register::R0);
        rules
            .push(with(self.rule(NODE_PORTS), protocol_and_port()).expr(Expr::Lookup(by_port.dreg(Register::Verdict))));
        rules
    }

    /// Selects the source address of packets.
    fn source_rules(&self) -> Vec<Rule> {
        let (pods, node) = (self.pod_range, self.nodes[0].ip);
        let rule = || self.rule("postrouting");
        vec![
            // The DNS server is on this machine and may see the client's address.
            rule().match_oif(&self.dns_link).accept(),
            rule().match_mark(self.mark).destination_in(pods).set_source(node),
            rule().match_mark(self.mark).masquerade(),
            with(rule(), to_itself(&self.layout)).set_source(node),
            rule().source_in(pods).match_daddr_not(pods.network(), pods.prefix_len()).masquerade(),
        ]
    }

    /// Restricts pods of other clusters on this machine. Their packets are recognised by the destination MAC address,
    /// which is the same for the pods of all clusters.
    fn other_cluster_rules(&self) -> Vec<Rule> {
        let mac = vec![
            load(Register::R0, PayloadBase::LinkLayer, 0, HOST_MAC.len() as u32),
            Expr::Cmp { sreg: Register::R0, op: CmpOp::Eq, data: HOST_MAC.to_vec() },
        ];
        let ours = Value::NamePrefix(self.link_prefix.clone());
        let from_other_clusters =
            |hook| with(self.rule(hook).then(Match::ne(Field::Iifname, ours.clone())), mac.clone());
        // The original destination, before it was translated.

        let asked_a_service = vec![
            Expr::CtDirectional {
                dreg: Register::R0,
                key: self.layout.original_destination,
                direction: CtDirection::Original,
            },
            masked(octets(self.service_range.netmask())),
            Expr::Cmp { sreg: Register::R0, op: CmpOp::Eq, data: octets(self.service_range.network()) },
        ];
        vec![
            from_other_clusters("filter-forward").match_oif_prefix(&self.link_prefix).jump(chain_name(OTHER_CLUSTERS)),
            with(self.rule(OTHER_CLUSTERS), not_translated()).refuse(&self.layout),
            with(self.rule(OTHER_CLUSTERS), asked_a_service.clone()).refuse(&self.layout),
            with(from_other_clusters("filter-input"), asked_a_service).refuse(&self.layout),
        ]
    }

    /// Rejects or drops invalid traffic.
    fn guard_rules(&self) -> Vec<Rule> {
        let input = self.rule("filter-input");
        let invalid = match self.pod_range {
            // With route_localnet, replies to 127.0.0.1:nodePort are accepted. Nothing else may reach loopback from
            // outside.
            IpNet::V4(_) => with(input.match_iif_not("lo").match_daddr_v4([127, 0, 0, 0].into(), 8), not_translated()),
            // Policies do not know the link-local addresses of pods.
            IpNet::V6(pods) => {
                input.match_iif_prefix(&self.link_prefix).match_saddr_v6_not(pods.network(), pods.prefix_len())
            }
        };
        let mut rules = vec![invalid.drop()];
        for hook in ["filter-input", "filter-forward", "filter-output"] {
            let refused = LookupExpr::new(SharedSet::RefusedAddresses.name(), Register::R0);
            rules.push(
                with(self.rule(hook), address_and_port(&self.layout)).expr(Expr::Lookup(refused)).refuse(&self.layout),
            );
        }
        let ranges = || self.balancer_range.into_iter().chain([self.service_range]);
        for (hook, range) in
            ["filter-forward", "filter-output"].into_iter().flat_map(|hook| ranges().map(move |range| (hook, range)))
        {
            rules.push(
                self.rule(hook)
                    .match_oif_not(&self.dns_link)
                    .destination_in(range)
                    .expr(Expr::Fib { dreg: Register::R0, result: FibResult::AddrType, flags: FibFlags::DADDR })
                    .expr(Expr::Cmp {
                        sreg: Register::R0,
                        op: CmpOp::Neq,
                        data: u32::from(RouteType::Local as u8).to_ne_bytes().to_vec(),
                    })
                    .refuse(&self.layout),
            );
        }
        let refused = LookupExpr::new(SharedSet::RefusedNodePorts.name(), Register::R0);
        let local = with(self.rule("filter-input"), not_translated());
        let local = with(local, protocol_and_port());
        rules.push(local.expr(Expr::Lookup(refused)).refuse(&self.layout));
        rules
    }

    pub fn rule(&self, chain: &str) -> Rule {
        Rule::new(&self.table, chain).family(self.layout.table)
    }

    pub fn chain(&self, name: &str) -> Chain {
        Chain::new(self.table.as_str(), name)
            .expect("table and chain names are short and without NUL")
            .family(self.layout.table)
    }

    pub fn set(&self, name: &str, key: SetKeyType) -> Set {
        Set::new(&self.table, name).family(self.layout.table).key_type(key)
    }

    pub fn affinity_set(&self, set: &AffinitySet) -> Set {
        self.set(&set.name, self.layout.key.clone())
            .dynamic()
            .timeout(std::time::Duration::from_secs(set.seconds.into()))
            .size(AFFINITY_CLIENTS_MAX)
    }

    pub fn shared(&self, key: SharedKey) -> Set {
        self.shared_set(key.set())
    }

    fn shared_set(&self, set: SharedSet) -> Set {
        use SetKeyType::{Concat, InetProto, InetService};
        let address = || Concat(vec![self.layout.key.clone(), InetProto, InetService]);
        let port = || Concat(vec![InetProto, InetService]);
        let make = |key| self.set(set.name(), key);
        match set {
            SharedSet::Addresses => make(address()).vmap(),
            SharedSet::NodePorts => make(port()).vmap(),
            SharedSet::RefusedAddresses => make(address()),
            SharedSet::RefusedNodePorts => make(port()),
            SharedSet::Hairpin => make(Concat(vec![self.layout.key.clone(); 2])),
        }
    }
}

const SERVICES: &str = "services";
const NODE_PORTS: &str = "node-ports";
const OTHER_CLUSTERS: &str = "strangers";

/// Appends expressions to a rule.
pub fn with(rule: Rule, expressions: Vec<Expr>) -> Rule {
    expressions.into_iter().fold(rule, Rule::expr)
}

/// Loads destination address, protocol and destination port into the registers, in the format of the address sets'
/// keys.
pub fn address_and_port(layout: &Layout) -> Vec<Expr> {
    vec![
        load(Register::R0, PayloadBase::Network, layout.source_offset + layout.address_bytes, layout.address_bytes),
        meta(layout.after_address[0], MetaKey::L4Proto),
        load(layout.after_address[1], PayloadBase::Transport, 2, 2),
    ]
}

/// Continues only for packets that a Service has led from a pod to itself.
pub fn to_itself(layout: &Layout) -> Vec<Expr> {
    let Layout { source_offset, address_bytes, .. } = *layout;
    vec![
        load(Register::R0, PayloadBase::Network, source_offset, address_bytes),
        load(layout.after_address[0], PayloadBase::Network, source_offset + address_bytes, address_bytes),
        Expr::Lookup(LookupExpr::new(SharedSet::Hairpin.name(), Register::R0)),
    ]
}

/// Loads protocol and destination port.
fn protocol_and_port() -> Vec<Expr> {
    vec![meta(Register::R0, MetaKey::L4Proto), load(Register::Reg32_01, PayloadBase::Transport, 2, 2)]
}

/// Continues only for packets of connections whose destination was not translated.
fn not_translated() -> Vec<Expr> {
    let dst_nat = CtStatus::DST_NAT.bits().to_ne_bytes().to_vec();
    let zero = vec![0; dst_nat.len()];
    vec![
        Expr::Ct { dreg: Register::R0, key: CtKey::Status },
        masked(dst_nat),
        Expr::Cmp { sreg: Register::R0, op: CmpOp::Eq, data: zero },
    ]
}

/// Applies a mask to the first register.
fn masked(mask: Vec<u8>) -> Expr {
    let (len, xor) = (mask.len() as u32, vec![0; mask.len()]);
    Expr::Bitwise { sreg: Register::R0, dreg: Register::R0, len, mask, xor }
}

pub fn load(dreg: Register, base: PayloadBase, offset: u32, len: u32) -> Expr {
    Expr::Payload { dreg, base, offset, len }
}

fn meta(dreg: Register, key: MetaKey) -> Expr {
    Expr::Meta { dreg, key }
}
