//! `stead volume adopt`: gives a directory without a claim to a new one, or chooses among the copies of a volume.
//!
//! Guarantees: it writes only objects, and can be repeated after an interruption. An orphan gets the policy Retain.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stead_api::Key;
use stead_cli::flags::Adopt;
use stead_client::Client;
use stead_control::names::{CLAIM, DIRECTORY_PROVISIONER, NODE, STORAGE_CLASS, VOLUME, VOLUMES_DIRECTORY};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::{self, DIRECTORY_MADE};
use stead_kinds::persistentvolume::identity::ADOPT;
use stead_kinds::persistentvolume::moves::FOLLOW_POD;
use stead_kinds::persistentvolume::replicas::REPLICATED;
use stead_kinds::persistentvolume::{SHARED_FROM, disks};

use super::copies::{self, Data, Kind};
use crate::commands::restore::MANAGER;
use crate::tell;

const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(50);

pub fn run(asked: &Adopt) -> Result<()> {
    let client = Client::new(&asked.cluster.data_dir);
    let data = find(asked)?;
    let key = Key::new(VOLUME, "", &data.directory);
    let claim = match client.object(&key)? {
        Some(volume) => choose_copy(client, asked, &data, &volume)?,
        None => adopt_orphan(client, asked, &data)?,
    };
    let begin = Instant::now();
    loop {
        let volume = client.object(&key)?.context("the volume was deleted meanwhile")?;
        if volume["metadata"]["annotations"][ADOPT].is_null() && volume["status"]["phase"] == "Bound" {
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

fn find(asked: &Adopt) -> Result<Data> {
    let name = &asked.directory;
    let mut all = copies::of_cluster(&asked.cluster.data_dir)?;
    let is_whole_name = name.is_empty() || all.iter().any(|data| data.directory == *name);
    all.retain(|data| if is_whole_name { data.directory == *name } else { data.directory.starts_with(name) });
    ensure!(all.iter().all(|data| data.directory == all[0].directory), "several directories begin with {name}");
    all.retain(|data| asked.node.as_ref().is_none_or(|node| *node == data.node));
    let nodes: Vec<&str> = all.iter().map(|data| data.node.as_str()).collect();
    ensure!(nodes.len() <= 1, "the nodes {} have {name}; choose one with --node", nodes.join(", "));
    let data = all.pop().filter(|data| data.is_confirmed);
    let data = data.with_context(|| format!("{name} was not found; `stead volume list` shows what the nodes have"))?;
    match data.kind {
        Kind::Snapshot => bail!("{name} is a snapshot; a claim with a dataSource gets its data"),
        Kind::Replica => bail!("{name} is a replica, and no directory with files"),
        Kind::Partial => bail!("{name} is an unfinished copy"),
        Kind::Claim | Kind::Retained | Kind::Orphan | Kind::Stale | Kind::Diverged | Kind::Newer => Ok(data),
    }
}

fn adopt_orphan(client: Client, asked: &Adopt, data: &Data) -> Result<Key> {
    ensure!(data.kind == Kind::Orphan, "a static volume uses {}", data.directory);
    let claim = new_claim_key(client, asked, data)?;
    let size = match &asked.size {
        Some(size) => size.clone(),
        None => {
            let bytes = super::measure(client.data_dir, &data.node)?.remove(&data.directory);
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
    client.check_object(CLAIM, &claim_for(&claim, &volume), MANAGER)?;
    ensure!(client.create_object(VOLUME, &volume, MANAGER)?, "somebody else has adopted it meanwhile");
    create_claim(client, &claim, &volume)?;
    Ok(claim)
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

fn choose_copy(client: Client, asked: &Adopt, data: &Data, volume: &Value) -> Result<Key> {
    let name = &data.directory;
    let spec = &volume["spec"];
    let annotations = &volume["metadata"]["annotations"];
    let is_plain = annotations["pv.kubernetes.io/provisioned-by"] == DIRECTORY_PROVISIONER
        && annotations[SHARED_FROM].is_null()
        && annotations[REPLICATED].is_null();
    ensure!(is_plain, "volume {name} is static, shared or replicated");
    ensure!(volume["metadata"]["deletionTimestamp"].is_null(), "volume {name} is being deleted");
    let is_same_size = asked.size.as_ref().is_none_or(|size| spec["capacity"]["storage"] == **size);
    ensure!(is_same_size && (!asked.block || spec["volumeMode"] == "Block"), "volume {name} has another size or mode");
    let key = Key::new(VOLUME, "", name);
    let mut patch = json!({"metadata": {"uid": volume["metadata"]["uid"], "annotations": {ADOPT: data.node}}});
    if volume["status"]["phase"] == "Bound" {
        let part = |field: &str| spec["claimRef"][field].as_str().unwrap_or_default();
        let own = Key::new(CLAIM, part("namespace"), part("name"));
        let is_same_claim = asked.claim.as_ref().is_none_or(|text| claim_key(text) == own);
        ensure!(is_same_claim, "volume {name} belongs to claim {}/{}", own.namespace, own.name);
        client.patch_object(&key, &patch)?;
        return Ok(own);
    }
    let claim = new_claim_key(client, asked, data)?;
    client.check_object(CLAIM, &claim_for(&claim, volume), MANAGER)?;
    // Another claim may be bound at this moment.
    patch["metadata"]["resourceVersion"] = volume["metadata"]["resourceVersion"].clone();
    patch["spec"] = json!({"claimRef": reference_to(&claim), "persistentVolumeReclaimPolicy": "Retain"});
    patch["spec"]["claimRef"]["uid"] = Value::Null;
    patch["spec"]["claimRef"]["resourceVersion"] = Value::Null;
    client.patch_object(&key, &patch)?;
    create_claim(client, &claim, volume)?;
    Ok(claim)
}

fn claim_key(text: &str) -> Key {
    let (namespace, name) = text.split_once('/').unwrap_or(("default", text));
    Key::new(CLAIM, namespace, name)
}

/// A claim that exists will do only if it names this volume, as after the loss of the volume's object.
fn new_claim_key(client: Client, asked: &Adopt, data: &Data) -> Result<Key> {
    let text = asked.claim.as_ref().or(data.of.as_ref()).context("its claim is unknown; name one with --claim")?;
    let key = claim_key(text);
    let is_free = client.object(&key)?.is_none_or(|claim| claim["spec"]["volumeName"] == *data.directory);
    ensure!(is_free, "claim {text} exists; name another with --claim, or scale its workload to 0 and delete it");
    Ok(key)
}

fn create_claim(client: Client, key: &Key, volume: &Value) -> Result<()> {
    client
        .create_object(CLAIM, &claim_for(key, volume), MANAGER)
        .context("the volume is reserved, but its claim was refused")?;
    Ok(())
}

fn reference_to(claim: &Key) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": &*claim.namespace, "name": &*claim.name})
}

fn claim_for(key: &Key, volume: &Value) -> Value {
    let spec = &volume["spec"];
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"namespace": &*key.namespace, "name": &*key.name},
        "spec": {
            "accessModes": spec["accessModes"],
            "resources": {"requests": spec["capacity"]},
            "storageClassName": spec["storageClassName"].as_str().unwrap_or_default(),
            "volumeMode": spec["volumeMode"],
            "volumeName": volume["metadata"]["name"],
        },
    })
}
