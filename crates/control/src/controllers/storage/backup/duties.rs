//! Health is recent success. A duty is work that recurs, and it is a problem from the time at which its next success
//! is overdue until that comes. So work that hangs or never begins shows, although nothing has failed.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use stead_api::Object;
use stead_api::time::unless_future;
use stead_kinds::cronjob::schedule::Schedule;
use stead_kinds::stead::repository::{BackupRepository, Mode};
use stead_kinds::stead::set_backup::SetBackup;

use super::repository::check_schedule;
use crate::facts;
use crate::facts::names::REPOSITORY;

/// A success may be late by its period, within these bounds.
const GRACE_MIN: SignedDuration = SignedDuration::from_mins(2);
const GRACE_MAX: SignedDuration = SignedDuration::from_hours(12);
/// The delay before a failed backup is tried again doubles this often, because each attempt pauses pods.
const RETRY_SECONDS: i64 = 300;
const DOUBLINGS_MAX: u64 = 6;

pub const BACKUP: &str = "backup";

#[derive(Clone, Copy, Debug)]
pub struct Duty {
    /// A noun, such as "backup".
    pub name: &'static str,
    pub last_success: Option<Timestamp>,
    pub overdue_at: Timestamp,
}

impl Duty {
    /// `begun` counts in the place of a first success. A time in the future counts as none.
    pub fn new(
        name: &'static str,
        schedule: &Schedule,
        last_success: Option<Timestamp>,
        begun: Timestamp,
        now: Timestamp,
    ) -> Duty {
        let last_success = unless_future(last_success, now);
        let since = last_success.max(unless_future(Some(begun), now)).unwrap_or_default();
        let next = |time| schedule.next(time, &TimeZone::UTC).unwrap_or(Timestamp::MAX);
        let due = next(since);
        let grace = next(due).duration_since(due).clamp(GRACE_MIN, GRACE_MAX);
        Duty { name, last_success, overdue_at: due.checked_add(grace).unwrap_or(Timestamp::MAX) }
    }

    /// What is wrong, if it is overdue.
    pub fn lapse(&self, now: Timestamp) -> Option<String> {
        let since = self.last_success.map_or("yet".into(), |time| format!("since {time:.0}"));
        (now > self.overdue_at).then(|| format!("no {} has succeeded {since}", self.name))
    }
}

pub(super) fn retry_at(failed: Timestamp, retries: Option<u64>) -> Timestamp {
    facts::after(failed, RETRY_SECONDS << retries.unwrap_or(0).min(DOUBLINGS_MAX))
}

/// The duties of a SetBackup or a BackupRepository.
pub fn of(object: &Object, now: Timestamp) -> Vec<Duty> {
    let created = object.meta.creation_timestamp.unwrap_or(now);
    let duty =
        |name, schedule: &str, last, begun| Some(Duty::new(name, &Schedule::parse(schedule).ok()?, last, begun, now));
    let mut all = Vec::new();
    if object.key.kind == REPOSITORY {
        let Ok(BackupRepository { spec, status }) = BackupRepository::of(object) else { return all };
        all.extend(
            spec.cluster_backups
                .as_ref()
                .and_then(|one| duty(BACKUP, &one.schedule, status.last_successful_time, created)),
        );
        let Some(schedule) = check_schedule(&spec) else { return all };
        all.extend(duty("check", schedule, status.last_check_time.filter(|_| status.check_failure.is_none()), created));
        // A pruning follows each check. Earlier releases have not recorded it.
        if spec.access == Mode::ReadWrite && status.last_prune_time.is_some() {
            all.extend(duty("pruning", schedule, status.last_prune_time, created));
        }
    } else if let Ok(SetBackup { spec, status }) = SetBackup::of(object)
        && let Some(schedule) = &spec.schedule
    {
        all.extend(duty(BACKUP, schedule, status.last_successful_time, created));
        // A drill needs a backup, and has its own time to run.
        if let Some(drill) = spec.drill.filter(|_| status.last_successful_time.is_some())
            && let Some(mut duty) =
                duty("drill", drill.schedule.as_ref().unwrap_or(schedule), status.last_proven_restore_time, created)
        {
            duty.overdue_at = facts::after(duty.overdue_at, drill.timeout().into());
            all.push(duty);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duty_is_overdue_within_a_period_of_its_missed_turn() {
        let at = |minutes: i64| Timestamp::from_second(minutes * 60).unwrap();
        let is_late = |schedule, last, now| {
            Duty::new(BACKUP, &Schedule::parse(schedule).unwrap(), Some(at(last)), at(0), at(now))
                .lapse(at(now))
                .is_some()
        };
        assert!(!is_late("@hourly", 61, 180) && is_late("@hourly", 61, 181));
        assert!(!is_late("@daily", 1, 36 * 60) && is_late("@daily", 1, 36 * 60 + 1));
        assert!(is_late("@hourly", 99_999, 181));
    }
}
