//! How the cluster's backups are doing, for `stead status` and `/metrics`: SetBackups with a schedule, repositories,
//! and `stead backup --to`.

use std::path::{Path, PathBuf};

use anyhow::Result;
use jiff::Timestamp;
use stead_api::Object;
pub use stead_client::routes::status::{Drills, RetainedBackup, Schedule};
use stead_control::names::{REPOSITORY, SET_BACKUP, SNAPSHOT, SNAPSHOT_CONTENT};
use stead_control::{duties, facts, retained_backup};
use stead_kinds::stead::Phase;
use stead_kinds::stead::condition::HEALTHY;
use stead_kinds::stead::repository::{RepositorySpec, RepositoryStatus};
use stead_kinds::stead::set_backup::{BackupStatus, RetainedRecord, SetBackup};
use stead_store::Snapshot;

/// In the data directory: the outcome for each directory of archives.
pub const FILE: &str = "archives.json";
pub const DIRECTORIES_MAX: usize = 8;

pub fn all(snapshot: &Snapshot, data_dir: Option<&PathBuf>) -> Vec<Schedule> {
    let of_sets = snapshot.list(SET_BACKUP, "").filter_map(|backup| of_set(backup));
    let of_repositories = snapshot.list(REPOSITORY, "").filter_map(|repository| of_repository(snapshot, repository));
    of_sets.chain(of_repositories).chain(data_dir.into_iter().flat_map(|data_dir| of_archives(data_dir))).collect()
}

fn lapse_of(object: &Object) -> Option<String> {
    let now = stead_io::clock::now();
    duties::of(object, now).iter().find(|duty| duty.name == duties::BACKUP)?.lapse(now)
}

fn of_set(backup: &Object) -> Option<Schedule> {
    let mut schedule = Schedule {
        namespace: backup.key.namespace.to_string(),
        name: backup.key.name.to_string(),
        ..Schedule::default()
    };
    match SetBackup::of(backup) {
        Ok(state) => {
            let lacks_check = !state.is_proven();
            let SetBackup { spec, status } = state;
            schedule.last_success = status.last_successful_time;
            schedule.trouble = status.conditions.why_not(HEALTHY).map(str::to_owned).or_else(|| lapse_of(backup));
            if spec.drill.is_some() || backup.meta.annotation(facts::backup::DRILL_REQUEST).is_some() {
                schedule.drills = Some(Drills {
                    last_success: status.last_proven_restore_time,
                    trouble: status.drill_error,
                    lacks_check,
                });
            }
            spec.schedule.is_some().then_some(schedule)
        }
        // Such a schedule takes no backups, so it must not drop out of the metrics.
        Err(why) => {
            let status = BackupStatus::of(backup);
            schedule.last_success = status.last_successful_time;
            schedule.trouble = Some(why.to_string());
            matches!(status.phase, Phase::Scheduled | Phase::Suspended).then_some(schedule)
        }
    }
}

fn of_repository(snapshot: &Snapshot, repository: &Object) -> Option<Schedule> {
    let has_schedule = RepositorySpec::of(repository).is_ok_and(|spec| spec.cluster_backups.is_some());
    let trouble = stead_control::repository::errors(snapshot, repository).or_else(|| lapse_of(repository));
    let name = format!("backuprepository/{}", repository.key.name);
    let last_success = RepositoryStatus::of(repository).last_successful_time;
    (trouble.is_some() || has_schedule).then(|| Schedule {
        namespace: String::new(),
        name,
        last_success,
        trouble,
        drills: None,
    })
}

pub fn has_succeeded(data_dir: &Path, place: &str) -> bool {
    of_archives(data_dir).iter().any(|one| one.name == place && one.last_success.is_some())
}

pub fn of_archives(data_dir: &Path) -> Vec<Schedule> {
    serde_json::from_slice(&std::fs::read(data_dir.join(FILE)).unwrap_or_default()).unwrap_or_default()
}

/// Notes the outcome of `stead backup --to`.
pub fn record(data_dir: &Path, place: &str, success: Option<Timestamp>, trouble: Option<String>) -> Result<()> {
    let mut all = of_archives(data_dir);
    let name = place.to_owned();
    let before = all.extract_if(.., |one| one.name == name).next().and_then(|one| one.last_success);
    let last_success = success.map(facts::whole_seconds).or(before);
    all.insert(0, Schedule { namespace: String::new(), name, last_success, trouble, drills: None });
    all.truncate(DIRECTORIES_MAX);
    stead_io::files::write_private(&data_dir.join(FILE), &serde_json::to_vec(&all)?)
}

/// The SetBackups that have outlived their namespace.
pub fn retained(snapshot: &Snapshot) -> Vec<RetainedBackup> {
    let describe = |content: &Object| {
        let record = content.meta.annotation(retained_backup::RECORD)?;
        let id = content.meta.label(stead_control::facts::backup::RETAINED_ID)?;
        let reference = &content.value()["spec"]["volumeSnapshotRef"];
        let is_free = snapshot
            .find(SNAPSHOT, reference["namespace"].as_str()?, reference["name"].as_str()?)
            .is_none_or(|one| reference["uid"] != *one.meta.uid);
        if !is_free {
            return None;
        }
        let RetainedRecord { name, stateful_set, .. } = RetainedRecord::parse(record)?;
        Some(RetainedBackup { namespace: reference["namespace"].as_str()?.into(), name, stateful_set, id: id.into() })
    };
    snapshot.list(SNAPSHOT_CONTENT, "").filter_map(|content| describe(content)).collect()
}
