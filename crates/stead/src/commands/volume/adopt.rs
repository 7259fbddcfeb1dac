//! `stead volume adopt`: gives a directory without a claim to a new one, or chooses among the copies of a volume.
//!
//! Guarantees: it writes only objects, and can be repeated after an interruption. An orphan gets the policy Retain.
//! The data that the claim had before is kept, and no copy goes to a claim that is being deleted. One write to the
//! volume has both the choice and the note for the claim's history, so an interruption leaves both or neither.

use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stead_api::Key;
use stead_backup_format::inventory::snapshot_of;
use stead_cli::flags::Adopt;
use stead_client::Client;
use stead_control::names::{CLAIM, DIRECTORY_PROVISIONER, NODE, STORAGE_CLASS, VOLUME, VOLUMES_DIRECTORY};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::{self, DIRECTORY_MADE, RESTORE_COMMAND};
use stead_kinds::persistentvolume::identity::{ADOPT, DISMISSED};
use stead_kinds::persistentvolume::moves::FOLLOW_POD;
use stead_kinds::persistentvolume::replicas::REPLICATED;
use stead_kinds::persistentvolume::{SHARED_FROM, disks};
use stead_node::node_of_directory;
use stead_planner::claims::{KINDS, claims_in, key_of, name_of};
use stead_planner::start::DATA_START;

use super::adoption_note::{attach, deliver, inherited_history, note_of_choice};
use super::adoption_order::{self, Wanted};
use super::companions;
use super::copies::{self, Data, Kind};
use super::dismiss;
use super::earlier_data;
use super::replace_claim::{self, Occupant};
use crate::commands::catalog::{local, notes};
use crate::commands::restore::MANAGER;
use crate::{complain, tell};

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const POLL_EVERY: Duration = Duration::from_millis(50);

pub fn run(asked: &Adopt) -> Result<()> {
    let client = Client::new(&asked.cluster.data_dir);
    let _turn = take_turn(client)?;
    let all = copies::of_cluster(&asked.cluster.data_dir)?;
    let data = find(&all, &asked.directory, asked.node.as_deref())?;
    let Some(volume) = client.object(&Key::new(VOLUME, "", &data.directory))? else {
        let claim = adopt_orphan(client, asked, data)?;
        await_adoption(client, &claim, data)?;
        notes::spread(client, None)?;
        return warn_of_other_claims(client, &claim, &[&claim]);
    };
    let mut chosen = choose_copy(client, asked, data, &volume, &all)?;
    let claim = chosen[0].0.clone();
    // A pod needs all its claims on one node, and from one moment.
    for pod in replace_claim::pods_of(client, &claim)? {
        if !pod.has_controller && pod.node.as_ref().is_some_and(|node| *node != data.node) {
            complain!("stead: pod {} has no controller; create it again to give it this copy", pod.key.name);
        }
        for other in &pod.claims {
            if chosen.iter().all(|(known, _)| known != other)
                && let Some(copy) = choose_along(client, other, &data.node, &all)?
            {
                chosen.push((other.clone(), copy));
            }
        }
    }
    for (claim, data) in &chosen {
        await_adoption(client, claim, data)?;
        for Data { directory, node, .. } in passed_over(data, &all) {
            complain!("the copy on node {node} is kept; `stead volume adopt {directory} --node {node}` changes to it");
        }
    }
    notes::spread(client, None)?;
    if data.is_given_up || !matches!(data.kind, Kind::Claim | Kind::Newer) {
        warn_of_other_claims(client, &claim, &Vec::from_iter(chosen.iter().map(|(claim, _)| claim)))?;
    }
    Ok(())
}

/// They may have followed the copy that the claim has left, and a database need not notice that.
fn warn_of_other_claims(client: Client, claim: &Key, changed: &[&Key]) -> Result<()> {
    let claims = claims_in(&local::read(client, &claim.namespace, &KINDS)?);
    let Some(own) = claims.get(&name_of(claim)) else { return Ok(()) };
    for (name, other) in &claims {
        if other.group == own.group && !changed.contains(&&key_of(name)) {
            let state = if other.is_emptied() { "was made anew, and" } else { "keeps its data, which" };
            complain!(
                "stead: claim {name} of the same pod {state} may not fit this data; `stead volume list` shows whether \
                 its earlier volume is left"
            );
        }
    }
    if claims.values().any(|other| other.application == own.application && other.group != own.group && !other.is_spare)
    {
        complain!(
            "stead: the other replicas of {} keep today's data. If they follow this one, let them copy it anew. Then \
             back up, so that one backup fits all of them",
            own.whole().arguments()
        );
    }
    Ok(())
}

/// Two choices at once could leave the claims of one pod on different nodes, or dismiss the copy in use.
pub(super) fn take_turn(client: Client) -> Result<File> {
    let turn = File::create(client.data_dir.join(stead_client::RUN).join("adopt.lock"))?;
    if turn.try_lock().is_err() {
        complain!("stead: waiting for the end of another `stead volume adopt` or `dismiss` on this machine");
        turn.lock()?;
    }
    Ok(turn)
}

/// Gives a claim another copy of its volume.
fn change_copy(client: Client, claim: &Key, chosen: &Data, volume: &Value, all: &[Data]) -> Result<()> {
    companions::retain_deleted(client, claim)?;
    refuse_deleted_claim(client, claim, chosen)?;
    let note = note_of_choice(client, claim, chosen, volume, all)?;
    let mut patch = choice(volume, chosen, all);
    attach(&mut patch, &note);
    client.patch_object(&Key::new(VOLUME, "", &chosen.directory), &patch)?;
    deliver(client, claim, note)
}

/// The change would end the last pod of such a claim, and the policy Delete would then remove the chosen copy.
fn refuse_deleted_claim(client: Client, claim: &Key, chosen: &Data) -> Result<()> {
    if !companions::is_being_deleted(client, claim)? {
        return Ok(());
    }
    let Data { directory, node, .. } = chosen;
    companions::retain(client, directory)?;
    bail!(
        "claim {} is being deleted, so it cannot take this copy. Its volume now has the policy Retain, which keeps the \
         data. Delete the claim's pods, and once the claim is gone or made anew, run `stead volume adopt {directory} \
         --node {node}`",
        name_of(claim)
    )
}

/// Chooses the second copy of a claim, if this node has one.
fn choose_along<'a>(client: Client, claim: &Key, node: &str, all: &'a [Data]) -> Result<Option<&'a Data>> {
    for data in all.iter().filter(|data| data.node == node && matches!(data.kind, Kind::Diverged | Kind::Newer)) {
        if let Some(volume) = client.object(&Key::new(VOLUME, "", &data.directory))?
            && bound_claim(&volume).as_ref() == Some(claim)
        {
            change_copy(client, claim, data, &volume, all)?;
            return Ok(Some(data));
        }
    }
    Ok(None)
}

pub(super) fn passed_over<'a>(chosen: &'a Data, all: &'a [Data]) -> impl Iterator<Item = &'a Data> {
    let others = all.iter().filter(|other| other.directory == chosen.directory && other.node != chosen.node);
    others.filter(|other| other.is_confirmed && other.kind != Kind::Stale)
}

/// The patch that chooses one copy, and so answers the question about the others.
fn choice(volume: &Value, chosen: &Data, all: &[Data]) -> Value {
    let mut dismissed = dismiss::tokens_in(volume);
    dismissed.remove(&chosen.node);
    dismissed.extend(passed_over(chosen, all).map(|other| (other.node.clone(), other.token.clone())));
    let annotations = json!({ADOPT: chosen.node, DISMISSED: json!(dismissed).to_string()});
    json!({"metadata": {"uid": volume["metadata"]["uid"], "annotations": annotations}})
}

/// The claim in a volume's `claimRef`, which may be gone or yet to come.
pub(super) fn named_claim(volume: &Value) -> Key {
    let part = |field: &str| volume["spec"]["claimRef"][field].as_str().unwrap_or_default();
    Key::new(CLAIM, part("namespace"), part("name"))
}

pub(super) fn bound_claim(volume: &Value) -> Option<Key> {
    (volume["status"]["phase"] == "Bound").then(|| named_claim(volume))
}

fn await_adoption(client: Client, claim: &Key, data: &Data) -> Result<()> {
    let key = Key::new(VOLUME, "", &data.directory);
    let begin = Instant::now();
    loop {
        let volume = client.object(&key)?.context("the volume was deleted meanwhile")?;
        if volume["metadata"]["annotations"][ADOPT].is_null() && volume["status"]["phase"] == "Bound" {
            if let Some(command) = volume["metadata"]["annotations"][RESTORE_COMMAND].as_str() {
                complain!("stead: its pods wait for `{command}`, which replaces this data; undo that afterwards");
            }
            let objects = snapshot_of(&[(VOLUME.into(), volume)])?;
            let node = objects.get(&key).and_then(|volume| node_of_directory(volume)).unwrap_or_default();
            ensure!(node == data.node, "another command has chosen the copy on node {node} meanwhile");
            break;
        }
        ensure!(
            begin.elapsed() < TIMEOUT,
            "the adoption goes on when node {} answers and no move has the volume",
            data.node
        );
        std::thread::sleep(POLL_EVERY);
    }
    tell!("claim {}/{} uses {} on node {}", claim.namespace, claim.name, data.directory, data.node);
    Ok(())
}

pub(super) fn find<'a>(all: &'a [Data], name: &str, node: Option<&str>) -> Result<&'a Data> {
    let mut all = Vec::from_iter(all);
    let is_whole_name = name.is_empty() || all.iter().any(|data| data.directory == *name);
    all.retain(|data| if is_whole_name { data.directory == *name } else { data.directory.starts_with(name) });
    ensure!(all.iter().all(|data| data.directory == all[0].directory), "several directories begin with {name}");
    all.retain(|data| node.is_none_or(|node| node == data.node));
    let nodes: Vec<&str> = all.iter().map(|data| data.node.as_str()).collect();
    ensure!(nodes.len() <= 1, "the nodes {} have {name}; choose one with --node", nodes.join(", "));
    let data = all.pop().filter(|data| data.is_confirmed);
    let place = node.map(|node| format!(" on node {node}")).unwrap_or_default();
    let data =
        data.with_context(|| format!("{name} was not found{place}; `stead volume list` shows what the nodes have"))?;
    match data.kind {
        Kind::Snapshot => bail!("{name} is a snapshot; a claim with a dataSource gets its data"),
        Kind::Replica => bail!("{name} is a replica, and no directory with files"),
        Kind::Partial => bail!("{name} is an unfinished copy"),
        Kind::Claim | Kind::Retained | Kind::Orphan | Kind::Stale | Kind::Diverged | Kind::Newer => Ok(data),
    }
}

fn adopt_orphan(client: Client, asked: &Adopt, data: &Data) -> Result<Key> {
    ensure!(data.kind == Kind::Orphan, "a static volume uses {}", data.directory);
    let claim = new_claim_key(asked, data)?;
    let size = match &asked.size {
        Some(size) => size.clone(),
        None => {
            let was_snapshot = data.directory.starts_with("snapcontent-");
            let bytes = super::measure(client.data_dir, &data.node, was_snapshot)?.remove(&data.directory);
            format!("{}Gi", bytes.context("its size is unknown; give --size")?.div_ceil(1 << 30).max(1))
        }
    };
    let node = client.object(&Key::new(NODE, "", &data.node))?.context("its node is gone")?;
    let volumes = node["metadata"]["annotations"][VOLUMES_DIRECTORY].as_str().context("its node has no volumes")?;
    let mode = if asked.block { "Block" } else { "Filesystem" };
    let spec = json!({
        "capacity": {"storage": size},
        "accessModes": ["ReadWriteOnce"],
        "volumeMode": mode,
        "persistentVolumeReclaimPolicy": "Retain",
        "storageClassName": class_for(client, &data.directory)?,
        "claimRef": reference_to(&claim),
    });
    let mut volume =
        directory::volume_of_existing(&disks::path_of(Path::new(volumes), &data.directory), &data.node, spec);
    let annotations = &mut volume["metadata"]["annotations"];
    annotations[DIRECTORY_MADE] = json!("true");
    annotations[FOLLOW_POD] = json!("true");
    annotations[ADOPT] = json!(data.node);
    annotations[DATA_START] = earlier_data::examine_orphan(client, &claim, data).annotation();
    let mut wanted = Wanted::new(claim.clone(), volume);
    confirm(client, &mut wanted, asked.yes)?;
    if let Some(occupant) = &wanted.occupant {
        occupant.fit(&mut wanted.volume["spec"]);
        let history = inherited_history(client, &claim, data, &wanted.volume)?;
        attach(&mut wanted.volume, &history);
    }
    adoption_order::for_orphan(client, &wanted)?;
    Ok(claim)
}

/// Fails if the server would refuse the new claim, or if the claim that has its name may not be replaced.
fn confirm(client: Client, wanted: &mut Wanted, yes: bool) -> Result<()> {
    client.check_object(CLAIM, &wanted.successor(), MANAGER)?;
    wanted.occupant = Occupant::confirm(client, &wanted.claim, &wanted.volume, yes)?;
    Ok(())
}

/// A claim needs a class to grow. On a named disk it gets a class of that disk, and elsewhere the default class.
/// It gets none if no such class has the built-in provisioner.
fn class_for(client: Client, directory: &str) -> Result<String> {
    for class in client.objects(STORAGE_CLASS, "")? {
        let is_default = class["metadata"]["annotations"]["storageclass.kubernetes.io/is-default-class"] == "true";
        let fits = disks::disk_of(directory).map_or(is_default, |disk| class["parameters"]["disk"] == disk);
        if fits && class["provisioner"] == DIRECTORY_PROVISIONER {
            return Ok(class["metadata"]["name"].as_str().unwrap_or_default().to_owned());
        }
    }
    Ok(String::new())
}

/// Returns the claims that get other data, the asked one first.
fn choose_copy<'a>(
    client: Client,
    asked: &Adopt,
    data: &'a Data,
    volume: &Value,
    all: &'a [Data],
) -> Result<Vec<(Key, &'a Data)>> {
    let name = &data.directory;
    let spec = &volume["spec"];
    ensure!(is_plain(volume, data), "volume {name} is static, shared or replicated");
    ensure!(volume["metadata"]["deletionTimestamp"].is_null(), "volume {name} is being deleted");
    let is_same_size = asked.size.as_ref().is_none_or(|size| spec["capacity"]["storage"] == **size);
    ensure!(is_same_size && (!asked.block || spec["volumeMode"] == "Block"), "volume {name} has another size or mode");
    if let Some(own) = bound_claim(volume) {
        let is_same_claim = asked.claim.as_ref().is_none_or(|text| claim_key(text) == own);
        ensure!(is_same_claim, "volume {name} belongs to claim {}/{}", own.namespace, own.name);
        change_copy(client, &own, data, volume, all)?;
        return Ok(vec![(own, data)]);
    }
    let claim = new_claim_key(asked, data)?;
    earlier_data::warn(client, volume)?;
    let mut wanted = vec![(Wanted::new(claim.clone(), volume.clone()), data)];
    if asked.claim.is_none() {
        wanted.extend(retained_along(client, &claim, data, volume, all)?);
    }
    for (one, _) in &mut wanted {
        confirm(client, one, asked.yes)?;
    }
    for (one, data) in &mut wanted {
        one.patch = reservation(client, one, data, all)?;
    }
    adoption_order::for_volumes(client, &Vec::from_iter(wanted.iter().map(|(one, _)| one)))?;
    Ok(wanted.into_iter().map(|(one, data)| (one.claim, data)).collect())
}

fn is_plain(volume: &Value, data: &Data) -> bool {
    let annotations = &volume["metadata"]["annotations"];
    annotations["pv.kubernetes.io/provisioned-by"] == DIRECTORY_PROVISIONER
        && (annotations[SHARED_FROM].is_null() || data.kind == Kind::Claim && disks::disk_of(&data.directory).is_some())
        && annotations[REPLICATED].is_null()
}

/// The volumes that the other claims of the pod have lost together with the chosen one.
fn retained_along<'a>(
    client: Client,
    claim: &Key,
    chosen: &Data,
    chosen_volume: &Value,
    all: &'a [Data],
) -> Result<Vec<(Wanted, &'a Data)>> {
    let volumes = client.objects(VOLUME, "")?;
    let mut found = Vec::new();
    for other in companions::of(client, claim)? {
        let Some(volume) = companions::released_with(chosen_volume, &other, &volumes) else { continue };
        let copies = all.iter().filter(|data| data.is_confirmed && volume["metadata"]["name"] == *data.directory);
        let usable = copies.filter(|data| match data.kind {
            Kind::Diverged | Kind::Newer => data.node == chosen.node && chosen.kind != Kind::Retained,
            _ => data.kind == Kind::Retained,
        });
        if let Some(data) = usable.min_by_key(|data| data.node != chosen.node).filter(|data| is_plain(volume, data)) {
            found.push((Wanted::new(other, volume.clone()), data));
        }
    }
    Ok(found)
}

/// The patch that reserves the volume for its claim.
fn reservation(client: Client, wanted: &Wanted, data: &Data, all: &[Data]) -> Result<Value> {
    let Wanted { claim, volume, occupant, .. } = wanted;
    let mut patch = choice(volume, data, all);
    patch["spec"] = json!({"claimRef": reference_to(claim), "persistentVolumeReclaimPolicy": "Retain"});
    patch["spec"]["claimRef"]["uid"] = Value::Null;
    patch["spec"]["claimRef"]["resourceVersion"] = Value::Null;
    if let Some(occupant) = occupant {
        occupant.fit(&mut patch["spec"]);
        attach(&mut patch, &inherited_history(client, claim, data, volume)?);
    }
    Ok(patch)
}

fn claim_key(text: &str) -> Key {
    let (namespace, name) = text.split_once('/').unwrap_or(("default", text));
    Key::new(CLAIM, namespace, name)
}

fn new_claim_key(asked: &Adopt, data: &Data) -> Result<Key> {
    let text = asked.claim.as_ref().or(data.of.as_ref()).context("its claim is unknown; name one with --claim")?;
    Ok(claim_key(text))
}

fn reference_to(claim: &Key) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": &*claim.namespace, "name": &*claim.name})
}
