//! Deletes Events an hour after their last occurrence. Its keys are namespaces.

use stead_api::Key;
use stead_store::Event;

use crate::facts;
use crate::names::{EVENT, NAMESPACE};
use crate::plan::{Controller, Plan, Settles, View, Watch};

const LIVES_SECONDS: i64 = 3600;

pub const CONTROLLER: Controller = Controller {
    name: "event-expiry-controller",
    settles: Settles::Always,
    watches: &[Watch { kind: EVENT, keys: if_oldest }],
    reconcile,
};

/// For any other Event, the namespace has a timer that is early enough.
fn if_oldest(view: &View, event: &Event) -> Vec<Key> {
    let key = event.key();
    let is_oldest = view.derived.event_ages.oldest_in(&key.namespace).next().is_some_and(|(_, oldest)| oldest == key);
    Vec::from_iter(is_oldest.then(|| Key::new(NAMESPACE, "", &key.namespace)))
}

fn reconcile(view: &View, namespace: &Key) -> Plan {
    let mut plan = Plan::none();
    for (last, key) in view.derived.event_ages.oldest_in(&namespace.name) {
        let ends = facts::after(last, LIVES_SECONDS);
        if ends > view.now || plan.actions.len() >= view.writes_max {
            plan.wake(ends.max(view.now));
            break;
        }
        view.at(key).into_iter().for_each(|event| plan.delete(event));
    }
    plan
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::fixture::{World, show};

    #[test]
    fn an_event_is_deleted_an_hour_after_its_last_occurrence() {
        let world = World::of(
            r#"event old created=3600 {"involvedObject":{},"message":"\"lastTimestamp\":\"2999-01-01T00:00:00Z\""}
            event new created=600 {"involvedObject":{}}
            event repeated created=9000 {"involvedObject":{},"lastTimestamp":"2999-01-01T00:00:00Z"}"#,
        );
        expect![[r#"
            delete events/default/old
            wake in 3000 s
        "#]]
        .assert_eq(&show(&world, &reconcile(&world.view(), &Key::new(NAMESPACE, "", "default"))));
    }
}
