//! Deletes Events an hour after their last occurrence.

use jiff::Timestamp;
use serde::Deserialize;
use stead_api::{Key, Object};

use crate::facts;
use crate::names::EVENT;
use crate::plan::{Controller, Plan, Settles, View, Watch};

const LIVES_SECONDS: i64 = 3600;

pub const CONTROLLER: Controller = Controller {
    name: "event-expiry-controller",
    settles: Settles::Always,
    watches: &[Watch {
        kind: EVENT,
        keys: |_, event| if event.deleted { Vec::new() } else { vec![event.key().clone()] },
    }],
    reconcile,
};

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(object) = view.at(key) else { return plan };
    let last = last_occurrence(object).max(object.meta.creation_timestamp).unwrap_or(view.now);
    match facts::after(last, LIVES_SECONDS) {
        ends if ends <= view.now => plan.delete(object),
        ends => plan.wake(ends),
    }
    plan
}

/// The time of the last occurrence. Parses only the times, because this runs for every Event that is written.
fn last_occurrence(object: &Object) -> Option<Timestamp> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Times {
        last_timestamp: Option<Timestamp>,
        event_time: Option<Timestamp>,
    }
    let times: Times = serde_json::from_slice(&object.json.bytes()).ok()?;
    times.last_timestamp.or(times.event_time)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::fixture::{World, show};

    #[test]
    fn an_event_is_deleted_after_an_hour() {
        let world =
            World::of("event old created=3600 {\"involvedObject\":{}}\n event new created=600 {\"involvedObject\":{}}");
        let plan = |name| show(&world, &reconcile(&world.view(), &Key::new(EVENT, "default", name)));
        expect![[r#"
            delete events/default/old
        "#]]
        .assert_eq(&plan("old"));
        expect![[r#"
            wake in 3000 s
        "#]]
        .assert_eq(&plan("new"));
    }
}
