//! Restores a volume whose directory is lost. The claim and the PersistentVolume stay, so no workload has to be scaled.
//!
//! Guarantees: nothing is overwritten, and no pod starts on an empty or partial directory. The data is read first, then
//! the volume gets its new node, and then the directory its name. After an interruption the volume is still missing,
//! so the next run restores it.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use stead_api::Key;
use stead_backup_format::archive::Archive;
use stead_client::Client;
use stead_control::facts::list;
use stead_control::names::{NODE, POD, VOLUME};
use stead_host::workspace::volumes_directory;
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::DIRECTORY_ERROR;
use stead_kinds::persistentvolume::disks;
use stead_kinds::persistentvolume::identity::{ADOPT, Identity, RECORD, Record, State};
use stead_kinds::statefulset::options::ADDRESS;
use stead_planner::claims::key_of;
use stead_planner::selection::uses_claim;
use stead_recovery::step::VolumeRestore;
use stead_transfer::protocol::{Fetch, Order};
use stead_transfer_io::session::Session;

use crate::commands::backup;
use crate::commands::backup::repository::during;
use crate::commands::catalog::entry::Entry;
use crate::commands::catalog::{Catalog, local, notes};
use crate::commands::restore::addresses;
use crate::commands::restore::claim_data::ClaimData;
use crate::commands::restore::in_place::{Filling, InPlace};
use crate::complain;

const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_EVERY: Duration = Duration::from_millis(100);

pub fn restore(data_dir: &Path, catalog: &Catalog, asked: &VolumeRestore) -> Result<()> {
    let client = Client::new(data_dir);
    let VolumeRestore { volume: name, onto, backup, .. } = asked;
    let entry =
        catalog.entries.iter().find(|entry| super::backups::saved(entry) == *backup).context("the backup is gone")?;
    let member = &ClaimData::of_entry(entry, &asked.claim)?.member;
    let fillings = asked.along.iter().map(|claim| (claim.clone(), Filling::From(entry))).collect();
    let mut along = InPlace::prepare(client, &fillings)?;
    along.command = Some(format!("stead recover{}", stead_client::profile::place(data_dir)));
    let left = client.object(&Key::new(VOLUME, "", name))?.as_ref().and_then(notes::token_of);
    keep_address(client, entry, &key_of(&asked.claim))?;
    // The pod cannot start before it has the lost volume, so it never sees claims of two moments.
    let take_along = || {
        let note = notes::change_to(Some(backup.time), left.clone(), entry.start_of(&asked.claim));
        notes::add_to_claim(client, &key_of(&asked.claim), note)?;
        let reserved = along.replace_files(|| Ok(()))?;
        if let Some(undo) = along.undo.as_ref().filter(|_| !asked.along.is_empty()) {
            complain!("the earlier files of {} are kept as {undo}; see `stead backups`", asked.along.join(" and "));
        }
        along.release(reserved)
    };
    if let Some(access) = entry.repository() {
        let fetch = Fetch {
            access: access.clone(),
            backup: backup.id.clone().unwrap_or_default(),
            node: onto.clone(),
            directories: [(member.clone(), name.clone())].into(),
            statics: Vec::new(),
            reports_kept: false,
        };
        let mut session = Session::of_command(data_dir, onto)?;
        during("reading the backup", |watcher| session.call(Order::Fetch(fetch), watcher))?;
        relocate(client, asked)?;
        take_along()?;
        replace_running_pods(client, asked)?;
        session.call(Order::Install { node: onto.clone(), name: name.clone() }, &mut |_| Ok(()))?;
    } else {
        let volumes = volumes_directory(data_dir, onto);
        stead_host::volumes_disk::require(&volumes)?;
        let workspace = backup::workspace_with_server(data_dir)?;
        let unpacked = workspace.beside_volume(onto, name)?.join(name);
        let mut archive = Archive::open(Path::new(&backup.place), None, None)?;
        during("reading the backup", |_| archive.read_volumes(|next| Ok((next == member).then(|| unpacked.clone()))))?;
        stead_file_tree::copy::sync_file_systems([unpacked.clone()])?;
        relocate(client, asked)?;
        take_along()?;
        replace_running_pods(client, asked)?;
        stead_host::install_restored(&unpacked, &disks::path_of(&volumes, name))?;
    }
    // This also opens the copy on a node that the volume has once left.
    let annotations = json!({ADOPT: onto, DIRECTORY_ERROR: null});
    client.patch_object(&Key::new(VOLUME, "", name), &json!({"metadata": {"annotations": annotations}}))
}

/// The other replicas have lived on, so they know this one by its last address. The backup's counts once that is gone.
fn keep_address(client: Client, entry: &Entry, claim: &Key) -> Result<()> {
    let mut users = local::read(client, &claim.namespace, &[POD])?;
    users.retain(|_, pod| uses_claim(pod, &claim.name));
    let saved = entry.saved.as_ref().map(|saved| addresses::saved_for(&saved.objects, &saved.manifest, claim));
    let mut wanted = saved.unwrap_or_default();
    wanted.retain(|key, _| users.get(key).is_none_or(|pod| pod["metadata"]["annotations"][ADDRESS].is_null()));
    wanted.extend(addresses::of_replicas(&users));
    addresses::reserve(client, wanted, &users)
}

/// A pod that ran when its directory was deleted would keep that one, or wait out the back-off of its crashes.
fn replace_running_pods(client: Client, asked: &VolumeRestore) -> Result<()> {
    let (namespace, claim) = asked.claim.split_once('/').unwrap_or_default();
    let pods = client.get(&format!("/api/v1/namespaces/{namespace}/pods"))?;
    for pod in list(&pods["items"]).iter().filter(|pod| pod["spec"]["nodeName"] == *asked.onto) {
        let has_claim =
            list(&pod["spec"]["volumes"]).iter().any(|one| one["persistentVolumeClaim"]["claimName"] == claim);
        let has_run = list(&pod["status"]["containerStatuses"])
            .iter()
            .any(|one| one["containerID"].is_string() || one["restartCount"] != 0);
        let Some(name) = pod["metadata"]["name"].as_str().filter(|_| has_claim && has_run) else { continue };
        if list(&pod["metadata"]["ownerReferences"]).iter().any(|owner| owner["controller"] == true) {
            client.delete_object(&Key::new(POD, namespace, name))?;
        } else {
            complain!("stead: pod {namespace}/{name} has no controller; create it again to give it the restored data");
        }
    }
    Ok(())
}

fn node_of(volume: &Value) -> &Value {
    &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"][0]
}

/// Fails if the volume has got data by another way while the backup was read.
fn relocate(client: Client, asked: &VolumeRestore) -> Result<()> {
    let key = Key::new(VOLUME, "", &asked.volume);
    let has_node = client.object(&Key::new(NODE, "", &asked.from))?.is_some();
    let before = client.object(&key)?.unwrap_or_default();
    let record = Record::of_value(&before);
    let is_lost = |volume: &Value| {
        let annotations = &volume["metadata"]["annotations"];
        *node_of(volume) == *asked.from
            && volume["status"]["phase"] == "Bound"
            && annotations[ADOPT].as_str().is_none_or(|chosen| chosen == asked.onto || chosen == asked.from)
            && (!has_node || annotations[DIRECTORY_ERROR].is_string())
    };
    let patch = json!({"metadata": {"annotations": {ADOPT: asked.onto}}});
    let is_taken =
        client.change_object(&key, &json!({"apiVersion": "v1"}), |volume| is_lost(volume).then(|| patch.clone()))?;
    ensure!(is_taken, "its volume has come back, moved or gone meanwhile, and is left as it is");
    let begun = Instant::now();
    while *node_of(&client.object(&key)?.context("its volume was deleted meanwhile")?) != *asked.onto {
        ensure!(begun.elapsed() < TIMEOUT, "a move still has its volume; see `stead volume list`");
        std::thread::sleep(POLL_EVERY);
    }
    // The node counts on from the recorded generation, which the adoption has dropped.
    let Some(Record { identity, .. }) = record else { return Ok(()) };
    let record = Record::new(&asked.onto, Identity { state: State::Gone, ..identity });
    client.patch_object(&key, &json!({"metadata": {"annotations": {RECORD: record.text()}}}))
}
