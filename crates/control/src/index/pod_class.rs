//! The class of a pending pod: everything that decides where it fits, as text.
//!
//! The pods of a StatefulSet differ in two labels and in their claims. Each is tried once by itself. If it fails for
//! reasons that have nothing to do with its identity, it joins the class of the pods that have the same other labels
//! and equivalent claims.
//!
//! Only the first pod of a class is tried again when something changes. The next has its turn when the first leaves.

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use stead_api::{Key, Object};
use stead_kinds::persistentvolume::directory::hindrance_to_pods;
use stead_kinds::pod::placement::host_ports;
use stead_store::Snapshot;

use super::labels::{INDIVIDUAL_LABELS, shared};
use super::storage::Storage;
use crate::facts::names::{CLAIM, VOLUME};
use crate::facts::state::{self, SELECTED_NODE, claim_names, nominated, uses_claims};
use crate::facts::volume::{claim_spec, class_name, volume_name};
use crate::facts::{matching, resources};

/// The reason of condition PodScheduled for a pod whose binding was refused.
pub const BINDING_REFUSED: &str = "SchedulerError";

pub const EXISTING_ANTI_AFFINITY: &str = "node(s) didn't satisfy existing pods anti-affinity rules";
pub const TOO_MANY_VOLUMES: &str = "node(s) exceed max volume count";
pub const CLAIM_IN_USE: &str =
    "node has pod using PersistentVolumeClaim with the same name and ReadWriteOncePod access mode";
/// The parts of a message that can be true of one pod of a set and not of the next. The last one begins every remark on
/// a named claim.
const INDIVIDUAL_REASONS: [&str; 4] =
    [EXISTING_ANTI_AFFINITY, TOO_MANY_VOLUMES, CLAIM_IN_USE, "persistentvolumeclaim \""];

pub fn of(object: &Object, pod: &Pod, snapshot: &Snapshot, storage: &Storage) -> String {
    let (labels, namespace, message) = (&object.meta.labels, &*object.key.namespace, message(pod));
    let has_identity = uses_claims(pod) || INDIVIDUAL_LABELS.iter().any(|name| labels.get(name).is_some());
    let is_alone = is_refused(pod) || has_identity && message.is_empty();
    let Some(spec) = pod.spec.as_ref().filter(|_| !is_alone) else { return object.key.to_string() };
    let placement = (&spec.node_selector, &spec.affinity, &spec.tolerations, &spec.topology_spread_constraints);
    let resources = (resources::requests(spec), host_ports(pod), spec.priority, &spec.preemption_policy);
    let requirements = text(&(namespace, nominated(pod), placement, resources));
    let claims = claim_names(&object.key.name, pod);
    let ignores_identity = has_identity
        && !INDIVIDUAL_REASONS.iter().any(|reason| message.contains(reason))
        && !INDIVIDUAL_LABELS.iter().any(|name| requirements.contains(name));
    if !ignores_identity {
        return text(&(labels, claims)) + &requirements;
    }
    let describe = |name: String| describe_claim(&Key::new(CLAIM, namespace, &name), snapshot, storage).unwrap_or(name);
    text(&("like", shared(labels), Vec::from_iter(claims.into_iter().map(describe)))) + &requirements
}

/// What decides on which nodes a claim can be used. `None` if several pods use it, or no other claim is equivalent to
/// it.
fn describe_claim(key: &Key, snapshot: &Snapshot, storage: &Storage) -> Option<String> {
    let claim = snapshot.get(key).filter(|claim| !claim.meta.is_deleting() && storage.count_users(key) < 2)?;
    if matching::is_bound(claim) {
        let volume = snapshot
            .find(VOLUME, "", &volume_name(claim)?)
            .filter(|one| matching::names_claim(one, claim) && hindrance_to_pods(one).is_none())?;
        return Some(text(&[&volume.view::<PersistentVolume>().spec.as_ref()?.node_affinity]));
    }
    let is_open = storage.volumes_for(key).next().is_none();
    is_open.then(|| text(&(class_name(claim), claim_spec(claim), claim.meta.annotation(SELECTED_NODE))))
}

fn text(parts: &impl serde::Serialize) -> String {
    serde_json::to_string(parts).expect("all keys are strings")
}

/// Whether the binding of the pod was refused. Such a pod has its own class, because the others may still be bound.
pub fn is_refused(pod: &Pod) -> bool {
    let condition = state::pod_condition(pod, "PodScheduled");
    condition.is_some_and(|c| c.status == "False" && c.reason.as_deref() == Some(BINDING_REFUSED))
}

/// The message that says why the pod is unschedulable. Empty before the first attempt.
pub fn message(pod: &Pod) -> &str {
    let condition = state::pod_condition(pod, "PodScheduled");
    let condition = condition.filter(|c| c.status == "False" && c.reason.as_deref() == Some("Unschedulable"));
    condition.and_then(|condition| condition.message.as_deref()).unwrap_or_default()
}
