//! Brings back a claim with the data that it had.

use anyhow::{Context, Result, bail, ensure};
use stead_api::Key;
use stead_backup_format::archive::Contents;
use stead_client::Client;
use stead_control::facts::list;
use stead_control::names::{CLAIM, DIRECTORY_PROVISIONER, VOLUME};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::persistentvolume::directory::{self, DIRECTORY_MADE, EXCLUDE_FROM_BACKUP};
use stead_kinds::persistentvolume::moves::FOLLOW_POD;
use stead_kinds::persistentvolume::replicas::REPLICATED;
use stead_kinds::persistentvolume::{ENFORCE_SIZE, SHARED_FROM};
use stead_kinds::persistentvolumeclaim::first_mount::{AWAITED, FIRST_MOUNT};
use stead_kinds::statefulset::EMPTIED;
use stead_planner::claims::Claim;
use stead_planner::history::{History, RESTORED};
use stead_planner::replacements::outdated_answer;
use stead_planner::selection::fresh;
use stead_planner::start::{DATA_START, Start};
use stead_transfer::saved::is_whole;
pub use stead_transfer::saved::volume_key;

use super::directories::Directories;
use super::{MANAGER, kept_files};
use crate::commands::catalog::notes;
use crate::complain;

/// On a restored claim: the uid of the first claim that had its data.
const ORIGIN: &str = "stead.local/origin";
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";

/// Where a claim gets its data from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// It exists, with this data or a later state of it.
    Itself,
    /// It had none.
    Nothing,
    /// Its owner has excluded it from backups.
    Excluded,
    /// A directory of the archive.
    Archive,
    /// Its old volume, which is outside of the data directory or was retained.
    OldVolume,
    /// Nowhere: the backup was made without volumes.
    Lacking,
}

fn origin(claim: &Value) -> &Value {
    claim["metadata"]["annotations"].get(ORIGIN).unwrap_or(&claim["metadata"]["uid"])
}

/// # Errors
/// Why the claim cannot have the data of the backup.
pub fn source(client: Client, backup: &Contents, key: &Key, claim: &Value) -> Result<Source> {
    let volume_key = volume_key(claim);
    let manifest = &backup.manifest;
    let entry = manifest.find(&volume_key.name);
    let is_copied = entry.is_some_and(|entry| entry.member.is_some());
    if let Some(found) = client.object(key)? {
        let meta = &found["metadata"];
        // Earlier releases did not record the origin.
        let is_of_earlier_restore = meta["annotations"][ORIGIN].is_null()
            && list(&meta["managedFields"]).iter().any(|one| one["manager"] == MANAGER);
        let is_same = origin(&found) == origin(claim)
            || found["spec"]["volumeName"] == *volume_key.name
            || is_of_earlier_restore
            || !is_whole(claim) && meta["annotations"][RESTORED].is_string();
        ensure!(meta["deletionTimestamp"].is_null(), "it is being deleted; try again when it is gone");
        ensure!(
            is_same || !is_copied,
            "another claim has its name; `stead restore ns/{} --from BACKUP` gives that the data",
            key.namespace
        );
        let volume =
            if found["spec"]["volumeName"].is_string() { client.object(&self::volume_key(&found))? } else { None };
        if let Some(why) =
            volume.as_ref().and_then(|volume| volume["metadata"]["annotations"][directory::DIRECTORY_ERROR].as_str())
        {
            bail!(
                "it exists without its data; `stead recover --from BACKUP` fills it, and needs no change of replicas ({why})"
            );
        }
        return Ok(Source::Itself);
    }
    let Some(volume) = backup.objects.get(&volume_key).filter(|volume| names(volume, claim)) else {
        ensure!(claim["status"]["phase"] != "Lost", "it had lost its volume before the backup");
        return Ok(Source::Nothing);
    };
    let annotations = &volume["metadata"]["annotations"];
    if annotations[PROVISIONED_BY] == DIRECTORY_PROVISIONER {
        match entry {
            _ if is_copied => return Ok(Source::Archive),
            None if annotations[DIRECTORY_MADE] == "false" => return Ok(Source::Nothing),
            None => return Ok(Source::Lacking),
            Some(_) => {}
        }
    }
    let is_excluded = claim["metadata"]["annotations"][EXCLUDE_FROM_BACKUP] == "true";
    if backup.renamed_from.is_some() {
        ensure!(
            is_excluded,
            "its volume {} is not in the backup and stays the original's; create the claim yourself to go on without its data",
            volume_key.name
        );
        return Ok(Source::Excluded);
    }
    let is_retained = |volume: &Value| {
        annotations[PROVISIONED_BY].is_null() || volume["spec"]["persistentVolumeReclaimPolicy"] == "Retain"
    };
    match client.object(&volume_key)? {
        Some(found) if !found["spec"]["claimRef"].is_null() && !names(&found, claim) => {
            bail!("its volume {} belongs to another claim", volume_key.name)
        }
        Some(found) if found["metadata"]["deletionTimestamp"].is_null() && is_retained(&found) => Ok(Source::OldVolume),
        None if is_copied || is_retained(volume) && annotations[PROVISIONED_BY] != DIRECTORY_PROVISIONER => {
            Ok(Source::OldVolume)
        }
        _ if is_excluded => Ok(Source::Excluded),
        _ => bail!(
            "its volume {} is gone and is not in the backup; create the claim yourself to go on without its data",
            volume_key.name
        ),
    }
}

fn names(volume: &Value, claim: &Value) -> bool {
    ["namespace", "name"].iter().all(|field| volume["spec"]["claimRef"][*field] == claim["metadata"][*field])
}

/// Creates `new` for a claim of the backup, after its volume.
pub fn create(
    client: Client,
    backup: &Contents,
    directories: &Directories,
    claim: &Value,
    mut new: Value,
    source: Source,
) -> Result<()> {
    let key = volume_key(claim);
    if is_whole(claim) {
        new["metadata"]["annotations"][ORIGIN] = origin(claim).clone();
    }
    let reference = json!({"kind": "PersistentVolumeClaim", "apiVersion": "v1",
        "namespace": claim["metadata"]["namespace"], "name": claim["metadata"]["name"]});
    match (source, backup.objects.get(&key).filter(|volume| names(volume, claim))) {
        (_, None) => {}
        (Source::Archive, Some(old)) => {
            let directory = directories.get(&key.name).context("the archive lacks its volume")?;
            let mut volume = directory::volume_of_existing(&directory.path, &directory.node, old["spec"].clone());
            volume["spec"]["claimRef"] = reference;
            if !is_whole(old) {
                follow_class(client, &new, &mut volume)?;
            }
            let known = &old["metadata"]["annotations"];
            for name in [ENFORCE_SIZE, FOLLOW_POD, REPLICATED] {
                put(&mut volume["metadata"]["annotations"], name, known.get(name).cloned());
            }
            if known[SHARED_FROM].is_string() {
                volume["metadata"]["annotations"][SHARED_FROM] = json!(directory.node);
                put(&mut volume["spec"], "nodeAffinity", old["spec"].get("nodeAffinity").cloned());
            }
            directories.install(directory, VOLUME, volume)?;
            new["spec"]["volumeName"] = json!(directory.name);
        }
        (Source::OldVolume, Some(old)) => {
            let mut volume = fresh(VOLUME, old);
            put(&mut volume["metadata"], "annotations", old["metadata"].get("annotations").cloned());
            volume["spec"]["claimRef"] = reference.clone();
            let mut patch = json!({"spec": {"claimRef": reference}});
            let is_copied = backup.manifest.find(&key.name).is_some_and(|entry| entry.member.is_some());
            let start = if let Some(start) = kept_files::doubt(client, &directories.kept, claim)? {
                note_kept_files(start, &mut new);
                Some(start)
            } else if is_copied {
                // Its record may be that of a later claim, whose files were moved away.
                (!directories.kept.contains_key(&*key.name)).then(|| Claim::alone(claim).start())
            } else {
                new["metadata"]["annotations"][FIRST_MOUNT] = json!(AWAITED);
                None
            };
            // The repetition of an interrupted restore finds this on the volume.
            if let Some(start) = start {
                volume["metadata"]["annotations"][DATA_START] = start.annotation();
                put(&mut volume["metadata"]["annotations"], EMPTIED, None);
                patch["metadata"]["annotations"] = json!({DATA_START: start.annotation(), EMPTIED: null});
            }
            if !client.create_object(VOLUME, &volume, MANAGER)? {
                ["uid", "resourceVersion"].iter().for_each(|field| patch["spec"]["claimRef"][*field] = Value::Null);
                client.patch_object(&key, &patch)?;
            }
        }
        _ => ["volumeName", "dataSource", "dataSourceRef"].iter().for_each(|field| put(&mut new["spec"], field, None)),
    }
    ensure!(
        client.restore_object(CLAIM, &new, MANAGER)?.is_some(),
        "somebody has created another claim of its name meanwhile"
    );
    Ok(())
}

/// The files on a static volume may be those of a later, empty claim, and then must not pass for the backup's.
fn note_kept_files(start: Start, new: &mut Value) {
    let history = History::of(new).with(notes::change_to(Some(stead_io::clock::now()), None, start));
    for answer in outdated_answer(new, start) {
        put(&mut new["metadata"]["annotations"], answer, None);
    }
    new["metadata"]["annotations"][RESTORED] = json!(history.to_string());
}

/// A set's backup of an earlier release has no volumes, and its claim templates may leave the class to the default.
fn follow_class(client: Client, claim: &Value, volume: &mut Value) -> Result<()> {
    let path = format!(
        "/api/v1/namespaces/{}/{CLAIM}?dryRun=All",
        claim["metadata"]["namespace"].as_str().unwrap_or_default()
    );
    let admitted = client.create(&path, claim)?;
    let Some(name) = admitted["spec"]["storageClassName"].as_str() else { return Ok(()) };
    let class = client.object(&Key::new(stead_control::names::STORAGE_CLASS, "", name))?.unwrap_or_default();
    volume["spec"]["storageClassName"] = json!(name);
    put(&mut volume["spec"], "persistentVolumeReclaimPolicy", class.get("reclaimPolicy").cloned());
    if class["parameters"].is_object() {
        complain!(
            "stead: claim {} does not get the parameters of class {name}; with a SetRestore it would",
            claim["metadata"]["name"]
        );
    }
    Ok(())
}
