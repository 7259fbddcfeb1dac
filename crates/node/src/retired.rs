//! Retired nodes: the cluster was started with fewer nodes than before, and the containers and volumes of this one are
//! still on the machine.
//!
//! The agent of a retired node keeps running so that nothing is left unmanaged. It terminates running pods with their
//! grace periods, starts none, confirms deletions and deletes released volumes. A pod's replacement on another node
//! never runs beside it (**AtMostOne**). The node is NotReady. Its condition and Events on the node, on its pods and on
//! pods that wait for one of its volumes say how to bring it back.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use stead_api::{Key, Object};
use stead_store::Snapshot;

use crate::agent::NodeAgent;
use crate::event::{Event, InvolvedObject};
use crate::volume::reclaim::is_on;

const REASON: &str = "NodeNotStarted";

impl NodeAgent {
    /// The message for users of a retired node.
    pub(crate) fn retirement(&self) -> Option<String> {
        let back = self.config.retired.as_ref()?;
        let name = &self.config.name;
        Some(format!("the cluster was started without {name}; {back} brings it back, with its pods and volumes"))
    }

    /// Records an Event on the node, on its pods and on pods that wait for its volumes, once for each.
    pub(crate) fn record_retirement(&mut self, now: Timestamp, snapshot: &Snapshot) {
        let Some(text) = self.retirement() else { return };
        let event = Event::warning(REASON, text);
        if snapshot.find("nodes", "", &self.config.name).is_some() && self.retired_recorded.insert(String::new()) {
            self.record_node_event(&event, now);
        }
        let Some(changed) = self.retired_changes.take() else { return };
        for key in changed.unwrap_or_else(|| snapshot.list("pods", "").map(|pod| pod.key.clone()).collect()) {
            let Some(pod) = snapshot.get(&key).filter(|pod| key.kind == "pods" && !pod.meta.is_deleting()) else {
                continue;
            };
            if self.is_affected(pod, snapshot) && self.retired_recorded.insert(pod.meta.uid.clone()) {
                let (namespace, name) = (key.namespace.to_string(), key.name.to_string());
                let uid = pod.meta.uid.clone();
                self.record_event(InvolvedObject { kind: "Pod", namespace, name, uid, field_path: None }, &event, now);
            }
        }
    }

    /// Whether a pod is bound to this node, or waits for a volume on it.
    fn is_affected(&self, pod: &Object, snapshot: &Snapshot) -> bool {
        let node = &self.config.name;
        match pod.field("spec.nodeName").filter(|name| !name.is_empty()) {
            Some(name) => name == node,
            None => claim_names(&pod.view::<Pod>()).any(|claim| {
                let claim = snapshot.find("persistentvolumeclaims", &pod.key.namespace, claim);
                let volume = claim.and_then(|claim| {
                    let name = claim.value()["spec"]["volumeName"].as_str()?.to_owned();
                    snapshot.find("persistentvolumes", "", &name)
                });
                volume.is_some_and(|volume| {
                    let volume = volume.view::<PersistentVolume>();
                    let is_bound_to_a_node = volume.spec.as_ref().is_some_and(|spec| spec.node_affinity.is_some());
                    is_bound_to_a_node && is_on(&volume, node)
                })
            }),
        }
    }

    /// Remembers changed objects for `record_retirement`; `None` stands for all pods.
    pub(crate) fn note_retired_changes(&mut self, changed: Option<&Vec<Key>>) {
        if self.config.retired.is_none() {
            return;
        }
        self.retired_changes = match (self.retired_changes.take(), changed) {
            (_, None) | (Some(None), _) => Some(None),
            (None, Some(keys)) => Some(Some(keys.clone())),
            (Some(Some(mut known)), Some(keys)) => {
                known.extend(keys.iter().cloned());
                Some(Some(known))
            }
        };
    }
}

fn claim_names(pod: &Pod) -> impl Iterator<Item = &str> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| Some(volume.persistent_volume_claim.as_ref()?.claim_name.as_str()))
}
