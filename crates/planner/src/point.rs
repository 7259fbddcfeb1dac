//! A restore point: data of some claims at one moment, whatever has written it and wherever it is.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;
use stead_json::Value;
use stead_kinds::stead::Phase;
use stead_kinds::stead::drill::{DrillPhase, DrillResult, DrillStatus};
use stead_kinds::stead::set_backup::SetBackup;

use crate::application;
use crate::claims::{Claims, SavedClaim};
use crate::listing::Backup;
use crate::selection::controller;
use crate::target::Target;

/// A label of VolumeSnapshots: the name under which a restore has kept the data that it replaced.
pub const UNDO: &str = "stead.local/undo";
/// Ends the name of an undo that was taken after an interrupted restore without one.
pub const MIXED: &str = "-mixed";
/// On a volume: the time of its last backup of the cluster, if the hook before-snapshot of its set has failed in that.
pub const HOOK_FAILED_AT: &str = "stead.local/last-backup-without-hook";
/// On a restored claim: the name and the time of its backup, if that was in a repository.
pub const RESTORED_FROM: &str = "stead.local/restored-from-backup";
/// The reason in `status.leftOut` of a SetBackup for a claim of a running member whose hook has failed.
pub const WITHOUT_HOOK: &str = "without what the hook before-snapshot would have written";

#[derive(Clone, Debug, Default)]
pub struct Point {
    pub name: String,
    /// Its id in its repository, or else its name.
    pub id: String,
    pub form: Form,
    /// The moment of its data.
    pub time: Timestamp,
    /// Whether that time has not come yet. Its real age is unknown then.
    pub is_misdated: bool,
    pub place: Place,
    /// What it is a backup of.
    pub scope: Target,
    /// The claims whose data it has, by `NAMESPACE/NAME`.
    pub held: BTreeMap<String, Extent>,
    /// When each claim that its listing or its status names was created. That is known before its record is read.
    pub listed: BTreeMap<String, Timestamp>,
    /// The claims of its scope that were in use, and whose data it does not have.
    pub lacking: BTreeSet<String>,
    /// Whether it was meant to have only one replica or one claim.
    pub is_fragment: bool,
    /// All claims that its objects show. Empty until those are read.
    pub claims: Claims,
    pub drill: Option<DrillResult>,
    /// Whether that drill ran a check.
    pub was_checked: bool,
    /// Why it cannot be restored.
    pub damage: Option<String>,
    /// The same for single claims that it holds.
    pub damaged_claims: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Form {
    #[default]
    Backup,
    Snapshot,
    /// What a restore has replaced. It is restored only by its name.
    Undo,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    Whole,
    /// Without the paths that the claim excludes.
    Partial,
    /// Without what its program had only in memory, if the hook that failed was to write that.
    WithoutHook,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Place {
    /// Beside the volume, and deleted with its namespace.
    Namespace,
    /// Beside the volume, and retained.
    Disk,
    /// An archive or a repository that may be on the volume's own disk.
    #[default]
    Unknown,
    /// A repository that no object names. It may have lost the backup.
    Unwatched,
    /// A repository that does not answer.
    Silent,
    /// A bucket in the network of the cluster's machines.
    NearbyBucket,
    Bucket,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Machine,
    Site,
    Namespace,
}

/// From the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    Lost,
    MaySurvive,
    Survives,
}

impl Place {
    pub fn fate(self, loss: Loss) -> Fate {
        match (self, loss) {
            (Place::NearbyBucket, Loss::Site) => Fate::MaySurvive,
            (Place::Bucket | Place::NearbyBucket, _) | (Place::Disk | Place::Unknown, Loss::Namespace) => {
                Fate::Survives
            }
            (Place::Unknown | Place::Unwatched | Place::Silent, _) | (Place::Namespace, Loss::Namespace) => {
                Fate::MaySurvive
            }
            (Place::Namespace | Place::Disk, _) => Fate::Lost,
        }
    }
}

impl Point {
    /// What the listing of a repository tells. The claims follow from the backup's record.
    pub fn of_listing(backup: &Backup) -> Point {
        Point {
            name: backup.name.clone(),
            id: backup.id.clone(),
            time: backup.time,
            scope: Target::parse(&backup.set, &backup.namespace).unwrap_or_default(),
            listed: backup.claims.clone(),
            drill: backup.drill,
            was_checked: backup.was_checked,
            damage: backup.damage.clone(),
            ..Point::default()
        }
    }

    /// `None` unless its data is copied.
    pub fn of_set_backup(namespace: &str, name: &str, SetBackup { spec, status }: &SetBackup) -> Option<Point> {
        if !matches!(status.phase, Phase::Ready | Phase::Unavailable) {
            return None;
        }
        let place = match spec.repository {
            Some(_) => Place::Unknown,
            None if spec.is_retained() => Place::Disk,
            None => Place::Namespace,
        };
        let scope = application::of_backup(spec, namespace)?;
        let is_one_of_replicas = spec.ordinal.is_some() && status.set_spec()["replicas"] != 1;
        let mut point = Point {
            name: name.into(),
            id: status.id.clone().unwrap_or_else(|| name.into()),
            time: status.time()?,
            place,
            is_fragment: is_one_of_replicas || scope.is_claim(),
            scope,
            drill: status.drill_result,
            was_checked: status.was_checked == Some(true),
            damage: (status.phase == Phase::Unavailable).then(|| status.message.clone().unwrap_or_default()),
            ..Point::default()
        };
        point.lacking.extend(status.left_out.iter().map(|gap| format!("{namespace}/{}", gap.claim)));
        for volume in &status.volumes {
            let claim = format!("{namespace}/{}", volume.claim);
            let extent = match status.left_out.iter().find(|gap| gap.claim == volume.claim) {
                None => Extent::Whole,
                Some(gap) if gap.reason == WITHOUT_HOOK => Extent::WithoutHook,
                Some(_) => Extent::Partial,
            };
            point.lacking.remove(&claim);
            point.listed.extend(volume.created.map(|created| (claim.clone(), created)));
            point.held.insert(claim, extent);
        }
        Some(point)
    }

    /// `None` unless the VolumeSnapshot is ready, or a part of an undo that was. Those of a SetBackup count through it,
    /// and those of one group or of one undo have the same name. `content` finds a VolumeSnapshotContent by its name.
    pub fn of_snapshot(snapshot: &Value, content: impl Fn(&str) -> Option<Value>) -> Option<Point> {
        let meta = &snapshot["metadata"];
        let owner = controller(snapshot).cloned().unwrap_or_default();
        let group = if owner["kind"] == "VolumeGroupSnapshot" { owner["name"].as_str() } else { None };
        let is_of_backup = owner["kind"] == "SetBackup" || group.is_some_and(|name| name.starts_with("backup-"));
        let undo = meta["labels"][UNDO].as_str();
        let is_ready = snapshot["status"]["readyToUse"] == true;
        if is_of_backup || !is_ready && undo.is_none() || meta["deletionTimestamp"].is_string() {
            return None;
        }
        let claim = snapshot["spec"]["source"]["persistentVolumeClaimName"].as_str()?;
        let claim = format!("{}/{claim}", meta["namespace"].as_str()?);
        let name = undo.or(group).or(meta["name"].as_str())?;
        let mut damaged_claims = BTreeMap::new();
        if !is_ready {
            let why = snapshot["status"]["error"]["message"].as_str().unwrap_or("it is not ready");
            damaged_claims.insert(claim.clone(), format!("the snapshot of claim {claim} is unavailable ({why})"));
        }
        Some(Point {
            name: name.into(),
            id: name.into(),
            form: if undo.is_some() { Form::Undo } else { Form::Snapshot },
            time: time_of_snapshot(snapshot, content)?,
            place: Place::Namespace,
            scope: Target::claim(&claim),
            held: [(claim, Extent::Whole)].into(),
            is_fragment: true,
            damaged_claims,
            ..Point::default()
        })
    }

    /// Adds what only the schedule or the backup that asked for a drill records.
    pub fn add_failure_in(&mut self, namespace: &str, drill: &DrillStatus) {
        let is_tried = self.scope.namespace == namespace && drill.backup.as_ref() == Some(&self.name);
        if drill.phase != Some(DrillPhase::Failed) || !is_tried {
            return;
        }
        if drill.has_check.is_none() {
            // Earlier releases have recorded each failure only there.
            self.drill.get_or_insert(DrillResult::Failed);
        } else if drill.namespace.is_some() {
            self.drill.get_or_insert(DrillResult::Inconclusive);
        }
    }

    pub fn check_date(&mut self, now: Timestamp) {
        self.is_misdated = stead_api::time::is_future(self.time, now);
    }

    /// The key by which the newest comes first.
    pub fn age(&self) -> (bool, std::cmp::Reverse<Timestamp>) {
        (self.is_misdated, std::cmp::Reverse(self.time))
    }

    pub fn saved(&self, claim: &str) -> SavedClaim {
        let created = self.listed.get(claim).copied().or_else(|| self.claims.get(claim)?.created);
        SavedClaim { time: self.time, created }
    }

    pub fn is_backup_of_claim(&self) -> bool {
        self.form == Form::Backup && self.scope.is_claim()
    }

    pub fn has_failed_drill(&self) -> bool {
        self.drill == Some(DrillResult::Failed)
    }

    pub fn is_damaged_for(&self, claim: &str) -> bool {
        self.damage.is_some() || self.damaged_claims.contains_key(claim)
    }

    /// Why it, or some claim in it, cannot be restored.
    pub fn any_damage(&self) -> Option<&String> {
        self.damage.as_ref().or(self.damaged_claims.values().next())
    }

    pub fn lacks(&self, claim: &str) -> bool {
        self.lacking.contains(claim)
            || self.damaged_claims.contains_key(claim)
            || self.is_fragment && !self.held.contains_key(claim)
    }
}

/// The VolumeSnapshot has whole seconds, which cannot order it against a backup or a restore of the same second. Its
/// content has nanoseconds.
fn time_of_snapshot(snapshot: &Value, content: impl Fn(&str) -> Option<Value>) -> Option<Timestamp> {
    let rounded: Timestamp = snapshot["status"]["creationTime"].as_str()?.parse().ok()?;
    let content = snapshot["status"]["boundVolumeSnapshotContentName"].as_str().and_then(content).unwrap_or_default();
    let nanoseconds = content["status"]["creationTime"].as_i64();
    let exact = nanoseconds.and_then(|count| Timestamp::from_nanosecond(count.into()).ok());
    Some(exact.filter(|exact| exact.as_second() == rounded.as_second()).unwrap_or(rounded))
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.form {
            Form::Backup if self.name.is_empty() => f.write_str("the cluster's backup"),
            Form::Backup => write!(f, "backup {}", self.name),
            Form::Snapshot | Form::Undo => write!(f, "snapshot {}", self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use stead_json::json;

    use super::*;
    use crate::history::{History, Restore};

    #[test]
    fn an_undo_knows_why_one_of_its_snapshots_is_unavailable() {
        let mut snapshot = json!({"metadata": {"namespace": "shop", "name": "one"},
            "spec": {"source": {"persistentVolumeClaimName": "data"}},
            "status": {"readyToUse": false, "creationTime": Timestamp::UNIX_EPOCH, "error": {"message": "b has left"}}});
        assert!(Point::of_snapshot(&snapshot, |_| None).is_none());
        snapshot["metadata"]["labels"][UNDO] = json!("undo-1");
        let undo = Point::of_snapshot(&snapshot, |_| None).unwrap();
        assert!(undo.is_damaged_for("shop/data") && undo.any_damage().unwrap().contains("b has left"));
    }

    #[test]
    fn an_undo_keeps_the_backups_of_its_own_second() {
        let at = |millisecond: i64| Timestamp::from_millisecond(millisecond).unwrap();
        let snapshot = json!({"metadata": {"namespace": "shop", "name": "undo"},
            "spec": {"source": {"persistentVolumeClaimName": "data"}},
            "status": {"readyToUse": true, "creationTime": at(5000), "boundVolumeSnapshotContentName": "c"}});
        let content = |name: &str| (name == "c").then(|| json!({"status": {"creationTime": 5_600_000_000_i64}}));
        let undo = Point::of_snapshot(&snapshot, content).unwrap();
        let history = History::default().with(Restore::new(at(1000), at(5700))).with(Restore::new(undo.time, at(9000)));
        assert!(!history.gives_up(at(5300)) && history.gives_up(at(5800)));
        assert_eq!(Point::of_snapshot(&snapshot, |_| None).unwrap().time, at(5000));
    }
}
