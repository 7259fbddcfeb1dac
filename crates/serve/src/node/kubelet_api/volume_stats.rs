//! Measures the volumes of a node's pods, for `kubelet_volume_stats_*` and the summary.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{DirEntry, read_dir};
use std::path::Path;
use std::sync::Arc;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_api::quantity::Quantity;
use stead_api::{Key, Object};
use stead_control::facts::list;
use stead_control::names::{CLAIM, POD, VOLUME};
use stead_file_tree::usage::DiskUsage;
use stead_host::Host;
use stead_io::prometheus::{Samples, labels};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::directory::bound_to;
use stead_kinds::persistentvolume::{ENFORCE_SIZE, is_reserved_for, replicas};
use stead_safety::fill::Fill;
use stead_store::Snapshot;

use super::background::Latest;

/// Those that ext4 reserves, and the directories of `subPath`.
const EMPTY_INODES_MAX: u64 = 16;
const FREE_PERCENT_MIN: u64 = 3;
const FREE_BYTES_MIN: u64 = 2 << 20;

/// A file system, and what is used of it by everybody or by one directory.
#[derive(Clone, Copy, Default)]
pub struct Space {
    pub time: Timestamp,
    pub capacity: u64,
    pub available: u64,
    pub inodes: u64,
    pub inodes_free: u64,
    pub used: DiskUsage,
}

impl Space {
    pub fn of_disk(path: &Path) -> Option<Space> {
        let disk = rustix::fs::statvfs(path).ok().filter(|_| path.is_dir())?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Some(Space {
            time: stead_io::clock::now(),
            capacity: bytes(disk.f_blocks),
            available: bytes(disk.f_bavail),
            inodes: disk.f_files,
            inodes_free: disk.f_ffree,
            used: DiskUsage {
                bytes: bytes(disk.f_blocks.saturating_sub(disk.f_bfree)),
                inodes: disk.f_files.saturating_sub(disk.f_ffree),
            },
        })
    }

    pub fn of_directory(path: &Path) -> Option<Space> {
        Some(Space { used: stead_file_tree::usage::usage_of_directory(path).ok()?, ..Space::of_disk(path)? })
    }

    pub fn fill(self) -> Fill {
        Fill {
            time: self.time,
            used_bytes: self.used.bytes,
            available_bytes: self.available,
            capacity_bytes: self.capacity,
            ..Fill::default()
        }
    }

    /// The kubelet's `FsStats`.
    pub fn to_json(self) -> Value {
        json!({"time": stead_api::time::rfc3339(self.time), "availableBytes": self.available,
            "capacityBytes": self.capacity, "usedBytes": self.used.bytes, "inodesFree": self.inodes_free,
            "inodes": self.inodes, "inodesUsed": self.used.inodes})
    }
}

/// What a node reports to the servers.
#[derive(Default, Serialize, Deserialize)]
pub struct Reading {
    pub disk: Option<Fill>,
    #[serde(default)]
    pub named_disks: BTreeMap<String, Fill>,
    /// How many percent of its sync each replica has done, by volume.
    #[serde(default)]
    pub syncs: BTreeMap<String, u8>,
    /// By `NAMESPACE/NAME`.
    pub claims: BTreeMap<String, Fill>,
    /// The date of its machine.
    pub time: Option<Timestamp>,
    #[serde(default)]
    pub disk_probes: BTreeMap<String, Probe>,
    /// By the uid of each pod with claims.
    #[serde(default)]
    pub pod_probes: BTreeMap<String, Probe>,
}

/// How the last test of a disk or of a pod's claims has gone.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Probe {
    /// When the last one has ended.
    pub time: Option<Timestamp>,
    pub hangs: bool,
    /// Why it takes no writes.
    pub refusal: Option<String>,
}

impl Probe {
    pub(super) fn of<T>(latest: &Latest<T>, refusal: impl FnOnce(&T) -> Option<String>) -> Probe {
        Probe { time: latest.time, hangs: latest.value.is_none(), refusal: latest.value.as_deref().and_then(refusal) }
    }
}

#[derive(Clone)]
pub struct VolumeUse {
    /// Why it takes no writes.
    pub refusal: Option<String>,
    pub name: String,
    pub claim: Option<Key>,
    /// Whether it is part of the pod's ephemeral storage.
    pub is_ephemeral: bool,
    pub space: Space,
    /// Whether all claims of the pod are empty, although it has written files.
    pub is_bypassed: bool,
    is_empty: bool,
}

/// By the uid of the pod.
pub type Volumes = BTreeMap<String, Vec<VolumeUse>>;

pub fn metrics(volumes: &Volumes) -> String {
    let mut samples = Samples::default();
    let mut seen = BTreeSet::new();
    for VolumeUse { claim, space, .. } in volumes.values().flatten() {
        let Some(claim) = claim.as_ref().filter(|claim| seen.insert(*claim)) else { continue };
        let labels = labels(&[("namespace", &claim.namespace), ("persistentvolumeclaim", &claim.name)]);
        for (name, value) in [
            ("capacity_bytes", space.capacity),
            ("used_bytes", space.used.bytes),
            ("available_bytes", space.available),
            ("inodes", space.inodes),
            ("inodes_used", space.used.inodes),
            ("inodes_free", space.inodes_free),
        ] {
            samples.add(&format!("kubelet_volume_stats_{name}"), &labels, value);
        }
    }
    samples.into_text()
}

/// The running pods of a node, in groups that are measured apart: one for each pod with claims, and one for the others.
pub fn groups(snapshot: &Snapshot, node: &str) -> BTreeMap<String, Vec<Arc<Object>>> {
    let mut groups = BTreeMap::<String, Vec<_>>::new();
    for pod in snapshot
        .indexed(POD, &format!("spec.nodeName={node}"))
        .filter(|pod| pod.field("status.phase") == Some("Running"))
    {
        let has_claims = !bound_to(&pod.value(), |key| snapshot.get(key)).is_empty();
        groups.entry(if has_claims { pod.meta.uid.clone() } else { String::new() }).or_default().push(Arc::clone(pod));
    }
    groups
}

pub fn measure(snapshot: &Snapshot, host: &Host, pods: &[Arc<Object>]) -> Volumes {
    let mut found = Volumes::new();
    for pod in pods {
        let paths = host.volumes_of(&pod.meta.uid).unwrap_or_default();
        for volume in list(&pod.value()["spec"]["volumes"]) {
            let name = volume["name"].as_str().unwrap_or_default();
            let Some(path) = paths.get(name) else { continue };
            let own = volume.get("ephemeral").map(|_| format!("{}-{name}", &*pod.key.name));
            let claim = volume["persistentVolumeClaim"]["claimName"].as_str().or(own.as_deref());
            let claim = claim.and_then(|name| snapshot.find(CLAIM, &pod.key.namespace, name));
            let is_of_pod = ["emptyDir", "configMap", "secret", "projected", "downwardAPI"]
                .iter()
                .any(|kind| volume[*kind].is_object());
            let space = match claim {
                Some(claim) => of_claim(snapshot, claim, path),
                None if is_of_pod => Space::of_directory(path),
                None => None,
            };
            let Some(space) = space else { continue };
            let is_ephemeral =
                volume.get("emptyDir").is_some_and(|empty| empty["medium"].as_str().is_none_or(str::is_empty));
            let refusal = claim
                .filter(|_| is_written(&pod.value(), volume))
                .and_then(|claim| refusal(snapshot, claim, path, &space));
            let claim = claim.map(|claim| claim.key.clone());
            found.entry(pod.meta.uid.clone()).or_default().push(VolumeUse {
                name: name.into(),
                claim,
                is_ephemeral,
                space,
                refusal,
                is_bypassed: false,
                is_empty: space.used.inodes <= EMPTY_INODES_MAX && has_no_files(path),
            });
        }
    }
    for container in host.running_containers() {
        let Some(volumes) = found.get_mut(&*container.pod) else { continue };
        let claims = Vec::from_iter(volumes.iter().filter(|volume| volume.claim.is_some()));
        if !claims.is_empty() && claims.iter().all(|claim| claim.is_empty) && host.has_written_files(&container) {
            volumes.iter_mut().for_each(|volume| volume.is_bypassed = true);
        }
    }
    found
}

fn is_written(pod: &Value, volume: &Value) -> bool {
    let mut mounts = list(&pod["spec"]["containers"]).iter().flat_map(|container| list(&container["volumeMounts"]));
    volume["persistentVolumeClaim"]["readOnly"] != true
        && mounts.any(|one| one["name"] == volume["name"] && one["readOnly"] != true)
}

/// The test of its disk speaks for a plain directory, unless that has a limit of its own.
fn refusal(snapshot: &Snapshot, claim: &Object, path: &Path, space: &Space) -> Option<String> {
    let volume = snapshot.find(VOLUME, "", claim.value()["spec"]["volumeName"].as_str()?)?;
    let name = &claim.key.name;
    if is_plain_directory(volume) {
        // Metadata counts against the limit too, so writes fail before all of it is used.
        let least = (space.capacity / 100 * FREE_PERCENT_MIN).max(FREE_BYTES_MIN.min(space.capacity / 5));
        let is_full =
            volume.meta.annotation(ENFORCE_SIZE).is_some() && space.capacity.saturating_sub(space.used.bytes) < least;
        return is_full.then(|| format!("claim {name} is full"));
    }
    let spec = &volume.value()["spec"];
    let is_read_only = list(&spec["mountOptions"]).contains(&json!("ro"))
        || spec["accessModes"] == json!(["ReadOnlyMany"])
        || spec.as_object()?.values().any(|source| source["readOnly"] == true);
    if is_read_only { None } else { super::disks::refusal_of(path, &[]).map(|why| format!("claim {name}: {why}")) }
}

/// Whether it has at most empty directories.
fn has_no_files(volume: &Path) -> bool {
    let is_empty = |entry: DirEntry| {
        entry.file_type().is_ok_and(|kind| kind.is_dir())
            && read_dir(entry.path()).is_ok_and(|mut inner| inner.next().is_none())
    };
    read_dir(volume).is_ok_and(|entries| entries.flatten().all(is_empty))
}

/// Whether a volume shares the file system of its node's other volumes.
pub fn is_plain_directory(volume: &Object) -> bool {
    stead_control::is_directory(volume) && !replicas::is_replicated(volume)
}

/// A directory has the size of its claim, and no more room than its disk.
fn of_claim(snapshot: &Snapshot, claim: &Object, path: &Path) -> Option<Space> {
    let volume = snapshot
        .find(VOLUME, "", claim.value()["spec"]["volumeName"].as_str()?)
        .filter(|volume| is_reserved_for(volume, claim))?;
    if !is_plain_directory(volume) {
        return Space::of_disk(path);
    }
    let capacity = Quantity::from_value(&volume.value()["spec"]["capacity"]["storage"]).ok()?.value().unsigned_abs();
    let space = Space::of_directory(path)?;
    Some(Space { capacity, available: space.available.min(capacity.saturating_sub(space.used.bytes)), ..space })
}
