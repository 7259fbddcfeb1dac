//! `stead restore -n NAMESPACE`: brings back a part of a backup into a running cluster.
//!
//! What exists stays as it is. Objects that controllers derive from others are not created, because the controllers do that again. Claims get
//! new volumes with the contents that they had.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use stead_api::{LabelSelector, TextMap};
use stead_cli::{client, complain, nodes};
use stead_json::{Value, json};

/// Other objects refer to these, in this order.
const FIRST: [&str; 4] = ["serviceaccounts", "secrets", "configmaps", "persistentvolumeclaims"];
const CLAIMS: &str = "persistentvolumeclaims";
/// Controllers and clients write these again.
const DERIVED: [&str; 4] = ["events", "events.events.k8s.io", "leases.coordination.k8s.io", "controllerrevisions.apps"];
/// What only the old object had.
const OLD: [&str; 9] = [
    "uid",
    "resourceVersion",
    "creationTimestamp",
    "generation",
    "managedFields",
    "ownerReferences",
    "selfLink",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
];
const PROVISIONER: &str = "stead.local/directory";

/// What is wanted of a backup.
pub struct Part<'a> {
    pub namespace: &'a str,
    pub labels: LabelSelector,
}

struct Stored {
    /// `statefulsets.apps`
    kind: String,
    object: Value,
}

impl Stored {
    fn name(&self) -> &str {
        self.object["metadata"]["name"].as_str().unwrap_or_default()
    }
}

/// Brings back a part of an unpacked backup.
///
/// # Errors
/// When the backup has nothing of it, or lacks the contents of a claim; then nothing is changed. Later refusals are printed, and counted as an
/// error at the end.
pub fn restore(unpacked: &Path, data_dir: &Path, part: &Part) -> Result<()> {
    let mut wanted = Vec::new();
    let mut volumes = BTreeMap::new();
    let mut namespace = None;
    let file = File::open(unpacked.join("store.jsonl")).context("this is no archive of `stead backup`")?;
    for line in BufReader::new(file).lines().skip(1) {
        let mut line: Value = serde_json::from_str(&line?)?;
        let stored = Stored { kind: line["kind"].as_str().unwrap_or_default().into(), object: line["object"].take() };
        match stored.kind.as_str() {
            "persistentvolumes" => drop(volumes.insert(stored.name().to_owned(), stored.object)),
            "namespaces" if stored.name() == part.namespace => namespace = Some(stored),
            _ if line["namespace"] == part.namespace && is_wanted(&stored, part) => wanted.push(stored),
            _ => {}
        }
    }
    ensure!(!wanted.is_empty(), "the backup has nothing like that in namespace {}", part.namespace);
    let services: BTreeSet<String> =
        wanted.iter().filter(|one| one.kind == "services").map(|one| one.name().to_owned()).collect();
    wanted.retain(|one| one.kind != "endpoints" || !services.contains(one.name()));
    wanted.sort_by_key(|one| FIRST.iter().position(|kind| *kind == one.kind).unwrap_or(FIRST.len()));
    let contents = contents(unpacked, &wanted, &volumes)?;
    if let Some(namespace) = namespace {
        create(data_dir, "", &namespace.kind, fresh(&namespace))?;
    }
    let mut refused = 0;
    for stored in &wanted {
        let made = match contents.get(stored.name()).filter(|_| stored.kind == CLAIMS) {
            Some(directory) => claim(data_dir, part.namespace, stored, &volumes, directory),
            None => create(data_dir, part.namespace, &stored.kind, fresh(stored)),
        };
        let what = format!("{}/{}", stored.kind, stored.name());
        match made {
            Ok(true) => complain!("{what} created"),
            Ok(false) => complain!("{what} exists and stays as it is"),
            Err(why) => {
                refused += 1;
                complain!("{what} refused: {why:#}");
            }
        }
    }
    ensure!(refused == 0, "{refused} objects could not be created");
    Ok(())
}

fn is_wanted(stored: &Stored, part: &Part) -> bool {
    let meta = &stored.object["metadata"];
    let labels: TextMap =
        meta["labels"].as_object().into_iter().flatten().filter_map(|(k, v)| Some((k.clone(), v.as_str()?))).collect();
    let is_controlled =
        meta["ownerReferences"].as_array().into_iter().flatten().any(|owner| owner["controller"] == true);
    !DERIVED.contains(&stored.kind.as_str())
        && meta["deletionTimestamp"].is_null()
        && (!is_controlled || stored.kind == CLAIMS)
        // Tokens are of an account that is gone.
        && stored.object["type"] != "kubernetes.io/service-account-token"
        && part.labels.matches(&labels)
}

/// Where the backup has the contents of each claim that had a provisioned volume.
fn contents(
    unpacked: &Path,
    wanted: &[Stored],
    volumes: &BTreeMap<String, Value>,
) -> Result<BTreeMap<String, PathBuf>> {
    let nodes = fs::read_dir(unpacked.join("nodes")).into_iter().flatten().flatten();
    let nodes: Vec<PathBuf> = nodes.map(|node| node.path().join("volumes")).collect();
    let (mut found, mut missing) = (BTreeMap::new(), Vec::new());
    for claim in wanted.iter().filter(|one| one.kind == CLAIMS) {
        let name = claim.object["spec"]["volumeName"].as_str().unwrap_or_default();
        let is_ours =
            |volume: &&Value| volume["metadata"]["annotations"]["pv.kubernetes.io/provisioned-by"] == PROVISIONER;
        if volumes.get(name).filter(is_ours).is_none() {
            continue;
        }
        match nodes.iter().map(|node| node.join(name)).find(|directory| directory.is_dir()) {
            Some(directory) => drop(found.insert(claim.name().to_owned(), directory)),
            None => missing.push(claim.name()),
        }
    }
    if !missing.is_empty() {
        bail!("the backup was made without --volumes: these claims would start empty: {}", missing.join(", "));
    }
    Ok(found)
}

/// The object without what only the old one had.
fn fresh(stored: &Stored) -> Value {
    let mut object = stored.object.clone();
    if let Some(object) = object.as_object_mut() {
        object.remove("status");
    }
    if let Some(meta) = object["metadata"].as_object_mut() {
        OLD.iter().for_each(|field| drop(meta.remove(field)));
        // The finalizers of a new object are its own controllers'.
        meta.remove("finalizers");
    }
    if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
        annotations
            .retain(|key, _| !key.starts_with("pv.kubernetes.io/") && key != "volume.kubernetes.io/selected-node");
    }
    if let Some(spec) = object["spec"].as_object_mut() {
        match stored.kind.as_str() {
            "services" if spec.get("clusterIP").is_some_and(|address| address != "None") => {
                ["clusterIP", "clusterIPs", "healthCheckNodePort"].iter().for_each(|field| drop(spec.remove(field)));
            }
            "pods" => drop(spec.remove("nodeName")),
            "namespaces" => drop(spec.remove("finalizers")),
            _ => {}
        }
    }
    object
}

/// Creates a claim with a new volume of its old contents. Returns whether the claim was missing.
fn claim(
    data_dir: &Path,
    namespace: &str,
    stored: &Stored,
    volumes: &BTreeMap<String, Value>,
    contents: &Path,
) -> Result<bool> {
    let name = stored.name();
    if client::request(data_dir, "GET", &format!("/api/v1/namespaces/{namespace}/{CLAIMS}/{name}"), "", "")?.0 == 200 {
        return Ok(false);
    }
    let node = contents.parent().and_then(Path::parent).and_then(Path::file_name).unwrap_or_default();
    let nodes = nodes::of(data_dir)?;
    let node = nodes.iter().find(|one| *one.name == *node).or(nodes.first()).context("the cluster has no node")?;
    let object = client::get(data_dir, &format!("/api/v1/nodes/{}", node.name))?;
    let directory = object["metadata"]["annotations"]["stead.local/volumes-directory"].as_str();
    let directory = Path::new(directory.context("the node has no directory for volumes")?);
    let id = fs::read_to_string("/proc/sys/kernel/random/uuid")?;
    let new = format!("pvc-{}", id.trim());
    let path = directory.join(&new);
    fs::rename(contents, &path).with_context(|| format!("move its contents to {}", path.display()))?;
    let mut fresh = fresh(stored);
    let old = fresh["spec"]["volumeName"].as_str().and_then(|old| volumes.get(old)).cloned().unwrap_or_default();
    let mut spec = old["spec"].clone();
    spec["hostPath"] = json!({"path": path, "type": "DirectoryOrCreate"});
    spec["claimRef"] =
        json!({"kind": "PersistentVolumeClaim", "apiVersion": "v1", "namespace": namespace, "name": name});
    let hostname = object["metadata"]["labels"]["kubernetes.io/hostname"].as_str().unwrap_or(&node.name);
    let is_shared = spec["nodeAffinity"].is_null();
    if !is_shared {
        spec["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [{"matchExpressions":
        [{"key": "kubernetes.io/hostname", "operator": "In", "values": [hostname]}]}]}});
    }
    let mut volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "spec": spec, "metadata": {"name": new,
        "annotations": {"pv.kubernetes.io/provisioned-by": PROVISIONER, "stead.local/directory-made": "true"},
        "finalizers": [PROVISIONER]}});
    if is_shared {
        volume["metadata"]["annotations"]["stead.local/shared-from"] = json!(node.name);
    }
    if let Some(enforced) = old["metadata"]["annotations"].get("stead.local/enforce-size") {
        volume["metadata"]["annotations"]["stead.local/enforce-size"] = enforced.clone();
    }
    create(data_dir, "", "persistentvolumes", volume)?;
    fresh["spec"]["volumeName"] = json!(new);
    create(data_dir, namespace, CLAIMS, fresh)
}

/// Creates an object. Returns whether it was missing.
fn create(data_dir: &Path, namespace: &str, kind: &str, object: Value) -> Result<bool> {
    let version = object["apiVersion"].as_str().context("it has no apiVersion")?;
    let root = if version.contains('/') { "apis" } else { "api" };
    let plural = kind.split('.').next().unwrap_or_default();
    let place = if namespace.is_empty() { String::new() } else { format!("namespaces/{namespace}/") };
    let path = format!("/{root}/{version}/{place}{plural}?fieldManager=stead-restore");
    match client::request(data_dir, "POST", &path, "application/json", &object.to_string())? {
        (200..=299, _) => Ok(true),
        (409, answer) if answer["reason"] == "AlreadyExists" => Ok(false),
        (_, answer) => bail!("{}", answer["message"].as_str().unwrap_or("the server refused")),
    }
}
