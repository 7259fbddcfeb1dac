//! Looks after the other claims of the pods that an adoption restarts.
//!
//! Guarantees: before an adoption ends a pod, each of its claims that is being deleted has its volume retained. Volumes
//! that were released together return in one step, because a program must not start on old data with a new log.

use std::collections::BTreeSet;

use anyhow::Result;
use stead_api::Key;
use stead_client::Client;
use stead_control::facts::volume::{adopting_claim, is_one_accident, retained_since};
use stead_control::names::VOLUME;
use stead_json::{Value, json};
use stead_kinds::statefulset::EMPTIED;
use stead_planner::claims::name_of;

use super::adopt::{bound_claim, named_claim};
use super::replace_claim::pods_of;
use crate::complain;

/// The other claims of the pods that use this one.
pub fn of(client: Client, claim: &Key) -> Result<BTreeSet<Key>> {
    let pods = pods_of(client, claim)?;
    Ok(pods.into_iter().flat_map(|pod| pod.claims).filter(|other| other != claim).collect())
}

pub fn is_being_deleted(client: Client, claim: &Key) -> Result<bool> {
    Ok(client.object(claim)?.is_none_or(|object| object["metadata"]["deletionTimestamp"].is_string()))
}

pub fn retain(client: Client, volume: &str) -> Result<()> {
    let patch = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
    client.patch_object(&Key::new(VOLUME, "", volume), &patch)?;
    Ok(())
}

/// A claim that is being deleted goes with its last pod, and the policy Delete would then remove its data.
pub fn retain_deleted(client: Client, claim: &Key) -> Result<()> {
    let others = of(client, claim)?;
    for volume in client.objects(VOLUME, "")? {
        if let Some(other) = bound_claim(&volume).filter(|other| others.contains(other))
            && volume["spec"]["persistentVolumeReclaimPolicy"] != "Retain"
            && is_being_deleted(client, &other)?
        {
            let name = volume["metadata"]["name"].as_str().unwrap_or_default();
            retain(client, name)?;
            complain!("claim {} of the same pod is being deleted; its volume {name} is now retained", name_of(&other));
        }
    }
    Ok(())
}

/// The volume that a claim has lost together with the chosen one, or that an interrupted adoption has reserved for it.
/// A volume that started empty does not belong to one that did not.
pub fn released_with<'a>(chosen: &Value, claim: &Key, volumes: &'a [Value]) -> Option<&'a Value> {
    let is_emptied = |volume: &Value| volume["metadata"]["annotations"][EMPTIED].is_string();
    let mut candidates = Vec::new();
    for volume in volumes.iter().filter(|volume| is_emptied(volume) == is_emptied(chosen)) {
        if named_claim(volume) != *claim || bound_claim(volume).is_some() {
            continue;
        }
        if adopting_claim(volume).is_some() {
            return Some(volume);
        }
        if let Some(own) = retained_since(volume)
            && let Some(other) = retained_since(chosen)
            && is_one_accident(own, other)
        {
            candidates.push((own.duration_since(other).abs(), volume));
        }
    }
    candidates.into_iter().min_by_key(|(distance, _)| *distance).map(|(_, closest)| closest)
}

#[cfg(test)]
mod tests {
    use stead_control::names::CLAIM;

    use super::*;

    fn released(name: &str, claim: &str, second: i64) -> Value {
        let reference = json!({"namespace": "shop", "name": claim, "uid": "deleted"});
        let time = jiff::Timestamp::from_second(second).unwrap();
        json!({"metadata": {"name": name}, "spec": {"claimRef": reference, "persistentVolumeReclaimPolicy": "Retain"},
            "status": {"phase": "Released", "lastPhaseTransitionTime": time}})
    }

    #[test]
    fn only_a_volume_of_the_same_accident_or_a_reserved_one_comes_along() {
        let mut volumes = [released("a", "wal", 100), released("b", "wal", 103), released("c", "other", 200)];
        let along = |second, volumes: &[Value]| {
            let found = released_with(&released("chosen", "data", second), &Key::new(CLAIM, "shop", "wal"), volumes);
            found.and_then(|volume| volume["metadata"]["name"].as_str()).unwrap_or_default().to_owned()
        };
        assert_eq!([100, 104, 200].map(|second| along(second, &volumes)), ["a", "b", ""]);
        volumes[1]["metadata"]["annotations"][EMPTIED] = json!("then");
        assert_eq!(along(104, &volumes), "a");
        volumes[0]["spec"]["claimRef"]["uid"] = Value::Null;
        assert_eq!(along(200, &volumes), "");
        volumes[0]["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] = json!("stead.local/directory");
        assert_eq!(along(200, &volumes), "a");
        volumes[0]["status"]["phase"] = json!("Bound");
        assert_eq!(along(200, &volumes), "");
    }
}
