//! Decides what is reported when. It is pure, and its times are Unix seconds.
//!
//! A problem is reported when it has lasted for some time, and its end when it has been gone for as long, so one that
//! comes and goes is one problem. Tenants can make any number of problems, so they have limits of their own, for the
//! entries and for the rate of messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_client::routes::problems::{Problem, before_output};

const OF_NAMESPACE_MAX: usize = 10;
const OF_TENANTS_MAX: usize = 100;
const OF_SITE_MAX: usize = 100;
const LATE_SECONDS: i64 = 180;
const TEXT_BYTES_MAX: usize = 500;
/// After a burst, problems in namespaces cause one message in this time.
const TENANT_MESSAGE_SECONDS: i64 = 900;
const TENANT_MESSAGE_BURST: i64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub enum State {
    /// It has not lasted yet.
    Pending,
    /// The receiver has yet to hear of it.
    Due,
    Told,
    /// The receiver has yet to hear of its end.
    Ended,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub problem: Problem,
    pub since: i64,
    pub state: State,
    /// After a restart the time that it has to be gone begins anew.
    #[serde(skip)]
    gone_since: Option<i64>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Ledger {
    receiver: String,
    /// Those without a namespace sort first.
    entries: BTreeMap<String, Entry>,
    /// When tenants have their whole burst again.
    refilled_at: i64,
}

impl Entry {
    pub fn new(mut problem: Problem, since: i64, state: State) -> Entry {
        if let Some(start) = before_output(&problem.text) {
            problem.text = format!("{start} … `stead status` has the rest");
        }
        while problem.text.len() > TEXT_BYTES_MAX {
            problem.text.pop();
        }
        Entry { problem, since, state, gone_since: None }
    }

    /// When the problem began or ended, if the receiver hears of that much later than it should.
    pub fn delayed_since(&self, now: i64, after: i64) -> Option<i64> {
        let time = if self.state == State::Ended { self.gone_since? } else { self.since };
        (self.is_news() && now > time + after + LATE_SECONDS).then_some(time)
    }

    pub fn is_news(&self) -> bool {
        matches!(self.state, State::Due | State::Ended)
    }
}

fn key(problem: &Problem) -> String {
    format!("{} {} {}", problem.namespace, problem.name, problem.subject)
}

impl Ledger {
    /// A new receiver hears of all that lasts, and of no earlier problem's end.
    pub fn address_to(&mut self, receiver: String) {
        if self.receiver != receiver {
            *self = Ledger { receiver, ..Ledger::default() };
        }
    }

    /// Takes all problems that there are now.
    pub fn observe(&mut self, now: i64, after: i64, problems: Vec<Problem>) {
        let mut present = self.within_limits(problems);
        // The clock may have been set back.
        self.refilled_at = self.refilled_at.min(now + (TENANT_MESSAGE_BURST + 1) * TENANT_MESSAGE_SECONDS);
        for (key, entry) in &mut self.entries {
            entry.since = entry.since.min(now);
            if let Some(problem) = present.remove(key) {
                entry.gone_since = None;
                // The text of what was told stays, so that a changing number in it causes no writes.
                if matches!(entry.state, State::Pending | State::Ended) {
                    let state = if now >= entry.since + after { State::Due } else { State::Pending };
                    *entry = Entry::new(problem, entry.since, state);
                }
            } else if now >= *entry.gone_since.get_or_insert(now) + after && entry.state != State::Pending {
                entry.state = State::Ended;
            }
        }
        self.entries.retain(|_, one| one.state != State::Pending || one.gone_since.is_none_or(|at| now < at + after));
        for (key, problem) in present {
            self.entries.insert(key, Entry::new(problem, now, State::Pending));
        }
    }

    /// Known problems keep their places. One further problem stands for all that get none.
    fn within_limits(&self, problems: Vec<Problem>) -> BTreeMap<String, Problem> {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for entry in self.entries.values() {
            *counts.entry(entry.problem.namespace.clone()).or_default() += 1;
        }
        let mut of_tenants = self.entries.len() - counts.get("").unwrap_or(&0);
        let mut admitted: BTreeMap<String, Problem> = BTreeMap::new();
        let mut left_out = 0;
        for problem in problems {
            let key = key(&problem);
            if let Some(first) = admitted.get_mut(&key) {
                first.text = format!("{}. {}", first.text, problem.text);
                continue;
            }
            if !self.entries.contains_key(&key) {
                let count = counts.entry(problem.namespace.clone()).or_default();
                let is_of_site = problem.namespace.is_empty();
                let has_room = if is_of_site {
                    *count < OF_SITE_MAX
                } else {
                    *count < OF_NAMESPACE_MAX && of_tenants < OF_TENANTS_MAX
                };
                if !has_room {
                    left_out += 1;
                    continue;
                }
                *count += 1;
                of_tenants += usize::from(!is_of_site);
            }
            admitted.insert(key, problem);
        }
        if left_out > 0 {
            let text = format!("{left_out} more problems are not reported one by one; see `stead status`");
            let rest = Problem::new("MoreProblems", "*", text).in_namespace("*");
            admitted.insert(key(&rest), rest);
        }
        admitted
    }

    /// The problems that have lasted, and those whose end is untold.
    pub fn lasting(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().filter(|entry| entry.state != State::Pending)
    }

    pub fn is_message_due(&self, now: i64) -> bool {
        let tenants_may = self.refilled_at <= now + (TENANT_MESSAGE_BURST - 1) * TENANT_MESSAGE_SECONDS;
        self.lasting().any(|entry| entry.is_news() && (tenants_may || entry.problem.namespace.is_empty()))
    }

    /// The receiver has taken a message about all that is lasting.
    pub fn delivered(&mut self, now: i64) {
        if self.lasting().any(|entry| entry.is_news() && !entry.problem.namespace.is_empty()) {
            let empty = now + TENANT_MESSAGE_BURST * TENANT_MESSAGE_SECONDS;
            self.refilled_at = empty.min(self.refilled_at.max(now) + TENANT_MESSAGE_SECONDS);
        }
        self.entries.retain(|_, entry| entry.state != State::Ended);
        for entry in self.entries.values_mut().filter(|entry| entry.state == State::Due) {
            entry.state = State::Told;
        }
    }

    /// What has to survive a restart. It changes only when there is something to tell.
    pub fn saved(&self) -> Ledger {
        let mut saved = self.clone();
        saved.entries.retain(|_, entry| entry.state != State::Pending);
        saved
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const AFTER: i64 = 120;

    fn down(is_so: bool) -> Vec<Problem> {
        Vec::from_iter(is_so.then(|| Problem::new("ServerDown", "b", "is down")))
    }

    /// The time and the first line of each message.
    fn run(ledger: &mut Ledger, times: Range<i64>, problems: impl Fn(i64) -> Vec<Problem>) -> Vec<String> {
        let mut messages = Vec::new();
        for now in times.step_by(10) {
            ledger.observe(now, AFTER, problems(now));
            if ledger.is_message_due(now) {
                let first = ledger.lasting().find(|entry| entry.is_news()).unwrap();
                messages.push(format!("{now} {:?} {}", first.state, first.problem.subject));
                ledger.delivered(now);
            }
        }
        messages
    }

    fn restarted(ledger: &Ledger) -> Ledger {
        serde_json::from_slice(&serde_json::to_vec(&ledger.saved()).unwrap()).unwrap()
    }

    #[test]
    fn what_is_brief_is_not_told_and_what_flaps_is_told_once() {
        assert!(run(&mut Ledger::default(), 0..999, |now| down(now % 500 < 100)).is_empty());
        let told = run(&mut Ledger::default(), 0..999, |now| down(now <= 600 && now % 60 == 0));
        assert_eq!(told, ["120 Due b", "730 Ended b"]);
    }

    #[test]
    fn a_restart_neither_repeats_nor_forgets() {
        let mut ledger = Ledger::default();
        run(&mut ledger, 0..200, |_| down(true));
        assert!(run(&mut restarted(&ledger), 900..2000, |now| down(now > 950)).is_empty());
        assert_eq!(run(&mut restarted(&ledger), 900..2000, |_| down(false)), ["1020 Ended b"]);
        ledger.address_to("another".into());
        assert_eq!(run(&mut ledger, 200..999, |_| down(true)), ["320 Due b"]);
    }

    #[test]
    fn a_receiver_that_was_down_hears_what_it_has_missed() {
        let mut ledger = Ledger::default();
        for now in 0..900 {
            ledger.observe(now, AFTER, down(now < 300));
        }
        assert_eq!(run(&mut restarted(&ledger), 900..2000, |_| down(false)), ["900 Ended b"]);
    }

    #[test]
    fn a_flood_of_tenants_is_bounded_and_delays_nothing_of_the_site() {
        let mut ledger = Ledger::default();
        let pod = |n: i64| Problem::new("Pod", &n.to_string(), "é".repeat(300)).in_namespace(&format!("n{}", n % 20));
        let told = run(&mut ledger, 0..9000, |now| (now..now + 300).map(pod).chain(down(now >= 8000)).collect());
        assert!(told.len() <= 21 && told.contains(&"8120 Due b".into()), "{told:?}");
        assert!(ledger.entries.len() <= OF_TENANTS_MAX + 2);
        assert!(ledger.lasting().any(|entry| entry.problem.name == "MoreProblems"));
    }
}
