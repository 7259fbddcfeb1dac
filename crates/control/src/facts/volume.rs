//! Accessors for claims, volumes and storage classes.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use stead_api::{Key, Object};
use stead_json::Value;
use stead_planner::history::just_before;
use stead_planner::start::Start;

use crate::facts::names::{CLAIM, DIRECTORY_PROVISIONER, NODE, SET_BACKUP, SET_RESTORE, SNAPSHOT, VOLUME};
use crate::facts::state::SELECTED_NODE;

/// The finalizer that keeps a volume while a claim is bound to it (V-13).
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// The claims that wait for the end of one pod go within moments of each other.
const RELEASE_SPREAD: SignedDuration = SignedDuration::from_secs(5);

pub fn claim_spec(claim: &Object) -> k8s_openapi::api::core::v1::PersistentVolumeClaimSpec {
    claim.view::<PersistentVolumeClaim>().spec.clone().unwrap_or_default()
}

pub fn has_data_source(claim: &Object) -> bool {
    let typed = claim.view::<PersistentVolumeClaim>();
    typed.spec.as_ref().is_some_and(|spec| spec.data_source.is_some() || spec.data_source_ref.is_some())
}

/// The node that the scheduler has selected for a claim.
pub fn selected_node(claim: &Object) -> Option<&str> {
    claim.meta.annotation(SELECTED_NODE)
}

/// The volume that a claim names.
pub fn volume_name(claim: &Object) -> Option<String> {
    claim.view::<PersistentVolumeClaim>().spec.as_ref()?.volume_name.clone().filter(|name| !name.is_empty())
}

/// The claim that a volume's claimRef names. It need not exist.
pub fn claim_of(volume: &Object) -> Option<Key> {
    let typed = volume.view::<PersistentVolume>();
    let claim = typed.spec.as_ref()?.claim_ref.as_ref()?;
    Some(Key::new(CLAIM, claim.namespace.as_deref().unwrap_or_default(), claim.name.as_deref().unwrap_or_default()))
}

/// The name of a claim's class. `None` asks for the default class, and "" for none.
pub fn class_name(claim: &Object) -> Option<String> {
    stead_kinds::persistentvolumeclaim::class_name(&claim.view()).map(str::to_owned)
}

/// The volume and the node of an attachment.
pub fn ends_of(attachment: &Object) -> [Key; 2] {
    let spec = &attachment.value()["spec"];
    [(VOLUME, &spec["source"]["persistentVolumeName"]), (NODE, &spec["nodeName"])]
        .map(|(kind, name)| Key::new(kind, "", name.as_str().unwrap_or_default()))
}

pub fn is_bound(volume: &Object) -> bool {
    volume.view::<PersistentVolume>().status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound")
}

pub fn is_for_many(volume: &Object) -> bool {
    let typed = volume.view::<PersistentVolume>();
    let mut modes = typed.spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
    modes.any(|mode| mode == "ReadWriteMany" || mode == "ReadOnlyMany")
}

/// The key that decides about a volume on a node.
pub fn key_on(volume: &Object, node: &str) -> Key {
    if is_for_many(volume) { Key::new(VOLUME, "", &format!("{}/{node}", volume.key.name)) } else { volume.key.clone() }
}

/// The VolumeSnapshot, SetBackup or SetRestore that is a claim's data source.
pub fn restored_from(claim: &Object) -> Option<Key> {
    let typed = claim.view::<PersistentVolumeClaim>();
    let source = typed.spec.as_ref()?.data_source_ref.as_ref()?;
    let kind = match (source.api_group.as_deref(), source.kind.as_str()) {
        (_, "VolumeSnapshot") => SNAPSHOT,
        (Some("stead.local"), "SetBackup") => SET_BACKUP,
        (Some("stead.local"), "SetRestore") => SET_RESTORE,
        _ => return None,
    };
    Some(Key::new(kind, &claim.key.namespace, &source.name))
}

/// The claim that this one names as its data source.
pub fn cloned_from(claim: &Object) -> Option<Key> {
    let typed = claim.view::<PersistentVolumeClaim>();
    let source = typed.spec.as_ref()?.data_source_ref.as_ref()?;
    let is_claim = source.kind == "PersistentVolumeClaim" && source.api_group.as_deref().unwrap_or_default().is_empty();
    let is_near = source.namespace.as_deref().is_none_or(|namespace| *namespace == *claim.key.namespace);
    (is_claim && is_near).then(|| Key::new(claim.key.kind, &claim.key.namespace, &source.name))
}

/// When a retained volume has lost its claim. One that names its own uid never had that claim.
pub fn retained_since(volume: &Value) -> Option<Timestamp> {
    let status = &volume["status"];
    let had_claim = volume["spec"]["claimRef"]["uid"].as_str().is_none_or(|uid| volume["metadata"]["uid"] != uid);
    let is_retained =
        had_claim && status["phase"] == "Released" && volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain";
    let time = status["lastPhaseTransitionTime"].as_str().and_then(|text| text.parse().ok());
    is_retained.then(|| time.unwrap_or_default())
}

/// Like [`retained_since`]. A volume that is reserved for the next claim, and not bound yet, counts as the latest.
pub fn last_use_of_retained(volume: &Value) -> Option<Timestamp> {
    let is_reserved_by_owner = volume["spec"]["claimRef"]["uid"].is_null() && Start::noted_on(volume).is_some();
    if is_reserved_by_owner || adopting_claim(volume).is_some() { Some(Timestamp::MAX) } else { retained_since(volume) }
}

/// The claim that a retained volume has lost, as `NAMESPACE/NAME`, and the first time at which it surely had its data.
pub fn trace_of(volume: &Value) -> Option<(String, Timestamp)> {
    let reference = &volume["spec"]["claimRef"];
    let start = Start::noted_on(volume);
    let released = last_use_of_retained(volume)?;
    let claim = format!("{}/{}", reference["namespace"].as_str()?, reference["name"].as_str()?);
    // A static volume may be much older than its first claim.
    Some((claim, provisioned_at(volume).or(start.and_then(Start::empty_at)).or(just_before(released))?))
}

pub fn provisioned_at(volume: &Value) -> Option<Timestamp> {
    let is_provisioned = volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"].is_string();
    stead_api::creation::of(volume).filter(|_| is_provisioned)
}

/// Whether volumes of one pod that were released at these times belong together.
pub fn is_one_accident(one: Timestamp, other: Timestamp) -> bool {
    one.duration_since(other).abs() <= RELEASE_SPREAD
}

/// When a volume was provisioned, if that was for the claim that it has or has last had. Nobody has chosen its data.
pub fn made_for_claim_at(volume: &Value) -> Option<Timestamp> {
    let is_named_after_claim =
        volume["metadata"]["name"].as_str()?.contains(volume["spec"]["claimRef"]["uid"].as_str()?);
    stead_api::creation::of(volume).filter(|_| is_named_after_claim)
}

/// The claim for which an adoption has reserved a volume that is not bound yet.
pub fn adopting_claim(volume: &Value) -> Option<Key> {
    let spec = &volume["spec"];
    let reference = &spec["claimRef"];
    let is_directory = volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] == DIRECTORY_PROVISIONER;
    let is_reserved = is_directory
        && spec["persistentVolumeReclaimPolicy"] == "Retain"
        && reference["uid"].is_null()
        && volume["metadata"]["deletionTimestamp"].is_null();
    is_reserved.then_some(Key::new(CLAIM, reference["namespace"].as_str()?, reference["name"].as_str()?))
}
