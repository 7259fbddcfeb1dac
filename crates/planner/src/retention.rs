//! Which backups of a series stay, and why.
//!
//! Guarantees: the newest whole backup always stays, and only a whole one displaces a whole one. Backups of another
//! series or cluster get no verdict. The last backup with files of a volume stays while that volume is empty or left
//! out, as it is if its disk is not mounted. The last backup of a claim stays once another claim has taken its name,
//! and for four weeks if later backups lack that name.

mod hold;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use stead_kinds::stead::drill::DrillResult;

pub use self::hold::release_new_series;
use crate::listing::Backup;

/// It leaves time to miss a deleted claim, and bounds what claims with ever new names can keep.
pub const MISSING_CLAIM_HOLD: SignedDuration = SignedDuration::from_hours(4 * 7 * 24);

/// As with `restic forget`: the last ones, and the last one of so many days, weeks and months that have a backup, in
/// UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    pub last: usize,
    pub daily: usize,
    pub weekly: usize,
    pub monthly: usize,
}

impl Retention {
    pub fn at_least(self, other: Retention) -> Retention {
        Retention {
            last: self.last.max(other.last),
            daily: self.daily.max(other.daily),
            weekly: self.weekly.max(other.weekly),
            monthly: self.monthly.max(other.monthly),
        }
    }
}

/// All that decides about a series. Each backup records it, so that retention can be explained and run without the
/// cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    pub retention: Retention,
    /// A tenant could flush a series by a lower `keep` or a faster schedule. So after any change, the backups from
    /// before stay for this many days.
    pub days_after_change: u16,
    /// A digest of what the tenant has set.
    pub revision: String,
    /// The time of the first backup after the last change of the revision.
    pub since: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Last,
    LastWhole,
    LastProven,
    LastOfReplaced { claim: String },
    LastWithClaim { claim: String, until: Timestamp },
    Misdated,
    Daily,
    Weekly,
    Monthly,
    LastWithFiles { volume: String },
    ScheduleChanged { until: Timestamp },
    Held,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Last => f.write_str("last"),
            Reason::LastWhole => f.write_str("last complete"),
            Reason::LastProven => f.write_str("last that passed a drill"),
            Reason::LastOfReplaced { claim } => write!(f, "last of the earlier {claim}"),
            Reason::LastWithClaim { claim, until } => write!(f, "last with {claim}, until {}", until.strftime("%F")),
            Reason::Misdated => f.write_str("dated after the newest"),
            Reason::Daily => f.write_str("daily"),
            Reason::Weekly => f.write_str("weekly"),
            Reason::Monthly => f.write_str("monthly"),
            Reason::LastWithFiles { volume } => write!(f, "last with files of {volume}"),
            Reason::ScheduleChanged { until } => write!(f, "schedule changed, until {}", until.strftime("%F")),
            Reason::Held => f.write_str("expired, but held for 7 days (append-only)"),
        }
    }
}

/// The reasons of each backup, by its id. One without a reason has expired.
pub type Verdicts = BTreeMap<String, Vec<Reason>>;

pub fn expired(verdicts: Verdicts) -> Vec<String> {
    verdicts.into_iter().filter(|(_, reasons)| reasons.is_empty()).map(|(id, _)| id).collect()
}

/// Judges every series for a pruning from outside the cluster, by `instead` or else by the policy of its newest backup.
pub fn judge_all(backups: &[Backup], instead: Option<Retention>, now: Timestamp) -> Verdicts {
    let mut verdicts = judge_by_rules(backups, instead);
    hold::apply(&mut verdicts, backups, instead, now);
    verdicts
}

fn judge_by_rules(backups: &[Backup], instead: Option<Retention>) -> Verdicts {
    let mut verdicts = Verdicts::new();
    let mut seen = BTreeSet::new();
    for newest in backups.iter().rev().filter(|backup| !backup.series.is_empty() && !backup.cluster.id.is_empty()) {
        let policy = match instead {
            Some(retention) => Some(Policy { retention, ..newest.policy.clone().unwrap_or_default() }),
            None => newest.policy.clone(),
        };
        if seen.insert((&newest.cluster.id, &newest.series))
            && let Some(policy) = policy
        {
            verdicts.extend(policy.judge(backups, newest));
        }
    }
    verdicts
}

/// The newest comes first.
fn series_of<'a>(backups: &'a [Backup], member: &Backup) -> Vec<&'a Backup> {
    backups.iter().rev().filter(|backup| backup.series == member.series && member.cluster.owns(backup)).collect()
}

/// After a reinstall, the backups of the new and empty claim must not push out those with the data.
fn last_of_replaced_claims<'a>(series: &[&'a Backup]) -> Vec<(&'a Backup, &'a str)> {
    let mut kept = Vec::new();
    let mut successors: BTreeMap<&str, Timestamp> = BTreeMap::new();
    for backup in series.iter().filter(|backup| backup.damage.is_none()) {
        // The backups of earlier releases name no claims, but those of one set have much the same.
        let is_unnamed = backup.claims.is_empty() && !backup.set.is_empty();
        let is_replaced = |claim: &str, since: Timestamp| match backup.claims.get(claim) {
            Some(created) => *created != since,
            None => is_unnamed && backup.time < since,
        };
        if let Some((claim, _)) = successors.iter().find(|(claim, since)| is_replaced(claim, **since)) {
            kept.push((*backup, *claim));
        }
        if matches!(backup.drill, None | Some(DrillResult::Passed)) {
            successors.retain(|claim, since| !is_replaced(claim, *since));
        }
        for (claim, created) in &backup.claims {
            successors.entry(claim).or_insert(*created);
        }
    }
    kept
}

/// The last backup with each claim that the newest one lacks, as after its deletion or a scale-down.
fn last_with_missing_claims<'a>(series: &[&'a Backup]) -> Vec<(&'a Backup, &'a str)> {
    let mut kept = Vec::new();
    let mut saved = BTreeSet::from_iter(series.iter().take(1).flat_map(|newest| newest.claims.keys()));
    for backup in series.iter().filter(|backup| backup.damage.is_none()) {
        if let Some(claim) = backup.claims.keys().find(|claim| !saved.contains(claim)) {
            kept.push((*backup, claim.as_str()));
        }
        if matches!(backup.drill, None | Some(DrillResult::Passed)) {
            saved.extend(backup.claims.keys());
        }
    }
    kept
}

/// The backups from before a leap in the dates, for a day after it. The clock may be ahead, and will be set back.
fn before_leap<'s, 'a>(series: &'s [&'a Backup]) -> Option<&'s [&'a Backup]> {
    const DAY: SignedDuration = SignedDuration::from_hours(24);
    let gap = |position: usize| Some(series.get(position)?.time.duration_since(series.get(position + 1)?.time));
    let recent = series.iter().take_while(|backup| series[0].time.duration_since(backup.time) < DAY).count();
    let leap = gap(recent.checked_sub(1)?)?;
    (leap > DAY * 2 && leap > gap(recent)? * 3).then(|| &series[recent..])
}

impl Policy {
    /// For a series that only the administrator can change.
    pub fn plain(retention: Retention) -> Policy {
        Policy { retention, ..Policy::default() }
    }

    /// For a new backup of a tenant's schedule, whose `settings` are in any form that shows a change.
    pub fn of_schedule(
        retention: Retention,
        days_after_change: u16,
        settings: &str,
        earlier: &[Backup],
        new: &Backup,
    ) -> Policy {
        let digest = ring::digest::digest(&ring::digest::SHA256, settings.as_bytes());
        let revision: String = digest.as_ref()[..12].iter().map(|byte| format!("{byte:02x}")).collect();
        let before = series_of(earlier, new).first().and_then(|backup| backup.policy.as_ref());
        let since = before.filter(|policy| policy.revision == revision).map_or(new.time, |policy| policy.since);
        Policy { retention, days_after_change, revision, since }
    }

    /// Judges the series that `new` belongs to, at its time. The backups have to be in the order of their times.
    pub fn judge(&self, backups: &[Backup], new: &Backup) -> Verdicts {
        let mut series = series_of(backups, new);
        let misdated =
            Vec::from_iter(series.extract_if(.., |backup| stead_api::time::is_future(backup.time, new.time)));
        let mut verdicts = self.judge_series(&series, new);
        if let Some(earlier) = before_leap(&series) {
            for (id, mut reasons) in self.judge_series(earlier, earlier[0]) {
                let known = verdicts.entry(id).or_default();
                reasons.retain(|reason| {
                    known.is_empty()
                        && matches!(
                            reason,
                            Reason::Daily | Reason::Weekly | Reason::Monthly | Reason::ScheduleChanged { .. }
                        )
                });
                known.extend(reasons);
            }
        }
        // If the clock is wrong now, these are the newest.
        verdicts.extend(misdated.iter().map(|backup| (backup.id.clone(), vec![Reason::Misdated])));
        verdicts
    }

    fn judge_series(&self, series: &[&Backup], new: &Backup) -> Verdicts {
        let mut verdicts: Verdicts = series.iter().map(|backup| (backup.id.clone(), Vec::new())).collect();
        let mut keep = |backup: &Backup, reason: Reason| verdicts.entry(backup.id.clone()).or_default().push(reason);
        let Retention { last, daily, weekly, monthly } = self.retention;
        let mut whole_ones = 0;
        for (position, backup) in series.iter().enumerate() {
            // The clock may have been set back, so the new backup need not be the newest.
            if position < last.max(1) || backup.id == new.id {
                keep(backup, Reason::Last);
            } else if backup.is_whole() && whole_ones < last.max(1) {
                keep(backup, Reason::LastWhole);
            }
            whole_ones += usize::from(backup.is_whole());
        }
        for (count, period, reason) in
            [(daily, "%F", Reason::Daily), (weekly, "%G %V", Reason::Weekly), (monthly, "%Y %m", Reason::Monthly)]
        {
            let mut periods = BTreeSet::new();
            for backup in series.iter().filter(|backup| backup.is_whole()) {
                if periods.len() < count && periods.insert(backup.time.strftime(period).to_string()) {
                    keep(backup, reason.clone());
                }
            }
        }
        for (volume, _) in new.has_files.iter().filter(|(_, has_files)| !**has_files) {
            if let Some(backup) =
                series.iter().find(|backup| backup.damage.is_none() && backup.has_files.get(volume) == Some(&true))
            {
                keep(backup, Reason::LastWithFiles { volume: volume.clone() });
            }
        }
        // The newer ones may yet fail their drills.
        if let Some(backup) =
            series.iter().find(|backup| backup.is_whole() && backup.drill == Some(DrillResult::Passed))
        {
            keep(backup, Reason::LastProven);
        }
        for (backup, claim) in last_of_replaced_claims(series) {
            keep(backup, Reason::LastOfReplaced { claim: claim.into() });
        }
        for (backup, claim) in last_with_missing_claims(series) {
            let until = backup.time.checked_add(MISSING_CLAIM_HOLD).unwrap_or(Timestamp::MAX);
            if new.time < until {
                keep(backup, Reason::LastWithClaim { claim: claim.into(), until });
            }
        }
        let hold = SignedDuration::from_hours(24 * i64::from(self.days_after_change));
        let until = self.since.checked_add(hold).unwrap_or(Timestamp::MAX);
        for backup in series.iter().filter(|backup| backup.time < self.since && new.time < until) {
            keep(backup, Reason::ScheduleChanged { until });
        }
        verdicts
    }

    pub fn to_tag(&self) -> String {
        let Retention { last, daily, weekly, monthly } = self.retention;
        format!("{last}/{daily}/{weekly}/{monthly}/{}/{}/{}", self.days_after_change, self.revision, self.since)
    }

    pub fn from_tag(tag: &str) -> Option<Policy> {
        let mut words = tag.split('/');
        let mut count = || words.next()?.parse().ok();
        let retention = Retention { last: count()?, daily: count()?, weekly: count()?, monthly: count()? };
        Some(Policy {
            retention,
            days_after_change: words.next()?.parse().ok()?,
            revision: words.next()?.into(),
            since: words.next()?.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clusters::Identity;

    impl Retention {
        fn expired(self, backups: &[Backup], series: &str) -> Vec<String> {
            let new = Backup { series: series.into(), ..backups.last().unwrap().clone() };
            expired(Policy::plain(self).judge(backups, &new)).into_iter().rev().collect()
        }
    }

    fn on_day(day: i64, cluster: &Identity) -> Backup {
        let time = Timestamp::from_second(day * 86_400).unwrap();
        Backup {
            id: format!("{day:02}"),
            series: "nightly".into(),
            cluster: cluster.clone(),
            time,
            ..Backup::default()
        }
    }

    #[test]
    fn a_clock_that_is_ahead_for_a_while_costs_no_backup() {
        let on = |day: i64| Backup::new(day as u64, "", "series", Timestamp::from_second(day * 86400).unwrap());
        let policy = Policy::plain(Retention { daily: 3, ..Retention::default() });
        assert_eq!(expired(policy.judge(&[1, 2, 3, 900].map(on), &on(900))), [""; 0]);
        assert_eq!(expired(policy.judge(&[1, 2, 3, 4, 900].map(on), &on(4))), [on(1).id]);
    }

    #[test]
    fn the_last_backup_of_each_replaced_claim_and_the_last_proven_one_stay() {
        let mut backups =
            Vec::from_iter((1..=8).map(|day| Backup { set: "db".into(), ..on_day(day, &Identity::default()) }));
        for index in 2..8 {
            backups[index].claims = [("shop/data".into(), backups[if index < 4 { 2 } else { 4 }].time)].into();
        }
        assert_eq!(Retention::default().expired(&backups, "nightly"), ["07", "06", "05", "03", "01"]);
        backups[4].drill = Some(DrillResult::Passed);
        backups[7].drill = Some(DrillResult::Failed);
        assert_eq!(Retention::default().expired(&backups, "nightly"), ["06", "03", "01"]);
    }

    #[test]
    fn the_last_backup_with_a_missing_claim_stays_for_four_weeks() {
        let on = |day, claims: &[&str]| Backup {
            claims: claims.iter().map(|name| (name.to_string(), Timestamp::UNIX_EPOCH)).collect(),
            ..on_day(day, &Identity::default())
        };
        let backups = [on(1, &["a", "b"]), on(2, &["a", "b"]), on(3, &["a"]), on(29, &["a"]), on(30, &[])];
        assert_eq!(Retention::default().expired(&backups[..4], "nightly"), ["03", "01"]);
        assert_eq!(Retention::default().expired(&backups, "nightly"), ["03", "02", "01"]);
    }

    #[test]
    fn a_restored_cluster_removes_nothing_of_its_original() {
        let original = Identity { id: "original".into(), ..Identity::default() };
        let twin = Identity { id: "twin".into(), ancestors: vec!["original".into()], ..Identity::default() };
        let backups = [
            on_day(1, &Identity::default()),
            on_day(2, &original),
            on_day(3, &twin),
            on_day(4, &original),
            on_day(5, &twin),
        ];
        assert_eq!(expired(Policy::default().judge(&backups, &backups[4])), ["03"]);
        assert_eq!(expired(Policy::default().judge(&backups, &backups[3])), ["01", "02"]);
        assert!(judge_by_rules(&backups, None).is_empty());
        assert_eq!(expired(judge_by_rules(&backups, Some(Retention::default()))), ["01", "02", "03"]);
    }

    #[test]
    fn a_changed_schedule_removes_earlier_backups_only_after_the_hold() {
        let mut backups = Vec::new();
        let mut counts = Vec::new();
        for (day, last) in (1..).zip([3, 3, 3, 3, 1, 1, 1, 1]) {
            let mut new = on_day(day, &Identity::default());
            let policy =
                Policy::of_schedule(Retention { last, ..Retention::default() }, 3, &last.to_string(), &backups, &new);
            new.policy = Policy::from_tag(&policy.to_tag());
            backups.push(new.clone());
            let gone = expired(policy.judge(&backups, &new));
            backups.retain(|backup| !gone.contains(&backup.id));
            counts.push(backups.len());
        }
        assert_eq!(counts, [1, 2, 3, 3, 4, 4, 4, 1]);
    }

    #[test]
    fn the_last_backup_of_each_period_stays() {
        let times = ["10-30T03", "11-02T03", "11-30T03", "12-20T03", "12-27T03", "12-28T03", "12-29T03", "12-29T15"];
        let backup = |time: &str| Backup {
            id: time.into(),
            time: format!("2026-{time}:00Z").parse().unwrap(),
            ..Backup::default()
        };
        let mut backups = times.map(backup);
        let rule = Retention { last: 0, daily: 2, weekly: 2, monthly: 2 };
        assert_eq!(rule.expired(&backups, ""), ["12-29T03", "12-20T03", "11-02T03", "10-30T03"]);
        assert!(rule.expired(&backups, "another").is_empty());

        let mut emptied = backups.clone();
        emptied.iter_mut().enumerate().for_each(|(age, backup)| backup.has_files = [("data".into(), age < 2)].into());
        assert_eq!(rule.expired(&emptied, ""), ["12-29T03", "12-20T03", "10-30T03"]);

        backups[1..].iter_mut().for_each(|backup| backup.is_incomplete = true);
        let expired = Retention::default().expired(&backups, "");
        assert!(expired.iter().rev().eq(&times[1..7]), "{expired:?}");
    }
}
