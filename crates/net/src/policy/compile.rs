//! Turns one NetworkPolicy into rules that can be asked about a pod.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::networking::v1::{
    IPBlock, NetworkPolicy, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector as TypedSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use stead_api::{IpFamily, IpNet, LabelSelector, Object, TextMap, address_number};
use stead_kinds::networkpolicy::separation::{Party, Separation};
use stead_kinds::pod::containers::main_and_sidecars;

use super::rules::{Allowance, Allowed, Direction, GroupId, Member, Peer, PortRange};
use crate::proxy::Protocol;

/// What policies see of a pod that has an address of its own.
pub struct Pod {
    pub ip: IpAddr,
    pub namespace: Arc<str>,
    pub name: Arc<str>,
    pub labels: TextMap,
    /// `None` for the DNS server, which is no pod.
    pub node: Option<String>,
    pub ports: Vec<NamedPort>,
}

/// Name, protocol and number of a container's port.
pub type NamedPort = (String, Protocol, u16);

impl Pod {
    /// `None` for pods without an address, those that are over, and those in the node's network, which count as the
    /// node. `starting` is the address of a pod whose status does not tell it yet.
    pub fn read(family: IpFamily, object: &Object, starting: Option<IpAddr>) -> Option<Pod> {
        let pod = object.view::<core::Pod>();
        let (spec, status) = (pod.spec.as_ref()?, pod.status.as_ref());
        let is_over = matches!(status.and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"));
        if is_over || spec.host_network == Some(true) {
            return None;
        }
        let named = |port: &core::ContainerPort| {
            let name = port.name.clone().filter(|name| !name.is_empty())?;
            Some((name, protocol(port.protocol.as_deref())?, u16::try_from(port.container_port).ok()?))
        };
        Some(Pod {
            ip: starting.or_else(|| crate::catalog::pod_ip(status?, family))?,
            namespace: Arc::clone(&object.key.namespace),
            name: Arc::clone(&object.key.name),
            labels: object.meta.labels.clone(),
            node: spec.node_name.clone(),
            ports: main_and_sidecars(spec).flat_map(|c| c.ports.iter().flatten()).filter_map(named).collect(),
        })
    }

    /// The number of the first port with this name.
    fn port(&self, name: &str, protocol: Protocol) -> Option<u16> {
        self.ports.iter().find(|port| port.0 == name && port.1 == protocol).map(|port| port.2)
    }
}

/// Pods that a policy names as peers.
#[derive(Clone)]
pub struct Group {
    namespaces: Namespaces,
    pods: LabelSelector,
    within: Option<(IpAddr, IpAddr)>,
    port: Option<(String, Protocol)>,
    only: Option<Party>,
    except: Option<Party>,
}

#[derive(Clone)]
enum Namespaces {
    Own(Arc<str>),
    Selected(LabelSelector),
}

impl Group {
    const EVERYBODY: Group = Group {
        namespaces: Namespaces::Selected(LabelSelector::EVERYTHING),
        pods: LabelSelector::EVERYTHING,
        within: None,
        port: None,
        only: None,
        except: None,
    };

    fn of_party(party: &Party, except: Option<&Party>) -> Group {
        let namespaces = Namespaces::Own(party.namespace.as_str().into());
        Group { namespaces, only: Some(party.clone()), except: except.cloned(), ..Group::EVERYBODY }
    }

    fn id(&self) -> GroupId {
        let namespaces = match &self.namespaces {
            Namespaces::Own(name) => name.to_string(),
            Namespaces::Selected(selector) => format!("{{{selector}}}"),
        };
        let mut text = format!("{namespaces}/{{{}}}", self.pods);
        if let Some((first, last)) = self.within {
            text += &format!("{first}-{last}");
        }
        if let Some((name, protocol)) = &self.port {
            text += &format!(":{name}/{}", protocol.as_str());
        }
        for (sign, party) in [('&', &self.only), ('-', &self.except)] {
            if let Some(party) = party {
                text += &format!("{sign}({party})");
            }
        }
        GroupId { text: text.into(), of_ports: self.port.is_some() }
    }

    /// The only namespace that its pods are in; `None` if they can be anywhere.
    pub fn namespace(&self) -> Option<&Arc<str>> {
        match &self.namespaces {
            Namespaces::Own(name) => Some(name),
            Namespaces::Selected(_) => None,
        }
    }

    /// How the pod, whose namespace has these labels, belongs to the group.
    pub fn member(&self, pod: &Pod, namespace: &TextMap) -> Option<Member> {
        let is_there = match &self.namespaces {
            Namespaces::Own(name) => *name == pod.namespace,
            Namespaces::Selected(selector) => selector.matches(namespace),
        };
        let is_within = self.within.is_none_or(|(first, last)| (first..=last).contains(&pod.ip));
        if !is_there || !is_within || !self.pods.matches(&pod.labels) {
            return None;
        }
        let is_in = |party: &Party| pod.node.is_some() && party.has(&pod.namespace, &pod.name);
        if !self.only.as_ref().is_none_or(is_in) || self.except.as_ref().is_some_and(is_in) {
            return None;
        }
        let port = match &self.port {
            Some((name, protocol)) => Some((*protocol, pod.port(name, *protocol)?)),
            None => None,
        };
        Some(Member { ip: pod.ip, port })
    }
}

/// A NetworkPolicy, ready to be asked.
pub struct Policy {
    selects: LabelSelector,
    /// `None` if the policy is not about ingress.
    ingress: Option<Ingress>,
    egress: Option<Allowed>,
    pub groups: BTreeMap<GroupId, Group>,
    pub refusals: Vec<Refusal>,
}

/// What a separation refuses to some pods, which may be in another namespace than the policy.
#[derive(Clone)]
pub struct Refusal {
    pub pods: Group,
    pub direction: Direction,
    /// [`Peer::Never`] or [`Peer::Only`].
    pub peers: Peer,
}

#[derive(Default)]
struct Ingress {
    allowed: BTreeSet<Allowance>,
    /// Ports by name, whose numbers depend on the selected pod.
    named: Vec<(Peer, String, Protocol)>,
}

enum Port {
    Any,
    Range(PortRange),
    Named(String, Protocol),
}

impl Policy {
    pub fn read(family: IpFamily, object: &Object) -> Policy {
        let policy = object.view::<NetworkPolicy>();
        let none = NetworkPolicySpec::default();
        let spec = policy.spec.as_ref().unwrap_or(&none);
        let mut builder =
            PolicyBuilder { family, namespace: Arc::clone(&object.key.namespace), groups: BTreeMap::new() };
        let types = spec.policy_types.iter().flatten().collect::<Vec<_>>();
        // By default every policy is about ingress, and about egress if it has rules for that.
        let has_egress = spec.egress.as_ref().is_some_and(|rules| !rules.is_empty());
        let is_about =
            |word: &str, default: bool| if types.is_empty() { default } else { types.iter().any(|t| *t == word) };
        let ingress = is_about("Ingress", true).then(|| {
            let mut ingress = Ingress::default();
            for rule in spec.ingress.iter().flatten() {
                builder.ingress(list(&rule.from), list(&rule.ports), &mut ingress);
            }
            ingress
        });
        let egress = is_about("Egress", has_egress).then(|| {
            let mut allowed = BTreeSet::new();
            for rule in spec.egress.iter().flatten() {
                builder.egress(list(&rule.to), list(&rule.ports), &mut allowed);
            }
            Arc::new(allowed)
        });
        let refusals = Separation::of(object).map(|separation| builder.refusals(&separation)).unwrap_or_default();
        Policy { refusals, selects: selector(spec.pod_selector.as_ref()), ingress, egress, groups: builder.groups }
    }

    pub fn selects(&self, pod: &Pod) -> bool {
        self.selects.matches(&pod.labels)
    }

    /// What it allows to reach a pod that it selects; `None` if it says nothing about that.
    pub fn ingress(&self, pod: &Pod) -> Option<BTreeSet<Allowance>> {
        let ingress = self.ingress.as_ref()?;
        let mut allowed = ingress.allowed.clone();
        for (peer, name, protocol) in &ingress.named {
            if let Some(port) = pod.port(name, *protocol) {
                let port = Some(PortRange { protocol: *protocol, first: port, last: port });
                allowed.insert(Allowance { peer: peer.clone(), port });
            }
        }
        Some(allowed)
    }

    pub fn egress(&self) -> Option<&Allowed> {
        self.egress.as_ref()
    }
}

/// A policy in the making.
struct PolicyBuilder {
    family: IpFamily,
    namespace: Arc<str>,
    groups: BTreeMap<GroupId, Group>,
}

/// The other side of a rule.
enum Side {
    Anyone,
    Range(IpAddr, IpAddr),
    Pods(Group),
}

impl PolicyBuilder {
    /// Both ends refuse, because only its own machine knows the address of a pod before that runs.
    fn refusals(&mut self, Separation { copy, originals, is_closed }: &Separation) -> Vec<Refusal> {
        let mut refusals = Vec::new();
        let own = Group::of_party(copy, None);
        for original in originals {
            let members = Group::of_party(original, Some(copy));
            let neighbours = Group::of_party(&Party::new(&original.namespace, None), Some(copy));
            for (from, to) in [(&own, &neighbours), (&members, &own)] {
                self.groups.extend([from, to].map(|group| (group.id(), group.clone())));
                refusals.push(Refusal {
                    pods: from.clone(),
                    direction: Direction::Egress,
                    peers: Peer::Never(to.id()),
                });
                refusals.push(Refusal {
                    pods: to.clone(),
                    direction: Direction::Ingress,
                    peers: Peer::Never(from.id()),
                });
            }
        }
        if *is_closed {
            let neighbours = Group::of_party(&Party::new(&copy.namespace, None), None);
            refusals.push(Refusal { pods: own, direction: Direction::Egress, peers: Peer::Only(neighbours.id()) });
            self.groups.insert(neighbours.id(), neighbours);
        }
        refusals
    }

    fn ingress(&mut self, from: &[NetworkPolicyPeer], ports: &[NetworkPolicyPort], into: &mut Ingress) {
        let ports = read_ports(ports);
        for side in self.sides(from) {
            let peer = self.peer(&side);
            for port in &ports {
                let port = match port {
                    Port::Any => None,
                    Port::Range(range) => Some(*range),
                    Port::Named(name, protocol) => {
                        into.named.push((peer.clone(), name.clone(), *protocol));
                        continue;
                    }
                };
                into.allowed.insert(Allowance { peer: peer.clone(), port });
            }
        }
    }

    fn egress(&mut self, to: &[NetworkPolicyPeer], ports: &[NetworkPolicyPort], into: &mut BTreeSet<Allowance>) {
        let ports = read_ports(ports);
        for side in self.sides(to) {
            for port in &ports {
                let (peer, port) = match port {
                    Port::Any => (self.peer(&side), None),
                    Port::Range(range) => (self.peer(&side), Some(*range)),
                    Port::Named(name, protocol) => {
                        let pods = match &side {
                            Side::Anyone => Group::EVERYBODY,
                            Side::Range(first, last) => Group { within: Some((*first, *last)), ..Group::EVERYBODY },
                            Side::Pods(group) => group.clone(),
                        };
                        (self.group(Group { port: Some((name.clone(), *protocol)), ..pods }), None)
                    }
                };
                into.insert(Allowance { peer, port });
            }
        }
    }

    fn peer(&mut self, side: &Side) -> Peer {
        match side {
            Side::Anyone => Peer::Anyone,
            Side::Range(first, last) => Peer::Range(*first, *last),
            Side::Pods(group) => self.group(group.clone()),
        }
    }

    fn group(&mut self, group: Group) -> Peer {
        let id = group.id();
        self.groups.entry(id.clone()).or_insert(group);
        Peer::Group(id)
    }

    /// A rule without peers is for anyone.
    fn sides(&self, peers: &[NetworkPolicyPeer]) -> Vec<Side> {
        if peers.is_empty() {
            return vec![Side::Anyone];
        }
        let mut sides = Vec::new();
        for peer in peers {
            if let Some(block) = &peer.ip_block {
                sides.extend(ranges(self.family, block).into_iter().map(|(first, last)| Side::Range(first, last)));
                continue;
            }
            let namespaces = match &peer.namespace_selector {
                Some(chosen) => Namespaces::Selected(selector(Some(chosen))),
                None => Namespaces::Own(Arc::clone(&self.namespace)),
            };
            sides.push(Side::Pods(Group {
                namespaces,
                pods: selector(peer.pod_selector.as_ref()),
                ..Group::EVERYBODY
            }));
        }
        sides
    }
}

/// Absent selectors of policies select everything; validation keeps out those that cannot be read.
fn selector(given: Option<&TypedSelector>) -> LabelSelector {
    match given {
        Some(given) => LabelSelector::from_typed(Some(given)).unwrap_or(LabelSelector::Nothing),
        None => LabelSelector::EVERYTHING,
    }
}

fn list<T>(given: &Option<Vec<T>>) -> &[T] {
    given.as_deref().unwrap_or_default()
}

fn protocol(word: Option<&str>) -> Option<Protocol> {
    Protocol::parse(word.unwrap_or("TCP"))
}

fn read_ports(given: &[NetworkPolicyPort]) -> Vec<Port> {
    if given.is_empty() {
        return vec![Port::Any];
    }
    let read = |port: &NetworkPolicyPort| {
        let protocol = protocol(port.protocol.as_deref())?;
        let number = |number: i32| u16::try_from(number).ok();
        Some(match &port.port {
            None => Port::Range(PortRange::all(protocol)),
            Some(IntOrString::String(name)) => Port::Named(name.clone(), protocol),
            Some(IntOrString::Int(first)) => Port::Range(PortRange {
                protocol,
                first: number(*first)?,
                last: number(port.end_port.unwrap_or(*first))?,
            }),
        })
    };
    given.iter().filter_map(read).collect()
}

/// The addresses of a block without its exceptions. None for a block of the other family.
fn ranges(family: IpFamily, block: &IPBlock) -> Vec<(IpAddr, IpAddr)> {
    let Some(whole) = family.range(&block.cidr) else { return Vec::new() };
    let mut except: Vec<IpNet> = block.except.iter().flatten().filter_map(|one| family.range(one)).collect();
    except.sort();
    let (mut next, mut found) = (whole.network(), Vec::new());
    for gap in except {
        if gap.network() > next {
            found.push((next, family.numbered(address_number(gap.network()) - 1)));
        }
        if gap.broadcast() >= whole.broadcast() {
            return found;
        }
        next = next.max(family.numbered(address_number(gap.broadcast()) + 1));
    }
    found.push((next, whole.broadcast()));
    found
}
