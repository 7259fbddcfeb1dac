//! Guards the backups of a cluster that may only append against an intruder in that cluster.
//!
//! The intruder can write backups with any rules, times and drill results, which would push out the real ones. What no
//! writer can set is the time at which the storage has received a file.
//!
//! Guarantee: such a backup goes only if it has also expired among those that the storage had a week ago, whatever is
//! written since.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};

use super::{Reason, Retention, Verdicts, judge_by_rules};
use crate::listing::Backup;

const HOLD: SignedDuration = SignedDuration::from_hours(7 * 24);
const FIRST_HOUR: SignedDuration = SignedDuration::from_hours(1);

pub(super) fn apply(verdicts: &mut Verdicts, backups: &[Backup], instead: Option<Retention>, now: Timestamp) {
    let guarded: BTreeSet<&str> = backups.iter().filter(|one| one.is_append_only).map(|one| &*one.series).collect();
    if guarded.is_empty() {
        return;
    }
    let mut settled = Vec::new();
    for backup in backups.iter().filter(|backup| backup.received.is_some_and(|at| now.duration_since(at) >= HOLD)) {
        settled.push(Backup { drill: None, damage: None, ..backup.clone() });
    }
    let week_ago = judge_by_rules(&settled, instead);
    for backup in backups.iter().filter(|backup| guarded.contains(&*backup.series)) {
        let Some(reasons) = verdicts.get_mut(&backup.id).filter(|reasons| reasons.is_empty()) else { continue };
        let has_expired_long_ago = week_ago.get(&backup.id).is_some_and(Vec::is_empty);
        if !has_expired_long_ago {
            reasons.push(Reason::Held);
        }
    }
}

/// Ends the hold of series that are less than an hour old, and whose rules have not changed. Scripts that try out
/// `stead backup --prune` on a directory rely on that.
pub fn release_new_series(verdicts: &mut Verdicts, backups: &[Backup], instead: Option<Retention>, now: Timestamp) {
    for backup in backups.iter().filter(|backup| is_new(backup, backups, instead, now)) {
        if let Some(reasons) = verdicts.get_mut(&backup.id) {
            reasons.retain(|reason| *reason != Reason::Held);
        }
    }
}

fn is_new(backup: &Backup, all: &[Backup], instead: Option<Retention>, now: Timestamp) -> bool {
    let rules = |one: &Backup| instead.or(one.policy.as_ref().map(|policy| policy.retention));
    let mut series = all.iter().filter(|other| other.series == backup.series);
    series.all(|other| {
        now.duration_since(other.time) < FIRST_HOUR && (other.time < backup.time || rules(other) == rules(backup))
    })
}

#[cfg(test)]
mod tests {
    use stead_kinds::stead::drill::DrillResult;

    use super::*;
    use crate::clusters::Identity;
    use crate::retention::{Policy, expired, judge_all};

    const RULES: Retention = Retention { last: 2, daily: 3, weekly: 2, monthly: 0 };

    fn at(hours: i64) -> Timestamp {
        Timestamp::from_second(hours * 3600).unwrap()
    }

    fn backup(time: Timestamp, received: Timestamp, rules: Retention) -> Backup {
        Backup {
            id: format!("{time} {received}"),
            cluster: Identity { id: "shop".into(), ..Identity::default() },
            policy: Some(Policy::plain(rules)),
            is_append_only: true,
            received: Some(received),
            ..Backup::new(0, "", "nightly", time)
        }
    }

    fn prune(backups: &mut Vec<Backup>, instead: Option<Retention>, now: Timestamp) {
        backups.sort_by_key(|backup| backup.time);
        let gone = expired(judge_all(backups, instead, now));
        backups.retain(|backup| !gone.contains(&backup.id));
    }

    /// A backup each night and a pruning after it, for 100 days.
    fn history() -> Vec<Backup> {
        let mut backups = Vec::new();
        for day in 0..100 {
            backups.push(backup(at(day * 24), at(day * 24), RULES));
            prune(&mut backups, None, at(day * 24 + 2));
        }
        backups
    }

    #[test]
    fn the_hold_costs_a_week_of_backups() {
        let mut backups = history();
        assert_eq!(backups.len(), 7 + 4);
        prune(&mut backups, None, at(107 * 24));
        assert_eq!(expired(judge_by_rules(&backups, None)), [""; 0]);
    }

    #[test]
    fn nothing_that_an_intruder_writes_removes_a_backup_within_a_week() {
        let now = at(99 * 24) + SignedDuration::from_mins(1);
        let flood = |rules| Vec::from_iter((80..=100).map(|day| backup(at(day * 24 + 1), now, rules)));
        for instead in [None, Some(RULES)] {
            for (forged, drill) in [
                (vec![backup(now, now, Retention::default())], None),
                (flood(RULES), None),
                (flood(Retention::default()), Some(DrillResult::Failed)),
            ] {
                let mut backups = history();
                let needed = judge_by_rules(&backups, None).into_iter().filter(|(_, reasons)| !reasons.is_empty());
                let needed = Vec::from_iter(needed.map(|(id, _)| id));
                backups.iter_mut().for_each(|backup| backup.drill = drill);
                backups.extend(forged.into_iter().map(|backup| Backup { is_append_only: false, ..backup }));
                for hours in 0..7 * 24 {
                    prune(&mut backups, instead, now + SignedDuration::from_hours(hours));
                }
                assert!(needed.iter().all(|id| backups.iter().any(|backup| backup.id == *id)), "{backups:#?}");
            }
        }
    }

    #[test]
    fn a_new_series_is_held_too_and_released_only_by_its_own_rules_or_those_of_the_administrator() {
        let [first, second] = [0, 60].map(|seconds| Timestamp::from_second(seconds).unwrap());
        let one = Retention::default();
        for (rules, instead, left) in [(one, None, 1), (RULES, None, 2), (RULES, Some(one), 1)] {
            let mut backups = vec![backup(first, first, rules), backup(second, second, one)];
            prune(&mut backups, instead, second);
            assert_eq!(backups.len(), 2);
            let mut verdicts = judge_all(&backups, instead, second);
            release_new_series(&mut verdicts, &backups, instead, second);
            assert_eq!(2 - expired(verdicts).len(), left);
        }
    }
}
