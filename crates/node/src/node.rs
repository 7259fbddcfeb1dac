//! The Node object and its Lease, and what the node does when it cannot renew the Lease.
//!
//! Guarantees: the node registers whenever its object is missing, so a deleted node comes back. It renews its Lease
//! every 10 s (F-01), and writes its status when it differs and every 5 minutes. With `fence_after` it stops the pods
//! that have a fence once the Lease was not renewed for that long (AtMostOne under partitions).
//! Upstream: pkg/kubelet/nodestatus and component-helpers/apimachinery/lease.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use stead_api::request::{PatchType, Resource, Verb};
use stead_api::time::rfc3339;
use stead_api::{Object, Quantity};
use stead_json::{Text, Value, json};
use stead_kinds::machine::{ADDRESS, ENDPOINT, INSTANCE, ROLL_CALL, roll_call};
use stead_kinds::persistentvolume::identity::HELD;
use stead_kinds::persistentvolume::moves::TRANSFERS;
use stead_store::Snapshot;

use crate::action::DeviceCount;
use crate::agent::NodeAgent;
use crate::agent::messages::{Output, Pending};
use crate::config::NodeConfig;
use crate::event::Event;
use crate::pod::state::PodState;
use crate::volume::disks::{self, Space};

const LEASE_SECONDS: i64 = 40;
const STATUS_EVERY: SignedDuration = SignedDuration::from_secs(300);
/// A status that somebody else has overwritten is corrected at most this often.
const REPAIR_EVERY: SignedDuration = SignedDuration::from_secs(10);
const CONDITIONS: [&str; 4] = ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"];
const LEASES: &str = "leases.coordination.k8s.io";
const LEASE_NAMESPACE: &str = "kube-node-lease";
/// Set by a node on its own object: where it creates and deletes provisioned volumes.
const VOLUMES_DIRECTORY: &str = "stead.local/volumes-directory";

impl NodeAgent {
    pub(crate) fn sync_node(&mut self, now: Timestamp, snapshot: &Snapshot) {
        self.answer_roll_call(now, snapshot);
        if !self.heartbeat.is_steady(now) {
            let object = snapshot.find("nodes", "", &self.config.name).map(|object| &**object);
            self.sync_lease(now, snapshot, object);
            self.sync_node_object(now, object);
        } else if let Some(renewal) = self.renew_lease(now) {
            self.outputs.push(renewal);
        }
        self.fence(now, snapshot);
    }

    /// The request that renews the Lease, if that is due and needs no snapshot.
    fn renew_lease(&mut self, now: Timestamp) -> Option<Output> {
        (self.heartbeat.is_steady(now) && self.heartbeat.is_lease_due(now)).then(|| self.lease_request(now, None))
    }

    fn sync_node_object(&mut self, now: Timestamp, object: Option<&Object>) {
        self.heartbeat.is_node_unchanged = false;
        if self.heartbeat.is_node_in_flight || self.heartbeat.node_retry_at.is_some_and(|at| now < at) {
            return;
        }
        // The failed request may have succeeded after all, so the object is looked at again.
        self.heartbeat.node_retry_at = None;
        let Some(object) = object else {
            if self.config.retired.is_some() {
                // Somebody has deleted the retired node for good.
                return;
            }
            self.heartbeat.is_node_in_flight = true;
            self.heartbeat.status_at = Some(now + STATUS_EVERY);
            let body = node_object(&self.config, &self.health(), now);
            return self.request(Pending::Node, Verb::Create, node_resource("", ""), body);
        };
        if !std::mem::replace(&mut self.heartbeat.has_started, true) {
            self.record_node_event(&Event::normal("Starting", "Starting kubelet."), now);
        }

        let is_due = self.heartbeat.status_at.is_none_or(|at| at <= now);
        if self.heartbeat.checked == Some(object.revision()) {
            self.heartbeat.is_node_unchanged = !is_due;
            if is_due {
                let (health, time) = (self.health(), rfc3339(now));
                self.heartbeat.has_healthy_conditions &= health == Health::default();
                let conditions = match self.heartbeat.has_healthy_conditions {
                    true => CONDITIONS.map(|name| json!({"type": name, "lastHeartbeatTime": time})).into(),
                    false => conditions(&health, &object.view(), now),
                };
                let meta = json!({"resourceVersion": object.revision().to_string()});
                self.send_status(
                    now,
                    Pending::SameStatus,
                    json!({"metadata": meta, "status": {"conditions": conditions}}),
                );
            }
            return;
        }
        self.record_reboot(now, object);
        let node = object.view::<Node>();
        if let Some(patch) = meta_patch(&self.config, object).or_else(|| self.named_disks_patch(object)) {
            self.heartbeat.is_node_in_flight = true;
            return self.request(
                Pending::Node,
                Verb::Patch(PatchType::Merge),
                node_resource(&object.key.name, ""),
                patch,
            );
        }
        let stored = stead_json::to_value(&node.status).unwrap_or_default();
        let mut wanted = node_status(&self.config, &self.health(), &node, now);
        for (resource, count) in &self.heartbeat.devices {
            wanted["capacity"][resource.as_str()] = json!(Quantity::from_int(count.all as i64).to_string());
            wanted["allocatable"][resource.as_str()] = json!(Quantity::from_int(count.healthy as i64).to_string());
        }
        if !is_due && is_same(&wanted, &stored) {
            self.heartbeat.checked = Some(object.revision());
            self.heartbeat.has_healthy_conditions = conditions(&Health::default(), &node, now).iter().all(|healthy| {
                let mut stored = stored["conditions"].as_array().into_iter().flatten();
                stored.any(|one| {
                    ["type", "status", "reason", "message"].iter().all(|field| one[*field] == healthy[*field])
                })
            });
            return;
        }
        let address = machine_address(&node);
        if self.heartbeat.machine_address != address {
            // A new address is no repair, so it does not wait.
            self.heartbeat.machine_address = address;
            self.heartbeat.status_sent = None;
        }
        if let Some(at) = self.heartbeat.status_sent.map(|at| at + REPAIR_EVERY).filter(|at| !is_due && now < *at) {
            self.heartbeat.status_at = Some(self.heartbeat.status_at.map_or(at, |due| due.min(at)));
            return;
        }
        self.send_status(now, Pending::NodeStatus, status_patch(wanted, &stored));
    }

    pub(crate) fn devices_changed(&mut self, counts: BTreeMap<String, DeviceCount>) {
        self.heartbeat.devices = counts;
        self.heartbeat.checked = None;
        self.heartbeat.is_node_unchanged = false;
        self.heartbeat.status_sent = None;
    }

    fn send_status(&mut self, now: Timestamp, pending: Pending, patch: Value) {
        self.heartbeat.is_node_in_flight = true;
        self.heartbeat.status_sent = Some(now);
        self.heartbeat.status_at = Some(now + STATUS_EVERY);
        let resource = node_resource(&self.config.name, "status");
        self.request(pending, Verb::Patch(PatchType::Strategic), resource, patch);
    }

    fn health(&self) -> Health {
        let detail = || self.disk.trouble().map(|text| format!(": {text}")).unwrap_or_default();
        Health {
            disk: self.disk.is_under_pressure().then(detail),
            volume_disks: self.volume_disks.space.clone(),
            is_memory_short: self.memory.is_under_pressure(),
            retired: self.retirement(),
        }
    }

    /// Records an Event if the Node object still has the boot id from before a reboot.
    fn record_reboot(&mut self, now: Timestamp, object: &Object) {
        let node = object.view::<Node>();
        let known = node.status.as_ref().and_then(|s| s.node_info.as_ref()).map(|info| info.boot_id.as_str());
        let boot_id = &self.config.machine.boot_id;
        if known.is_none_or(|known| known.is_empty() || known == boot_id) || self.heartbeat.is_reboot_recorded {
            return;
        }
        self.heartbeat.is_reboot_recorded = true;
        let name = &self.config.name;
        let text = format!("Node {name} has been rebooted, boot id: {boot_id}");
        self.record_node_event(&Event::warning("Rebooted", text), now);
    }

    fn sync_lease(&mut self, now: Timestamp, snapshot: &Snapshot, node: Option<&Object>) {
        // The Lease needs the uid of its owner, the Node. The next head with the Node object causes its creation.
        if node.is_none() {
            self.heartbeat.lease_at = None;
        }
        if node.is_some() && self.heartbeat.is_lease_due(now) {
            let exists = snapshot.find(LEASES, LEASE_NAMESPACE, &self.config.name).is_some();
            let request = self.lease_request(now, node.filter(|_| !exists));
            self.outputs.push(request);
        }
    }

    /// The request that renews the Lease, or creates it for this owner.
    fn lease_request(&mut self, now: Timestamp, create_for: Option<&Object>) -> Output {
        let renew = stead_api::time::rfc3339_micro(now);
        let name = Text::new(&self.config.name);
        let mut resource = Resource {
            group: "coordination.k8s.io".into(),
            version: "v1".into(),
            plural: "leases".into(),
            namespace: LEASE_NAMESPACE.into(),
            ..Resource::default()
        };
        let spec = json!({"holderIdentity": name, "leaseDurationSeconds": LEASE_SECONDS, "renewTime": renew});
        let notes =
            [(INSTANCE, &self.config.instance), (ROLL_CALL, &self.heartbeat.answered), (HELD, &self.heartbeat.copies)];
        let annotated = |mut body: Value| {
            for (name, value) in notes.iter().filter(|(_, value)| value.is_some()) {
                body["metadata"]["annotations"][*name] = json!(value);
            }
            body
        };
        let (id, request) = if let Some(node) = create_for {
            let owner = json!([{"apiVersion": "v1", "kind": "Node", "name": name, "uid": node.meta.uid}]);
            let body = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                "metadata": {"name": name, "namespace": LEASE_NAMESPACE, "ownerReferences": owner}, "spec": spec});
            self.new_request(Verb::Create, resource, annotated(body))
        } else {
            resource.name = name;
            self.new_request(Verb::Patch(PatchType::Merge), resource, annotated(json!({"spec": spec})))
        };
        self.heartbeat.lease_in_flight = Some((id, now));
        Output::Request(id, request)
    }

    /// Answers with the next renewal, as soon as nothing runs here that the snapshot lacks.
    fn answer_roll_call(&mut self, now: Timestamp, snapshot: &Snapshot) {
        let call = roll_call(snapshot);
        if std::mem::replace(&mut self.heartbeat.is_called, call.is_some()) != call.is_some() {
            self.dirty.extend(self.pods.keys().cloned());
        }
        let is_stray = |pod: &PodState| pod.object.is_none() && (pod.is_any_running() || !pod.in_flight.is_empty());
        if call.is_some()
            && call != self.heartbeat.answered.as_deref()
            && self.heartbeat.lease_in_flight.is_none()
            && !self.pods.values().any(|pod| is_stray(pod))
        {
            (self.heartbeat.answered, self.heartbeat.lease_at) = (call.map(str::to_owned), Some(now));
        }
    }

    /// Stops the pods with a fence while the Lease is expired, because another node may run their replacements. A
    /// renewal counts when the snapshot has it: then the snapshot also lacks the pods that the server has deleted
    /// before it.
    fn fence(&mut self, now: Timestamp, snapshot: &Snapshot) {
        let Some(after) = self.config.fence_after else { return };
        let lease = snapshot.find(LEASES, LEASE_NAMESPACE, &self.config.name);
        let holder = lease.and_then(|lease| lease.meta.annotation(INSTANCE));
        let is_taken_over = holder.zip(self.config.instance.as_deref()).is_some_and(|(holder, own)| holder != own);
        let lease = lease.map(|lease| lease.view::<k8s_openapi::api::coordination::v1::Lease>());
        self.heartbeat.renewed_at =
            lease.and_then(|lease| Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)).or(self.heartbeat.renewed_at);
        let is_lost = is_taken_over || self.heartbeat.renewed_at.is_some_and(|at| now >= at + after);
        self.heartbeat.is_lost = is_lost;
        for (uid, state) in &mut self.pods {
            let is_fenced = is_lost && state.object.as_deref().is_some_and(stead_kinds::machine::has_fence);
            if state.is_fenced != is_fenced {
                state.is_fenced = is_fenced;
                if !is_fenced {
                    state.ending_since = None;
                }
                self.dirty.insert(uid.clone());
            }
        }
    }
}

/// The problems that the node's conditions report.
#[derive(Default, PartialEq)]
struct Health {
    /// Set under disk pressure: the detail for the condition's message.
    disk: Option<String>,
    volume_disks: Space,
    is_memory_short: bool,
    /// Set on a retired node: the message of its Ready condition.
    retired: Option<String>,
}

fn node_resource(name: &str, subresource: &str) -> Resource {
    Resource {
        version: "v1".into(),
        plural: "nodes".into(),
        name: name.into(),
        subresource: subresource.into(),
        ..Resource::default()
    }
}

fn labels(config: &NodeConfig) -> BTreeMap<String, String> {
    let arch = config.machine.architecture.as_str();
    let mut labels = config.labels.clone();
    for (key, value) in [
        ("kubernetes.io/hostname", config.name.as_str()),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", arch),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", arch),
    ] {
        labels.insert(key.into(), value.into());
    }
    labels
}

fn pod_cidrs(config: &NodeConfig) -> Vec<String> {
    let second = config.dual_stack.zip(config.pod_cidr.parse().ok()).map(|(ranges, own)| ranges.ipv6_range_of(own));
    std::iter::once(config.pod_cidr.clone()).chain(second.map(|range| range.to_string())).collect()
}

fn node_object(config: &NodeConfig, health: &Health, now: Timestamp) -> Value {
    let mut spec = json!({});
    if !config.pod_cidr.is_empty() {
        spec = json!({"podCIDR": config.pod_cidr, "podCIDRs": pod_cidrs(config)});
    }
    stead_kinds::defaulting::put_list(&mut spec, "taints", config.taints.clone());
    json!({
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": config.name, "labels": labels(config),
            "annotations": annotations(config)},
        "spec": spec,
        "status": node_status(config, health, &Node::default(), now),
    })
}

fn annotations(config: &NodeConfig) -> BTreeMap<&'static str, String> {
    let transfers = config.transfers_volumes.then(|| (TRANSFERS, "true".into()));
    transfers.into_iter().chain([(VOLUMES_DIRECTORY, config.volumes_dir.display().to_string())]).collect()
}

/// The patch that adds missing labels and annotations to the Node object.
fn meta_patch(config: &NodeConfig, object: &Object) -> Option<Value> {
    let missing: BTreeMap<_, _> =
        labels(config).into_iter().filter(|(k, v)| object.meta.labels.get(k) != Some(v.as_str())).collect();
    let annotations = annotations(config);
    if missing.is_empty() && annotations.iter().all(|(name, value)| object.meta.annotation(name) == Some(value)) {
        // The cluster may have become dual-stack since the node registered.
        if config.dual_stack.is_some() && object.value()["spec"]["podCIDRs"] == json!([config.pod_cidr]) {
            return Some(json!({"spec": {"podCIDRs": pod_cidrs(config)}}));
        }
        return None;
    }
    Some(json!({"metadata": {"labels": missing, "annotations": annotations}}))
}

fn node_status(config: &NodeConfig, health: &Health, node: &Node, now: Timestamp) -> Value {
    let machine = &config.machine;
    let huge_pages: Vec<String> = machine.huge_pages.keys().copied().map(crate::huge_pages::resource_name).collect();
    let resources = |amount: fn(&NodeConfig, &str) -> Option<Quantity>| -> BTreeMap<&str, String> {
        let own =
            ["cpu", "memory", "ephemeral-storage", "pods"].into_iter().chain(huge_pages.iter().map(String::as_str));
        own.filter_map(|name| Some((name, amount(config, name)?.to_string()))).chain(advertised(node)).collect()
    };
    let internal = config.addresses(config.node_ip).into_iter().map(|ip| json!({"type": "InternalIP", "address": ip}));
    let mut addresses: Vec<Value> = internal.collect();
    addresses.push(json!({"type": "Hostname", "address": config.name}));
    // Scripts expect one InternalIP of a family, and some read the list by position.
    if let Some(address) = machine_address(node) {
        addresses.push(json!({"type": "ExternalIP", "address": address}));
    }
    json!({
        "capacity": resources(NodeConfig::capacity),
        "allocatable": resources(NodeConfig::allocatable),
        "conditions": conditions(health, node, now),
        "addresses": addresses,
        "daemonEndpoints": {"kubeletEndpoint": {"Port": config.port}},
        "nodeInfo": {
            "machineID": machine.machine_id,
            "systemUUID": machine.machine_id,
            "bootID": machine.boot_id,
            "kernelVersion": machine.kernel_version,
            "osImage": machine.os_image,
            "containerRuntimeVersion": machine.runtime_version,
            "kubeletVersion": config.version,
            "kubeProxyVersion": "",
            "operatingSystem": "linux",
            "architecture": machine.architecture,
        },
        "features": {"supplementalGroupsPolicy": true},
        "runtimeHandlers": [{"name": "",
            "features": {"recursiveReadOnlyMounts": true, "userNamespaces": machine.has_user_namespaces}}],
    })
}

/// The address at which hosts outside of the cluster reach the node's machine.
fn machine_address(node: &Node) -> Option<Ipv4Addr> {
    let annotations = node.metadata.annotations.as_ref()?;
    let text = annotations.get(ENDPOINT).or(annotations.get(ADDRESS))?;
    let address: Ipv4Addr = text.split(':').next()?.parse().ok()?;
    (!address.is_loopback()).then_some(address)
}

/// Extended resources that somebody has added to the node's capacity. All of each is allocatable.
fn advertised(node: &Node) -> impl Iterator<Item = (&str, String)> {
    let capacity = node.status.as_ref().and_then(|s| s.capacity.as_ref());
    let extended = capacity.into_iter().flatten().filter(|(name, _)| name.contains('/'));
    extended.map(|(name, amount)| (name.as_str(), amount.0.clone()))
}

/// The patch that turns the stored status into the wanted one. It removes resources that the node no longer has.
fn status_patch(mut wanted: Value, stored: &Value) -> Value {
    if let Some(fields) = wanted.as_object_mut() {
        fields.retain(|name, value| name == "conditions" || *value != stored[name]);
    }
    for side in ["capacity", "allocatable"] {
        let Some(Value::Object(amounts)) = wanted.get_mut(side) else { continue };
        for (name, _) in stored[side].as_object().into_iter().flatten() {
            amounts.entry(name.as_str()).or_insert(Value::Null);
        }
    }
    // The list is merged by type, which would make one address of two, and keep an ExternalIP that is gone.
    if let Some(Value::Array(addresses)) = wanted.get_mut("addresses")
        && (addresses.len() > 2 || !stored["addresses"][2].is_null())
    {
        addresses.push(json!({"$patch": "replace"}));
    }
    json!({"status": wanted})
}

fn conditions(health: &Health, node: &Node, now: Timestamp) -> Vec<Value> {
    let disk_trouble = health.disk.as_ref().map(|trouble| format!("kubelet has disk pressure{trouble}"));
    let disk = match &disk_trouble {
        Some(text) => ("True", "KubeletHasDiskPressure", text.as_str()),
        None => ("False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
    };
    let memory = if health.is_memory_short {
        ("True", "KubeletHasInsufficientMemory", "kubelet has insufficient memory available")
    } else {
        ("False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available")
    };
    let pids = ("False", "KubeletHasSufficientPID", "kubelet has sufficient PID available");
    let ready = match &health.retired {
        Some(text) => ("False", "KubeletNotReady", text.as_str()),
        None => ("True", "KubeletReady", "kubelet is posting ready status"),
    };
    let old = node.status.as_ref().and_then(|s| s.conditions.as_ref());
    // Kubernetes lacks this condition, so only a node that has once needed it has it.
    let volumes = match &health.volume_disks {
        Space::Short(text) => Some(("True", "VolumeDiskIsNearlyFull", text.as_str())),
        Space::Enough if old.into_iter().flatten().any(|one| one.type_ == disks::CONDITION) => {
            Some(("False", "VolumeDisksHaveSpace", "the disks of the volumes have enough space"))
        }
        Space::Enough | Space::Unmeasured => None,
    };
    volumes
        .map(|state| (disks::CONDITION, state))
        .into_iter()
        .chain(CONDITIONS.into_iter().zip([memory, disk, pids, ready]))
        .map(|(name, (status, reason, message))| {
            let before = old.into_iter().flatten().find(|c| c.type_ == name && c.status == status);
            let since = before.and_then(|c| c.last_transition_time.as_ref()).map_or(now, |t| t.0);
            json!({"type": name, "status": status, "reason": reason, "message": message,
                "lastHeartbeatTime": rfc3339(now), "lastTransitionTime": rfc3339(since)})
        })
        .collect()
}

/// Whether the stored status is the same, except for heartbeat times.
fn is_same(wanted: &Value, stored: &Value) -> bool {
    let pick = |status: &Value| -> Vec<(String, String)> {
        let text = |c: &Value, field: &str| c[field].as_str().unwrap_or_default().to_owned();
        let conditions = status["conditions"].as_array().into_iter().flatten();
        // That message names the disks, which may change while the status stays.
        let state = |c: &Value| text(c, if c["type"] == disks::CONDITION { "message" } else { "status" });
        let mut all: Vec<_> = conditions.map(|c| (text(c, "type"), state(c))).collect();
        all.sort();
        all
    };
    let ours = pick(wanted);
    let theirs = pick(stored);
    ours.iter().all(|c| theirs.contains(c))
        && ["capacity", "allocatable", "addresses", "nodeInfo", "daemonEndpoints", "features", "runtimeHandlers"]
            .iter()
            .all(|f| wanted[*f] == stored[*f])
}
