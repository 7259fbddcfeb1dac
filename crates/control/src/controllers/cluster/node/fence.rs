//! Deletes the fenced pods of a machine that has been silent for so long that they cannot be running (X-10,
//! `stead_kinds::machine`).
//!
//! Guarantees (AtMostOne): the time is counted in steps, each of which this life of the server has waited for. So a
//! jump of the clock or a pause of the server shortens it by one step at most, and a restart begins it anew.

use stead_api::Key;
use stead_json::json;
use stead_kinds::machine::{FENCED, KILL_AFTER_SECONDS, REPLACE_AFTER_SECONDS, has_fence, has_joined, is_fenced};
use stead_store::Event;

use crate::facts;
use crate::facts::names::{LEASE, NODE, NODE_LEASES, POD};
use crate::plan::memory::{Memory, Silence};
use crate::plan::{Controller, Note, Plan, Settles, View, Watch, lookup};

pub(super) const STEP_SECONDS: i64 = 3;

pub const CONTROLLER: Controller = Controller {
    name: "node-fence-controller",
    settles: Settles::Never,
    watches: &[Watch { kind: NODE, keys: joined_node }, Watch { kind: LEASE, keys: joined_node }],
    group_watches: &[],
    reconcile,
};

fn joined_node(view: &View, event: &Event) -> Vec<Key> {
    let name = &event.key().name;
    let is_joined =
        if event.key().kind == NODE { has_joined(&event.object) } else { view.index.scheduling.nodes.has_joined(name) };
    Vec::from_iter(is_joined.then(|| Key::new(NODE, "", name)))
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(node) = view.at(key).filter(|node| has_joined(node)) else { return plan };
    let before = match view.memory {
        Some(Memory::Silence(before)) => Some(*before),
        _ => None,
    };
    let silence = count(before, view.get(LEASE, NODE_LEASES, &key.name).map(|lease| lease.revision()), view.now);
    plan.remember = Some(Memory::Silence(silence));
    plan.wake(facts::after(silence.counted_at, STEP_SECONDS));

    let is_lost = silence.seconds >= REPLACE_AFTER_SECONDS;
    if is_lost != is_fenced(node) {
        let mut value = node.value();
        let others = facts::list(&value["spec"]["taints"]).iter().filter(|taint| taint["key"] != FENCED).cloned();
        let taints = others.chain(is_lost.then(|| json!({"key": FENCED, "effect": "NoSchedule"}))).collect();
        stead_kinds::defaulting::put_list(&mut value["spec"], "taints", taints);
        plan.update(NODE, value);
    } else if is_lost {
        for pod in lookup::with_field(view, POD, "spec.nodeName", &key.name).into_iter().filter(|pod| has_fence(pod)) {
            let text = format!(
                "Node {} has been silent for {} s, and ends pod {}/{} by itself after {KILL_AFTER_SECONDS} s; deleting it, so that it can start elsewhere",
                key.name, silence.seconds, pod.key.namespace, pod.key.name
            );
            crate::controllers::cluster::garbage::pods::remove(pod, &mut plan);
            plan.note(Note::warning(key, "Fenced", text));
        }
    }
    plan
}

pub(super) fn count(before: Option<Silence>, lease: Option<stead_api::Revision>, now: jiff::Timestamp) -> Silence {
    match before.filter(|before| before.lease == lease && before.counted_at <= now) {
        Some(before) if now < facts::after(before.counted_at, STEP_SECONDS) => before,
        before => Silence { lease, counted_at: now, seconds: before.map_or(0, |before| before.seconds + STEP_SECONDS) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_counts_only_what_the_server_has_waited_for() {
        let seconds = |looks: &[(u64, i64)]| {
            let look = |before, (lease, at): &(u64, i64)| {
                Some(count(before, Some(*lease), jiff::Timestamp::from_second(*at).unwrap()))
            };
            looks.iter().fold(None, look).unwrap().seconds
        };
        assert_eq!(seconds(&[(1, 0), (1, 2), (1, 3), (1, 4), (1, 6)]), 6);
        assert_eq!(seconds(&[(1, 0), (1, 9000), (1, 9001)]), 3, "the clock jumps ahead");
        assert_eq!(seconds(&[(1, 9000), (1, 0), (1, 15)]), 3, "the clock is set back");
        assert_eq!(seconds(&[(1, 0), (1, 15), (2, 30)]), 0, "the Lease is renewed");
    }
}
