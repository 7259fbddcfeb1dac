//! Deletes Events an hour after their last occurrence. Its keys are namespaces.
//!
//! Events must not take the memory that users' objects need: each pod leaves five. Beyond a limit the oldest go early,
//! in the namespaces that have more than their share.

use stead_api::Key;
use stead_store::{Event, Room};

use crate::facts;
use crate::facts::names::{EVENT, NAMESPACE};
use crate::plan::{Controller, Plan, Settles, View, Watch};

const LIVES_SECONDS: i64 = 3600;
/// The server keeps one Event for this much of its memory limit. An Event takes about an eighth of it.
const MEMORY_PER_EVENT: u64 = 16 << 10;

pub const CONTROLLER: Controller = Controller {
    name: "event-expiry-controller",
    settles: Settles::Always,
    watches: &[Watch { kind: EVENT, keys: if_oldest_or_surplus }],
    group_watches: &[],
    reconcile,
};

pub fn events_max(room: Option<Room>) -> usize {
    room.and_then(|room| usize::try_from(room.limit / MEMORY_PER_EVENT).ok()).unwrap_or(usize::MAX)
}

/// How many Events of a namespace have to go before their time.
fn surplus(view: &View, namespace: &str) -> usize {
    let (own, namespaces) = view.index.event_ages.counts(namespace);
    let share = view.events_max / namespaces.max(1);
    view.snapshot.count(EVENT).saturating_sub(view.events_max).min(own.saturating_sub(share))
}

/// For any other Event, the namespace has a timer that is early enough.
fn if_oldest_or_surplus(view: &View, event: &Event) -> Vec<Key> {
    let key = event.key();
    let is_oldest = view.index.event_ages.oldest_in(&key.namespace).next().is_some_and(|(_, oldest)| oldest == key);
    let is_due = is_oldest || surplus(view, &key.namespace) > 0;
    Vec::from_iter(is_due.then(|| Key::new(NAMESPACE, "", &key.namespace)))
}

fn reconcile(view: &View, namespace: &Key) -> Plan {
    let mut plan = Plan::none();
    let surplus = surplus(view, &namespace.name);
    for (nth, (last, key)) in view.index.event_ages.oldest_in(&namespace.name).enumerate() {
        let ends = if nth < surplus { view.now } else { facts::after(last, LIVES_SECONDS) };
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

    #[test]
    fn beyond_the_limit_the_namespace_with_the_most_events_loses_its_oldest() {
        let names = [("quiet/a", 900), ("busy/a", 40), ("busy/b", 30), ("busy/c", 20), ("busy/d", 10)];
        let world = World::of(
            &names.map(|(name, age)| format!("event {name} created={age} {{\"involvedObject\":{{}}}}\n")).concat(),
        );
        let plan = |namespace| {
            show(&world, &reconcile(&View { events_max: 3, ..world.view() }, &Key::new(NAMESPACE, "", namespace)))
        };
        assert_eq!(plan("quiet"), "wake in 2700 s\n");
        assert_eq!(plan("busy"), "delete events/busy/a\ndelete events/busy/b\nwake in 3580 s\n");
    }
}
