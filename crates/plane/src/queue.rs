//! The work queue: which keys to reconcile, when, and in which order.
//!
//! Guarantees:
//! - A controller with thousands of keys does not delay the others. The keys of a controller in a namespace form a
//!   flow, and the flow with the lowest cost so far is next. A new flow starts at the cost of the current one.
//! - A key is queued once and has one timer. If it wakes again after its reconciliation, it waits until the other keys
//!   are done or the next step begins, so that a controller handles many changed pods of a set together.
//! - A key whose plans only write a summary, such as the status of a set, rests between reconciliations while it
//!   changes constantly.
//! - A failed key is retried after 5 ms, 10 ms, … 1000 s, as in Kubernetes, or as soon as a watched object changes.
//! - A key whose plan is unfinished is the next of its flow. If it wakes meanwhile, it is reconciled once more after
//!   that plan.
//! - The order depends only on the woken keys and their counted costs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use stead_api::{Key, Timers};
use stead_control::facts::hashed::{Hashed, hashed_key};

/// The most keys that one event, or the timers of one step, wake at once.
const WAKES_AT_ONCE_MAX: usize = 1024;
const BACKOFF_FIRST_MS: i64 = 5;
const BACKOFF_MAX_MS: i64 = 1_000_000;

/// The number of summaries in a row after which a key rests.
const BUSY: u32 = 16;
/// The length of a rest, by which the summary may be late.
const REST: SignedDuration = SignedDuration::from_millis(50);

/// The index of a controller in `ALL`, and a key.
pub type Item = (usize, Key);

/// An item for maps whose order does not matter.
pub type HashedItem = (usize, Hashed<Key>);

pub fn hashed_item((controller, key): &Item) -> HashedItem {
    (*controller, hashed_key(key))
}

/// The index of a controller, and a namespace.
type FlowId = (usize, Arc<str>);

/// The metrics of a controller's keys since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueMetrics {
    pub adds: u64,
    pub retries: u64,
    /// The number of queued keys.
    pub depth: u64,
}

#[derive(Debug, Default)]
struct Flow {
    /// The cost of its reconciliations, which decides its place in the order.
    cost: u64,
    unfinished: BTreeSet<Key>,
    round: BTreeSet<Key>,
    next_round: BTreeSet<Key>,
}

/// A key whose plans only write summaries.
#[derive(Debug)]
struct SummaryWrites {
    /// The number of summaries in a row, and the time of the last one.
    writes: u32,
    last: Timestamp,
}

impl SummaryWrites {
    fn rests_until(&self) -> Option<Timestamp> {
        (self.writes >= BUSY).then(|| self.last.checked_add(REST).unwrap_or(Timestamp::MAX))
    }
}

#[derive(Debug, Default)]
pub struct Queue {
    /// Flows with keys, and empty ones until all others have reached their cost.
    flows: BTreeMap<FlowId, Flow>,
    order: BTreeSet<(u64, FlowId)>,
    /// The cost of the flow that was served last. It is a lower bound for all others.
    clock: u64,
    queued: usize,
    /// The keys that were reconciled in this step, and those of them that woke again.
    reconciled: BTreeSet<Item>,
    woken_again: BTreeSet<Item>,
    to_wake: VecDeque<Item>,
    timers: Timers<HashedItem>,
    failures: BTreeMap<Item, u32>,
    summary_writes: BTreeMap<Item, SummaryWrites>,
    now: Timestamp,
    /// The metrics by controller.
    metrics: Vec<QueueMetrics>,
}

impl Queue {
    pub fn wake(&mut self, item: Item) {
        let rests_until = self.summary_writes.get(&item).and_then(SummaryWrites::rests_until);
        // The next part of an unfinished plan would remove the timer.
        if let Some(until) = rests_until.filter(|until| *until > self.now && !self.is_unfinished(&item)) {
            return self.wake_later(item, until);
        }
        let controller = item.0;
        let is_new = if self.reconciled.contains(&item) { self.woken_again.insert(item) } else { self.enqueue(item) };
        if is_new {
            let metrics = self.metrics_of(controller);
            metrics.adds += 1;
            metrics.depth += 1;
        }
    }

    /// Wakes the keys that one event concerns. Of very many, each step wakes a part.
    pub fn wake_all(&mut self, items: Vec<Item>) {
        let mut items = items.into_iter();
        items.by_ref().take(WAKES_AT_ONCE_MAX).for_each(|item| self.wake(item));
        self.to_wake.extend(items);
    }

    /// Queues a key whose plan is unfinished.
    pub fn continue_later(&mut self, item: Item) {
        let controller = item.0;
        if self.flow_of(&item).unfinished.insert(item.1) {
            self.queued += 1;
            self.metrics_of(controller).depth += 1;
        }
    }

    fn is_unfinished(&self, (controller, key): &Item) -> bool {
        self.flows.get(&(*controller, Arc::clone(&key.namespace))).is_some_and(|flow| flow.unfinished.contains(key))
    }

    fn flow_of(&mut self, (controller, key): &Item) -> &mut Flow {
        let id = (*controller, Arc::clone(&key.namespace));
        let (clock, order) = (self.clock, &mut self.order);
        self.flows.entry(id.clone()).or_insert_with(|| {
            order.insert((clock, id));
            Flow { cost: clock, ..Flow::default() }
        })
    }

    fn enqueue(&mut self, item: Item) -> bool {
        let (flow, key) = (self.flow_of(&item), item.1);
        let is_new = !flow.round.contains(&key) && flow.next_round.insert(key);
        self.queued += usize::from(is_new);
        is_new
    }

    fn metrics_of(&mut self, controller: usize) -> &mut QueueMetrics {
        if self.metrics.len() <= controller {
            self.metrics.resize(controller + 1, QueueMetrics::default());
        }
        &mut self.metrics[controller]
    }

    /// The metrics by controller. Controllers at the end of the list that never had a key are missing.
    pub fn metrics(&self) -> &[QueueMetrics] {
        &self.metrics
    }

    pub fn is_idle(&self) -> bool {
        self.queued == 0 && self.woken_again.is_empty() && self.to_wake.is_empty()
    }

    /// Begins a step: wakes keys whose timers are due, and allows every key to be reconciled again.
    pub fn begin(&mut self, now: Timestamp) {
        self.now = now;
        if self.summary_writes.values().all(|entry| now.duration_since(entry.last) > REST + REST) {
            self.summary_writes.clear();
        }
        self.requeue();
        let part: Vec<Item> = self.to_wake.drain(..self.to_wake.len().min(WAKES_AT_ONCE_MAX)).collect();
        self.wake_all(part);
        for _ in 0..WAKES_AT_ONCE_MAX {
            let Some(item) = self.timers.take_due(now) else { break };
            self.wake((item.0, item.1.text));
        }
    }

    fn requeue(&mut self) {
        self.reconciled.clear();
        for item in std::mem::take(&mut self.woken_again) {
            let controller = item.0;
            // A key may have woken during each part of its plan.
            if !self.enqueue(item) {
                self.metrics_of(controller).depth -= 1;
            }
        }
    }

    /// Takes the next key and removes its timer, because its reconciliation sets a new one.
    pub fn pop(&mut self) -> Option<Item> {
        let item = self.next_of_flows()?;
        self.note_taken(&item);
        Some(item)
    }

    /// Takes a key out of turn. Returns whether it was queued.
    pub fn take(&mut self, item: &Item) -> bool {
        let was_queued = self.dequeue(item);
        if was_queued {
            self.note_taken(item);
        }
        was_queued
    }

    fn dequeue(&mut self, item: &Item) -> bool {
        let flow = self.flows.get_mut(&(item.0, Arc::clone(&item.1.namespace)));
        if flow.as_ref().is_some_and(|flow| flow.unfinished.contains(&item.1)) {
            return false;
        }
        let was_in_flow = flow.is_some_and(|flow| flow.round.remove(&item.1) || flow.next_round.remove(&item.1));
        self.queued -= usize::from(was_in_flow);
        was_in_flow || self.woken_again.remove(item)
    }

    fn note_taken(&mut self, item: &Item) {
        self.metrics_of(item.0).depth -= 1;
        self.timers.set(&hashed_item(item), None);
        self.reconciled.insert(item.clone());
    }

    fn next_of_flows(&mut self) -> Option<Item> {
        if self.queued == 0 {
            self.requeue();
        }
        while let Some((cost, id)) = self.order.first().cloned() {
            self.clock = self.clock.max(cost);
            let flow = self.flows.get_mut(&id)?;
            if flow.round.is_empty() {
                std::mem::swap(&mut flow.round, &mut flow.next_round);
            }
            let Some(key) = flow.unfinished.pop_first().or_else(|| flow.round.pop_first()) else {
                // The others have caught up, so the flow may start anew.
                self.flows.remove(&id);
                self.order.pop_first();
                continue;
            };
            self.queued -= 1;
            return Some((id.0, key));
        }
        None
    }

    /// Adds the cost of a reconciliation and its writes.
    pub fn charge(&mut self, (controller, key): &Item, cost: u64) {
        let id = (*controller, Arc::clone(&key.namespace));
        if let Some(flow) = self.flows.get_mut(&id) {
            self.order.remove(&(flow.cost, id.clone()));
            flow.cost += cost;
            self.order.insert((flow.cost, id));
        }
    }

    /// Reports that a plan wrote only a summary.
    pub fn wrote_summary(&mut self, item: &Item) {
        let now = self.now;
        let entry = self.summary_writes.entry(item.clone()).or_insert(SummaryWrites { writes: 0, last: now });
        let is_in_a_row = now.duration_since(entry.last) <= REST + REST;
        *entry = SummaryWrites { writes: if is_in_a_row { entry.writes + 1 } else { 1 }, last: now };
    }

    /// Reports that a plan wrote something else. The next reconciliation must not wait.
    pub fn wrote_other(&mut self, item: &Item) {
        self.summary_writes.remove(item);
    }

    pub fn wake_later(&mut self, item: Item, at: Timestamp) {
        let item = hashed_item(&item);
        if self.timers.get(&item).is_none_or(|known| at < known) {
            self.timers.set(&item, Some(at));
        }
    }

    /// Whether the last plan of a key failed.
    pub fn is_failing(&self, item: &Item) -> bool {
        self.failures.contains_key(item)
    }

    pub fn succeeded(&mut self, item: &Item) {
        self.failures.remove(item);
    }

    pub fn failed(&mut self, item: Item, now: Timestamp) {
        self.metrics_of(item.0).retries += 1;
        let failures = self.failures.entry(item.clone()).or_insert(0);
        let delay = BACKOFF_FIRST_MS.saturating_mul(1 << (*failures).min(32)).min(BACKOFF_MAX_MS);
        *failures = failures.saturating_add(1);
        let at = now.checked_add(SignedDuration::from_millis(delay)).unwrap_or(Timestamp::MAX);
        self.wake_later(item, at);
    }

    /// The earliest timer.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.timers.earliest()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(controller: usize, name: &str) -> Item {
        (controller, Key::new("pods", "default", name))
    }

    #[test]
    fn a_key_that_was_looked_at_waits_for_the_others() {
        let mut queue = Queue::default();
        for item in [item(1, "a"), item(0, "b"), item(0, "b"), item(0, "c")] {
            queue.wake(item);
        }
        assert_eq!(queue.pop(), Some(item(0, "b")));
        queue.wake(item(0, "b"));
        assert_eq!(queue.pop(), Some(item(0, "c")));
        assert_eq!(queue.pop(), Some(item(1, "a")));
        assert_eq!(queue.pop(), Some(item(0, "b")));
        assert_eq!(queue.pop(), None);
        queue.wake(item(0, "b"));
        queue.wake(item(0, "c"));
        queue.begin(Timestamp::UNIX_EPOCH);
        assert_eq!(queue.pop(), Some(item(0, "b")), "a step looks at everything anew");
        assert!(!queue.is_idle());
    }

    #[test]
    fn one_key_does_not_wait_for_ten_thousand_of_another_controller_or_namespace() {
        let of = |controller, namespace: &str, name: &str| (controller, Key::new("pods", namespace, name));
        let mut queue = Queue::default();
        for number in 0..10_000 {
            queue.wake(of(0, "large", &format!("p{number:05}")));
        }
        for _ in 0..100 {
            let busy = queue.pop().expect("a key");
            queue.charge(&busy, 300);
        }
        for lonely in [of(1, "large", "b"), of(0, "small", "a")] {
            queue.wake(lonely.clone());
            let served = (0..3).position(|_| {
                let next = queue.pop().expect("a key");
                queue.charge(&next, 300);
                next == lonely
            });
            assert!(served.is_some(), "{lonely:?} waits");
        }
        // A flow that was idle has no advantage.
        (0..1_000).for_each(|number| queue.wake(of(1, "large", &format!("p{number}"))));
        let mut had = [0u32; 2];
        for _ in 0..1_000 {
            let next = queue.pop().expect("a key");
            queue.charge(&next, 300);
            had[next.0] += 1;
        }
        assert!(had[0].abs_diff(had[1]) < 10, "{had:?}");
        // A flow whose keys cost ten times as much gets a tenth of the turns.
        let mut had = [0u32; 2];
        for _ in 0..110 {
            let next = queue.pop().expect("a key");
            queue.charge(&next, if next.0 == 0 { 3_000 } else { 300 });
            had[next.0] += 1;
        }
        assert!((8..=12).contains(&had[0]), "{had:?}");
    }

    #[test]
    fn keys_are_counted_by_controller() {
        let mut queue = Queue::default();
        let now = Timestamp::UNIX_EPOCH;
        queue.wake(item(2, "a"));
        queue.wake(item(2, "a"));
        queue.wake(item(0, "b"));
        queue.failed(item(0, "c"), now);
        assert_eq!(queue.pop(), Some(item(0, "b")));
        let of = |adds, retries, depth| QueueMetrics { adds, retries, depth };
        assert_eq!(queue.metrics(), [of(1, 1, 0), of(0, 0, 0), of(1, 0, 1)]);
    }

    #[test]
    fn failures_back_off_exponentially_up_to_a_thousand_seconds() {
        let mut queue = Queue::default();
        let mut now = Timestamp::UNIX_EPOCH;
        let mut delays = Vec::new();
        for _ in 0..20 {
            queue.failed(item(0, "a"), now);
            let at = queue.wake_at().expect("a timer");
            delays.push(at.duration_since(now).as_millis());
            now = at;
            queue.begin(now);
            assert_eq!(queue.pop(), Some(item(0, "a")));
        }
        assert_eq!(delays[..4], [5, 10, 20, 40]);
        assert_eq!(delays[19], 1_000_000);
        queue.succeeded(&item(0, "a"));
        queue.failed(item(0, "a"), now);
        assert_eq!(queue.wake_at().expect("a timer").duration_since(now).as_millis(), 5);
    }

    #[test]
    fn a_busy_sum_rests_between_two_looks_until_it_acts() {
        let mut queue = Queue::default();
        let mut now = Timestamp::UNIX_EPOCH;
        let mut looks = 0;
        // A pod of the set changes every millisecond for a second.
        for _ in 0..1_000 {
            now += SignedDuration::from_millis(1);
            queue.begin(now);
            queue.wake(item(0, "a"));
            while let Some(item) = queue.pop() {
                looks += 1;
                queue.wrote_summary(&item);
            }
        }
        assert!((20..40).contains(&looks), "{looks} looks");
        let last = queue.wake_at().expect("the last changes are summed up, too");
        assert!(last.duration_since(now) <= REST);
        queue.wrote_other(&item(0, "a"));
        queue.wake(item(0, "a"));
        assert_eq!(queue.pop(), Some(item(0, "a")), "what follows from an action does not wait");
        queue.wrote_summary(&item(0, "a"));
        queue.wake(item(0, "a"));
        queue.begin(now);
        assert_eq!(queue.pop(), Some(item(0, "a")), "one that is seldom written never rests");
    }

    #[test]
    fn a_key_has_one_timer_the_earliest() {
        let mut queue = Queue::default();
        let at = |s| Timestamp::from_second(s).expect("a time");
        queue.wake_later(item(0, "a"), at(9));
        queue.wake_later(item(0, "a"), at(5));
        queue.wake_later(item(0, "a"), at(7));
        assert_eq!(queue.wake_at(), Some(at(5)));
        queue.begin(at(5));
        assert_eq!(queue.wake_at(), None);
        assert_eq!(queue.pop(), Some(item(0, "a")));
        assert!(queue.is_idle());
    }

    #[test]
    fn very_many_keys_wake_in_parts() {
        let mut queue = Queue::default();
        queue.wake_all((0..2 * WAKES_AT_ONCE_MAX + 1).map(|n| (0, Key::new("pods", "", &n.to_string()))).collect());
        let mut parts = Vec::new();
        while !queue.is_idle() {
            parts.push(std::iter::from_fn(|| queue.pop()).count());
            queue.begin(Timestamp::UNIX_EPOCH);
        }
        assert_eq!(parts, [WAKES_AT_ONCE_MAX, WAKES_AT_ONCE_MAX, 1]);
    }

    #[test]
    fn a_key_that_keeps_changing_rests_again_after_one_summary() {
        let (mut queue, item) = (Queue::default(), (0, Key::new("services", "a", "web")));
        (0..BUSY).for_each(|_| queue.wrote_summary(&item));
        for _ in 0..3 {
            queue.wake(item.clone());
            assert_eq!(queue.pop(), None);
            queue.begin(queue.wake_at().expect("it rests") + SignedDuration::from_millis(1));
            assert_eq!(queue.pop(), Some(item.clone()));
            queue.wrote_summary(&item);
        }
    }

    #[test]
    fn a_resting_key_that_wakes_during_its_plan_is_reconciled_again() {
        let (mut queue, item) = (Queue::default(), item(0, "a"));
        (0..BUSY).for_each(|_| queue.wrote_summary(&item));
        queue.continue_later(item.clone());
        queue.wake(item);
        assert_eq!(std::iter::from_fn(|| queue.pop()).count(), 2);
    }
}
