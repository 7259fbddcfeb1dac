//! The nodes as the scheduler sees them: the resources that their pods use, and the properties of the node, decoded once per version.
//!
//! The nodes are in a list sorted by name, so that a search can start anywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use stead_api::Object;
use stead_kinds::pod::placement::{PodHostPort, host_ports};
use stead_kinds::pod::resource_list;

use super::counts::{count_down, count_up};
use super::object_version::ObjectVersion;
use super::read_count;
use crate::resources::{self, Sums};
use crate::state::{self, assumed, nominated, placed};
use crate::volume::directory::HOSTNAME;

/// The resources of a node that one pod uses.
#[derive(Debug)]
pub struct PodUsage {
    requested: Sums,
    ports: Vec<PodHostPort>,
    owner: Option<String>,
    priority: i32,
}

impl PodUsage {
    pub fn of(object: &Object, pod: &Pod) -> PodUsage {
        let spec = pod.spec.as_ref();
        PodUsage {
            requested: Sums::of(&resources::occupied_by(pod)),
            ports: host_ports(pod).into_iter().collect(),
            owner: object.meta.controller().map(|owner| owner.uid.clone()),
            priority: spec.and_then(|spec| spec.priority).unwrap_or(0),
        }
    }
}

/// The resources of a node that all its pods use together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeUsage {
    pub pods: i64,
    pub requested: Sums,
    /// The number of pods by host port, by controller and by priority.
    ports: BTreeMap<PodHostPort, u32>,
    owners: BTreeMap<String, u32>,
    priorities: BTreeMap<i32, u32>,
}

impl NodeUsage {
    pub fn add(&mut self, usage: &PodUsage) {
        self.pods += 1;
        self.requested.add(&usage.requested);
        usage.ports.iter().for_each(|port| count_up(&mut self.ports, port));
        usage.owner.iter().for_each(|owner| count_up(&mut self.owners, owner));
        count_up(&mut self.priorities, &usage.priority);
    }

    pub fn subtract(&mut self, usage: &PodUsage) {
        self.pods -= 1;
        self.requested.subtract(&usage.requested);
        usage.ports.iter().for_each(|port| count_down(&mut self.ports, port));
        usage.owner.iter().for_each(|owner| count_down(&mut self.owners, owner));
        count_down(&mut self.priorities, &usage.priority);
    }

    pub fn ports(&self) -> impl Iterator<Item = &PodHostPort> {
        self.ports.keys()
    }

    pub fn of_owner(&self, uid: &str) -> u32 {
        self.owners.get(uid).copied().unwrap_or(0)
    }

    pub fn lowest_priority(&self) -> Option<i32> {
        self.priorities.first_key_value().map(|(priority, _)| *priority)
    }
}

/// The properties of a node that the scheduler needs for every pod.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeProperties {
    pub object: ObjectVersion,
    pub allocatable: Sums,
    /// `None` if the node reports no limit.
    pub pods_max: Option<i64>,
    pub is_ready: bool,
    pub is_unschedulable: bool,
    pub taints: Vec<Taint>,
}

impl NodeProperties {
    fn of(object: &Arc<Object>) -> NodeProperties {
        let node = object.view::<Node>();
        let allocatable = resources::allocatable(&node);
        let spec = node.spec.as_ref();
        NodeProperties {
            object: ObjectVersion(Arc::clone(object)),
            allocatable: Sums::of(&allocatable),
            pods_max: allocatable.get("pods").copied(),
            is_ready: state::is_node_ready(&node),
            is_unschedulable: spec.and_then(|s| s.unschedulable) == Some(true),
            taints: spec.and_then(|s| s.taints.clone()).unwrap_or_default(),
        }
    }

    pub fn label(&self, key: &str) -> Option<&str> {
        self.object.0.meta.label(key)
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
    /// Sorted by name.
    #[expect(clippy::vec_box, reason = "a node that comes moves those behind it, and pointers move faster")]
    all: Vec<Box<NodeInfo>>,
    existing: usize,
    /// The names of the nodes by their hostname label, to which volumes are tied.
    by_hostname: BTreeMap<String, BTreeSet<Arc<str>>>,
}

impl Nodes {
    /// The number of existing nodes.
    pub fn count(&self) -> usize {
        self.existing
    }

    pub fn get(&self, name: &str) -> Option<&NodeInfo> {
        read_count::add(1);
        self.position(name).ok().map(|index| &*self.all[index])
    }

    /// The names of the nodes with this value of the hostname label.
    pub fn with_hostname(&self, hostname: &str) -> impl Iterator<Item = &str> + use<'_> {
        self.by_hostname.get(hostname).into_iter().flatten().map(|name| &**name)
    }

    /// All nodes, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&NodeInfo, &NodeProperties)> {
        self.all.iter().filter_map(|info| with_properties(info))
    }

    /// All nodes for a search that ends early, beginning at an index. In a large cluster it leaps through the list, because nodes with similar
    /// names are often alike: full, tainted, or in one zone.
    pub fn scattered_from(&self, start: usize) -> impl Iterator<Item = (&NodeInfo, &NodeProperties)> {
        let count = self.all.len();
        let leap = leap_through(count);
        (0..count).filter_map(move |step| with_properties(&self.all[(start % count + step * leap) % count]))
    }

    fn position(&self, name: &str) -> Result<usize, usize> {
        self.all.binary_search_by(|info| (*info.name).cmp(name))
    }

    /// Changes the entry of a node. Adds a missing entry, and removes an empty one.
    fn change(&mut self, name: &str, change: impl FnOnce(&mut NodeInfo)) {
        let index = self.position(name).unwrap_or_else(|index| {
            let new = NodeInfo { name: name.into(), properties: None, usage: NodeUsage::default(), nominations: 0 };
            self.all.insert(index, Box::new(new));
            index
        });
        let info = &mut self.all[index];
        let was_node = info.properties.is_some();
        change(info);
        self.existing = self.existing + usize::from(info.properties.is_some()) - usize::from(was_node);
        if info.properties.is_none() && info.usage.pods == 0 && info.nominations == 0 {
            self.all.remove(index);
        }
    }

    pub fn node(&mut self, name: &str, old: Option<&Object>, object: Option<&Arc<Object>>) {
        for (node, is_added) in [(old, false), (object.map(Arc::as_ref), true)] {
            if let Some(hostname) = node.and_then(|node| node.meta.label(HOSTNAME)) {
                super::storage::change(&mut self.by_hostname, &hostname.to_owned(), name.into(), is_added);
            }
        }
        self.change(name, |info| info.properties = object.map(NodeProperties::of));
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

/// A step that reaches each of so many nodes once. Near the golden section, it spreads the first steps most evenly over the list.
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

fn with_properties(info: &NodeInfo) -> Option<(&NodeInfo, &NodeProperties)> {
    read_count::add(1);
    Some((info, info.properties.as_ref()?))
}

fn active_nomination(pod: &Pod) -> Option<&str> {
    nominated(pod).filter(|_| !state::is_finished(pod))
}

fn holds_the_same(old: &Object, new: &Object) -> bool {
    let (before, after) = (old.view::<Pod>(), new.view::<Pod>());
    before.spec == after.spec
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
