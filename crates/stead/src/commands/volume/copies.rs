//! All data on all machines: what each node lists, named by the objects that account for it.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use serde::Serialize;
use stead_api::Object;
use stead_client::Client;
use stead_control::facts::state::is_node_ready;
use stead_control::names::{DIRECTORY_PROVISIONER, NODE, SNAPSHOT_CONTENT, VOLUME};
use stead_host::holdings::{Form, Holding};
use stead_kinds::persistentvolume::identity::Record;
use stead_kinds::persistentvolume::replicas::Replicas;
use stead_kinds::persistentvolume::{directory, moves, nfs};
use stead_kinds::statefulset::EMPTIED;
use stead_node::node_of_directory;
use stead_planner::copies::{Age, compare};
use stead_store::Snapshot;

use crate::terminal::table::Table;
use crate::{complain, tell};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Claim,
    Retained,
    Snapshot,
    Replica,
    Orphan,
    /// The copy on the volume's node has all of its writes.
    Stale,
    /// The volume is on another node, and this copy may have writes that are not there.
    Diverged,
    /// Restored objects name another node, and this copy has grown from the one that they know.
    Newer,
    Partial,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Data {
    pub node: String,
    pub directory: String,
    pub kind: Kind,
    /// `NAMESPACE/NAME` of the claim or the VolumeSnapshot.
    pub of: Option<String>,
    pub generation: Option<u64>,
    /// It is empty if the copy has no identity.
    #[serde(skip)]
    pub token: String,
    #[serde(skip)]
    pub is_given_up: bool,
    /// Whether the node has listed it. Otherwise only the objects say that it is there.
    pub is_confirmed: bool,
    /// When it has started empty in the place of a deleted claim's volume, unless its owner has accepted that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub emptied: Option<String>,
    /// Whether it is released with the policy Delete, and stays only for a pod that still runs on it.
    #[serde(skip)]
    pub is_doomed: bool,
}

pub fn of_cluster(data_dir: &Path) -> Result<Vec<Data>> {
    Ok(of_nodes(data_dir, |_| true)?.data)
}

pub struct Listing {
    pub data: Vec<Data>,
    /// The nodes that have listed their disks.
    pub nodes: Vec<String>,
}

/// The data of a node that is not asked is listed as unconfirmed.
pub fn of_nodes(data_dir: &Path, is_asked: impl Fn(&str) -> bool) -> Result<Listing> {
    let client = Client::new(data_dir);
    let mut values = Vec::new();
    for kind in [NODE, VOLUME, SNAPSHOT_CONTENT] {
        values.extend(client.objects(kind, "")?.into_iter().map(|value| (kind.to_owned(), value)));
    }
    let objects = stead_backup_format::inventory::snapshot_of(&values)?;
    let mut listed = BTreeMap::new();
    for node in objects.list(NODE, "").filter(|node| moves::transfers(node) && is_asked(&node.key.name)) {
        let name = node.key.name.to_string();
        match ask(data_dir, node) {
            Ok(holdings) => {
                listed.insert(name, holdings);
            }
            Err(error) => complain!("stead: node {name} has not listed its disk, and may have more: {error:#}"),
        }
    }
    Ok(Listing { data: combine(&objects, &listed), nodes: listed.into_keys().collect() })
}

fn ask(data_dir: &Path, node: &Object) -> Result<Vec<Holding>> {
    anyhow::ensure!(is_node_ready(&node.view()), "it is not ready");
    let answer = Client::new(data_dir).get(&format!("/api/v1/nodes/{}/proxy/volumes", node.key.name))?;
    Ok(serde_json::from_slice(&answer.to_bytes())?)
}

fn combine(objects: &Snapshot, listed: &BTreeMap<String, Vec<Holding>>) -> Vec<Data> {
    let mut all = BTreeMap::new();
    for object in objects.list(VOLUME, "").chain(objects.list(SNAPSHOT_CONTENT, "")) {
        for data in expected_of(object) {
            all.insert((data.node.clone(), data.directory.clone()), data);
        }
    }
    for (node, holdings) in listed {
        for holding in holdings {
            let data = all.entry((node.clone(), holding.name.clone())).or_insert_with(|| Data {
                node: node.clone(),
                directory: holding.name.clone(),
                kind: kind_of_unexpected(objects, holding),
                of: None,
                generation: None,
                token: String::new(),
                is_given_up: false,
                is_confirmed: true,
                emptied: None,
                is_doomed: false,
            });
            data.is_confirmed = true;
            if let Some(identity) = &holding.identity {
                data.generation = Some(identity.generation);
                data.token.clone_from(&identity.token);
                data.is_given_up = identity.is_given_up;
                if data.of.is_none() && !identity.claim.is_empty() {
                    data.of = Some(identity.claim.clone());
                }
            }
        }
    }
    all.into_values().collect()
}

/// The directories that a volume or a snapshot content stands for.
fn expected_of(object: &Object) -> Vec<Data> {
    let value = object.value();
    let spec = &value["spec"];
    let reference = spec.get("claimRef").unwrap_or(&spec["volumeSnapshotRef"]);
    let of = reference["namespace"].as_str().zip(reference["name"].as_str());
    let is_provisioned = object.meta.finalizers.iter().any(|one| one == DIRECTORY_PROVISIONER)
        && object.meta.annotation(nfs::MANAGED_BY).is_none();
    let directory = if is_provisioned {
        directory::name(object)
    } else if let Some(path) = spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str()) {
        // A static volume may use a directory that was an orphan.
        let name = path.trim_end_matches('/').rsplit_once("/volumes/").map(|(_, name)| name);
        name.filter(|name| name.starts_with("pvc-")).unwrap_or(path).to_owned()
    } else {
        return Vec::new();
    };
    let mut kind = match object.key.kind {
        SNAPSHOT_CONTENT => Kind::Snapshot,
        _ if value["status"]["phase"] == "Bound" => Kind::Claim,
        _ => Kind::Retained,
    };
    let mut nodes = Vec::from_iter(node_of_directory(object));
    if let Some(replicas) = Replicas::of(object) {
        kind = Kind::Replica;
        nodes = vec![replicas.primary];
        nodes.extend(replicas.peer);
    }
    let data_on = |node| Data {
        node,
        directory: directory.clone(),
        kind,
        of: of.map(|(namespace, name)| format!("{namespace}/{name}")),
        generation: Record::of(object).map(|record| record.identity.generation),
        token: String::new(),
        is_given_up: false,
        is_confirmed: false,
        emptied: object.meta.annotation(EMPTIED).map(str::to_owned),
        is_doomed: value["status"]["phase"] == "Released" && spec["persistentVolumeReclaimPolicy"] == "Delete",
    };
    nodes.into_iter().map(data_on).collect()
}

fn kind_of_unexpected(objects: &Snapshot, holding: &Holding) -> Kind {
    match (holding.form, objects.find(VOLUME, "", &holding.name)) {
        (Form::Partial, _) => Kind::Partial,
        (Form::Replica, _) => Kind::Replica,
        (_, None) => Kind::Orphan,
        (_, Some(volume)) => match Record::of(volume).zip(holding.identity.as_ref()) {
            Some((record, own)) if compare(own, &record.identity).is_covered => Kind::Stale,
            Some((record, own)) if own.is_given_up || record.given_up.contains(&own.token) => Kind::Diverged,
            Some((record, own)) if compare(own, &record.identity).age == Age::Newer => Kind::Newer,
            _ => Kind::Diverged,
        },
    }
}

/// Prints what the table of claims does not have.
pub fn show_others(all: &[Data]) {
    if all.iter().all(|data| data.kind == Kind::Claim) {
        return;
    }
    let mut table = Table::new(&["other data", "node", "of", "generation", "directory"]);
    for data in all.iter().filter(|data| data.kind != Kind::Claim) {
        let doubt = if data.is_confirmed { "" } else { " (unconfirmed)" };
        let beginning = if data.emptied.is_some() { " (started empty)" } else { "" };
        let kind = if data.is_doomed { "to be deleted".into() } else { format!("{:?}", data.kind) };
        let cells = [
            format!("{kind}{doubt}{beginning}").to_lowercase(),
            data.node.clone(),
            data.of.clone().unwrap_or("-".into()),
            data.generation.map_or("-".into(), |generation| generation.to_string()),
            data.directory.clone(),
        ];
        table.row(cells.map(|cell| cell.replace(char::is_control, " ")));
    }
    tell!("\n{}", table.to_string().trim_end());
}
