//! Tells the API server about CSI on this node: its drivers, their topology, the volumes in use, and expansions.
//!
//! Upstream: pkg/volume/csi/nodeinfomanager and pkg/volume/util/operationexecutor/node_expander.go.

use jiff::Timestamp;
use stead_api::request::{PatchType, Resource, Verb};
use stead_api::time::rfc3339;
use stead_api::{Key, Object, Quantity};
use stead_json::{Value, json};
use stead_kinds::csi::{CSINODE, unique_name};
use stead_store::Snapshot;

use super::directory_owner::resource;
use crate::action::{CsiDriver, CsiState, Failure, Reason};
use crate::agent::NodeAgent;
use crate::agent::messages::{Pending, request_retry};
use crate::event::Event;

/// On the Node: its id for each driver, as JSON.
const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";

/// What the machine has reported, and how far the API server knows it.
#[derive(Debug, Default)]
pub(crate) struct CsiStatus {
    pub state: Option<CsiState>,
    /// Whether the objects may differ from the state.
    pub is_due: bool,
    is_in_flight: bool,
    failures: u32,
    pub retry_at: Option<Timestamp>,
}

impl CsiStatus {
    pub fn replied(&mut self, now: Timestamp, is_done: bool) {
        (self.is_in_flight, self.is_due) = (false, true);
        self.failures = if is_done { 0 } else { self.failures + 1 };
        self.retry_at = (!is_done).then(|| now + request_retry(self.failures));
    }
}

impl NodeAgent {
    pub(crate) fn csi_changed(&mut self, now: Timestamp, state: CsiState) {
        let before = self.csi.state.take().unwrap_or_default();
        for (pod, message) in state.abnormal.difference(&before.abnormal) {
            self.record_pod_event(pod, &Event::warning("VolumeConditionAbnormal", message), now);
        }
        if state.drivers != before.drivers {
            // Pods that waited for a driver need not sit out their back-off.
            for (uid, pod) in &mut self.pods {
                for retry in [&mut pod.volumes_retry, &mut pod.cleanup_retry].into_iter().flatten() {
                    retry.at = now;
                    self.dirty.insert(uid.clone());
                }
            }
        }
        (self.csi.state, self.csi.is_due) = (Some(state), true);
    }

    /// Syncs the pods whose volumes are not mounted: an attachment, an address, a CSIDriver or a Secret has changed.
    pub(crate) fn retry_unmounted(&mut self) {
        let waiting = self.pods.iter().filter(|(_, pod)| pod.volumes.is_none() && !pod.is_torn_down);
        self.dirty.extend(waiting.map(|(uid, _)| uid).chain(self.mount_problems.keys()).cloned());
    }

    pub(crate) fn sync_csi(&mut self, now: Timestamp, snapshot: &Snapshot) {
        let csi = &mut self.csi;
        csi.retry_at.take_if(|at| *at <= now);
        let Some(state) = csi.state.as_ref().filter(|_| csi.is_due && !csi.is_in_flight && csi.retry_at.is_none())
        else {
            return;
        };
        csi.is_due = false;
        let node = snapshot.find("nodes", "", &self.config.name);
        if let Some((verb, resource, body)) = node.and_then(|node| next_write(state, node, snapshot)) {
            csi.is_in_flight = true;
            self.request(Pending::Csi, verb, resource, body);
        }
    }

    /// Writes the outcome of an expansion to the claim, if the pod's last `EnsureVolumes` had one.
    pub(crate) fn report_expansion(&mut self, now: Timestamp, uid: &str, failure: Option<&Failure>) {
        let Some(pod) = self.pods.get(uid) else { return };
        let Some(volume) = pod.volumes_asked.as_ref().and_then(|asked| asked.growing.clone()) else { return };
        let Some(expansion) = volume.expansion else { return };
        let claim = Key::new("persistentvolumeclaims", &pod.pod.namespace, &expansion.claim);
        let status = match failure {
            None => {
                let text = format!(
                    "MountVolume.NodeExpandVolume succeeded for volume \"{}\" {}",
                    volume.name, self.config.name
                );
                self.record_pod_event(uid, &Event::normal("FileSystemResizeSuccessful", text), now);
                let over = ["Resizing", "FileSystemResizePending", "ControllerResizeError", "NodeResizeError"];
                json!({"capacity": {"storage": Quantity::from_bytes(expansion.bytes).to_string()}, "allocatedResourceStatuses": null,
                    "conditions": over.map(|name| json!({"type": name, "$patch": "delete"}))})
            }
            Some(Failure {
                reason: reason @ (Reason::VolumeResizeFailed | Reason::VolumeResizeInfeasible),
                message,
            }) => {
                let state =
                    if *reason == Reason::VolumeResizeFailed { "NodeResizeInProgress" } else { "NodeResizeInfeasible" };
                json!({"allocatedResourceStatuses": {"storage": state},
                    "conditions": [{"type": "NodeResizeError", "status": "True", "message": message, "lastTransitionTime": rfc3339(now)}]})
            }
            Some(_) => return,
        };
        let target =
            Resource { namespace: (*claim.namespace).into(), subresource: "status".into(), ..resource(&claim) };
        let body = json!({"metadata": {"resourceVersion": expansion.revision.to_string()}, "status": status});
        self.request(Pending::Expansion(uid.into()), Verb::Patch(PatchType::Strategic), target, body);
    }
}

/// The next difference between the state and the objects. Labels come before the CSINode, whose readers look them up.
fn next_write(state: &CsiState, node: &Object, snapshot: &Snapshot) -> Option<(Verb, Resource, Value)> {
    let (patch, name) = (Verb::Patch(PatchType::Merge), &*node.key.name);
    let is_list = |stored: &Value, wanted: &[Value]| stored.as_array().map_or(&[][..], Vec::as_slice) == wanted;
    let in_use: Vec<Value> = state.in_use.iter().map(|(driver, handle)| unique_name(driver, handle).into()).collect();
    if !is_list(&node.value()["status"]["volumesInUse"], &in_use) {
        let target = Resource { subresource: "status".into(), ..resource(&node.key) };
        return Some((patch, target, json!({"status": {"volumesInUse": (!in_use.is_empty()).then_some(in_use)}})));
    }

    let (mut ids, mut labels) = (Value::Null, json!({}));
    for (name, driver) in &state.drivers {
        ids[name.as_str()] = json!(driver.node_id);
        for (label, value) in driver.topology.iter().filter(|(label, _)| node.meta.label(label).is_none()) {
            labels[label.as_str()] = json!(value);
        }
    }
    let ids = (!ids.is_null()).then(|| ids.to_string());
    if labels != json!({}) || node.meta.annotation(NODE_IDS) != ids.as_deref() {
        return Some((
            patch,
            resource(&node.key),
            json!({"metadata": {"labels": labels, "annotations": {NODE_IDS: ids}}}),
        ));
    }

    let (key, mut drivers) =
        (Key::new(CSINODE.storage, "", name), state.drivers.iter().map(driver_entry).collect::<Vec<_>>());
    let Some(stored) = snapshot.get(&key) else {
        let body = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "spec": {"drivers": drivers},
            "metadata": {"name": name, "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": name, "uid": node.meta.uid}]}});
        return Some((Verb::Create, Resource { name: "".into(), ..resource(&key) }, body));
    };
    let stored = &stored.value()["spec"]["drivers"];
    // An entry cannot change, so it is removed first.
    drivers.retain(|new| !stored.as_array().into_iter().flatten().any(|old| old["name"] == new["name"] && old != new));
    (!is_list(stored, &drivers)).then(|| (patch, resource(&key), json!({"spec": {"drivers": drivers}})))
}

fn driver_entry((name, driver): (&String, &CsiDriver)) -> Value {
    let mut entry = json!({"name": name, "nodeID": driver.node_id});
    if !driver.topology.is_empty() {
        entry["topologyKeys"] = driver.topology.keys().map(String::as_str).collect();
    }
    if driver.volumes_max > 0 {
        entry["allocatable"] = json!({"count": driver.volumes_max.min(i32::MAX.into())});
    }
    entry
}
