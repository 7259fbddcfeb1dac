//! PodDisruptionBudget status: how many pods may be evicted now (Q-04, Q-05).
//!
//! Upstream: pkg/controller/disruption.
//!
//! If pods belong directly to custom resources, a change of one pod reads the sizes of all those again, in parts.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use stead_api::{IntOrPercent, Key, LabelSelector};
use stead_apiserver::scale_of;
use stead_json::{Map, Value, json};
use stead_store::Event;

use crate::facts;
use crate::facts::cost::DECODE_COST;
use crate::facts::names::{DEPLOYMENT, DISRUPTION_BUDGET, POD, REPLICA_SET, REPLICATION_CONTROLLER, STATEFUL_SET};
use crate::facts::selector::selector_of;
use crate::index::{BudgetSums, ControllerRef};
use crate::plan::memory::Memory;
use crate::plan::{Controller, Note, Plan, Settles, View, Watch, lookup};

/// A granted eviction whose pod was not deleted is forgotten after this time.
const DISRUPTED_SECONDS: i64 = 120;

pub const CONTROLLER: Controller = Controller {
    name: "disruption-controller",
    settles: Settles::Always,
    watches: &[
        Watch { kind: DISRUPTION_BUDGET, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: POD, keys: budgets_of_pod },
        Watch { kind: STATEFUL_SET, keys: resized },
        Watch { kind: DEPLOYMENT, keys: resized },
        Watch { kind: REPLICA_SET, keys: resized },
        Watch { kind: REPLICATION_CONTROLLER, keys: resized },
    ],
    group_watches: &[],
    reconcile,
};

fn budgets_of_pod(view: &View, event: &Event) -> Vec<Key> {
    let pod = &event.object;
    let mut keys = lookup::selecting(view, DISRUPTION_BUDGET, pod);
    if let Some(old) = event.old.as_ref().filter(|old| old.meta.labels != pod.meta.labels) {
        keys.extend(lookup::selecting(view, DISRUPTION_BUDGET, old));
    }
    keys
}

/// Wakes the budgets that count a workload's replicas.
fn resized(view: &View, event: &Event) -> Vec<Key> {
    let keeps_controller =
        event.old.as_ref().is_some_and(|old| old.meta.controller() == event.object.meta.controller());
    if !event.changes_spec() && keeps_controller {
        return Vec::new();
    }
    view.index.budget_pods.budgets_of(&event.object.meta.uid).cloned().collect()
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    // A plan of several slices is made for the snapshot of the first. If an eviction has changed the budget since, the
    // write conflicts.
    let (view, sums) = match view.memory {
        Some(Memory::Sizes(pass)) => (&View { snapshot: &pass.0, ..*view }, Some(&pass.1)),
        _ => (view, view.index.budget_pods.of(key)),
    };
    let Some(object) = view.at(key) else { return plan };
    let budget = object.view::<PodDisruptionBudget>();
    let selector = selector_of(object);
    let Some(mut sums) = sums.cloned() else { return Plan { wake_at: Some(view.now), ..plan } };
    let sizes = if asks_controllers(&budget) { add_sizes(view, &key.namespace, &mut sums) } else { Ok(true) };
    if sizes == Ok(false) {
        return Plan::unfinished(Memory::Sizes(Box::new((view.snapshot.clone(), sums))), view.budget());
    }
    let disrupted = disrupted(view, key, &budget, &selector, &mut plan);
    let is_ready = |name: &str| {
        let pod = view.get(POD, &key.namespace, name);
        pod.is_some_and(|pod| facts::is_ready(&pod.view::<Pod>()))
    };
    let healthy = sums.healthy as i32 - disrupted.keys().filter(|name| is_ready(name)).count() as i32;
    let (expected, desired, trouble) = match sizes.and_then(|_| expectation(&budget, &sums)) {
        Ok((expected, desired)) => (expected, desired, None),
        Err(why) => (0, 0, Some(why)),
    };
    let allowed = if expected <= 0 || trouble.is_some() { 0 } else { (healthy - desired).max(0) };
    let mut value = object.value();
    let mut conditions = facts::list(&value["status"]["conditions"]).to_vec();
    let (status, reason) = match (&trouble, allowed) {
        (Some(_), _) => ("False", "SyncFailed"),
        (None, 0) => ("False", "InsufficientPods"),
        (None, _) => ("True", "SufficientPods"),
    };
    if let Some(why) = &trouble {
        plan.note(Note::warning(
            key,
            "CalculateExpectedPodCountFailed",
            format!("Failed to calculate the number of expected pods: {why}"),
        ));
    }
    if trouble.is_none() && asks_controllers(&budget) && sums.unmanaged > 0 {
        plan.note(Note::warning(key, "UnmanagedPods", unmanaged(&budget)));
    }
    let condition = json!({"type": "DisruptionAllowed", "status": status, "reason": reason,
        "message": trouble.unwrap_or_default(), "observedGeneration": object.meta.generation,
        "lastTransitionTime": facts::time(view.now)});
    facts::set_condition(&mut conditions, condition);
    let mut wanted = json!({"currentHealthy": healthy, "desiredHealthy": desired, "disruptionsAllowed": allowed,
        "expectedPods": expected, "observedGeneration": object.meta.generation, "conditions": conditions});
    if !disrupted.is_empty() {
        wanted["disruptedPods"] = Value::Object(disrupted);
    }
    let fields = [
        "currentHealthy",
        "desiredHealthy",
        "disruptionsAllowed",
        "expectedPods",
        "observedGeneration",
        "conditions",
        "disruptedPods",
    ];
    if fields.iter().any(|field| value["status"][*field] != wanted[*field]) {
        value["status"] = wanted;
        plan.update_status(DISRUPTION_BUDGET, value);
    } else {
        // The Event is recorded only once.
        plan.events.clear();
    }
    plan
}

/// Granted evictions whose pods are not deleted yet.
fn disrupted(view: &View, key: &Key, budget: &PodDisruptionBudget, selector: &LabelSelector, plan: &mut Plan) -> Map {
    let mut left = Map::new();
    let granted = budget.status.as_ref().and_then(|s| s.disrupted_pods.as_ref());
    for (name, at) in granted.into_iter().flatten() {
        let ends: Timestamp = facts::after(at.0, DISRUPTED_SECONDS);
        let pod = view.get(POD, &key.namespace, name);
        let waits = pod.is_some_and(|pod| !pod.meta.is_deleting() && selector.matches(&pod.meta.labels));
        if waits && ends > view.now {
            left.insert(name.into(), facts::time(at.0));
            plan.wake(ends);
        }
    }
    left
}

/// The expected number of pods, and how many of them have to stay healthy.
fn expectation(budget: &PodDisruptionBudget, sums: &BudgetSums) -> Result<(i32, i32), String> {
    let spec = budget.spec.clone().unwrap_or_default();
    let [there_are, expected] = [sums.pods, sums.replicas].map(|count| i32::try_from(count).unwrap_or(i32::MAX));
    if let Some(limit) = &spec.max_unavailable {
        let limit = IntOrPercent::try_from(limit).map_err(|e| e.to_string())?;
        return Ok((expected, (expected - limit.of(expected, true)).max(0)));
    }
    let Some(limit) = &spec.min_available else { return Ok((there_are, 0)) };
    match IntOrPercent::try_from(limit).map_err(|e| e.to_string())? {
        IntOrPercent::Int(number) => Ok((there_are, number)),
        percent => Ok((expected, percent.of(expected, true))),
    }
}

/// Whether the expected number of pods comes from their controllers.
fn asks_controllers(budget: &PodDisruptionBudget) -> bool {
    let Some(spec) = &budget.spec else { return false };
    spec.max_unavailable.is_some() || matches!(&spec.min_available, Some(IntOrString::String(_)))
}

fn unmanaged(budget: &PodDisruptionBudget) -> String {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.clone()).unwrap_or_default();
    let mut text = "&LabelSelector{MatchLabels:map[string]string{".to_owned();
    for (name, value) in selector.match_labels.iter().flatten() {
        text += &format!("{name}: {value},");
    }
    text += "},MatchExpressions:[]LabelSelectorRequirement{";
    for one in selector.match_expressions.iter().flatten() {
        let values = one.values.iter().flatten().map(String::as_str).collect::<Vec<_>>().join(" ");
        text += &format!("LabelSelectorRequirement{{Key:{},Operator:{},Values:[{values}],}},", one.key, one.operator);
    }
    format!(
        "Pods selected by this PodDisruptionBudget (selector: {text}}},}}) were found to be unmanaged. As a result, the status \
         of the PDB cannot be calculated correctly, which may result in undefined behavior. To account for these pods please \
         set \".spec.minAvailable\" field of the PDB to an integer value."
    )
}

/// Adds the sizes of as many other controllers as the slice has room for. Returns whether none is left.
fn add_sizes(view: &View, namespace: &str, sums: &mut BudgetSums) -> Result<bool, String> {
    for _ in 0..view.budget() / DECODE_COST {
        let Some(controller) = sums.other_controllers.remove_min() else { break };
        sums.replicas += size(view, namespace, &controller)?;
    }
    Ok(sums.other_controllers.is_empty())
}

/// The size of a controller of any kind with the scale subresource.
fn size(view: &View, namespace: &str, controller: &ControllerRef) -> Result<i64, String> {
    let controlled = || {
        let in_namespace = view.owned(&controller.uid).filter(|one| *one.key.namespace == *namespace);
        in_namespace.filter(|one| ControllerRef::of(one).as_ref() == Some(controller))
    };
    let found = controlled().next().and_then(|one| {
        let owner = one.meta.controller()?;
        let kind = view.registry.of_kind(&owner.api_version, &owner.kind)?;
        Some((kind, view.get(kind.storage, namespace, &owner.name).filter(|object| object.meta.uid == owner.uid)?))
    });
    let Some((kind, object)) = found else {
        let mut below = controlled().flat_map(|one| std::iter::once(one).chain(view.owned(&one.meta.uid)));
        let name = below.find(|one| one.key.kind == POD).map_or("", |pod| &pod.key.name);
        return Err(format!("found no controllers for pod \"{name}\""));
    };
    let Some(scale) = view.registry.stored(kind.storage).and_then(|stored| scale_of(stored, object)) else {
        let dot = if kind.group.is_empty() { "" } else { "." };
        return Err(format!("{}{dot}{} does not implement the scale subresource", kind.plural, kind.group));
    };
    Ok(scale["spec"]["replicas"].as_i64().unwrap_or(0).clamp(0, i32::MAX.into()))
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::fixture::{World, show};

    fn check(spec: &str, more: &str, expected: Expect) {
        let set = "sts web {\"spec\":{\"replicas\":4}}\n pod web-0 owner=web ready\n pod web-1 owner=web ready\n pod web-2 owner=web ready\n pod web-3 owner=web running";
        let budget = format!(r#"pdb web {{"spec":{{"selector":{{"matchLabels":{{"app":"web"}}}},{spec}}}{more}}}"#);
        let world = World::of(&format!("{set}\n {budget}"));
        let plan = reconcile(&world.view(), &Key::new(DISRUPTION_BUDGET, "default", "web"));
        let text = show(&world, &plan).replace("\"observedGeneration\":0,", "");
        let text = text.split("\"conditions\"").map(str::to_owned).collect::<Vec<_>>();
        expected.assert_eq(&format!("{}\n", text[0]));
    }

    #[test]
    fn the_size_of_a_replication_controller_counts() {
        let world = World::of(
            r#"rc web {"spec":{"replicas":4}}
               pod web-a owner=rc:web ready
               pdb web {"spec":{"selector":{"matchLabels":{"app":"web"}},"maxUnavailable":1}}"#,
        );
        let text = show(&world, &reconcile(&world.view(), &Key::new(DISRUPTION_BUDGET, "default", "web")));
        assert!(text.contains("\"desiredHealthy\":3") && text.contains("\"expectedPods\":4"), "{text}");
    }

    #[test]
    fn disruptions_allowed_are_the_healthy_pods_beyond_the_required_ones_q04_q05() {
        check(
            "\"minAvailable\":2",
            "",
            expect![[r#"
            status PodDisruptionBudget web {"currentHealthy":3,"desiredHealthy":2,"disruptionsAllowed":1,"expectedPods":4,
        "#]],
        );
        check(
            "\"maxUnavailable\":1",
            "",
            expect![[r#"
            status PodDisruptionBudget web {"currentHealthy":3,"desiredHealthy":3,"disruptionsAllowed":0,"expectedPods":4,
        "#]],
        );
        check(
            "\"minAvailable\":\"30%\"",
            "",
            expect![[r#"
            status PodDisruptionBudget web {"currentHealthy":3,"desiredHealthy":2,"disruptionsAllowed":1,"expectedPods":4,
        "#]],
        );
        let granted = r#","status":{"disruptedPods":{"web-0":"1970-01-12T13:46:00Z","web-1":"1970-01-12T13:40:00Z"}}"#;
        check(
            "\"minAvailable\":1",
            granted,
            expect![[r#"
            status PodDisruptionBudget web {"currentHealthy":2,"desiredHealthy":1,"disruptionsAllowed":1,"expectedPods":4,
        "#]],
        );
    }

    #[test]
    fn pods_without_a_controller_do_not_count() {
        let world = World::of(
            r#"sts web {"spec":{"replicas":4}}
               pod web-0 owner=web ready
               pod alone {"metadata":{"labels":{"app":"web"}}}
               pdb web {"spec":{"selector":{"matchLabels":{"app":"web"}},"maxUnavailable":1}}"#,
        );
        let text = show(&world, &reconcile(&world.view(), &Key::new(DISRUPTION_BUDGET, "default", "web")));
        assert!(text.contains("\"desiredHealthy\":3") && text.contains("\"expectedPods\":4"), "{text}");
        let told = "UnmanagedPods: Pods selected by this PodDisruptionBudget (selector: \
                    &LabelSelector{MatchLabels:map[string]string{app: web,},MatchExpressions:[]LabelSelectorRequirement{},}) were";
        assert!(text.contains(told), "{text}");
    }

    #[test]
    fn a_controller_without_scale_subresource_has_no_size() {
        let world = World::of(
            r#"ds web {}
               pod web-a owner=ds:web ready
               pdb web {"spec":{"selector":{"matchLabels":{"app":"web"}},"maxUnavailable":1}}"#,
        );
        let text = show(&world, &reconcile(&world.view(), &Key::new(DISRUPTION_BUDGET, "default", "web")));
        assert!(text.contains("daemonsets.apps does not implement the scale subresource"), "{text}");
    }
}
