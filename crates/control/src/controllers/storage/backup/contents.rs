//! What a SetBackup has: the claims of the set's templates, those that its pods mount by name, the set and its Service.

use std::collections::{BTreeMap, BTreeSet};

use stead_api::{Object, Quantity};
use stead_json::{Value, json};
use stead_kinds::defaulting::put_list;
use stead_kinds::persistentvolume::directory::{EXCLUDE_FROM_BACKUP, is_excluded_from_backup};
use stead_kinds::stead::Phase;

use super::is_under_way;
use crate::controllers::storage::volume::group_snapshot::MEMBERS_MAX;
use crate::controllers::storage::volume::{directory, snapshot};
use crate::controllers::workloads::statefulset::claims;
use crate::controllers::workloads::statefulset::set::Set;
use crate::facts::backup::made_for;
use crate::facts::names::{CLAIM, SERVICE, SET_BACKUP};
use crate::facts::{self, matching};

/// Writes into the status what is backed up.
///
/// # Errors
/// What the backup has to wait for.
pub fn record(set: &Set, backup: &Object, value: &mut Value) -> Result<(), String> {
    let view = &set.view;
    let ordinals: Vec<i64> = match value["spec"]["ordinal"].as_i64() {
        Some(ordinal) => vec![ordinal],
        None => set.replica_ordinals().take(MEMBERS_MAX + 1).collect(),
    };
    let bound = |name: &str| {
        let claim = view.get(CLAIM, set.namespace(), name);
        claim
            .and_then(|claim| Some((claim, directory::volume_of(view, claim)?)))
            .ok_or_else(|| format!("claim {name} is not bound"))
    };
    let mut volumes = Vec::new();
    let mut left_out = Vec::new();
    for &ordinal in &ordinals {
        for (template, _) in set.claim_templates() {
            let claim = claims::name_of(set, template, ordinal);
            let size = matching::capacity(bound(&claim)?.1).to_string();
            volumes.push(json!({"template": template, "ordinal": ordinal, "claim": claim, "size": size}));
        }
    }
    // A new replica shares the named claims with the others.
    let named = mounted_claims(&set.value["spec"]).filter(|_| made_for(backup).is_none());
    for name in named.filter_map(|(_, source)| source["claimName"].as_str()).collect::<BTreeSet<_>>() {
        let (claim, volume) = bound(name)?;
        if is_excluded_from_backup(claim) {
            left_out.push(json!({"claim": name, "reason": format!("it has the annotation {EXCLUDE_FROM_BACKUP}")}));
        } else if !snapshot::can_be_taken(view, volume) {
            left_out.push(json!({"claim": name, "reason": "no snapshot can be taken of its volume"}));
        } else if !volumes.iter().any(|known| known["claim"] == name) {
            volumes.push(
                json!({"claim": name, "size": matching::capacity(volume).to_string(), "spec": claim.value()["spec"]}),
            );
        }
    }
    let lacks_replicas = ordinals.is_empty() && set.claim_templates().next().is_some();
    if lacks_replicas || ordinals.len() > MEMBERS_MAX || !(1..=MEMBERS_MAX).contains(&volumes.len()) {
        return Err(format!("a backup needs between 1 and {MEMBERS_MAX} replicas and claims"));
    }
    check_rivals(set, &volumes)?;
    if super::stored::has_repository(value) {
        super::repository::of(view.snapshot, backup)?;
        let mut claims = volumes.iter().filter_map(|volume| volume["claim"].as_str());
        if let Some(name) = claims.find(|name| !bound(name).is_ok_and(|(_, volume)| directory::is_directory(volume))) {
            return Err(format!("claim {name} has another provisioner, so its data cannot go into a repository"));
        }
    }
    let sizes = volumes.iter().filter_map(|volume| Quantity::from_value(&volume["size"]).ok());
    let size = Quantity::from_bytes(sizes.fold(0, |sum: i64, size| sum.saturating_add(size.value())));
    let annotations: BTreeMap<_, _> =
        set.object.meta.annotations.iter().filter(|(name, _)| name.starts_with("stead.local/")).collect();
    value["status"] = json!({"volumes": volumes, "ordinals": ordinals, "size": size.to_string(), "startTime": view.now.to_string(),
        "statefulSet": {"metadata": {"annotations": annotations}, "spec": set.value["spec"]}});
    put_list(&mut value["status"], "leftOut", left_out);
    if let Some(service) =
        view.get(SERVICE, set.namespace(), set.value["spec"]["serviceName"].as_str().unwrap_or_default())
    {
        value["status"]["service"] = service.value()["spec"].clone();
    }
    Ok(())
}

/// A set, and a claim that sets share, is in one backup at a time.
pub fn check_rivals(set: &Set, volumes: &[Value]) -> Result<(), String> {
    let unfinished = set.view.index.links.unfinished_in(SET_BACKUP, &set.object.key.namespace);
    for other in unfinished.filter_map(|key| set.view.at(key)).filter(|other| is_under_way(Phase::of(other))) {
        let value = other.value();
        let is_ours = |theirs: &Value| volumes.iter().any(|own| own["claim"] == theirs["claim"]);
        if value["spec"]["statefulSet"] == set.name() || facts::list(&value["status"]["volumes"]).iter().any(is_ours) {
            return Err(format!("backup {} is under way", other.key.name));
        }
    }
    Ok(())
}

/// The `persistentVolumeClaim` sources in the pod template of a set's spec, with their index among its volumes.
pub fn mounted_claims(spec: &Value) -> impl Iterator<Item = (usize, &Value)> {
    let is_replaced = |volume: &Value| {
        facts::list(&spec["volumeClaimTemplates"]).iter().any(|one| one["metadata"]["name"] == volume["name"])
    };
    let volumes = facts::list(&spec["template"]["spec"]["volumes"]).iter().enumerate();
    volumes
        .filter(move |(_, volume)| !is_replaced(volume))
        .filter_map(|(index, volume)| Some((index, volume.get("persistentVolumeClaim")?)))
}

/// The replicas of a backup. That of an earlier release names them only with their volumes.
pub fn ordinals(status: &Value) -> BTreeSet<i64> {
    let of_volumes = facts::list(&status["volumes"]).iter().map(|volume| &volume["ordinal"]);
    of_volumes.chain(facts::list(&status["ordinals"])).filter_map(Value::as_i64).collect()
}

/// The message about what a backup does not have.
pub fn left_out(status: &Value) -> Option<String> {
    let line = |one: &Value| {
        // A claim may exclude only some paths.
        let is_copied = facts::list(&status["volumes"]).iter().any(|volume| volume["claim"] == one["claim"]);
        let fate = if is_copied { "is backed up" } else { "is left out" };
        Some(format!("claim {} {fate}: {}", one["claim"].as_str()?, one["reason"].as_str()?))
    };
    let claims = facts::list(&status["leftOut"]).iter().filter_map(line);
    let lines: Vec<String> = claims.chain(super::configuration::left_out(status)).collect();
    (!lines.is_empty()).then(|| lines.join("; "))
}
