//! Saves the writes that a server had when it joined another timeline, and reports them (Accounted).
//!
//! The server first sets its objects aside, and compares them with the cluster's after its next start. A mark beside
//! them is written last, so a crash only repeats the comparison.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, bail};
use stead_api::Object;
use stead_control::names::{
    CLAIM, EVENT, GROUP_CONTENT, GROUP_SNAPSHOT, LEASE, NODE, SET_BACKUP, SET_RESTORE, SNAPSHOT, SNAPSHOT_CONTENT,
    VOLUME, VOLUME_MOVE,
};
use stead_io::files::{make_dirs, write_private};
use stead_json::{Value, json};
use stead_kinds::defaulting::put;
use stead_kinds::machine::NODE_LEASES;
use stead_store::Snapshot;

use super::stored::{self, Stored};
use super::timeline;
use crate::Server;
use crate::config::Config;

/// In the data directory: the store of a single server that has joined others.
pub const STORE: &str = "store.given-up";
const SET_ASIDE: [&str; 3] = ["etcd/data.old", "etcd.old/data", STORE];
const STORAGE: [&str; 9] =
    [CLAIM, VOLUME, VOLUME_MOVE, SNAPSHOT, SNAPSHOT_CONTENT, GROUP_SNAPSHOT, GROUP_CONTENT, SET_BACKUP, SET_RESTORE];
const MARK: &str = "compared";
const DIRECTORY: &str = "given-up";

#[derive(Default)]
struct Difference {
    written: Vec<Value>,
    /// These say where data is, so applying them would point claims at abandoned copies.
    storage: Vec<Value>,
    deleted: Vec<String>,
}

/// It can be repeated after an interruption.
pub(crate) fn set_store_aside(dir: &Path) -> Result<()> {
    let store = dir.join("store");
    if store.exists() {
        let aside = dir.join(STORE);
        let _ = stead_io::tree::remove(&aside);
        let _ = fs::remove_file(stead_store_disk::disk::witness_path(&aside));
        stead_io::files::rename(&store, &aside)?;
    }
    for file in [stead_store_disk::disk::witness_path(&store), dir.join(stead_store_disk::exported::FILE)] {
        let _ = fs::remove_file(file);
    }
    timeline::forget(dir)
}

pub(crate) fn save_in_background(server: &Arc<Server>, config: &Config, dir: &Path) {
    if server.role.own_etcd().is_some() {
        let server = Arc::clone(server);
        let config = config.clone();
        let dir = dir.to_owned();
        std::thread::spawn(move || save_all(&server, &config, &dir));
    }
}

pub(crate) fn save_all(server: &Server, config: &Config, dir: &Path) {
    for aside in SET_ASIDE.map(|name| dir.join(name)) {
        if !aside.exists() || aside.join(MARK).exists() {
            continue;
        }
        let text = match save(server, config, dir, &aside) {
            Ok(None) => continue,
            Ok(Some(file)) => describe(&file),
            Err(error) => format!("{} may have writes that the cluster lacks: {error:#}", aside.display()),
        };
        tracing::warn!("{text}");
        crate::node::events::warn_of_node(&server.plane, &config.node_name(0), "WritesGivenUp", &text);
    }
}

fn save(server: &Server, config: &Config, dir: &Path, aside: &Path) -> Result<Option<PathBuf>> {
    let current = server.plane.head().store.snapshot.clone();
    let read =
        if aside.ends_with(STORE) { stored::of_store(config, aside) } else { stored::of_member(dir, config, aside) };
    let old = match read? {
        Stored::Objects(objects) => objects,
        Stored::Lost(why) => {
            fs::write(aside.join(MARK), "")?;
            bail!(why)
        }
    };
    let divergence = timeline::of_objects(&old).divergence(&timeline::of_objects(&current));
    let saved = match divergence {
        Some(after) => write_difference(dir, &old, &current, after)?,
        None => None,
    };
    fs::write(aside.join(MARK), "")?;
    Ok(saved)
}

/// For a single server that becomes a node. That cannot read the cluster's objects to compare, so it saves all its own.
pub(crate) fn save_whole_store(config: &Config, dir: &Path) -> Result<()> {
    if let Stored::Objects(old) = stored::of_store(config, &dir.join("store"))? {
        write_difference(dir, &old, &Snapshot::default(), 0)?;
    }
    Ok(())
}

fn write_difference(dir: &Path, old: &Snapshot, current: &Snapshot, divergence: u64) -> Result<Option<PathBuf>> {
    let Difference { written, storage, deleted } = compare(old, current, divergence);
    if written.is_empty() && storage.is_empty() && deleted.is_empty() {
        return Ok(None);
    }
    let file = dir.join(DIRECTORY).join(format!("{divergence}-{}.json", old.revision()));
    let list = json!({"apiVersion": "v1", "kind": "List", "deleted": deleted, "storage": storage, "items": written});
    make_dirs(&dir.join(DIRECTORY), 0o700)?;
    write_private(&file, format!("{list:#}\n").as_bytes())?;
    Ok(Some(file))
}

fn compare(old: &Snapshot, current: &Snapshot, divergence: u64) -> Difference {
    let mut difference = Difference::default();
    for object in old.all().filter(|object| object.revision() > divergence && !is_derived(object)) {
        let written = manifest_of(object);
        let kept = current.get(&object.key).map(|kept| manifest_of(kept));
        if STORAGE.contains(&object.key.kind) {
            // Nodes change the annotations of these at each start.
            if kept.is_none_or(|kept| kept["spec"] != written["spec"]) {
                difference.storage.push(written);
            }
        } else if kept.as_ref() != Some(&written) {
            difference.written.push(written);
        }
    }
    for object in current.all().filter(|object| object.revision() <= divergence.min(old.revision())) {
        if old.get(&object.key).is_none() && !is_derived(object) {
            difference.deleted.push(object.key.to_string());
        }
    }
    difference
}

/// Whether the cluster writes the object by itself, so that each side has its own state of it.
fn is_derived(object: &Object) -> bool {
    match object.key.kind {
        EVENT | LEASE | NODE | "csinodes.storage.k8s.io" | "endpoints" | "endpointslices.discovery.k8s.io" => true,
        "namespaces" => &*object.key.name == NODE_LEASES,
        "configmaps" => &*object.key.namespace == "kube-public" && &*object.key.name == "cluster-info",
        "pods" => object.meta.controller().is_some(),
        _ => false,
    }
}

/// The object as `kubectl apply` takes it in the other timeline.
fn manifest_of(object: &Object) -> Value {
    let mut value = object.value();
    put(&mut value, "status", None);
    for field in ["resourceVersion", "uid", "managedFields", "generation", "creationTimestamp"] {
        put(&mut value["metadata"], field, None);
    }
    value
}

fn describe(file: &Path) -> String {
    format!(
        "a recovery has given up API writes of this server; apply what you need of {}, and delete that file",
        file.display()
    )
}

/// A sentence for each file that the operator has not dealt with.
pub fn notes(dir: &Path) -> Vec<String> {
    fs::read_dir(dir.join(DIRECTORY)).into_iter().flatten().flatten().map(|file| describe(&file.path())).collect()
}
