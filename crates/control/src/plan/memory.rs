//! What controllers remember of a key between two reconciliations and no object contains. The control plane keeps it as
//! plain data.
//!
//! It is lost with the process and with the object. Decisions have to be safe without it: a controller that finds none
//! starts from a safe assumption, as the controllers of Kubernetes do after their start (Level).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use jiff::Timestamp;
use stead_api::{Key, Revision};
use stead_json::Value;
use stead_store::Snapshot;

use crate::index::{BudgetSums, Ranking};
use crate::plan::usage::UsageSums;

#[derive(Clone, Debug, PartialEq)]
pub enum Memory {
    Node(NodeHeartbeat),
    Scaling(Scaling),
    Endpoints(Addresses),
    AddressPass(AddressPass),
    Silence(Silence),
    /// The objects of this kind up to this key are being deleted.
    DeletedUpTo(Key),
    Search(Box<Search>),
    /// A pass over the objects of this snapshot has reached this key.
    ReadUpTo(Box<(Snapshot, Key)>),
    RouteCounts(RouteCounts),
    /// The sums of a PodDisruptionBudget in this snapshot. The controllers whose size was read have moved into
    /// `replicas`.
    Sizes(Box<(Snapshot, BudgetSums)>),
    Ranking(Box<Ranking>),
}

impl Memory {
    /// Whether it is kept only for the next plan of its key.
    pub fn is_unfinished_plan(&self) -> bool {
        matches!(
            self,
            Memory::Search(_)
                | Memory::ReadUpTo(_)
                | Memory::RouteCounts(_)
                | Memory::Sizes(_)
                | Memory::AddressPass(_)
        )
    }
}

/// What the scheduler has found out about the nodes for one pod so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Search {
    /// The cluster's revision and the length of the list of nodes when the search began.
    pub began: Revision,
    pub nodes: usize,
    /// How many nodes of the list were filtered, and how many were then considered for preemption.
    pub filtered: usize,
    pub considered: usize,
    pub feasible: Vec<Arc<str>>,
    /// The number of nodes by the reason why the pod does not fit, and by the reason why preemption does not help.
    pub reasons: BTreeMap<String, usize>,
    pub preemption_reasons: BTreeMap<String, usize>,
    /// Whether a node could become feasible without its pods of lower priority.
    pub may_preempt: bool,
    /// The number of nodes on which preemption helps, and the best of them.
    pub with_victims: usize,
    pub best: Option<(Harm, Arc<str>)>,
}

/// What a preemption does to its victims. The least harm sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Harm {
    /// The number of victims that a disruption budget protects.
    pub violations: usize,
    pub highest_priority: i32,
    pub sum_of_priorities: i64,
    pub victims: usize,
    /// The earliest start among the victims of the highest priority.
    pub started: Reverse<Option<Timestamp>>,
}

/// The routes of one generation of a Gateway, as far as they are counted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteCounts {
    pub generation: i64,
    /// The last counted route, if others may follow.
    pub last: Option<Key>,
    pub by_listener: Vec<usize>,
}

/// For how long the Lease of a machine has stayed at one revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Silence {
    pub lease: Option<Revision>,
    pub counted_at: Timestamp,
    pub seconds: i64,
}

/// The memory of the node lifecycle controller about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeHeartbeat {
    /// When the Lease was renewed and the status posted, by the node's clock.
    pub renewed: Option<Timestamp>,
    pub posted: Option<Timestamp>,
    /// When the last of these changes was seen, by the server's clock.
    pub at: Timestamp,
}

/// The memory about a large Endpoints object, so that the addresses of unchanged pods need not be made again.
#[derive(Clone, Debug, PartialEq)]
pub struct Addresses {
    pub looked_at: Timestamp,
    /// The version of the Service that the addresses are for.
    pub service: Revision,
    pub of_pods: Arc<AddressesOfPods>,
}

/// By the revision of the pod.
type AddressesOfPods = BTreeMap<Revision, Option<Arc<Address>>>;
/// The same in the order of the pods' names.
type AddressList = [(Revision, Option<Arc<Address>>)];

/// The addresses for one version of a Service, as far as its pods are read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AddressPass {
    pub service: Revision,
    /// The result of the pass before.
    pub known: Arc<AddressesOfPods>,
    /// The name of the last pod that was read.
    pub last: Arc<str>,
    pub parts: Vec<Arc<AddressList>>,
}

/// What a pod contributes to an Endpoints object.
#[derive(Debug, PartialEq)]
pub struct Address {
    pub ip: IpAddr,
    pub is_ready: bool,
    /// As JSON text, by which addresses are grouped.
    pub ports: String,
    pub entry: Value,
}

/// The memory about a HorizontalPodAutoscaler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scaling {
    pub looked_at: Timestamp,
    /// The generation of the evaluated spec.
    pub generation: i64,
    /// Recommendations before stabilization.
    pub recommendations: Vec<(Timestamp, i32)>,
    /// Changes of the size. Positive numbers are scale-ups.
    pub changes: Vec<(Timestamp, i32)>,
    /// The time of the last change before the server started, whose size is unknown.
    pub forgotten: Option<Timestamp>,
    /// The evaluation that the next slice continues.
    pub survey: Option<Box<Survey>>,
}

/// What an autoscaler has read of its target's pods so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survey {
    pub selector: String,
    pub last: Option<Key>,
    /// The autoscalers that select one of the pods.
    pub scalers: BTreeSet<Arc<str>>,
    /// In the order of the autoscaler's metrics.
    pub sums: Vec<UsageSums>,
}
