//! Decides which machine is upgraded next, and whether the cluster is healthy enough for that. All of it is pure.
//!
//! Guarantees: one machine at a time, and none while anything is unhealthy. No node gets the release before all servers
//! have it. No machine is tried twice, and after a rollback no other is tried.

use std::collections::{BTreeMap, BTreeSet};

use stead_maintenance::cluster::{Machine, Role};
use stead_maintenance::install::Report;

pub enum Answer {
    Report(Report),
    /// Its release has no sessions.
    EarlierRelease,
    Unreachable(String),
}

pub struct Seen {
    pub machine: Machine,
    pub answer: Answer,
}

#[derive(Clone, Copy)]
pub struct Replicas {
    pub ready: u64,
    pub wanted: u64,
}

/// StatefulSets by namespace and name.
pub type Sets = BTreeMap<String, Replicas>;

pub struct Survey {
    pub machines: Vec<Seen>,
    pub sets: Sets,
}

pub struct Goal {
    /// The SHA-256 of the new binary, by architecture.
    pub checksums: BTreeMap<String, String>,
    /// A set that was degraded before the upgrade does not hold it up.
    pub sets_before: Sets,
    /// The machines that this command has sent the binary to.
    pub tried: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Need {
    Nothing,
    Upgrade,
    Person,
}

#[derive(Debug, PartialEq)]
pub enum Step {
    Upgrade(String),
    Wait(String),
    Fail(String),
    /// These machines have to be upgraded by a person before anything else can happen.
    HandOver(Vec<String>),
    Done,
}

impl Goal {
    pub fn need(&self, answer: &Answer) -> Need {
        match answer {
            Answer::Report(report) if self.checksums.get(&report.architecture).is_some_and(|new| report.has(new)) => {
                Need::Nothing
            }
            Answer::Report(Report { obstacle: Some(_), .. }) | Answer::EarlierRelease => Need::Person,
            Answer::Report(_) | Answer::Unreachable(_) => Need::Upgrade,
        }
    }

    pub fn next(&self, survey: &Survey) -> Step {
        if let Some(why) = survey.machines.iter().find_map(|seen| self.failure(seen)) {
            return Step::Fail(why);
        }
        if let Some(why) = self.trouble(survey) {
            return Step::Wait(why);
        }
        let mut due = in_order(survey);
        due.retain(|seen| self.need(&seen.answer) != Need::Nothing);
        if due.iter().any(|seen| seen.machine.role != Role::Node) {
            due.retain(|seen| seen.machine.role != Role::Node);
        }
        match due.iter().find(|seen| self.need(&seen.answer) == Need::Upgrade) {
            Some(seen) => Step::Upgrade(seen.machine.name.clone()),
            None if due.is_empty() => Step::Done,
            None => Step::HandOver(due.iter().map(|seen| seen.machine.name.clone()).collect()),
        }
    }

    fn failure(&self, seen: &Seen) -> Option<String> {
        let name = &seen.machine.name;
        let Answer::Report(report) = &seen.answer else { return None };
        let Some(new) = self.checksums.get(&report.architecture) else {
            return Some(format!(
                "the release has no binary for {name}, which is {}: name a directory with the archives for all machines",
                report.architecture
            ));
        };
        if self.tried.contains(name) && !report.is_on_trial && !report.has(new) {
            let flag = if seen.machine.target.is_empty() { String::new() } else { format!(" --node {name}") };
            return Some(format!("the upgrade stops at {name}: {}; see `stead logs{flag}`", report.last_outcome));
        }
        None
    }

    fn trouble(&self, survey: &Survey) -> Option<String> {
        for Seen { machine, answer } in &survey.machines {
            let name = &machine.name;
            match answer {
                Answer::Unreachable(why) if machine.role == Role::Node && !self.tried.contains(name) => {
                    return Some(format!("{name} does not answer ({why}); --skip {name} leaves it out"));
                }
                Answer::Unreachable(why) => return Some(format!("{name} does not answer ({why})")),
                Answer::Report(Report { is_on_trial: true, .. }) => {
                    return Some(format!("{name} is trying a new binary"));
                }
                Answer::Report(Report { trouble: Some(why), .. }) => return Some(format!("{name}: {why}")),
                _ if !machine.is_ready => return Some(format!("{name} is not Ready")),
                _ => {}
            }
        }
        for (name, now) in &survey.sets {
            if let Some(before) = self.sets_before.get(name)
                && now.ready < before.ready.min(now.wanted)
            {
                return Some(format!("StatefulSet {name} has {} ready pods, and had {}", now.ready, before.ready));
            }
        }
        None
    }
}

pub fn in_order(survey: &Survey) -> Vec<&Seen> {
    let mut all: Vec<&Seen> = survey.machines.iter().collect();
    all.sort_by_key(|seen| seen.machine.role);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(name: &str, role: Role, state: &str) -> Seen {
        let report = Report {
            architecture: if state == "arm" { "aarch64" } else { "x86_64" }.into(),
            running: if ["new", "trial", "orphan"].contains(&state) { "new" } else { "old" }.into(),
            installed: if ["new", "shared"].contains(&state) { "new" } else { "old" }.into(),
            is_on_trial: state == "trial",
            last_outcome: String::new(),
            trouble: (state == "ill").then(String::new),
            obstacle: (state == "dpkg").then(String::new),
        };
        let answer = match state {
            "down" => Answer::Unreachable(String::new()),
            "early" => Answer::EarlierRelease,
            _ => Answer::Report(report),
        };
        Seen { machine: Machine { name: name.into(), target: name.into(), role, is_ready: state != "unready" }, answer }
    }

    /// The states of the node `a`, the leader `b`, the follower `c` and the node `d`.
    fn survey(states: &str) -> Survey {
        let machines = [("a", Role::Node), ("b", Role::Leader), ("c", Role::Follower), ("d", Role::Node)];
        let machines = machines.into_iter().zip(states.split(' ')).map(|((name, role), state)| seen(name, role, state));
        Survey { machines: machines.collect(), sets: Sets::new() }
    }

    fn goal(tried: &str) -> Goal {
        Goal {
            checksums: [("x86_64".into(), "new".into())].into(),
            sets_before: Sets::new(),
            tried: [tried.into()].into(),
        }
    }

    #[test]
    fn followers_come_before_the_leader_and_that_before_the_nodes() {
        for (states, next) in [
            ("old old old old", "c"),
            ("old old new old", "b"),
            ("old old dpkg old", "b"),
            ("old new new old", "a"),
            ("early new new old", "d"),
            ("shared new new new", "a"),
            ("orphan new new new", "a"),
        ] {
            assert_eq!(goal("").next(&survey(states)), Step::Upgrade(next.into()), "{states}");
        }
        assert_eq!(goal("d").next(&survey("new new new new")), Step::Done);
    }

    #[test]
    fn a_server_that_needs_a_person_holds_the_nodes_back() {
        assert_eq!(goal("").next(&survey("old new early dpkg")), Step::HandOver(vec!["c".into()]));
        assert_eq!(goal("").next(&survey("early new new dpkg")), Step::HandOver(vec!["a".into(), "d".into()]));
    }

    #[test]
    fn nothing_begins_or_ends_while_any_machine_is_unhealthy() {
        for state in ["down", "ill", "trial", "unready"] {
            for states in [format!("old old old {state}"), format!("new {state} new new")] {
                assert!(matches!(goal("").next(&survey(&states)), Step::Wait(_)), "{states}");
            }
        }
    }

    #[test]
    fn a_rollback_or_a_missing_architecture_stops_everything() {
        assert!(matches!(goal("c").next(&survey("old old trial old")), Step::Wait(_)));
        assert!(matches!(goal("c").next(&survey("old old old down")), Step::Fail(_)));
        assert!(matches!(goal("").next(&survey("old old old arm")), Step::Fail(_)));
    }

    #[test]
    fn sets_have_to_be_as_ready_as_before() {
        let sets = |ready, wanted| Sets::from([("db".into(), Replicas { ready, wanted })]);
        let goal = Goal { sets_before: sets(2, 3), ..goal("") };
        let waits = |sets| matches!(goal.next(&Survey { sets, ..survey("old old") }), Step::Wait(_));
        assert!(waits(sets(1, 3)));
        assert!(!waits(sets(2, 3)) && !waits(sets(1, 1)) && !waits(Sets::new()));
    }
}
