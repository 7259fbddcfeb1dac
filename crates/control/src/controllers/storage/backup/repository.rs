//! BackupRepositories: says when the server has to open one, back the cluster up into it, or check it, and sums up the outcomes.

use std::sync::Arc;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use stead_api::{Key, Object};
use stead_kinds::cronjob::schedule::Schedule;
use stead_store::Snapshot;

use crate::facts::names::{NAMESPACE, REPOSITORY, SET_BACKUP};
use crate::facts::{self, cluster};
use crate::plan::{Controller, Note, Plan, Settles, View, Watch};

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
    ],
    group_watches: &[],
    reconcile,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Chore {
    Open,
    BackUp,
    Check,
}

/// What is due next, and when. Times that were missed count once.
pub fn next_chore(snapshot: &Snapshot, repository: &Object) -> (Timestamp, Chore) {
    let value = repository.value();
    let (spec, status) = (&value["spec"], &value["status"]);
    let last = |field: &str| {
        status[field]
            .as_str()
            .and_then(|text| text.parse().ok())
            .or(repository.meta.creation_timestamp)
            .unwrap_or_default()
    };
    if status["observedGeneration"] != repository.meta.generation {
        return (Timestamp::MIN, Chore::Open);
    } else if status["openError"].is_string() {
        return (facts::after(last("lastOpenTime"), OPEN_AGAIN_SECONDS), Chore::Open);
    }
    let open = (facts::after(last("lastOpenTime"), OPEN_EVERY_SECONDS), Chore::Open);
    if is_suspended(snapshot, repository) {
        return open;
    }
    let next = |schedule: Option<&str>, field: &str| Schedule::parse(schedule?).ok()?.next(last(field), &TimeZone::UTC);
    let backup = next(spec["clusterBackups"]["schedule"].as_str(), "lastScheduleTime").map(|at| (at, Chore::BackUp));
    let usual_check = (spec["access"] != "ReadOnly" || spec["check"].is_object()).then_some(CHECK_DEFAULT);
    let check = next(spec["check"]["schedule"].as_str().or(usual_check), "lastCheckTime");
    let repeated_after = if status["checkFailure"].is_string() {
        Some(CHECK_AGAIN_SECONDS)
    } else if status["damagedBackups"].is_array() {
        Some(CHECK_DAMAGED_SECONDS)
    } else {
        // The damaged backups have been forgotten, or an earlier release has taken an outage for damage.
        status["checkError"].is_string().then_some(0)
    };
    let repeated = repeated_after.map(|seconds| facts::after(last("lastCheckTime"), seconds));
    check.into_iter().chain(repeated).map(|at| (at, Chore::Check)).chain(backup).fold(open, Ord::min)
}

pub fn is_suspended(snapshot: &Snapshot, repository: &Object) -> bool {
    cluster::is_suspended(snapshot, repository) && repository.value()["spec"]["access"] != "ReadOnly"
}

/// The errors that have not been followed by a success.
pub fn trouble(snapshot: &Snapshot, repository: &Object) -> Option<String> {
    let value = repository.value();
    let status = &value["status"];
    if let Some(why) = status["openError"].as_str() {
        return Some(why.into());
    } else if is_suspended(snapshot, repository) {
        return Some(format!("its schedules are {}", cluster::SUSPENSION));
    }
    let mut all = vec![
        ("checkError", "the last check has failed"),
        ("backupError", "the last backup has failed"),
        ("checkFailure", "the last check was interrupted, and will be repeated"),
    ];
    if value["spec"]["access"] != "ReadOnly" {
        all.push(("pruneError", "the last pruning has failed"));
    }
    let found: Vec<String> =
        all.iter().filter_map(|(field, prefix)| Some(format!("{prefix}: {}", status[*field].as_str()?))).collect();
    (!found.is_empty()).then(|| found.join("; "))
}

/// The repository that a SetBackup or a SetRestore names, or why it cannot use that now.
pub fn of<'a>(snapshot: &'a Snapshot, user: &Object) -> Result<&'a Arc<Object>, String> {
    let name = &user.value()["spec"]["repository"];
    let repository = snapshot
        .find(REPOSITORY, "", name.as_str().unwrap_or_default())
        .ok_or_else(|| format!("backuprepository {name} not found"))?;
    let value = repository.value();
    let home = facts::backup::home_of(snapshot, &user.key.namespace);
    if value["spec"]["namespaces"].as_array().is_some_and(|all| !all.iter().any(|one| *one == *home)) {
        return Err(format!("backuprepository {name} is not for this namespace"));
    }
    if value["spec"]["access"] == "ReadOnly" && user.key.kind == SET_BACKUP && user.value()["status"]["id"].is_null() {
        return Err(format!("backuprepository {name} is read-only"));
    }
    let why = value["status"]["openError"]
        .as_str()
        .or(value["status"]["id"].is_null().then_some("it has not been opened yet"));
    why.map_or(Ok(repository), |why| Err(format!("backuprepository {name}: {why}")))
}

fn reconcile(view: &View, key: &Key) -> Plan {
    let mut plan = Plan::none();
    let Some(repository) = view.at(key).filter(|one| !one.meta.is_deleting()) else { return plan };
    let (value, (due, _)) = (repository.value(), next_chore(view.snapshot, repository));
    if due <= view.now {
        plan.transfer(repository);
    }
    plan.wake(due.max(facts::after(view.now, ASK_EVERY_SECONDS)));
    let (status, trouble) = (&value["status"], trouble(view.snapshot, repository));
    let phase = match (status["openError"].is_string(), status["id"].is_string()) {
        (true, _) => "Unavailable",
        (false, true) => "Ready",
        (false, false) => "Pending",
    };
    if let Some(why) = trouble.as_ref().filter(|why| status["message"] != ***why) {
        plan.note(Note::warning(key, "RepositoryFailed", why));
    }
    let message = trouble.or(status["progress"].as_str().map(str::to_owned));
    super::show(view, repository, value, phase, message, &mut plan);
    plan
}
