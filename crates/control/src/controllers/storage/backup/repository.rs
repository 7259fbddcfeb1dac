//! BackupRepositories: says when the server has to open one, back the cluster up into it, or check it, and sums up the
//! outcomes.

use std::sync::Arc;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use k8s_openapi::api::core::v1::Node;
use stead_api::time::unless_future;
use stead_api::{Key, Object, fnv1a};
use stead_kinds::cronjob::schedule::Schedule;
use stead_kinds::machine::has_joined;
use stead_kinds::stead::Phase;
use stead_kinds::stead::repository::{BackupRepository, Mode, RepositorySpec, RepositoryStatus};
use stead_kinds::stead::set_backup::{BackupSpec, BackupStatus};
use stead_kinds::stead::set_restore::RestoreSpec;
use stead_planner::history::RESTORED;
use stead_store::{Event, Snapshot};

use super::duties;
use crate::facts::names::{CLAIM, NAMESPACE, NODE, REPOSITORY, SET_BACKUP};
use crate::facts::{self, cluster};
use crate::plan::{Controller, Note, Plan, Settles, View, Watch};

pub const HOOK_FAILURE: &str = "a hook has failed in the last backup";
pub const LOST_DATA: &str = "files of the repository are gone or corrupt";
const CHECK_DEFAULT: &str = "0 5 * * 0";
const OPEN_EVERY_SECONDS: i64 = 3600;
const OPEN_AGAIN_SECONDS: i64 = 15;
const CHECK_AGAIN_SECONDS: i64 = 600;
/// New backups replace lost data, which can make older ones whole again.
const CHECK_DAMAGED_SECONDS: i64 = 24 * 3600;
pub(super) const ASK_EVERY_SECONDS: i64 = 2;

pub const CONTROLLER: Controller = Controller {
    name: "backup-repository-controller",
    settles: Settles::Never,
    watches: &[
        Watch { kind: REPOSITORY, keys: |_, event| vec![event.key().clone()] },
        Watch { kind: NAMESPACE, keys: |view, event| cluster::woken_by_take_over(view.snapshot, event, REPOSITORY) },
        Watch { kind: NODE, keys: woken_by_node },
        Watch { kind: CLAIM, keys: woken_by_claim },
    ],
    group_watches: &[],
    reconcile,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Open,
    BackUp,
    Check,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Due {
    pub at: Timestamp,
    pub operation: Operation,
}

/// The operation that is due next. Times that were missed count once.
pub fn next_due(snapshot: &Snapshot, repository: &Object, state: &BackupRepository, now: Timestamp) -> Due {
    let BackupRepository { spec, status } = state;
    if status.observed_generation != Some(repository.meta.generation) {
        return Due { at: Timestamp::MIN, operation: Operation::Open };
    }
    // After a clock was wrong, all is due.
    let since =
        |last: Option<Timestamp>| unless_future(last.or(repository.meta.creation_timestamp), now).unwrap_or_default();
    let open_after = if status.open_error.is_some() { OPEN_AGAIN_SECONDS } else { OPEN_EVERY_SECONDS };
    let last_open = since(status.last_open_time);
    let mut due = Due { at: facts::after(last_open, open_after), operation: Operation::Open };
    if status.open_error.is_some() || is_suspended(snapshot, repository) {
        return due;
    }
    // An opening notes the machines in the repository.
    for arrival in snapshot.list(NODE, "").filter_map(|node| arrival_of(node)).filter(|arrival| *arrival >= last_open) {
        due.at = due.at.min(facts::after(arrival, 1));
    }
    // It also notes the restores of claims. The pause limits how often a tenant can cause that.
    if spec.access != Mode::ReadOnly && status.restores_digest != restores_digest(snapshot) {
        due.at = due.at.min(facts::after(last_open, OPEN_AGAIN_SECONDS));
    }
    let next = |schedule: &str, last: Timestamp| Schedule::parse(schedule).ok()?.next(last, &TimeZone::UTC);
    if let Some(backups) = &spec.cluster_backups
        && let Some(at) = next(&backups.schedule, since(status.last_schedule_time))
    {
        let at = if status.backup_error.is_some() {
            at.min(duties::retry_at(since(status.last_schedule_time), status.retries))
        } else {
            at
        };
        due = due.min(Due { at, operation: Operation::BackUp });
    }
    let last_check = since(status.last_check_time);
    if let Some(at) = check_schedule(spec).and_then(|schedule| next(schedule, last_check)) {
        due = due.min(Due { at, operation: Operation::Check });
    }
    let repeated_after = if status.check_failure.is_some() {
        CHECK_AGAIN_SECONDS
    } else if status.damaged_backups.is_some() {
        CHECK_DAMAGED_SECONDS
    } else if status.check_error.is_some() {
        // The damaged backups have been forgotten, or an earlier release has taken an outage for damage.
        0
    } else {
        return due;
    };
    due.min(Due { at: facts::after(last_check, repeated_after), operation: Operation::Check })
}

/// When a machine that has joined last became ready. Its own clock may be behind that of the server.
fn arrival_of(node: &Object) -> Option<Timestamp> {
    if !has_joined(node) {
        return None;
    }
    let typed = node.view::<Node>();
    let conditions = typed.status.as_ref()?.conditions.as_ref()?;
    let ready = conditions.iter().find(|one| one.type_ == "Ready" && one.status == "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0).max(node.meta.creation_timestamp)
}

fn woken_by_node(view: &View, event: &Event) -> Vec<Key> {
    if !event.deleted && event.old.as_deref().and_then(arrival_of) == arrival_of(&event.object) {
        return Vec::new();
    }
    view.list(REPOSITORY, "").map(|repository| repository.key.clone()).collect()
}

/// It changes with the history of any claim, and is `None` if no claim has one.
pub fn restores_digest(snapshot: &Snapshot) -> Option<String> {
    let mut text = String::new();
    for claim in snapshot.list(CLAIM, "") {
        if let Some(history) = claim.meta.annotation(RESTORED) {
            text.extend([&claim.meta.uid, history]);
        }
    }
    (!text.is_empty()).then(|| format!("{:016x}", fnv1a(text.as_bytes())))
}

fn woken_by_claim(view: &View, event: &Event) -> Vec<Key> {
    let before = event.old.as_deref().and_then(|claim| claim.meta.annotation(RESTORED));
    let now = event.object.meta.annotation(RESTORED);
    if before == now && (now.is_none() || !event.deleted) {
        return Vec::new();
    }
    view.list(REPOSITORY, "").map(|repository| repository.key.clone()).collect()
}

pub(super) fn check_schedule(spec: &RepositorySpec) -> Option<&str> {
    let own = spec.check.as_ref().and_then(|check| check.schedule.as_deref());
    (spec.access != Mode::ReadOnly || spec.check.is_some()).then(|| own.unwrap_or(CHECK_DEFAULT))
}

pub fn is_suspended(snapshot: &Snapshot, repository: &Object) -> bool {
    cluster::is_suspended(snapshot, repository)
        && RepositorySpec::of(repository).is_ok_and(|spec| spec.access != Mode::ReadOnly)
}

/// The errors that have not been followed by a success.
pub fn errors(snapshot: &Snapshot, repository: &Object) -> Option<String> {
    let BackupRepository { spec, status } = match BackupRepository::of(repository) {
        Ok(state) => state,
        Err(why) => return Some(why.to_string()),
    };
    if status.open_error.is_some() {
        return status.open_error;
    } else if is_suspended(snapshot, repository) {
        return Some(format!("its schedules are {}", cluster::SUSPENSION));
    }
    let lost_data = status.backups_with_lost_data.filter(|_| status.check_error.is_none()).map(|ids| {
        format!(
            "{} of its backups, such as {}, cannot be restored whole",
            ids.len(),
            ids.last().map_or("", String::as_str)
        )
    });
    let all = [
        (lost_data, LOST_DATA),
        (status.check_error, "the last check has failed"),
        (status.backup_error, "the last backup has failed"),
        (status.hook_error.filter(|_| spec.cluster_backups.is_some()), HOOK_FAILURE),
        (status.check_failure, "the last check was interrupted, and will be repeated"),
        (status.prune_error.filter(|_| spec.access != Mode::ReadOnly), "the last pruning has failed"),
    ];
    let found: Vec<String> = all.into_iter().filter_map(|(why, prefix)| Some(format!("{prefix}: {}", why?))).collect();
    (!found.is_empty()).then(|| found.join("; "))
}

/// The repository that a SetBackup or a SetRestore names, or why it cannot use that now.
pub fn of<'a>(snapshot: &'a Snapshot, user: &Object) -> Result<&'a Arc<Object>, String> {
    let name = match user.key.kind {
        SET_BACKUP => BackupSpec::of(user).map(|spec| spec.repository),
        _ => RestoreSpec::of(user).map(|spec| spec.repository),
    };
    let name = name.map_err(|why| why.to_string())?.ok_or("it names no repository")?;
    let repository =
        snapshot.find(REPOSITORY, "", &name).ok_or_else(|| format!("backuprepository {name:?} not found"))?;
    let BackupRepository { spec, status } =
        BackupRepository::of(repository).map_err(|why| format!("backuprepository {name:?}: {why}"))?;
    let home = facts::backup::home_of(snapshot, &user.key.namespace);
    if !spec.is_for(home) {
        return Err(format!("backuprepository {name:?} is not for this namespace"));
    }
    if spec.access == Mode::ReadOnly && user.key.kind == SET_BACKUP && BackupStatus::of(user).id.is_none() {
        return Err(format!("backuprepository {name:?} is read-only"));
    }
    if let Some(why) = status.open_error {
        return Err(format!("backuprepository {name:?}: {why}"));
    }
    if status.id.is_none() {
        return Err(format!("backuprepository {name:?}: it has not been opened yet"));
    }
    Ok(repository)
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(repository) = view.at(key).filter(|one| !one.meta.is_deleting()) else { return plan };
    let errors = errors(view.snapshot, repository);
    let Ok(state) = BackupRepository::of(repository) else {
        super::show(view, repository, RepositoryStatus::of(repository), Phase::Unavailable, errors, &mut plan);
        return plan;
    };
    let due = next_due(view.snapshot, repository, &state, view.now);
    if due.at <= view.now {
        plan.transfer(repository);
    }
    plan.wake(due.at.max(facts::after(view.now, ASK_EVERY_SECONDS)));
    let status = state.status;
    let phase = match (&status.open_error, &status.id) {
        (Some(_), _) => Phase::Unavailable,
        (None, Some(_)) => Phase::Ready,
        (None, None) => Phase::Pending,
    };
    if let Some(why) = &errors
        && errors != status.message
    {
        plan.note(Note::warning(key, "RepositoryFailed", why));
    }
    let message = errors.or(status.progress.clone());
    super::show(view, repository, status, phase, message, &mut plan);
    plan
}
