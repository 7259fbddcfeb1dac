//! The components of a simulated cluster that others access: the server, its disk, the nodes, and the senders of
//! requests.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::Bytes;
use jiff::{SignedDuration, Timestamp};
use stead_api::webhook::ReviewRequest;
use stead_api::{Key, Revision};
use stead_apiserver::{CallPlan, Head};
use stead_control::names::{DEPLOYMENT, REPLICA_SET, STATEFUL_SET};
use stead_json::{Value, json};
use stead_kinds::machine::{JOINED, STOP_AFTER_SECONDS};
use stead_node::action::{Action, Machine as Facts};
use stead_node::{NodeAgent, NodeConfig, node_user};
use stead_plane::write_loop::Attempt;
use stead_plane::{Batch, CallId, WriteLoop};

use crate::machine::Machine;

pub fn start_of_time() -> Timestamp {
    Timestamp::from_second(1_767_225_600).expect("2026 is a time")
}

/// The sender of a request, and whether the reply will be lost.
pub struct Sender {
    pub from: From,
    pub loses_reply: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum From {
    Agent {
        node: usize,
        life: u64,
        id: u64,
    },
    User,
    /// Nobody waits for the reply, because the request is a duplicate or its sender has given up.
    Nobody,
}

#[derive(Default)]
pub struct Disk {
    pub objects: BTreeMap<Key, Bytes>,
    pub revision: Revision,
}

impl Disk {
    /// Clears the statuses that controllers have written, because they have to be able to restore them.
    pub fn wipe_statuses(&mut self) {
        for (key, json) in &mut self.objects {
            if [STATEFUL_SET, DEPLOYMENT, REPLICA_SET].contains(&key.kind) {
                let mut value: Value = serde_json::from_slice(json).unwrap_or_default();
                value["status"] = json!({});
                *json = value.to_string().into();
            }
        }
    }
}

#[derive(Default)]
pub struct Server {
    pub write_loop: Option<WriteLoop<Sender>>,
    /// Increases with every crash.
    pub life: u64,
    pub disk: Disk,
    pub before_last: Option<(BTreeMap<Key, Bytes>, Revision)>,
    pub head: Head,
    pub in_flight: Option<(Box<Batch>, Attempt)>,
    /// Whether the controllers had nothing left to do when that batch was taken.
    pub was_at_rest: bool,
    /// Until when the disk is full.
    pub full_until: Option<Timestamp>,
    pub has_outage: bool,
    /// The budget of each slice is drawn from up to this cost.
    pub budget_max: u64,
    /// When the last slice ends.
    pub busy_until: Timestamp,
    pub alarm: Option<Timestamp>,
    /// The newest published revision.
    pub told: Revision,
    pub restored: Revision,
}

/// The identity of the users, who may do everything.
pub fn admin() -> Arc<stead_api::User> {
    Arc::new(stead_api::User {
        name: "admin".into(),
        groups: vec!["system:masters".into(), "system:authenticated".into()],
        ..stead_api::User::default()
    })
}

pub struct Node {
    pub name: String,
    pub agent: Option<NodeAgent>,
    /// Increases with every start of the agent. Messages for an earlier run are dropped.
    pub life: u64,
    pub machine: Machine,
    pub alarm: Option<Timestamp>,
    /// The number of the current stream of heads.
    pub link: u64,
    pub is_cut_off: bool,
    /// How often it was disconnected.
    pub cuts: u64,
    pub newest_head: Timestamp,
    /// Until when its heads arrive late.
    pub slow_until: Option<Timestamp>,
    pub fence_after: Option<SignedDuration>,
    pub fence: crate::fence::Fence,
    pub address: Ipv4Addr,
    pub network: Ipv4Addr,
    /// Actions in flight, by consecutive number.
    pub under_way: BTreeMap<u64, Action>,
    pub next_action: u64,
}

impl Node {
    pub fn new(index: usize, fences: bool) -> Node {
        let number = index as u8;
        let network = Ipv4Addr::new(10, 244 + number, 0, 0);
        Node {
            name: format!("n{index}"),
            agent: None,
            life: 0,
            machine: Machine::new(network),
            alarm: None,
            link: 0,
            is_cut_off: false,
            cuts: 0,
            newest_head: start_of_time(),
            slow_until: None,
            fence_after: fences.then(|| SignedDuration::from_secs(STOP_AFTER_SECONDS)),
            fence: Default::default(),
            address: Ipv4Addr::new(192, 168, 0, number + 1),
            network,
            under_way: BTreeMap::new(),
            next_action: 0,
        }
    }

    pub fn config(&self) -> NodeConfig {
        NodeConfig {
            name: self.name.clone(),
            node_ip: IpAddr::V4(self.address),
            dual_stack: None,
            pod_cidr: format!("{}/16", self.network),
            dns_ip: IpAddr::V4(Ipv4Addr::new(10, 96, 0, 10)),
            domain: "cluster.local".into(),
            volumes_dir: format!("/{}/volumes", self.name).into(),
            machine: Facts {
                machine_id: self.name.clone(),
                boot_id: self.machine.boot.to_string(),
                kernel_version: "6.1".into(),
                os_image: "none".into(),
                architecture: "amd64".into(),
                runtime_version: "fake://1".into(),
                cpus: 16,
                memory_bytes: 64 << 30,
                huge_pages: Default::default(),
                disk_bytes: 1 << 40,
                disk_free_bytes: 1 << 39,
                has_app_armor: true,
                has_user_namespaces: true,
            },
            max_pods: 1000,
            reserved: Default::default(),
            taints: Vec::new(),
            instance: self.fence_after.map(|_| self.address.to_string()),
            labels: self.fence_after.iter().map(|_| (JOINED.into(), "true".into())).collect(),
            port: 10250,
            version: "v1.36.0".into(),
            user: node_user(&self.name),
            fence_after: self.fence_after,
            eviction_hard: stead_node::EvictionHard::default(),
            policy: Default::default(),
            transfers_volumes: false,
            retired: None,
        }
    }
}

/// What continues when a webhook has answered.
pub enum Waiting {
    Request(Sender, Box<CallPlan>),
    Own(CallId, ReviewRequest),
}

/// The behaviour of the users in a run.
pub struct Monkey {
    pub acts: u64,
    pub weights: Vec<u64>,
    pub is_hasty: bool,
    /// Whether they scale a StatefulSet to a hundred pods.
    pub has_large_set: bool,
}
