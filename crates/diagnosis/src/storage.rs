//! Why a claim has no volume, and what is wrong with snapshots and backups.

use stead_api::{Key, Object};
use stead_control::duties::{self, BACKUP, Duty};
use stead_control::facts::matching;
use stead_control::facts::volume::{adopting_claim, claim_of, class_name, retained_since, volume_name};
use stead_control::names::{CLAIM, DIRECTORY_PROVISIONER, HOSTNAME, NODE, REPOSITORY, STORAGE_CLASS, VOLUME};
use stead_json::Value;
use stead_kinds::persistentvolume::identity::{NOTICE, Record, State};
use stead_kinds::persistentvolume::is_reserved_for;
use stead_kinds::persistentvolume::replicas::{DETAILS, STATE, is_replicated};
use stead_kinds::persistentvolume::reservation::RESERVATION;
use stead_kinds::persistentvolume::{directory, disks};
use stead_kinds::stead::condition::HEALTHY;
use stead_kinds::stead::repository::BackupRepository;
use stead_kinds::stead::set_backup::SetBackup;
use stead_kinds::stead::set_restore::SetRestore;
use stead_kinds::stead::{Phase, Unreadable};

use crate::{Advice, Cluster, advice, joined, message, text};

/// The patch that keeps the data of a volume when its claim goes.
pub const RETAIN: &str = r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#;

pub fn claim(cluster: &Cluster, claim: &Object, value: &Value) -> Option<Advice> {
    if let Some(details) = claim.meta.annotation(DETAILS).filter(|_| claim.meta.annotation(STATE) == Some("Degraded")) {
        return advice!("has only one current replica: {details}", "bring the other machine back, or add a third one");
    }
    if let Some(why) = ["ControllerResizeError", "NodeResizeError"].iter().find_map(|name| message(value, name, "True"))
    {
        return advice!("cannot grow: {why}", "free disk space, or ask for a smaller size");
    }
    let of_volume = |volume: &Object| {
        deleted_node(cluster, volume)
            .or_else(|| missing_data(claim, volume))
            .or_else(|| being_restored(cluster, volume))
            .or_else(|| no_room_to_grow(cluster, claim, volume))
    };
    volume_of(cluster, claim, value).and_then(of_volume).or_else(|| unbound(cluster, claim, value))
}

fn volume_of<'a>(cluster: &Cluster<'a>, claim: &Object, value: &Value) -> Option<&'a Object> {
    let volume = cluster.snapshot.find(VOLUME, "", text(&value["spec"]["volumeName"]))?;
    is_reserved_for(volume, claim).then_some(&**volume)
}

/// A claim without a pod has no other sign of this loss. A replicated volume fails over instead.
fn deleted_node(cluster: &Cluster, volume: &Object) -> Option<Advice> {
    let node = directory::host_terms(&volume.key, &volume.value()).pop()?;
    let exists = cluster.snapshot.find(NODE, "", &node).is_some()
        || cluster.snapshot.list(NODE, "").any(|other| other.meta.label(HOSTNAME) == Some(&node));
    if exists || is_replicated(volume) {
        return None;
    }
    advice!(
        "has its data on node {node}, which is no longer in the cluster",
        "add or join that node again; if its disk is lost, `stead recover` restores the claim from a backup"
    )
}

/// A restore that is under way is no cause for an alert, but it answers the question why the pods wait.
fn being_restored(cluster: &Cluster, volume: &Object) -> Option<Advice> {
    if !cluster.is_asked || !directory::is_being_restored(volume) {
        return None;
    }
    let command = volume.meta.annotation(directory::RESTORE_COMMAND).filter(|_| cluster.observer.may_list(VOLUME, ""));
    let command = command.unwrap_or("stead restore");
    advice!(
        "is being restored, so no pod can start on it",
        "wait for that; if it was interrupted, run `{command}` again"
    )
}

/// The pods of a closed copy wait and name the cause themselves. The volume has an alert of its own.
pub fn second_copy(cluster: &Cluster, claim: &Object, value: &Value) -> Option<Advice> {
    let volume = volume_of(cluster, claim, value)?;
    let why = volume.meta.annotation(NOTICE)?;
    Record::of(volume).filter(|record| record.identity.is_open())?;
    advice!("may have data in two places: {why}", "`stead volume list` shows its copies")
}

fn no_room_to_grow(cluster: &Cluster, claim: &Object, volume: &Object) -> Option<Advice> {
    disks::disk_of(&volume.key.name).filter(|_| matching::capacity(volume) < matching::requested(claim))?;
    let why = cluster.warning(claim, &["VolumeResizeFailed"])?;
    advice!("cannot grow: {why}", "move or delete other claims, or enlarge the disk")
}

fn absent_disk(cluster: &Cluster, class: &str) -> Option<Advice> {
    let class = cluster.snapshot.find(STORAGE_CLASS, "", class)?.value();
    let disk = class["parameters"]["disk"].as_str().filter(|_| class["provisioner"] == DIRECTORY_PROVISIONER)?;
    let offered: disks::Sizes = cluster.snapshot.list(NODE, "").flat_map(|node| disks::of_node(node)).collect();
    if offered.contains_key(disk) {
        return None;
    }
    let names = joined(offered.into_keys());
    advice!(
        "needs the disk {disk}, which no node has mounted (they have: {names})",
        "run `stead disk add` on a machine, or correct the class's parameter disk"
    )
}

/// Whoever creates the directory by hand gets an empty database, so this advice comes before that for a failed mount.
pub fn missing_data(claim: &Object, volume: &Object) -> Option<Advice> {
    let node = Record::of(volume).filter(|record| record.identity.state == State::Gone)?.node;
    let name = &claim.key.name;
    let why = directory::error(volume).filter(|_| disks::disk_of(&volume.key.name).is_some());
    let why = why.map(|why| format!(": {why}")).unwrap_or_default();
    advice!(
        "lacks the data of claim {name}, which is not on node {node}{why}",
        "mount its disk or start the machine that it has moved to; if that is lost, `stead recover` restores it from a backup"
    )
}

pub fn unbound(cluster: &Cluster, claim: &Object, value: &Value) -> Option<Advice> {
    let (class, volume) = (class_name(claim).unwrap_or_default(), text(&value["spec"]["volumeName"]));
    let warning = || cluster.warning(claim, &["ProvisioningFailed", "FailedBinding", "VolumeMismatch"]);
    let classes = || cluster.choices(STORAGE_CLASS, "");
    match text(&value["status"]["phase"]) {
        "Bound" => None,
        "Lost" => advice!(
            "has lost its volume {volume}",
            "create that PersistentVolume again, or restore the claim from a backup"
        ),
        _ if !class.is_empty() && volume.is_empty() && cluster.snapshot.find(STORAGE_CLASS, "", &class).is_none() => {
            let classes = warning().map(|_| classes())?;
            // Static volumes need no StorageClass object.
            if volumes_of_class(cluster, &class).next().is_some() {
                return unfit_volumes(cluster, claim).filter(|_| !cluster.is_new(value));
            }
            advice!(
                "names the StorageClass {class}, which does not exist",
                "create it, or make the claim anew with one of: {classes}"
            )
        }
        _ if cluster.is_new(value) => None,
        _ if volume.is_empty() && absent_disk(cluster, &class).is_some() => absent_disk(cluster, &class),
        _ if !volume.is_empty() && cluster.snapshot.find(VOLUME, "", volume).is_none() => {
            advice!(
                "names the PersistentVolume {volume}, which does not exist",
                "create it, or make the claim anew without volumeName"
            )
        }
        _ if class.is_empty() && volume.is_empty() => {
            if let Some(advice) = unfit_volumes(cluster, claim) {
                return Some(advice);
            }
            let classes = classes();
            advice!(
                "has no class, and no free PersistentVolume without one fits it",
                "create one, or make the claim anew with one of: {classes}"
            )
        }
        _ if volume.is_empty() && is_static(cluster, &class) => unfit_volumes(cluster, claim).or_else(|| {
            let why = warning()?;
            advice!("gets no volume: {why}", "create a PersistentVolume of the class {class}")
        }),
        _ => match (warning(), claim.meta.annotation("volume.kubernetes.io/storage-provisioner")) {
            (Some(why), _) => advice!("gets no volume: {why}", "correct the claim or its class"),
            (None, Some(provisioner))
                if cluster.event(claim, |event| event["reason"] == "ExternalProvisioning").is_some() =>
            {
                advice!(
                    "waits for the provisioner {provisioner}",
                    "install that, or make the claim anew with the class standard"
                )
            }
            _ => None,
        },
    }
}

fn is_static(cluster: &Cluster, class: &str) -> bool {
    let found = cluster.snapshot.find(STORAGE_CLASS, "", class);
    found.is_some_and(|class| class.value()["provisioner"] == "kubernetes.io/no-provisioner")
}

fn volumes_of_class<'a>(cluster: &Cluster<'a>, class: &str) -> impl Iterator<Item = &'a Object> {
    let all = cluster.snapshot.list(VOLUME, "").map(|volume| &**volume);
    all.filter(move |volume| stead_kinds::persistentvolume::class_name(&volume.view()) == class)
}

/// Says what keeps each volume of the claim's class from binding. Returns `None` if one fits, or if there is none.
fn unfit_volumes(cluster: &Cluster, claim: &Object) -> Option<Advice> {
    let class = class_name(claim).unwrap_or_default();
    let wanted = &claim.value()["spec"];
    let mut reasons = Vec::new();
    let mut taken = Vec::new();
    let mut next = "create a volume that fits, or make the claim anew to fit one";
    for volume in volumes_of_class(cluster, &class) {
        let name = &volume.key.name;
        let value = volume.value();
        let spec = &value["spec"];
        if value["status"]["phase"] == "Released" {
            reasons.push(format!("{name} is Released and still has the data of a deleted claim"));
            next = "create a volume that fits; to reuse a Released one with its data, remove its spec.claimRef";
        } else if spec["claimRef"].is_object() && !matching::names_claim(volume, claim) {
            taken.push(format!("{name} belongs to another claim"));
        } else if matching::capacity(volume) < matching::requested(claim) {
            let size = text(&spec["capacity"]["storage"]);
            let request = text(&wanted["resources"]["requests"]["storage"]);
            reasons.push(format!("{name} is too small ({size} for a request of {request})"));
        } else {
            reasons.push(format!("{name} differs ({})", matching::mismatch(volume, claim)?));
        }
    }
    reasons.append(&mut taken);
    if reasons.is_empty() {
        return None;
    }
    if !cluster.observer.may_list(VOLUME, "") {
        return advice!("gets no volume: no free PersistentVolume of its class fits", "ask an administrator for one");
    }
    let reasons = joined(reasons);
    advice!("gets no volume: no PersistentVolume of its class fits: {reasons}", "{next}")
}

pub fn snapshot(cluster: &Cluster, snapshot: &Object, value: &Value) -> Option<Advice> {
    let why = value["status"]["error"]["message"].as_str().filter(|_| !cluster.is_new(value))?;
    if let Some(content) = value["spec"]["source"]["volumeSnapshotContentName"].as_str() {
        return advice!(
            "cannot be imported: {why}",
            "check the snapshotHandle and volumeSnapshotRef of the VolumeSnapshotContent {content}; \
             to change them, create it anew"
        );
    }
    let deletion = deletion("volumesnapshot", snapshot);
    advice!("cannot be restored: {why}", "correct that; if you no longer need its data, run `{deletion}`")
}

fn suspended() -> Option<Advice> {
    advice!(
        "runs no schedules, because this cluster is a restored copy",
        "if it replaces the original, run `stead repository take-over`"
    )
}

pub fn repository(cluster: &Cluster, repository: &Object, value: &Value) -> Option<Advice> {
    let status = match BackupRepository::of_value(value) {
        Ok(read) => read.status,
        Err(why) => return unreadable(&why),
    };
    let Some(why) = stead_control::repository::errors(cluster.snapshot, repository) else {
        return overdue(cluster, repository, |_| true);
    };
    if status.open_error.is_none() && stead_control::repository::is_suspended(cluster.snapshot, repository) {
        return suspended();
    }
    if why.starts_with(stead_control::repository::HOOK_FAILURE) {
        return advice!("may lack data: {why}", "correct the hook; the next scheduled backup runs it again");
    }
    if why.starts_with(stead_control::repository::LOST_DATA) {
        let name = &repository.key.name;
        return advice!(
            "has lost data: {why}",
            "take new backups, which often mend older ones; `stead verify {name}` names those that are damaged, and \
             `stead repository forget {name} ID` removes one"
        );
    }
    advice!("does not work: {why}", "check its URL, its Secret and the room in it")
}

pub fn backup(cluster: &Cluster, backup: &Object, value: &Value) -> Option<Advice> {
    let status = match SetBackup::of_value(value) {
        Ok(read) => read.status,
        Err(why) => return unreadable(&why),
    };
    let has_schedule =
        stead_control::facts::backup::schedule_of(backup).iter().any(|key| cluster.snapshot.get(key).is_some());
    match (status.conditions.why_not(HEALTHY), &status.message) {
        _ if status.phase == Phase::Suspended => suspended(),
        (Some(why), _) => advice!("has no current backup: {why}", "correct that, and it is tried again"),
        // A drill that has failed is a problem by itself.
        _ if status.phase == Phase::Scheduled => {
            overdue(cluster, backup, |duty| duty.name == BACKUP || status.drill_error.is_none())
        }
        // Its schedule speaks for it.
        _ if cluster.controller_of(backup).is_some() || has_schedule => None,
        (_, Some(why)) if status.phase == Phase::Pending && !cluster.is_new(value) => {
            advice!("has not begun: {why}", "correct that")
        }
        (_, Some(why)) if status.phase == Phase::Failed && !is_made_up_for(cluster, backup) => {
            let deletion = deletion("setbackup", backup);
            advice!("has failed: {why}", "correct that, and take another backup to the same place, or run `{deletion}`")
        }
        _ => None,
    }
}

fn deletion(kind: &str, object: &Object) -> String {
    format!("kubectl -n {} delete {kind} {}", object.key.namespace, object.key.name)
}

/// Whether a later backup of the same kind has succeeded.
fn is_made_up_for(cluster: &Cluster, failed: &Object) -> bool {
    let Ok(SetBackup { spec, .. }) = SetBackup::of(failed) else { return false };
    let all = cluster.snapshot.list(failed.key.kind, &failed.key.namespace);
    let mut later = all.filter(|one| one.meta.creation_timestamp > failed.meta.creation_timestamp);
    later.any(|one| {
        SetBackup::of(one).is_ok_and(|other| other.status.phase == Phase::Ready && other.spec.is_like(&spec))
    })
}

fn overdue(cluster: &Cluster, object: &Object, counts: impl Fn(&Duty) -> bool) -> Option<Advice> {
    let why = duties::of(object, cluster.now).into_iter().filter(counts).find_map(|duty| duty.lapse(cluster.now))?;
    let repository = match SetBackup::of(object) {
        _ if object.key.kind == REPOSITORY => Some(object.key.name.to_string()),
        backup => backup.ok().and_then(|backup| backup.spec.repository),
    };
    match repository {
        Some(name) => advice!(
            "is overdue: {why}",
            "see with `stead backups --from {name}` whether repository {name} answers, and with `dmesg` whether the disks do"
        ),
        None => advice!("is overdue: {why}", "see with `dmesg` whether its disks answer; `stead logs` may tell more"),
    }
}

pub fn restore(_: &Cluster, _: &Object, value: &Value) -> Option<Advice> {
    let status = match SetRestore::of_value(value) {
        Ok(read) => read.status,
        Err(why) => return unreadable(&why),
    };
    let why = status.message?;
    match status.phase {
        Phase::Failed => failed(&why),
        Phase::Pending => advice!("waits: {why}", "correct that, and it goes on by itself"),
        _ => None,
    }
}

/// The directory volume that a deleted claim has had last.
pub fn last_retained_volume(cluster: &Cluster, namespace: &str, claim: &str) -> Option<String> {
    let key = Key::new(CLAIM, namespace, claim);
    let mut retained = Vec::new();
    for volume in cluster.snapshot.list(VOLUME, "").filter(|volume| claim_of(volume).as_ref() == Some(&key)) {
        if volume.meta.annotation("pv.kubernetes.io/provisioned-by") == Some(DIRECTORY_PROVISIONER) {
            retained.extend(retained_since(&volume.value()).map(|since| (since, volume.key.name.to_string())));
        }
    }
    retained.into_iter().max().map(|(_, name)| name)
}

pub fn volume(cluster: &Cluster, volume: &Object, value: &Value) -> Option<Advice> {
    if let Some(key) = adopting_claim(value)
        && let Some(occupant) = cluster.snapshot.get(&key)
        && volume_name(occupant).is_some_and(|own| own != *volume.key.name)
    {
        let name = &volume.key.name;
        let claim = format!("{}/{}", key.namespace, key.name);
        let next = if occupant.meta.is_deleting() {
            format!("the claim gets it when its pods have stopped; `stead volume adopt {name}` stops them and waits")
        } else if volume.meta.annotation(RESERVATION).is_some() {
            "Stead gives that up within a minute; `kubectl get events -A` shows what was refused".to_owned()
        } else {
            format!(
                "finish it before you delete any pod: `stead volume adopt {name}`; or give it up with `kubectl delete \
                 pv {name}`, which keeps its directory"
            )
        };
        return advice!("is reserved for claim {claim} by an adoption that has not finished", "{next}");
    }
    let status = &value["status"];
    if status["phase"] == "Failed" { failed(status["message"].as_str()?) } else { None }
}

fn unreadable(why: &Unreadable) -> Option<Advice> {
    advice!("is left alone: {why}", "correct that, or upgrade to the release that has written it")
}

fn failed(why: &str) -> Option<Advice> {
    advice!("has failed: {why}", "correct that, and create it anew")
}
