//! SetBackups.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_api::{Key, Quantity};
use stead_json::Value;

use super::condition::Conditions;
use super::drill::{DrillResult, DrillSpec, DrillStatus};
use super::job::JobStatus;
use super::reading::{decode, or_default};
#[cfg(test)]
use super::schema::{immutable, rule};
use super::writing::encode;
use super::{KeepRules, Phase};
use crate::names::POD;
use crate::networkpolicy::separation::Separation;
use crate::statefulset::addresses::Addresses;

/// Snapshots of all volumes of an application at one moment, taken between its hooks.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SetBackup {
    pub spec: BackupSpec,
    #[cfg_attr(test, schemars(default))]
    pub status: BackupStatus,
}

/// The StatefulSet, where its data goes, and for a schedule its times and retention.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
#[cfg_attr(test, schemars(
    transform = rule("has(self.schedule) || !has(self.keep)", "keep needs a schedule"),
    transform = rule("has(self.schedule) == has(oldSelf.schedule)", "a schedule cannot be added or removed"),
    transform = rule("has(self.retainedFrom) == has(oldSelf.retainedFrom)", "retainedFrom is immutable"),
    transform = rule("!has(self.schedule) || !has(self.retainedFrom)", "a schedule cannot have retainedFrom"),
    transform = rule("has(self.repository) == has(oldSelf.repository)", "repository is immutable"),
    transform = rule(
        "!has(self.repository) || !has(self.retainedFrom) && !has(self.whenNamespaceDeleted)",
        "a backup in a repository always outlives its namespace",
    ),
    transform = rule(
        "has(self.schedule) && has(self.repository) \
         || !has(self.keepDaily) && !has(self.keepWeekly) && !has(self.keepMonthly)",
        "keepDaily, keepWeekly and keepMonthly need a schedule and a repository",
    ),
    transform = rule("has(self.ordinal) == has(oldSelf.ordinal)", "ordinal is immutable"),
    transform = rule("has(self.statefulSet) != has(self.application)", "name either a statefulSet or an application"),
    transform = rule("has(self.application) == has(oldSelf.application)", "application is immutable"),
    transform = rule(
        "!has(self.application) || (has(self.repository) || !has(self.schedule)) && !has(self.ordinal) \
         && !has(self.whenNamespaceDeleted) && !has(self.retainedFrom)",
        "an application has no ordinal, and needs a repository for a schedule or to outlive its namespace",
    ),
))]
pub struct BackupSpec {
    /// The StatefulSet in the same namespace.
    #[cfg_attr(test, schemars(transform = immutable))]
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub stateful_set: String,
    /// In its place another workload, such as deploy/wiki or an operator's cluster/db, or this namespace as ns/NAME.
    #[cfg_attr(test, schemars(length(max = 320), transform = immutable))]
    pub application: Option<String>,
    /// Backs up this replica only.
    #[cfg_attr(test, schemars(range(min = 0), transform = immutable))]
    pub ordinal: Option<i64>,
    /// The BackupRepository that gets the data. Without one it stays beside the volumes.
    #[cfg_attr(test, schemars(transform = immutable))]
    pub repository: Option<String>,
    /// Whether the data goes with the namespace. The default is Delete.
    pub when_namespace_deleted: Option<DeletionPolicy>,
    /// Copies nothing, and takes the place of the retained backup with this id.
    #[cfg_attr(test, schemars(transform = immutable))]
    pub retained_from: Option<String>,
    pub drill: Option<DrillSpec>,
    /// Creates a backup at these times, written as for a CronJob and in UTC.
    pub schedule: Option<String>,
    #[serde(flatten)]
    pub rules: KeepRules,
}

impl BackupSpec {
    /// One backup of a whole set, beside its volumes.
    pub fn of_set(name: &str) -> BackupSpec {
        BackupSpec { stateful_set: name.into(), ..BackupSpec::default() }
    }

    /// The application, or the name of the StatefulSet.
    pub fn subject(&self) -> &str {
        self.application.as_ref().unwrap_or(&self.stateful_set)
    }

    /// Whether both back up the same replicas to the same place.
    pub fn is_like(&self, other: &BackupSpec) -> bool {
        self.subject() == other.subject() && self.repository == other.repository && self.ordinal == other.ordinal
    }

    pub fn is_retained(&self) -> bool {
        self.when_namespace_deleted == Some(DeletionPolicy::Retain)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum DeletionPolicy {
    Delete,
    Retain,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct BackupStatus {
    /// Pending, Preparing, Copying, Resuming, Uploading, Ready, Unavailable or Failed. Scheduled or Suspended for a
    /// schedule.
    pub phase: Phase,
    /// What it waits for, or why it failed.
    pub message: Option<String>,
    #[serde(skip_serializing_if = "Conditions::is_empty")]
    pub conditions: Conditions,
    #[serde(skip_serializing_if = "JobStatus::is_empty")]
    pub job: JobStatus,
    /// When it began.
    #[serde(deserialize_with = "or_default")]
    pub start_time: Option<Timestamp>,
    /// The moment that its data shows, which is after the hook before-snapshot.
    #[serde(deserialize_with = "or_default")]
    pub data_time: Option<Timestamp>,
    /// The capacity of all volumes.
    pub size: Option<String>,
    /// Each claim with its VolumeSnapshot.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<CopiedClaim>,
    /// The replicas in which the hooks run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(inner(range(min = 0))))]
    pub ordinals: Vec<i64>,
    /// The addresses that the replicas had, which a restore under the old name gives back.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<PodAddress>,
    /// The claims that the pods mount and that are not copied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub left_out: Vec<LeftOut>,
    /// A line for each hook that could not run, because its pod was down.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missed_hooks: Vec<String>,
    /// The StatefulSet as it was.
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub stateful_set: Value,
    /// The spec of its headless Service as it was.
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub service: Value,
    /// The Secrets and ConfigMaps that the pods name, each with its copy or the reason why it has none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub configuration: Vec<ConfigurationEntry>,
    /// Its ServiceAccount, a copy's NetworkPolicy, and the labels, annotations and field managers of the other objects.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<serde_json::Value>"))]
    pub companions: Vec<Value>,
    /// The Endpoints and ConfigMaps in whose annotations the members keep their leader, as they were.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<serde_json::Value>"))]
    pub coordination: Vec<Value>,
    /// The id of the backup in its repository.
    pub id: Option<String>,
    /// The cluster that has made the backup. Only the record in a SetRestore's status has this.
    #[cfg_attr(test, schemars(skip))]
    pub cluster: Option<String>,
    /// While it is Pending: the claims whose files are uploaded ahead, before any hook runs. The list is empty
    /// afterwards.
    pub preloading: Option<Vec<String>>,
    /// How much is uploaded.
    pub progress: Option<String>,
    /// Why the repository does not have it.
    pub repository_error: Option<String>,
    /// When the schedule was last due.
    #[serde(deserialize_with = "or_default")]
    pub last_schedule_time: Option<Timestamp>,
    /// How many backups of a schedule in a row have followed one that failed.
    pub retries: Option<u64>,
    /// When the last complete backup of a schedule began.
    #[serde(deserialize_with = "or_default")]
    pub last_successful_time: Option<Timestamp>,
    #[serde(skip_serializing_if = "DrillStatus::is_empty")]
    pub drill: DrillStatus,
    /// Why the last drill that has ended has failed.
    pub drill_error: Option<String>,
    /// What the last drill of this very backup has shown, whoever asked for it: Passed, Failed, or Inconclusive if it
    /// has failed without a sandbox.
    #[serde(deserialize_with = "or_default")]
    pub drill_result: Option<DrillResult>,
    /// The result that the repository has, where it outlives the cluster.
    #[serde(deserialize_with = "or_default")]
    pub stored_drill_result: Option<DrillResult>,
    /// When a drill has last passed.
    #[serde(deserialize_with = "or_default")]
    pub last_proven_restore_time: Option<Timestamp>,
    /// Whether that drill had a check. If not, it has only seen the pods start.
    pub was_checked: Option<bool>,
    /// The drill of the application's schedule at the time of this backup.
    #[serde(deserialize_with = "or_default")]
    pub check: Option<DrillSpec>,
}

impl SetBackup {
    /// Whether a check has passed in the last drill that did. Earlier releases have not recorded that.
    pub fn is_proven(&self) -> bool {
        self.status.was_checked.unwrap_or(self.spec.drill.as_ref().is_some_and(|drill| drill.command.is_some()))
    }

    /// What its drills do.
    pub fn drill_spec(&self) -> DrillSpec {
        let own = self.spec.drill.clone().unwrap_or_default();
        match self.status.check.clone().filter(|_| own.command.is_none()) {
            Some(recorded) => {
                let timeout_seconds = own.timeout_seconds.or(recorded.timeout_seconds);
                DrillSpec { timeout_seconds, prepare: own.prepare.or(recorded.prepare), ..recorded }
            }
            None => own,
        }
    }
}

impl BackupStatus {
    pub fn is_preloading(&self) -> bool {
        self.phase == Phase::Pending && self.preloading.as_ref().is_some_and(|claims| !claims.is_empty())
    }

    pub fn has_begun(&self) -> bool {
        self.phase != Phase::Pending || self.preloading.is_some()
    }

    /// The moment of its data. Earlier releases have recorded only the start.
    pub fn time(&self) -> Option<Timestamp> {
        self.data_time.or(self.start_time)
    }

    /// Gives a restored object what the tools that manage it know it by.
    pub fn add_metadata(&self, object: &mut Value) {
        let is_same =
            |old: &&Value| old["kind"] == object["kind"] && old["metadata"]["name"] == object["metadata"]["name"];
        let Some(old) = self.companions.iter().find(is_same) else { return };
        let meta = &mut object["metadata"];
        for field in ["labels", "annotations"] {
            for (name, value) in old["metadata"][field].as_object().into_iter().flatten() {
                if meta[field].get(name.as_str()).is_none() {
                    meta[field][name.as_str()] = value.clone();
                }
            }
        }
        crate::defaulting::put(meta, "managedFields", old["metadata"].get("managedFields").cloned());
    }

    /// The ordinals of the replicas. A backup of an earlier release names them only with their volumes.
    pub fn replicas(&self) -> BTreeSet<i64> {
        self.volumes.iter().filter_map(|volume| volume.ordinal).chain(self.ordinals.iter().copied()).collect()
    }

    /// What kept the set apart from its original, if it was a copy.
    pub fn separation(&self, namespace: &str) -> Option<Separation> {
        Separation::of_value(namespace, self.companions.iter().find(|one| one["kind"] == "NetworkPolicy")?)
    }

    pub fn addresses_in(&self, namespace: &str) -> Addresses {
        let entry = |one: &PodAddress| Some((Key::new(POD, namespace, &one.pod), one.address.parse().ok()?));
        self.addresses.iter().filter_map(entry).collect()
    }

    pub fn volume_of(&self, claim: &str) -> Option<&CopiedClaim> {
        self.volumes.iter().find(|volume| volume.claim == claim)
    }

    /// The spec of the StatefulSet. It stays JSON, so that a restore brings back every field.
    pub fn set_spec(&self) -> &Value {
        &self.stateful_set["spec"]
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct CopiedClaim {
    /// The set's claim template. A claim that the pods mount by name has none.
    pub template: Option<String>,
    /// The replica, for a claim of a template.
    #[cfg_attr(test, schemars(range(min = 0)))]
    pub ordinal: Option<i64>,
    /// The name of the claim.
    pub claim: String,
    /// When the claim was created, which tells it from others of its name.
    #[serde(deserialize_with = "or_default")]
    pub created: Option<Timestamp>,
    /// Those of the claim's annotations that tell whether it has started empty, and which data it has got.
    pub annotations: Option<BTreeMap<String, String>>,
    /// The capacity of its volume.
    pub size: String,
    /// The name of its VolumeSnapshot, once that is ready.
    pub snapshot: Option<String>,
    /// The name of its VolumeSnapshotContent.
    pub content: Option<String>,
    /// The spec of a claim without a template.
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub spec: Option<Value>,
    /// The dataSourceRef with which a new claim gets the data from the repository.
    #[cfg_attr(test, schemars(with = "serde_json::Value"))]
    pub source: Option<Value>,
}

impl CopiedClaim {
    pub fn capacity(&self) -> Option<Quantity> {
        self.size.parse().ok()
    }

    pub fn has_template(&self, name: &str) -> bool {
        self.template.as_deref() == Some(name)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct PodAddress {
    /// The name of the pod.
    pub pod: String,
    /// Its IPv4 address.
    pub address: String,
}

/// A claim that a backup has only in part, or not at all.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct LeftOut {
    /// The name of the claim.
    pub claim: String,
    /// What is missing, or why.
    pub reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct ConfigurationEntry {
    /// Either secrets or configmaps.
    pub resource: String,
    /// The name of the original.
    pub name: String,
    /// The name of its copy.
    pub copy: Option<String>,
    /// The type of a Secret.
    pub r#type: Option<String>,
    /// Why it cannot be restored.
    pub reason: Option<String>,
}

/// What an annotation keeps of a SetBackup that outlives its namespace.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RetainedRecord {
    pub name: String,
    pub stateful_set: String,
    pub ordinal: Option<i64>,
    pub status: BackupStatus,
}

impl RetainedRecord {
    pub fn new(name: &str, backup: SetBackup) -> RetainedRecord {
        let SetBackup { spec, status } = backup;
        let status = BackupStatus {
            start_time: status.start_time,
            data_time: status.data_time,
            companions: status.companions,
            coordination: status.coordination,
            size: status.size,
            volumes: status.volumes,
            ordinals: status.ordinals,
            addresses: status.addresses,
            left_out: status.left_out,
            missed_hooks: status.missed_hooks,
            stateful_set: status.stateful_set,
            service: status.service,
            configuration: status.configuration,
            ..BackupStatus::default()
        };
        RetainedRecord { name: name.into(), stateful_set: spec.stateful_set, ordinal: spec.ordinal, status }
    }

    pub fn parse(text: &str) -> Option<RetainedRecord> {
        decode(&Value::parse(text.as_bytes()).ok()?).ok()
    }

    pub fn to_json(&self) -> String {
        encode(self).to_string()
    }
}
