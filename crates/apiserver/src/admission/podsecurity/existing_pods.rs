//! Warns about the pods of a namespace that violate its new level.
//!
//! The warnings decide nothing and take thousands of pods to make. So the shell adds them to the reply, outside the
//! plane.
//! Upstream: pod-security-admission, EvaluatePodsInNamespace.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use stead_api::{Object, Request, Verb};
use stead_store::Snapshot;

use super::{Level, Policy};
use crate::Reply;

const CHECKED_MAX: usize = 3000;

/// The check for a request that changes a namespace.
pub struct ExistingPods {
    before: Snapshot,
}

impl ExistingPods {
    /// `before`: the cluster before the request is executed.
    pub fn for_request(before: &Snapshot, request: &Request) -> Option<ExistingPods> {
        request
            .resource()
            .filter(|of| of.plural == "namespaces" && of.group.is_empty() && of.subresource.is_empty())?;
        matches!(request.verb, Verb::Update | Verb::Patch(_)).then(|| ExistingPods { before: before.clone() })
    }

    /// Whether the reply to that request shows a level that pods may violate for the first time.
    pub fn applies_to(&self, reply: &Reply) -> bool {
        self.new_policy(reply).is_some()
    }

    /// Completes that reply.
    pub fn add_warnings(self, reply: Reply) -> Reply {
        let Some((namespace, policy)) = self.new_policy(&reply) else { return reply };
        let warnings = self.warnings(namespace, &policy);
        reply.with_warnings(warnings)
    }

    fn new_policy<'r>(&self, reply: &'r Reply) -> Option<(&'r str, Policy)> {
        let Reply::Object { object: namespace, .. } = reply else { return None };
        let (old, new) = (Policy::of(self.before.get(&namespace.key)?, "enforce"), Policy::of(namespace, "enforce"));
        (new.level != Level::Privileged && new.level >= old.level && new != old).then_some((&namespace.key.name, new))
    }

    fn warnings(&self, namespace: &str, policy: &Policy) -> Vec<String> {
        // One pod of each controller comes first, so that a large set does not hide the others.
        let mut controllers = BTreeSet::new();
        let pods = self.before.list("pods", namespace);
        let (firsts, siblings): (Vec<&Arc<Object>>, Vec<_>) =
            pods.partition(|&pod| pod.meta.controller().is_none_or(|owner| controllers.insert(&owner.uid)));
        let mut by_rules: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for pod in firsts.iter().chain(&siblings).take(CHECKED_MAX) {
            let violations = policy.violations(&pod.value()["spec"]);
            if !violations.is_empty() {
                let rules: Vec<&str> = violations.iter().map(|text| text.split(" (").next().unwrap_or(text)).collect();
                by_rules.entry(rules.join(", ")).or_default().insert(&pod.key.name);
            }
        }
        let total = firsts.len() + siblings.len();
        let cut = (total > CHECKED_MAX).then(|| {
            format!(
                "new PodSecurity enforce level only checked against the first {CHECKED_MAX} of {total} existing pods"
            )
        });
        let heading = (!by_rules.is_empty()).then(|| {
            format!("existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{policy}\"")
        });
        let lines = by_rules.into_iter().filter_map(|(rules, mut pods)| {
            let first = pods.pop_first()?;
            Some(match pods.len() {
                0 => format!("{first}: {rules}"),
                1 => format!("{first} (and 1 other pod): {rules}"),
                others => format!("{first} (and {others} other pods): {rules}"),
            })
        });
        cut.into_iter().chain(heading).chain(BTreeSet::from_iter(lines)).collect()
    }
}

#[cfg(test)]
mod tests {
    use stead_api::Key;
    use stead_json::json;

    use super::*;

    #[test]
    fn a_large_set_does_not_hide_the_pods_after_it() {
        let pod = |name: String, uid: &str| {
            let owner = json!({"apiVersion": "v1", "kind": "Set", "name": uid, "uid": uid, "controller": true});
            let value = json!({"metadata": {"ownerReferences": [owner]}, "spec": {"hostPID": uid == "z"}});
            Object::of_value(Key::new("pods", "big", &name), &value, &Default::default()).unwrap()
        };
        let pods = (0..CHECKED_MAX).map(|n| pod(format!("a-{n}"), "a")).chain([pod("z-0".into(), "z")]);
        let check = ExistingPods { before: Snapshot::restored(1, pods) };
        assert_eq!(
            check.warnings("big", &Policy { level: Level::Baseline, minor: None }),
            [
                "new PodSecurity enforce level only checked against the first 3000 of 3001 existing pods",
                "existing pods in namespace \"big\" violate the new PodSecurity enforce level \"baseline:latest\"",
                "z-0: host namespaces",
            ]
        );
    }
}
