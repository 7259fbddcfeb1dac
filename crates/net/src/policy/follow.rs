//! Keeps the [`PolicyRules`] up to date with the head.
//!
//! Guarantees: without policies a change costs nothing. Otherwise a changed pod costs one look at each policy of its
//! namespace, and at each group that it can belong to; a changed policy or namespace, that for each pod of its
//! namespace. Only a group that is new looks at all pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use stead_api::{IpFamily, Key, KindName, Revision, TextMap};
use stead_store::{Expired, Head};

use super::compile::{Group, Pod, Policy, Refusal};
use super::rules::{Allowance, Allowed, Direction, GroupId, Member, Peer, PolicyRules};
use crate::proxy::Protocol;

const POLICIES: KindName = "networkpolicies.networking.k8s.io";
const NAMESPACES: KindName = "namespaces";
const PODS: KindName = "pods";

/// The DNS server is part of this machine. Policies name it as the pods that it stands for, as manifests for other
/// clusters do.
const DNS_NAMESPACE: &str = "kube-system";
const DNS_LABEL: (&str, &str) = ("k8s-app", "kube-dns");
const DNS_PORTS: [(&str, Protocol, u16); 2] = [("dns", Protocol::Udp, 53), ("dns-tcp", Protocol::Tcp, 53)];

/// The policies of a cluster and what follows for the pods of one machine, in one address family.
pub struct Policies {
    family: IpFamily,
    /// The nodes that run on this machine.
    nodes: BTreeSet<String>,
    dns_ip: IpAddr,
    seen: Option<Revision>,
    policies: BTreeMap<Key, Policy>,
    /// Those of all policies, by the namespace of their pods.
    refusals: BTreeMap<Arc<str>, Vec<Refusal>>,
    /// By the namespace of their pods, if that is a single one.
    groups: BTreeMap<Option<Arc<str>>, BTreeMap<GroupId, Group>>,
    /// Under which address each pod is in the rules. Empty without policies.
    addresses: BTreeMap<Key, IpAddr>,
    /// The same by address: for a moment two pods can have one.
    holders: BTreeSet<(IpAddr, Key)>,
    /// The addresses of pods whose status does not tell them yet.
    starting: BTreeMap<Key, IpAddr>,
    rules: PolicyRules,
}

/// What may have changed since the last head.
#[derive(Default)]
struct Changes {
    policies: BTreeSet<Key>,
    /// Those with other labels.
    namespaces: BTreeSet<Arc<str>>,
    pods: BTreeSet<Key>,
}

impl Policies {
    pub fn new(family: IpFamily, nodes: impl IntoIterator<Item = String>, dns_ip: IpAddr) -> Policies {
        Policies {
            family,
            nodes: nodes.into_iter().collect(),
            dns_ip,
            seen: None,
            policies: BTreeMap::new(),
            refusals: BTreeMap::new(),
            groups: BTreeMap::new(),
            addresses: BTreeMap::new(),
            holders: BTreeSet::new(),
            starting: BTreeMap::new(),
            rules: PolicyRules::default(),
        }
    }

    pub fn rules(&self) -> &PolicyRules {
        &self.rules
    }

    /// Updates the rules to this head. Returns whether any has changed.
    pub fn follow(&mut self, head: &Head) -> bool {
        let revision = head.snapshot.revision();
        if self.seen.is_some_and(|seen| seen >= revision) {
            return false;
        }
        let changes = self.seen.replace(revision).map(|seen| changes(head, seen));
        match changes {
            Some(Ok(changes)) if changes.policies.is_empty() && self.policies.is_empty() => false,
            Some(Ok(changes)) if !self.policies.is_empty() => self.update(head, changes),
            _ => self.read_whole(head),
        }
    }

    /// Makes the rules of a pod that is about to start: it must not run before they hold. Returns whether any has
    /// changed.
    pub fn expect(&mut self, head: &Head, uid: &str, ip: IpAddr) -> bool {
        if self.policies.is_empty() {
            return false;
        }
        let Some(pod) = head.snapshot.list(PODS, "").find(|pod| pod.meta.uid == uid) else { return false };
        self.starting.insert(pod.key.clone(), ip);
        self.settle(head, &pod.key)
    }

    fn read_whole(&mut self, head: &Head) -> bool {
        let before = std::mem::take(&mut self.rules);
        self.policies.clear();
        self.refusals.clear();
        self.groups.clear();
        self.addresses.clear();
        self.holders.clear();
        let policies = head.snapshot.list(POLICIES, "").map(|policy| policy.key.clone()).collect();
        self.update(head, Changes { policies, ..Changes::default() });
        self.rules != before
    }

    fn update(&mut self, head: &Head, changes: Changes) -> bool {
        let is_first = self.policies.is_empty();
        let mut separated = BTreeSet::new();
        for key in &changes.policies {
            let old = match head.snapshot.get(key) {
                Some(policy) => self.policies.insert(key.clone(), Policy::read(self.family, policy)),
                None => self.policies.remove(key),
            };
            let refusals = old.iter().chain(self.policies.get(key)).flat_map(|policy| &policy.refusals);
            separated.extend(refusals.filter_map(|refusal| refusal.pods.namespace().cloned()));
        }
        if !separated.is_empty() {
            self.refusals.clear();
            for refusal in self.policies.values().flat_map(|policy| &policy.refusals) {
                let Some(namespace) = refusal.pods.namespace() else { continue };
                self.refusals.entry(Arc::clone(namespace)).or_default().push(refusal.clone());
            }
        }
        if self.policies.is_empty() {
            self.groups.clear();
            self.addresses.clear();
            self.holders.clear();
            self.starting.clear();
            return std::mem::take(&mut self.rules) != PolicyRules::default();
        }
        let mut differs = !changes.policies.is_empty() && self.regroup(head);
        let mut pods = changes.pods;
        let touched: BTreeSet<&Arc<str>> = changes
            .policies
            .iter()
            .map(|policy| &policy.namespace)
            .chain(&changes.namespaces)
            .chain(&separated)
            .collect();
        let places = if is_first { vec![""] } else { touched.iter().map(|name| &***name).collect() };
        for place in places {
            pods.extend(head.snapshot.list(PODS, place).map(|pod| pod.key.clone()));
        }
        for pod in pods {
            differs |= self.settle(head, &pod);
        }
        if changes.namespaces.iter().any(|name| **name == *DNS_NAMESPACE) {
            differs |= self.dns_server().is_some_and(|server| self.join_groups(head, &server));
        }
        differs
    }

    /// Keeps the groups that policies name, and fills those that are new.
    fn regroup(&mut self, head: &Head) -> bool {
        let mut wanted: BTreeMap<&GroupId, &Group> = BTreeMap::new();
        for policy in self.policies.values() {
            wanted.extend(&policy.groups);
        }
        let gone: Vec<GroupId> = self.rules.groups.keys().filter(|id| !wanted.contains_key(id)).cloned().collect();
        self.groups.values_mut().for_each(|groups| groups.retain(|id, _| wanted.contains_key(id)));
        self.groups.retain(|_, groups| !groups.is_empty());
        for id in &gone {
            self.rules.groups.remove(id);
        }
        let mut differs = !gone.is_empty();
        let fresh: Vec<_> = wanted.into_iter().filter(|(id, _)| !self.rules.groups.contains_key(*id)).collect();
        let fresh: Vec<_> = fresh.into_iter().map(|(id, group)| (id.clone(), group.clone())).collect();
        if fresh.is_empty() {
            return differs;
        }
        differs = true;
        let pods = head
            .snapshot
            .list(PODS, "")
            .filter_map(|pod| Pod::read(self.family, pod, self.starting.get(&pod.key).copied()))
            .chain(self.dns_server());
        let mut members = vec![OrdSet::new(); fresh.len()];
        for pod in pods {
            let labels = namespace_labels(head, &pod.namespace);
            for ((_, group), members) in fresh.iter().zip(&mut members) {
                members.extend(group.member(&pod, &labels));
            }
        }
        for ((id, group), members) in fresh.into_iter().zip(members) {
            self.rules.groups.insert(id.clone(), members);
            self.groups.entry(group.namespace().cloned()).or_default().insert(id, group);
        }
        differs
    }

    /// Brings all that the rules say of a pod up to date.
    fn settle(&mut self, head: &Head, key: &Key) -> bool {
        let object = head.snapshot.get(key);
        let told = object.and_then(|object| Pod::read(self.family, object, None)).map(|pod| pod.ip);
        if object.is_none() || told.is_some() && told == self.starting.get(key).copied() {
            self.starting.remove(key);
        }
        let pod = object.and_then(|object| Pod::read(self.family, object, self.starting.get(key).copied()));
        let mut differs = false;
        let known = self.addresses.get(key).copied();
        if let Some(ip) = known.filter(|ip| pod.as_ref().is_none_or(|pod| pod.ip != *ip)) {
            self.addresses.remove(key);
            self.holders.remove(&(ip, key.clone()));
            let before = self.rules.clone();
            self.withdraw(ip, &key.namespace);
            // Another pod may have the address by now.
            let first = Key::new(PODS, "", "");
            let heir = self.holders.range((ip, first)..).next().filter(|(other, _)| *other == ip);
            if let Some(heir) = heir.map(|(_, heir)| heir.clone()) {
                self.settle(head, &heir);
            }
            differs |= self.rules != before;
        }
        let Some(pod) = pod else { return differs };
        self.addresses.insert(key.clone(), pod.ip);
        self.holders.insert((pod.ip, key.clone()));
        differs |= self.join_groups(head, &pod);
        let (ingress, egress) = self.allowed(&pod);
        differs |= set(&mut self.rules.ingress, pod.ip, ingress);
        differs | set(&mut self.rules.egress, pod.ip, egress)
    }

    /// Removes the address of a pod of this namespace.
    fn withdraw(&mut self, ip: IpAddr, namespace: &Arc<str>) {
        set(&mut self.rules.ingress, ip, None);
        set(&mut self.rules.egress, ip, None);
        for (id, _) in possible_groups(&self.groups, namespace) {
            set_member(&mut self.rules.groups, id, ip, None);
        }
    }

    fn join_groups(&mut self, head: &Head, pod: &Pod) -> bool {
        let labels = namespace_labels(head, &pod.namespace);
        let mut differs = false;
        for (id, group) in possible_groups(&self.groups, &pod.namespace) {
            differs |= set_member(&mut self.rules.groups, id, pod.ip, group.member(pod, &labels));
        }
        differs
    }

    /// What all policies together allow a pod, in each direction; `None` where no policy selects it.
    fn allowed(&self, pod: &Pod) -> (Option<Allowed>, Option<Allowed>) {
        let is_here = pod.node.as_ref().is_some_and(|node| self.nodes.contains(node));
        let (mut ingress, mut egress) = (None::<BTreeSet<Allowance>>, None::<BTreeSet<Allowance>>);
        let first = Key::of(POLICIES, Arc::clone(&pod.namespace), "".into());
        let policies = self.policies.range(first..).take_while(|(key, _)| is_here && key.namespace == pod.namespace);
        for (_, policy) in policies.filter(|(_, policy)| policy.selects(pod)) {
            if let Some(more) = policy.ingress(pod) {
                ingress.get_or_insert_default().extend(more);
            }
            if let Some(more) = policy.egress() {
                egress.get_or_insert_default().extend(more.iter().cloned());
            }
        }
        for Refusal { pods, direction, peers } in self.refusals.get(&pod.namespace).into_iter().flatten() {
            if is_here && pods.member(pod, &TextMap::default()).is_some() {
                let allowed = if *direction == Direction::Ingress { &mut ingress } else { &mut egress };
                let allowed = allowed.get_or_insert_with(|| [Allowance { peer: Peer::Anyone, port: None }].into());
                allowed.insert(Allowance { peer: peers.clone(), port: None });
            }
        }
        (ingress.map(Arc::new), egress.map(Arc::new))
    }

    fn dns_server(&self) -> Option<Pod> {
        let port = |(name, protocol, number): (&str, Protocol, u16)| (name.to_owned(), protocol, number);
        (IpFamily::of(self.dns_ip) == self.family).then(|| Pod {
            ip: self.dns_ip,
            namespace: DNS_NAMESPACE.into(),
            name: "".into(),
            labels: [DNS_LABEL].into_iter().collect(),
            node: None,
            ports: DNS_PORTS.map(port).into(),
        })
    }
}

fn changes(head: &Head, seen: Revision) -> Result<Changes, Expired> {
    let mut changes = Changes::default();
    changes.policies.extend(head.history.since(POLICIES, seen)?.map(|event| event.key().clone()));
    changes.pods.extend(head.history.since(PODS, seen)?.map(|event| event.key().clone()));
    let namespaces = head.history.since(NAMESPACES, seen)?;
    let relabelled =
        namespaces.filter(|event| event.old.as_ref().is_none_or(|old| old.meta.labels != event.object.meta.labels));
    changes.namespaces.extend(relabelled.map(|event| Arc::clone(&event.key().name)));
    Ok(changes)
}

fn namespace_labels(head: &Head, name: &str) -> TextMap {
    head.snapshot.find(NAMESPACES, "", name).map(|namespace| namespace.meta.labels.clone()).unwrap_or_default()
}

/// The groups that pods of a namespace can belong to.
fn possible_groups<'a>(
    groups: &'a BTreeMap<Option<Arc<str>>, BTreeMap<GroupId, Group>>,
    namespace: &Arc<str>,
) -> impl Iterator<Item = (&'a GroupId, &'a Group)> {
    [None, Some(Arc::clone(namespace))].into_iter().filter_map(|place| groups.get(&place)).flatten()
}

fn set(pods: &mut OrdMap<IpAddr, Allowed>, ip: IpAddr, allowed: Option<Allowed>) -> bool {
    if pods.get(&ip) == allowed.as_ref() {
        return false;
    }
    match allowed {
        Some(allowed) => drop(pods.insert(ip, allowed)),
        None => drop(pods.remove(&ip)),
    }
    true
}

/// Makes this the only member of the group with its address.
fn set_member(groups: &mut OrdMap<GroupId, OrdSet<Member>>, group: &GroupId, ip: IpAddr, now: Option<Member>) -> bool {
    let lowest = Member { ip, port: None };
    let known = groups.get(group).and_then(|members| members.range(lowest..).next().copied());
    let known = known.filter(|member| member.ip == ip);
    if known == now {
        return false;
    }
    // A group that does not change stays shared with earlier copies of the rules.
    if let Some(members) = groups.get_mut(group) {
        known.map(|known| members.remove(&known));
        now.map(|now| members.insert(now));
    }
    true
}
