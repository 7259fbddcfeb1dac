//! Compares claims with volumes (V-07).

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec};
use stead_api::{LabelSelector, Object, Quantity};
use stead_json::{Value, json};
pub use stead_kinds::persistentvolumeclaim::{BIND_COMPLETED, BOUND_BY_CONTROLLER};

use crate::facts::names::HOSTNAME;
use crate::facts::volume::class_name;
pub use stead_kinds::persistentvolume::is_reserved_for;

/// On a claim that is restored from a backup: it takes no volume that merely is available, because that lacks the data.
pub const NEEDS_SOURCE: &str = "stead.local/needs-data-source";

/// Whether the binding of a claim was completed.
pub fn is_bound(claim: &Object) -> bool {
    claim.meta.annotation(BIND_COMPLETED).is_some()
        && claim
            .view::<PersistentVolumeClaim>()
            .spec
            .as_ref()
            .is_some_and(|s| s.volume_name.as_deref().is_some_and(|name| !name.is_empty()))
}

/// Whether the volume's claimRef is this claim, by name and, if it is set, by uid.
pub fn names_claim(volume: &Object, claim: &Object) -> bool {
    let typed = volume.view::<PersistentVolume>();
    typed.spec.as_ref().and_then(|s| s.claim_ref.as_ref()).is_some_and(|reference| {
        reference.name.as_deref() == Some(&*claim.key.name)
            && reference.namespace.as_deref() == Some(&*claim.key.namespace)
            && reference.uid.as_deref().is_none_or(|uid| uid.is_empty() || uid == claim.meta.uid)
    })
}

/// The uid in the volume's claimRef.
pub fn claim_uid(volume: &Object) -> Option<String> {
    volume.view::<PersistentVolume>().spec.as_ref()?.claim_ref.as_ref()?.uid.clone().filter(|uid| !uid.is_empty())
}

pub fn is_lost(claim: &Object) -> bool {
    claim.view::<PersistentVolumeClaim>().status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Lost"))
}

pub fn reference(claim: &Object) -> Value {
    json!({"kind": "PersistentVolumeClaim", "namespace": &*claim.key.namespace, "name": &*claim.key.name,
        "uid": claim.meta.uid, "apiVersion": "v1", "resourceVersion": claim.revision().to_string()})
}

/// The hosts that a volume's node affinity names, if each of its terms names some.
pub fn hostnames(volume: &Object) -> Option<Vec<String>> {
    let typed = volume.view::<PersistentVolume>();
    let mut all = Vec::new();
    for term in &typed.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms {
        let named = term.match_expressions.iter().flatten().find(|one| one.key == HOSTNAME && one.operator == "In")?;
        all.extend(named.values.iter().flatten().cloned());
    }
    Some(all)
}

pub fn capacity(volume: &Object) -> Quantity {
    let typed = volume.view::<PersistentVolume>();
    let storage = typed.spec.as_ref().and_then(|s| s.capacity.as_ref()).and_then(|c| c.get("storage"));
    storage.and_then(|text| text.0.parse().ok()).unwrap_or(Quantity::ZERO)
}

pub fn requested(claim: &Object) -> Quantity {
    let typed = claim.view::<PersistentVolumeClaim>();
    let storage = typed.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage"));
    storage.and_then(|text| text.0.parse().ok()).unwrap_or(Quantity::ZERO)
}

/// Everything of a claim that `mismatch` compares with an available volume, except its class.
pub fn requirements(claim: &Object) -> String {
    let typed = claim.view::<PersistentVolumeClaim>();
    let parts = typed.spec.as_ref().map(|spec| {
        (&spec.resources, &spec.volume_attributes_class_name, &spec.volume_mode, &spec.access_modes, &spec.selector)
    });
    serde_json::to_string(&(parts, claim.meta.annotation(NEEDS_SOURCE))).expect("all keys are strings")
}

/// Why a volume does not match a claim, with the message of upstream.
pub fn mismatch(volume: &Object, claim: &Object) -> Option<&'static str> {
    let typed = volume.view::<PersistentVolume>();
    let none = PersistentVolumeSpec::default();
    let has = typed.spec.as_ref().unwrap_or(&none);
    let (typed_claim, no_wishes) = (claim.view::<PersistentVolumeClaim>(), Default::default());
    let wants = typed_claim.spec.as_ref().unwrap_or(&no_wishes);
    let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
    let mode = |text: &Option<String>| text.clone().unwrap_or_else(|| "Filesystem".into());
    if capacity(volume) < requested(claim) {
        return Some("requested PV is too small");
    }
    // Whoever has written the claim into the volume has chosen it, whatever its class and labels.
    let is_chosen = names_claim(volume, claim);
    if !is_chosen && claim.meta.annotation(NEEDS_SOURCE).is_some() {
        return Some("the volume does not have the data of the claim's source");
    }
    if !is_chosen && stead_kinds::persistentvolume::class_name(&typed) != or_empty(&class_name(claim)) {
        return Some("storageClassName does not match");
    }
    if or_empty(&has.volume_attributes_class_name) != or_empty(&wants.volume_attributes_class_name) {
        return Some("volumeAttributesClassName does not match");
    }
    if mode(&has.volume_mode) != mode(&wants.volume_mode) {
        return Some("incompatible volumeMode");
    }
    let offered = has.access_modes.as_deref().unwrap_or_default();
    if !wants.access_modes.iter().flatten().all(|mode| offered.contains(mode)) {
        return Some("incompatible accessMode");
    }
    let selector = match &wants.selector {
        None => LabelSelector::EVERYTHING,
        given => LabelSelector::from_typed(given.as_ref()).unwrap_or(LabelSelector::Nothing),
    };
    (!is_chosen && !selector.matches(&volume.meta.labels)).then_some("selector does not match")
}

/// Whether a claim is bound and as large as it requests.
pub fn is_ready(claim: &Object) -> bool {
    let typed = claim.view::<PersistentVolumeClaim>();
    let status = typed.status.as_ref().filter(|status| status.phase.as_deref() == Some("Bound"));
    status
        .and_then(|status| status.capacity.as_ref()?.get("storage")?.0.parse::<Quantity>().ok())
        .is_some_and(|size| size >= requested(claim))
}

/// Whether the `allowedTopologies` of a class permit a volume on this node.
pub fn allows_topology(class: &k8s_openapi::api::storage::v1::StorageClass, node: &Object) -> bool {
    let terms = class.allowed_topologies.as_deref().unwrap_or_default();
    let has = |key: &str, values: &[String]| values.iter().any(|value| node.meta.label(key) == Some(value));
    terms.is_empty()
        || terms.iter().any(|term| term.match_label_expressions.iter().flatten().all(|one| has(&one.key, &one.values)))
}
