//! `stead restore --claim`: puts the data of a backup into a claim that exists.
//!
//! Guarantees: the data is read into a directory beside the volume, and the node lets the two change places in one
//! step. So the claim has all of its old files or all of the backup's, whenever this ends. No pod has it at that step.

use anyhow::{Context, Result, ensure};
use stead_api::{Key, Quantity};
use stead_cli::flags::Restore;
use stead_client::Client;
use stead_control::names::{CLAIM, VOLUME};
use stead_host::workspace;
use stead_json::{Value, json};
use stead_kinds::persistentvolume::ENFORCE_SIZE;
use stead_kinds::persistentvolume::directory::DIRECTORY_MADE;
use stead_transfer::protocol::{Fetch, Order, Refill};
use stead_transfer_io::refill::require_plain_directory;
use stead_transfer_io::session::Session;

use super::claim_data::{ClaimData, Holder};
use super::claims::volume_key;
use crate::commands::backup;
use crate::commands::backup::repository::during;
use crate::complain;

/// On a volume: when `stead restore --claim` has last replaced its files.
const LAST_RESTORE: &str = "stead.local/last-restore";

pub(super) fn run(asked: &Restore, namespace: &str, name: &str) -> Result<()> {
    let client = Client::new(&asked.cluster.data_dir);
    let into_namespace = asked.into_namespace.as_deref().unwrap_or(namespace);
    let target = Key::new(CLAIM, into_namespace, asked.into_claim.as_deref().unwrap_or(name));
    let shown = format!("claim {into_namespace}/{}", target.name);
    let workspace = backup::workspace_with_server(client.data_dir)?;
    let claim = client.object(&target)?.with_context(|| format!("{shown} does not exist"))?;
    ensure!(claim["status"]["phase"] == "Bound", "{shown} has no volume yet; it gets one with its first pod");
    let key = volume_key(&claim);
    let value = client.object(&key)?.with_context(|| format!("{shown} has lost its volume"))?;
    let objects = stead_backup_format::inventory::snapshot_of(&[(VOLUME.into(), value.clone())])?;
    let volume = objects.get(&key).context("its volume is malformed")?;
    require_plain_directory(volume).context(shown.clone())?;
    let node = stead_node::node_of_directory(volume).context("its volume has no node")?;
    let claim_uid = claim["metadata"]["uid"].as_str().unwrap_or_default().into();
    let refill = Refill { node: node.clone(), volume: key.name.to_string(), claim_uid, may_overwrite: asked.overwrite };

    let mut session = Session::of_command(client.data_dir, &node)?;
    session.send(Order::CheckRefill(refill.clone()))?;
    let answer =
        session.channel()?.frame().with_context(|| format!("node {node} is out of reach or has an earlier release"))?;
    session.answer_in(answer).context(shown.clone())?;

    let record = workspace.directory().join(stead_backup_restic::RECORD);
    let data = ClaimData::find(asked, &Key::new(CLAIM, namespace, name), &record)?;
    require_fit(&data, &value).context(shown.clone())?;
    let unpacked_in = if let Holder::Repository(stored) = data.holder {
        let directories = [(data.member, refill.volume.clone())].into();
        let fetch = Fetch { access: stored.access, backup: stored.id, node, directories, statics: Vec::new() };
        during("reading the backup", |watcher| session.call(Order::Fetch(fetch), watcher))?;
        None
    } else {
        let is_here = workspace::node_names(client.data_dir).contains(&node);
        ensure!(is_here, "{shown} is on node {node}; only a repository can give data to another machine");
        data.read(&workspace.beside_volume(&node, &refill.volume)?.join(&refill.volume), &[])?;
        Some(workspace.name().to_owned())
    };
    session.call(Order::Refill { refill, workspace: unpacked_in }, &mut |_| Ok(())).context(shown.clone())?;
    // A change of the object has its node record the new generation at once, so that the next backup has it.
    let annotations = json!({DIRECTORY_MADE: "true", LAST_RESTORE: stead_io::clock::now()});
    client.patch_object(&key, &json!({"metadata": {"annotations": annotations}}))?;
    complain!("{shown} has the data of the backup");
    Ok(())
}

fn require_fit(data: &ClaimData, volume: &Value) -> Result<()> {
    ensure!(data.is_block == (volume["spec"]["volumeMode"] == "Block"), "it has another volumeMode than in the backup");
    let bytes = |size: &Value| Quantity::from_value(size).map_or(0, |size| size.value());
    let is_limited = data.is_block || volume["metadata"]["annotations"][ENFORCE_SIZE].is_string();
    ensure!(
        !is_limited || bytes(&data.size) <= bytes(&volume["spec"]["capacity"]["storage"]),
        "it is smaller than the claim in the backup; enlarge it to {}",
        data.size
    );
    Ok(())
}
