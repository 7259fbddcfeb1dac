//! Ends the roll call that each start of a server begins. No fenced pod starts meanwhile.
//!
//! Guarantees (AtMostOne): a server cannot know whether its objects were restored from a snapshot, in which case a
//! pod's later self may still run on another machine. So the call lasts until each node has reported that it runs no
//! pod which these objects lack, or is fenced.

use stead_api::{Key, Object};
use stead_kinds::machine::{
    AFTER_RESTORE, INSTANCE, LAST_ROLL_CALL, REPLACE_AFTER_SECONDS, ROLL_CALL, has_joined, is_fenced, roll_call,
};
use stead_store::Event;

use super::fence::{STEP_SECONDS, count};
use crate::facts;
use crate::facts::names::{LEASE, NAMESPACE, NODE, NODE_LEASES};
use crate::plan::memory::Memory;
use crate::plan::{Controller, Plan, Settles, View, Watch};

pub const CONTROLLER: Controller = Controller {
    name: "node-roll-call-controller",
    settles: Settles::Never,
    watches: &[Watch { kind: NAMESPACE, keys: during_call }, Watch { kind: LEASE, keys: if_answer }],
    group_watches: &[],
    reconcile,
};

fn during_call(view: &View, _: &Event) -> Vec<Key> {
    Vec::from_iter(roll_call(view.snapshot).map(|_| Key::new(NAMESPACE, "", NODE_LEASES)))
}

fn if_answer(view: &View, event: &Event) -> Vec<Key> {
    event.object.meta.annotation(ROLL_CALL).map(|_| during_call(view, event)).unwrap_or_default()
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some((namespace, id)) = view.at(key).zip(roll_call(view.snapshot)) else { return plan };
    let before = if let Some(Memory::Silence(before)) = view.memory { Some(*before) } else { None };
    let waited = count(before, Some(namespace.revision()), view.now);
    plan.remember = Some(Memory::Silence(waited));
    plan.wake(facts::after(waited.counted_at, STEP_SECONDS));
    // A taint alone is not enough: it may have been restored, too.
    let have_fences_run_out = waited.seconds >= REPLACE_AFTER_SECONDS;
    let is_settled = |node: &Object| {
        let lease = view.get(LEASE, NODE_LEASES, &node.key.name);
        // A node of an earlier release cannot answer. Its next renewal shows at least that it has these objects.
        let is_older =
            |lease: &Object| lease.meta.annotation(INSTANCE).is_none() && lease.revision() > namespace.revision();
        match lease {
            Some(lease) if lease.meta.annotation(ROLL_CALL) == Some(id) => true,
            _ if has_joined(node) => {
                lease.is_some_and(|lease| is_older(lease)) || have_fences_run_out && is_fenced(node)
            }
            _ => lease.is_none() || node.meta.label("type") == Some("fake") || have_fences_run_out,
        }
    };
    if (have_fences_run_out || !id.starts_with(AFTER_RESTORE)) && view.list(NODE, "").all(|node| is_settled(node)) {
        let mut value = namespace.value();
        if let Some(annotations) = value["metadata"]["annotations"].as_object_mut() {
            annotations.retain(|name, _| name.as_str() != ROLL_CALL);
        }
        value["metadata"]["annotations"][LAST_ROLL_CALL] = id.into();
        plan.update(NAMESPACE, value);
    }
    plan
}
