//! The nodes as the scheduler sees them: the resources that their pods use, and the properties of the node, decoded
//! once per version.
//!
//! The nodes are in a list sorted by name, so that a search can start anywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use stead_api::texts::compare;
use stead_api::{Object, fnv1a};
use stead_json::Name;
use stead_kinds::machine::has_joined;
use stead_kinds::pod::placement::{PodHostPort, host_ports};
use stead_kinds::pod::resource_list;

use super::counts::{count_down, count_up};
use super::object_version::ObjectVersion;
use super::read_count;
use crate::facts::names::HOSTNAME;
use crate::facts::resources::{self, Sums};
use crate::facts::state::{self, assumed, nominated, placed};

/// The resources of a node that one pod uses.
#[derive(Clone, Debug, PartialEq)]
pub struct PodUsage {
    requested: Sums,
    ports: Vec<PodHostPort>,
    owner: Option<u64>,
    priority: i32,
    claims: usize,
}

impl PodUsage {
    pub fn of(object: &Object, pod: &Pod) -> PodUsage {
        let spec = pod.spec.as_ref();
        PodUsage {
            requested: Sums::of(&resources::occupied_by(pod)),
            ports: host_ports(pod).into_iter().collect(),
            owner: owner_digest(object),
            priority: spec.and_then(|spec| spec.priority).unwrap_or(0),
            claims: state::claim_names("", pod).len(),
        }
    }
}

/// Stands for the controller of a pod. If two had the same digest, their pods would only be spread together.
pub fn owner_digest(pod: &Object) -> Option<u64> {
    pod.meta.controller().map(|owner| fnv1a(owner.uid.as_bytes()))
}

/// The resources of a node that all its pods use together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeUsage {
    pub pods: i64,
    /// A claim counts once for each pod that uses it.
    pub claims: usize,
    pub requested: Sums,
    /// The number of pods by host port, by controller and by priority.
    ports: BTreeMap<PodHostPort, u32>,
    owners: BTreeMap<u64, u32>,
    priorities: BTreeMap<i32, u32>,
}

impl NodeUsage {
    pub fn add(&mut self, usage: &PodUsage) {
        self.pods += 1;
        self.claims += usage.claims;
        self.requested.add(&usage.requested);
        usage.ports.iter().for_each(|port| count_up(&mut self.ports, port));
        usage.owner.iter().for_each(|owner| count_up(&mut self.owners, owner));
        count_up(&mut self.priorities, &usage.priority);
    }

    pub fn subtract(&mut self, usage: &PodUsage) {
        self.pods -= 1;
        self.claims -= usage.claims;
        self.requested.subtract(&usage.requested);
        usage.ports.iter().for_each(|port| count_down(&mut self.ports, port));
        usage.owner.iter().for_each(|owner| count_down(&mut self.owners, owner));
        count_down(&mut self.priorities, &usage.priority);
    }

    pub fn ports(&self) -> impl Iterator<Item = &PodHostPort> {
        self.ports.keys()
    }

    pub fn of_owner(&self, digest: u64) -> u32 {
        self.owners.get(&digest).copied().unwrap_or(0)
    }

    pub fn lowest_priority(&self) -> Option<i32> {
        self.priorities.first_key_value().map(|(priority, _)| *priority)
    }
}

/// The properties of a node that the scheduler needs for every pod.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeProperties {
    pub object: ObjectVersion,
    /// The label that most topology keys name. Here it is read without following pointers.
    hostname: Option<Name>,
    pub allocatable: Sums,
    /// `None` if the node reports no limit.
    pub pods_max: Option<i64>,
    pub is_ready: bool,
    pub is_unschedulable: bool,
    pub taints: Vec<Taint>,
    pod_cidr: Option<stead_api::Cidr>,
}

impl NodeProperties {
    fn of(object: &Arc<Object>) -> NodeProperties {
        let node = object.view::<Node>();
        let allocatable = resources::allocatable(&node);
        let spec = node.spec.as_ref();
        NodeProperties {
            object: ObjectVersion(Arc::clone(object)),
            hostname: object.meta.label(HOSTNAME).map(Name::new),
            allocatable: Sums::of(&allocatable),
            pods_max: allocatable.get("pods").copied(),
            is_ready: state::is_node_ready(&node),
            is_unschedulable: spec.and_then(|s| s.unschedulable) == Some(true),
            taints: spec.and_then(|s| s.taints.clone()).unwrap_or_default(),
            pod_cidr: spec.and_then(|s| s.pod_cidr.as_ref()?.parse().ok()),
        }
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        if key == HOSTNAME { self.hostname.as_deref() } else { self.object.0.meta.label(key) }
    }
}

/// A node with the resources that its pods use.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeInfo {
    pub name: Arc<str>,
    /// `None` if the node does not exist but pods are bound to it.
    pub properties: Option<NodeProperties>,
    pub usage: NodeUsage,
    /// The number of unscheduled pods that have nominated this node and are not in `usage`.
    pub nominations: u32,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Nodes {
    /// Sorted by name. Boxed, because a new node moves those behind it.
    all: Vec<(Name, Box<NodeInfo>)>,
    existing: usize,
    /// The names by whether a node is simulated, and then by whether it has joined.
    by_origin: [[BTreeSet<Name>; 2]; 2],
    /// The names of the nodes by their hostname label, to which volumes are tied.
    by_hostname: BTreeMap<String, BTreeSet<Arc<str>>>,
    /// The number of nodes by the last and the first address of their pod range.
    pod_ranges: BTreeMap<(Ipv4Addr, Ipv4Addr), u32>,
}

impl Nodes {
    /// The number of existing nodes.
    pub fn count(&self) -> usize {
        self.existing
    }

    pub fn get(&self, name: &str) -> Option<&NodeInfo> {
        read_count::add(1);
        self.position(name).ok().map(|index| &*self.all[index].1)
    }

    /// The names of the nodes with this value of the hostname label.
    pub fn with_hostname(&self, hostname: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.by_hostname.get(hostname).into_iter().flatten().map(|name| &**name)
    }

    pub fn has_joined(&self, name: &str) -> bool {
        self.by_origin.iter().any(|[_, joined]| joined.contains(name))
    }

    /// The server's own nodes, which a cluster loses last, then those that have joined, then simulated ones.
    pub fn own_first(&self) -> impl Iterator<Item = &NodeProperties> {
        self.by_origin.iter().flatten().flatten().filter_map(|name| self.get(name)?.properties.as_ref())
    }

    /// The length of the list, which also has the missing nodes that pods are bound to.
    pub fn listed(&self) -> usize {
        self.all.len()
    }

    /// The nodes by name, from the first one after this name.
    pub fn after<'n>(&'n self, name: &str) -> impl Iterator<Item = (&'n NodeInfo, &'n NodeProperties)> + use<'n> {
        let start = self.position(name).map_or_else(|next| next, |found| found + 1);
        self.all[start..].iter().filter_map(|(_, info)| with_properties(info))
    }

    /// The list for a search that ends early, without the nodes that it has passed. The uid of the pod or claim decides
    /// where it begins. In a large cluster it leaps through the list, because nodes with similar names are often alike:
    /// full, tainted, or in one zone. `expected`: how many nodes the search is likely to read.
    pub fn scattered<'n>(
        &'n self,
        uid: &str,
        passed: usize,
        expected: usize,
    ) -> impl Iterator<Item = &'n NodeInfo> + use<'n> {
        let count = self.all.len();
        let leap = leap_through(count);
        let hash = uid.bytes().fold(0usize, |hash, b| hash.wrapping_mul(31).wrapping_add(b.into()));
        let start = hash.checked_rem(count).map(|first| (first + passed * leap) % count);
        let next = move |index: &usize| Some(if index + leap < count { index + leap } else { index + leap - count });
        let nodes = std::iter::successors(start, next).take(count - passed).map(|index| &*self.all[index].1);
        nodes.clone().take(expected).for_each(prefetch);
        nodes.inspect(|_| read_count::add(1))
    }

    /// The last and the first address of the nodes' pod ranges that end at this address or later.
    pub fn pod_ranges_from(&self, address: Ipv4Addr) -> impl Iterator<Item = (Ipv4Addr, Ipv4Addr)> {
        self.pod_ranges.range((address, Ipv4Addr::UNSPECIFIED)..).map(|(ends, _)| *ends)
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.all.binary_search_by(|(other, _)| compare(other, name))
    }

    /// Changes the entry of a node. Adds a missing entry, and removes an empty one.
    fn change(&mut self, name: &str, change: impl FnOnce(&mut NodeInfo)) {
        let index = self.position(name).unwrap_or_else(|index| {
            let new = NodeInfo { name: name.into(), properties: None, usage: NodeUsage::default(), nominations: 0 };
            self.all.insert(index, (name.into(), Box::new(new)));
            index
        });
        let info = &mut self.all[index].1;
        let was_node = info.properties.is_some();
        change(info);
        self.existing = self.existing + usize::from(info.properties.is_some()) - usize::from(was_node);
        if info.properties.is_none() && info.usage.pods == 0 && info.nominations == 0 {
            self.all.remove(index);
        }
    }

    /// Follows a write of a node. Returns the properties that it had.
    pub fn node(&mut self, name: &str, old: Option<&Object>, object: Option<&Arc<Object>>) -> Option<NodeProperties> {
        let is_indexed_alike = old
            .zip(object)
            .is_some_and(|(old, new)| old.meta.labels == new.meta.labels && has_joined(old) == has_joined(new));
        if !is_indexed_alike {
            old.into_iter().for_each(|old| self.index_node(name, old, false));
            object.into_iter().for_each(|new| self.index_node(name, new, true));
        }
        let pod_range = |node: &NodeProperties| node.pod_cidr.map(|cidr| (cidr.last(), cidr.first()));
        let (mut before, after) = (None, object.map(NodeProperties::of));
        after.iter().filter_map(pod_range).for_each(|range| count_up(&mut self.pod_ranges, &range));
        self.change(name, |info| before = std::mem::replace(&mut info.properties, after));
        before.iter().filter_map(pod_range).for_each(|range| count_down(&mut self.pod_ranges, &range));
        before
    }

    fn index_node(&mut self, name: &str, node: &Object, is_added: bool) {
        if let Some(hostname) = node.meta.label(HOSTNAME) {
            super::storage::change(&mut self.by_hostname, &hostname.to_owned(), name.into(), is_added);
        }
        let is_simulated = node.meta.label("type") == Some("fake");
        let names = &mut self.by_origin[usize::from(is_simulated)][usize::from(has_joined(node))];
        if is_added {
            names.insert(name.into());
        } else {
            names.remove(name);
        }
    }

    pub fn pod(&mut self, old: Option<&Object>, new: Option<&Object>) {
        if let (Some(old), Some(new)) = (old, new)
            && holds_the_same(old, new)
        {
            return;
        }
        let apply = |nodes: &mut Nodes, object: &Object, is_added: bool| {
            let pod = object.view::<Pod>();
            if let Some(node) = placed(&pod) {
                let usage = PodUsage::of(object, &pod);
                nodes.change(node, |info| if is_added { info.usage.add(&usage) } else { info.usage.subtract(&usage) });
            } else if let Some(node) = active_nomination(&pod) {
                nodes.change(node, |info| if is_added { info.nominations += 1 } else { info.nominations -= 1 });
            }
        };
        if let Some(new) = new {
            apply(self, new, true);
        }
        if let Some(old) = old {
            apply(self, old, false);
        }
    }
}

/// A step that reaches each of so many nodes once. Near the golden section, it spreads the first steps most evenly over
/// the list.
fn leap_through(count: usize) -> usize {
    const IN_ORDER_MAX: usize = 64;
    if count <= IN_ORDER_MAX {
        return 1;
    }
    (count * 618 / 1000..count).find(|leap| greatest_common_divisor(count, *leap) == 1).unwrap_or(1)
}

fn greatest_common_divisor(a: usize, b: usize) -> usize {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

/// Reads what filters read. In a short loop the processor waits for the memory of many nodes at once, and not for each
/// in turn.
fn prefetch(info: &NodeInfo) {
    let properties = info.properties.as_ref().map(|it| (it.allocatable.cpu, it.taints.len(), it.is_ready));
    std::hint::black_box((
        properties,
        info.usage.requested.cpu,
        info.usage.pods,
        info.usage.owners.len(),
        info.nominations,
    ));
}

fn with_properties(info: &NodeInfo) -> Option<(&NodeInfo, &NodeProperties)> {
    read_count::add(1);
    Some((info, info.properties.as_ref()?))
}

fn active_nomination(pod: &Pod) -> Option<&str> {
    nominated(pod).filter(|_| !state::is_finished(pod))
}

fn holds_the_same(old: &Object, new: &Object) -> bool {
    let (before, after) = (old.view::<Pod>(), new.view::<Pod>());
    state::has_same_spec(old, new)
        && !resource_list::is_resizing(&before)
        && !resource_list::is_resizing(&after)
        && state::is_finished(&before) == state::is_finished(&after)
        && active_nomination(&before) == active_nomination(&after)
        && assumed(&before) == assumed(&after)
        && old.meta.controller() == new.meta.controller()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::leap_through;

    #[test]
    fn leaps_reach_each_node_once_and_avoid_neighbours() {
        for count in (65..300).chain([5_000, 15_000]) {
            let leap = leap_through(count);
            let reached: BTreeSet<usize> = (0..count).map(|step| step * leap % count).collect();
            assert_eq!(reached.len(), count);
            assert!((count / 2..count * 3 / 4).contains(&leap), "a leap of {leap} through {count} nodes");
        }
    }
}
