//! The ResourceQuota controller: writes the usage of a namespace to the status of its quotas.
//!
//! Admission adds the usage of new objects. This controller corrects it from sums when an object is deleted, finishes
//! or shrinks, or when the quota changes.
//! Upstream: pkg/controller/resourcequota.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use stead_api::{Key, Object, Quantity};
use stead_apiserver::admission::quota;
use stead_json::Value;
use stead_kinds::pod::resource_list;
use stead_store::Event;

use crate::facts;
use crate::facts::names::{CLAIM, POD, QUOTA, SERVICE};
use crate::index::quota_usage::MEASURED;
use crate::plan::{ANY, Controller, Plan, Settles, View, Watch};

pub const CONTROLLER: Controller = Controller {
    name: "resourcequota-controller",
    settles: Settles::Always,
    watches: &[Watch { kind: ANY, keys: woken }],
    group_watches: &[],
    reconcile,
};

fn woken(view: &View, event: &Event) -> Vec<Key> {
    let key = event.key();
    if key.namespace.is_empty() || view.snapshot.count(QUOTA) == 0 {
        return Vec::new();
    }
    if key.kind == QUOTA && !event.deleted {
        return vec![key.clone()];
    }
    if !event.deleted && event.old.as_ref().is_none_or(|old| uses_the_same(old, &event.object)) {
        return Vec::new();
    }
    view.list(QUOTA, &key.namespace).map(|quota| quota.key.clone()).collect()
}

/// Whether an update keeps or increases an object's usage. Increases were counted by admission.
fn uses_the_same(old: &Object, new: &Object) -> bool {
    match old.key.kind {
        POD => {
            let (a, b) = (old.view::<Pod>(), new.view::<Pod>());
            let requests = |pod: &Pod| {
                let spec = pod.spec.as_ref()?;
                let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
                Some((spec.resources.clone(), containers.map(|one| one.resources.clone()).collect::<Vec<_>>()))
            };
            // A resize that has ended frees what the pod had before.
            let in_force = |pod: &Pod| (resource_list::occupied_by(pod), resource_list::limits_in_force(pod));
            facts::is_finished(&a) == facts::is_finished(&b)
                && old.meta.deletion_timestamp() == new.meta.deletion_timestamp()
                && a.spec.as_ref().map(|spec| spec.active_deadline_seconds)
                    == b.spec.as_ref().map(|spec| spec.active_deadline_seconds)
                && requests(&a) == requests(&b)
                && (new.meta.generation <= 1 || in_force(&a) == in_force(&b))
        }
        SERVICE => old.view::<Service>().spec == new.view::<Service>().spec,
        CLAIM => old.view::<PersistentVolumeClaim>() == new.view::<PersistentVolumeClaim>(),
        // Updates of other kinds do not change their usage.
        _ => true,
    }
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(object) = view.at(key) else { return plan };
    let Some((mut used, next_end)) = view.index.quota_usage.of(key).map(|usage| usage.at(view.now)) else {
        plan.wake(view.now);
        return plan;
    };
    next_end
        .into_iter()
        .for_each(|end| plan.wake(end.checked_add(SignedDuration::from_millis(1)).unwrap_or(Timestamp::MAX)));
    let mut value = object.value();
    for (kind, content) in view.index.namespace_contents.of(&key.namespace) {
        if MEASURED.iter().all(|measured| measured.storage != kind)
            && let Some(kind) = view.registry.stored(kind)
            && quota::matches(&value["spec"], kind, &Value::Null)
        {
            let names = quota::of_object(kind, &Value::Null, view.now).into_keys();
            used.extend(names.map(|name| (name, Quantity::from_int(content.count as i64))));
        }
    }
    let status = quota::status(&value["spec"], &used);
    if value["status"] != status {
        value["status"] = status;
        plan.update_status(QUOTA, value);
    }
    plan
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::fixture::{World, show};

    #[test]
    fn finished_pods_do_not_count() {
        let world = World::of(
            r#"quota q {"spec":{"hard":{"pods":"3","requests.cpu":"2","count/pods":"9"}}}
               pod a-0 running {"spec":{"containers":[{"name":"c","resources":{"requests":{"cpu":"500m"}}}]}}
               pod a-1 phase=Succeeded {"spec":{"containers":[{"name":"c","resources":{"requests":{"cpu":"500m"}}}]}}"#,
        );
        expect![[r#"
            status ResourceQuota q {"hard":{"pods":"3","requests.cpu":"2","count/pods":"9"},"used":{"pods":"1","requests.cpu":"500m","count/pods":"2"}}
        "#]]
        .assert_eq(&show(&world, &reconcile(&world.view(), &Key::new(QUOTA, "default", "q"))));
    }

    #[test]
    fn a_pod_counts_with_what_it_is_resized_from() {
        let world = World::of(
            r#"quota q {"spec":{"hard":{"requests.cpu":"2","limits.cpu":"4"}}}
               pod a-0 running {"spec":{"containers":[{"name":"c","resources":{"requests":{"cpu":"500m"},"limits":{"cpu":"1"}}}]},"status":{"containerStatuses":[{"name":"c","resources":{"requests":{"cpu":"1500m"},"limits":{"cpu":"3"}}}]}}"#,
        );
        expect![[r#"
            status ResourceQuota q {"hard":{"requests.cpu":"2","limits.cpu":"4"},"used":{"requests.cpu":"1500m","limits.cpu":"3"}}
        "#]]
        .assert_eq(&show(&world, &reconcile(&world.view(), &Key::new(QUOTA, "default", "q"))));
    }
}
