//! Finds the backups and snapshots from which a claim could be restored.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use stead_api::Object;
use stead_control::names::{REPOSITORY, SET_BACKUP, SNAPSHOT};
use stead_json::Value;
use stead_kinds::persistentvolume::directory::LAST_BACKUP;
use stead_kinds::persistentvolume::exclusions::Exclusions;
use stead_kinds::stead::Phase;
use stead_kinds::stead::repository::BackupRepository;
use stead_kinds::stead::set_backup::{BackupStatus, SetBackup};
use stead_store::Snapshot;

use crate::buckets::NearBuckets;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// Beside the volume, and deleted with its namespace.
    Namespace,
    /// Beside the volume, and retained.
    Disk,
    /// A repository that may be on the volume's own disk.
    Unknown,
    Bucket,
}

impl Place {
    pub fn of(repository: &BackupRepository) -> Place {
        if repository.spec.url.starts_with("s3:") { Place::Bucket } else { Place::Unknown }
    }

    /// A bucket that is reached through this cluster may be a tunnel, and may be on the volume's own disk.
    fn behind(name: &str, repository: &BackupRepository, near: &NearBuckets) -> Place {
        if near.contains(name) { Place::Unknown } else { Place::of(repository) }
    }
}

#[derive(Clone)]
pub struct DataCopy {
    pub time: Timestamp,
    pub place: Place,
    /// Such as "backup nightly".
    pub name: String,
    /// Why it may be unusable, as the end of a sentence.
    pub doubt: Option<&'static str>,
}

fn time_in(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

/// The copies in one namespace.
#[derive(Default)]
pub struct Copies {
    by_claim: BTreeMap<String, Vec<DataCopy>>,
    of_cluster: Vec<DataCopy>,
    has_failing_repository: bool,
}

impl Copies {
    pub fn in_namespace(objects: &Snapshot, namespace: &str, near: &NearBuckets) -> Copies {
        let mut all = Copies::default();
        let mut failed_drills = BTreeSet::new();
        for object in objects.list(SET_BACKUP, namespace) {
            let status = BackupStatus::of(object);
            if status.drill_error.is_some() {
                failed_drills.insert(status.drill.backup.unwrap_or_else(|| object.key.name.to_string()));
            }
        }
        for object in objects.list(SET_BACKUP, namespace).filter(|one| !one.meta.is_deleting()) {
            let Ok(backup) = SetBackup::of(object) else { continue };
            let Some(mut copy) = of_set(objects, object, &backup, near) else { continue };
            copy.doubt = failed_drills.contains(&*object.key.name).then_some(", whose drill has failed");
            for volume in backup.status.volumes {
                let is_partial = backup.status.left_out.iter().any(|one| one.claim == volume.claim);
                let doubt = copy.doubt.or(is_partial.then_some(PARTIAL));
                all.by_claim.entry(volume.claim).or_default().push(DataCopy { doubt, ..copy.clone() });
            }
        }
        for object in objects.list(SNAPSHOT, namespace).filter(|one| !one.meta.is_deleting()) {
            let value = object.value();
            // The snapshots of a SetBackup count through it.
            if object.meta.owner_references.iter().all(|owner| owner.kind != "SetBackup")
                && value["status"]["readyToUse"] == true
                && let Some(claim) = value["spec"]["source"]["persistentVolumeClaimName"].as_str()
                && let Some(time) = time_in(&value["status"]["creationTime"])
            {
                let name = format!("snapshot {}", object.key.name);
                all.by_claim.entry(claim.into()).or_default().push(DataCopy {
                    time,
                    place: Place::Namespace,
                    name,
                    doubt: None,
                });
            }
        }
        for object in objects.list(REPOSITORY, "") {
            let Ok(repository) = BackupRepository::of(object) else {
                all.has_failing_repository = true;
                continue;
            };
            if repository.status.open_error.is_some() || repository.status.check_error.is_some() {
                all.has_failing_repository = true;
            } else if let Some(time) = repository.status.last_successful_time {
                all.of_cluster.push(DataCopy {
                    time,
                    place: Place::behind(&object.key.name, &repository, near),
                    name: CLUSTER_BACKUP.into(),
                    doubt: None,
                });
            }
        }
        all
    }

    pub fn of_claim(&self, claim: &Object, volume: &Object) -> Vec<DataCopy> {
        let mut all = self.by_claim.get(&*claim.key.name).cloned().unwrap_or_default();
        if let Some(time) = volume.meta.annotation(LAST_BACKUP).and_then(|text| text.parse().ok()) {
            // The volume does not record the repository, which a command may have named.
            if !self.has_failing_repository {
                let doubt = Some(", if it is still in its repository and that survives");
                all.push(DataCopy { time, place: Place::Unknown, name: CLUSTER_BACKUP.into(), doubt });
            }
            let doubt = Exclusions::of_claim(claim).is_ok_and(|paths| !paths.is_empty()).then_some(PARTIAL);
            for scheduled in &self.of_cluster {
                all.push(DataCopy { time: scheduled.time.min(time), doubt, ..scheduled.clone() });
            }
        }
        // An older copy is of another claim that had this name.
        all.retain(|copy| claim.meta.creation_timestamp <= Some(copy.time));
        all
    }
}

const PARTIAL: &str = ", which has only a part of the claim";
const CLUSTER_BACKUP: &str = "the cluster's backup";

fn of_set(objects: &Snapshot, object: &Object, backup: &SetBackup, near: &NearBuckets) -> Option<DataCopy> {
    if backup.status.phase != Phase::Ready {
        return None;
    }
    let place = match &backup.spec.repository {
        Some(name) => {
            let repository = BackupRepository::of(objects.find(REPOSITORY, "", name)?).ok()?;
            repository.status.open_error.is_none().then(|| Place::behind(name, &repository, near))?
        }
        None if backup.spec.is_retained() => Place::Disk,
        None => Place::Namespace,
    };
    Some(DataCopy { time: backup.status.start_time?, place, name: format!("backup {}", object.key.name), doubt: None })
}
