//! What is measured: the workloads that Kubernetes describes for its own scheduler, with their sizes and thresholds.
//!
//! Upstream: test/integration/scheduler_perf, those of its workloads that have a threshold and concern what this
//! scheduler does.

use stead_control::names::VOLUMES_DIRECTORY;
use stead_json::{Value, json};

pub struct Workload {
    pub name: &'static str,
    pub nodes: usize,
    /// Pods that are there before, each with a node.
    pub before: usize,
    pub before_like: Pod,
    pub pods: usize,
    pub like: Pod,
    /// Which labels the nodes have in turn: a key and its values.
    pub zones: &'static [&'static str],
    /// Pods like this come all the while.
    pub meanwhile: Option<Pod>,
    /// How many volumes each node can attach, if its CSINode says so.
    pub volumes_max: Option<u32>,
    /// Pods a second that Kubernetes asks of its scheduler.
    pub threshold: u32,
}

/// What a pod is like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pod {
    Plain,
    /// Wants a zone of two.
    InZones,
    /// Is for one node, as the pods of DaemonSets are.
    OnOneNode,
    /// Wants none, or one, of its kind on the node or in the zone; or has the label and wants nothing.
    Apart,
    ApartLabel,
    Near,
    RatherNear,
    RatherApart,
    Spread,
    RatherSpread,
    /// Has a claim that is bound to a volume.
    WithVolume,
    /// Has a claim that waits for it. The volume is provisioned and bound while the pod is scheduled.
    WithWaitingClaim,
    WithSecret,
    /// Takes most of a quarter of a node, or most of a node, or more than any has.
    Low,
    High,
    TooLarge,
}

const ZONE: &str = "topology.kubernetes.io/zone";
const HOSTNAME: &str = "kubernetes.io/hostname";
/// The node that `OnOneNode` means.
pub const ONE_NODE: &str = "scheduler-perf-node";
const ZONES: &[&str] = &["zone1", "zone2", "zone3"];

const BASIC: Workload = Workload {
    name: "SchedulingBasic",
    nodes: 5000,
    before: 1000,
    before_like: Pod::Plain,
    pods: 10_000,
    like: Pod::Plain,
    zones: &[],
    meanwhile: None,
    volumes_max: None,
    threshold: 270,
};

/// 5,000 nodes, 5,000 pods before and 5,000 more of the same.
const fn alike(name: &'static str, like: Pod, zones: &'static [&'static str], threshold: u32) -> Workload {
    Workload { name, before: 5000, before_like: like, pods: 5000, like, zones, threshold, ..BASIC }
}

pub const ALL: &[Workload] = &[
    BASIC,
    Workload {
        name: "SchedulingDaemonset",
        nodes: 15_000,
        before: 0,
        pods: 30_000,
        like: Pod::OnOneNode,
        threshold: 390,
        ..BASIC
    },
    Workload {
        name: "SchedulingNodeAffinity",
        before: 5000,
        like: Pod::InZones,
        zones: &["zone1"],
        threshold: 220,
        ..BASIC
    },
    Workload {
        name: "SchedulingPodAntiAffinity",
        before_like: Pod::Apart,
        pods: 2000,
        like: Pod::Apart,
        threshold: 60,
        ..BASIC
    },
    Workload {
        name: "SchedulingPodMatchingAntiAffinity",
        before_like: Pod::Apart,
        pods: 5000,
        like: Pod::ApartLabel,
        threshold: 540,
        ..BASIC
    },
    alike("SchedulingPodAffinity", Pod::Near, &["zone1"], 35),
    alike("SchedulingPreferredPodAffinity", Pod::RatherNear, &[], 90),
    alike("SchedulingPreferredPodAntiAffinity", Pod::RatherApart, &[], 90),
    Workload { before_like: Pod::Plain, ..alike("TopologySpreading", Pod::Spread, ZONES, 85) },
    Workload { before_like: Pod::Plain, ..alike("PreferredTopologySpreading", Pod::RatherSpread, ZONES, 125) },
    Workload {
        name: "SchedulingSecrets",
        before_like: Pod::WithSecret,
        like: Pod::WithSecret,
        threshold: 260,
        ..BASIC
    },
    Workload { volumes_max: Some(39), ..alike("SchedulingCSIPVs", Pod::WithVolume, &[], 48) },
    Workload { pods: 2000, before: 1000, ..alike("SchedulingInTreePVs", Pod::WithVolume, &[], 90) },
    // Kubernetes binds the claims of its workloads beforehand. This one has the highest threshold of those with claims.
    Workload { before_like: Pod::Plain, ..alike("WaitForFirstConsumer", Pod::WithWaitingClaim, &[], 90) },
    Workload {
        name: "PreemptionAsync",
        before: 20_000,
        before_like: Pod::Low,
        pods: 5000,
        meanwhile: Some(Pod::High),
        threshold: 160,
        ..BASIC
    },
    Workload { name: "Unschedulable", before: 100, meanwhile: Some(Pod::TooLarge), threshold: 170, ..BASIC },
];

impl Workload {
    /// The same with a share of all that it counts, in percent.
    pub fn sized(&self, percent: usize) -> Workload {
        let of = |count: usize| (count * percent).div_ceil(100);
        Workload { nodes: of(self.nodes), before: of(self.before), pods: of(self.pods), ..*self }
    }

    pub fn node(&self, index: usize) -> Value {
        let mut node = node(&format!("scheduler-perf-{index:05}"), "110", "4", "32Gi");
        if !self.zones.is_empty() {
            node["metadata"]["labels"][ZONE] = json!(self.zones[index % self.zones.len()]);
        }
        node
    }
}

pub fn node(name: &str, pods: &str, cpu: &str, memory: &str) -> Value {
    let has = json!({"pods": pods, "cpu": cpu, "memory": memory});
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {HOSTNAME: name},
        "annotations": {VOLUMES_DIRECTORY: "/nowhere"}}, "spec": {},
        "status": {"capacity": has, "allocatable": has, "conditions": [{"type": "Ready", "status": "True"}]}})
}

/// Any zone's color; the others' are their own.
fn term(color: &str, topology_key: &str) -> Value {
    json!({"labelSelector": {"matchLabels": {"color": color}}, "topologyKey": topology_key,
        "namespaces": ["sched-1", "sched-0"]})
}

fn spread(when: &str) -> Value {
    json!({"topologySpreadConstraints": [{"maxSkew": 5, "topologyKey": ZONE, "whenUnsatisfiable": when,
        "labelSelector": {"matchLabels": {"color": "blue"}}}]})
}

impl Pod {
    /// Labels, and what its spec has beside its container.
    fn wish(self, name: &str) -> (Option<&'static str>, Value) {
        let required = |kind: &str, term: Value| json!({"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}});
        let preferred = |kind: &str, term: Value| {
            json!({"affinity": {kind: {"preferredDuringSchedulingIgnoredDuringExecution":
                [{"weight": 1, "podAffinityTerm": term}]}}})
        };
        let on_nodes = |terms: Value| {
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
                {"nodeSelectorTerms": [terms]}}}})
        };
        match self {
            Pod::Plain | Pod::Low | Pod::TooLarge => (None, json!({})),
            Pod::High => (None, json!({"priorityClassName": "high"})),
            Pod::InZones => {
                let zones = json!({"key": ZONE, "operator": "In", "values": ["zone1", "zone2"]});
                (None, on_nodes(json!({"matchExpressions": [zones]})))
            }
            Pod::OnOneNode => {
                let name = json!({"key": "metadata.name", "operator": "In", "values": [ONE_NODE]});
                (None, on_nodes(json!({"matchFields": [name]})))
            }
            Pod::Apart => (Some("green"), required("podAntiAffinity", term("green", HOSTNAME))),
            Pod::ApartLabel => (Some("green"), json!({})),
            Pod::Near => (Some("blue"), required("podAffinity", term("blue", ZONE))),
            Pod::RatherNear => (Some("red"), preferred("podAffinity", term("red", HOSTNAME))),
            Pod::RatherApart => (Some("yellow"), preferred("podAntiAffinity", term("yellow", HOSTNAME))),
            Pod::Spread => (Some("blue"), spread("DoNotSchedule")),
            Pod::RatherSpread => (Some("blue"), spread("ScheduleAnyway")),
            Pod::WithSecret => (None, json!({"volumes": [{"name": "keys", "secret": {"secretName": "keys"}}]})),
            Pod::WithVolume | Pod::WithWaitingClaim => {
                let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": name}}]);
                (None, json!({"volumes": volumes}))
            }
        }
    }

    pub fn manifest(self, name: &str) -> Value {
        let cpu = match self {
            Pod::Low => "900m",
            Pod::High => "3",
            Pod::TooLarge => "9",
            _ => "100m",
        };
        let container = match self {
            Pod::OnOneNode => json!({"name": "pause", "image": "pause"}),
            _ => json!({"name": "pause", "image": "pause", "ports": [{"containerPort": 80}],
                "resources": {"requests": {"cpu": cpu, "memory": "500Mi"}}}),
        };
        let (color, mut spec) = self.wish(name);
        spec["containers"] = json!([container]);
        spec["automountServiceAccountToken"] = json!(false);
        let labels = color.map(|color| json!({"color": color}));
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": labels}, "spec": spec})
    }
}
