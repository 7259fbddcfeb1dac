//! Checks what StatefulSets do beyond Kubernetes: leaders, overrides, addresses, dependencies
//! and pauses.

use k8s_openapi::api::apps::v1::StatefulSet;
use stead_api::{LabelSelector, Object};
use stead_control::names::{CONTROLLER_REVISION, IP_ADDRESS, POD, STATEFUL_SET};
use stead_store::Event;

use super::rollout::{REVISION, newest, rolling};
use super::{
    ADDRESS, DEPENDS, LEADER, ROLLOUT, Verdict, first_ordinal, is_ready, option, ordinals, replicas, violated,
};
use crate::ledger::Ledger;

/// Leader: checks a pod that a rollout takes while so many others are down.
pub fn of_update(ledger: &Ledger, set: &StatefulSet, event: &Event, down: i32) -> Verdict {
    let pod = &event.object;
    if option(set, "paused") == Some("true") {
        return violated(&LEADER, format!("{} goes while its set is paused", pod.key));
    }
    let leader = option(set, "leader-label").and_then(|text| LabelSelector::parse(text).ok());
    let Some(leader) = leader.filter(|leader| leader.matches(&pod.meta.labels) && is_ready(&pod.view())) else {
        return Ok(());
    };
    let first = first_ordinal(set) + rolling(set).and_then(|rolling| rolling.partition).unwrap_or(0);
    let name = set.metadata.name.as_deref().unwrap_or_default();
    let mut others = ordinals(set)
        .into_iter()
        .filter(|other| *other >= first)
        .filter_map(|other| ledger.find(POD, &pod.key.namespace, &format!("{name}-{other}")));
    if down > 0
        || others.any(|other| !leader.matches(&other.meta.labels) && other.meta.label(REVISION) != Some(newest(set)))
    {
        return violated(
            &LEADER,
            format!("the leader {} goes before its followers are updated and available", pod.key),
        );
    }
    let value = pod.value();
    let stops = pod.meta.is_deleting() || event.old.as_ref().is_some_and(|old| old.value()["spec"] != value["spec"]);
    let mut conditions = value["status"]["conditions"].as_array().into_iter().flatten();
    let has_handed_over = conditions.any(|one| one["type"] == "hook.stead.local/switchover" && one["status"] == "True");
    if stops && option(set, "switchover").is_some() && replicas(set) > 1 && !has_handed_over {
        return violated(&LEADER, format!("the leader {} goes without its switchover", pod.key));
    }
    Ok(())
}

/// Whether a pod's revision was the newest until a rollback.
pub fn is_withdrawn(ledger: &Ledger, set: &StatefulSet, pod: &Object) -> bool {
    let newest = ledger.find(CONTROLLER_REVISION, &pod.key.namespace, newest(set));
    newest.is_some_and(|newest| newest.meta.annotation("stead.local/withdraws") == pod.meta.label(REVISION))
}

/// Whether a set has no pod, and the one that it depends on does not report all its replicas available.
pub fn has_to_wait(ledger: &Ledger, set: &StatefulSet) -> bool {
    let Some(name) = option(set, "depends-on").and_then(|text| text.strip_prefix("statefulset/")) else { return false };
    let other = ledger
        .find(STATEFUL_SET, set.metadata.namespace.as_deref().unwrap_or_default(), name)
        .filter(|other| !other.meta.is_deleting());
    let is_up = other.is_some_and(|other| {
        other.value()["status"]["availableReplicas"].as_i64() >= Some(replicas(&other.view()).max(1).into())
    });
    !is_up && !ledger.owned(set.metadata.uid.as_deref().unwrap_or_default()).any(|owned| owned.key.kind == POD)
}

/// Checks a pod that is created or changed.
pub fn of_pod(ledger: &Ledger, event: &Event) -> Verdict {
    let pod = &event.object;
    let Some((set, ordinal)) = ledger.set_of(pod) else { return Ok(()) };
    if event.old.is_none() && has_to_wait(ledger, &set) {
        return violated(&DEPENDS, format!("{} was made before its dependency was up", pod.key));
    }
    let value = pod.value();
    // The simulator's only override is a variable for ordinal 1.
    let revision = ledger.find(CONTROLLER_REVISION, &pod.key.namespace, pod.meta.label(REVISION).unwrap_or_default());
    let is_overridden = revision.map(|one| {
        ordinal == 1
            && one.value()["data"]["spec"]["template"]["metadata"]["annotations"]["stead.local/overrides"].is_string()
    });
    if is_overridden.is_some_and(|is| is != value["spec"]["containers"][0]["env"].is_array()) {
        return violated(&ROLLOUT, format!("{} does not have the overrides of its revision", pod.key));
    }
    let ip = value["status"]["podIP"].as_str().filter(|_| pod.meta.annotation("stead.local/stable-address").is_some());
    match ip.map(|ip| ledger.find(IP_ADDRESS, "", ip)) {
        Some(held) if held.is_none_or(|held| held.value()["spec"]["parentRef"]["name"] != *pod.key.name) => {
            violated(&ADDRESS, format!("{} has {ip:?}, which is not its stable address", pod.key))
        }
        _ => Ok(()),
    }
}
