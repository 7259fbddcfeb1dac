//! Finds the data that the objects of a cluster name: what a backup has to copy, and what it cannot.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use stead_api::{Key, Object};
use stead_control::names::{CLAIM, DIRECTORY_PROVISIONER, NODE, POD, SNAPSHOT_CONTENT, VOLUME};
use stead_file_tree::copy::{Copied, Copies, Exclusions};
use stead_host::{named_disks, volumes_disk, workspace};
use stead_json::Value;
use stead_kinds::persistentvolume::directory::{self, EXCLUDE_FROM_BACKUP};
use stead_store::Snapshot;

use crate::manifest::{self, ELSEWHERE, FOR_UPLOAD, Gap, STATIC, Volume};

const MISSING_SHOWN_MAX: usize = 5;

#[derive(Default)]
pub struct Inventory {
    pub volumes: Vec<Volume>,
    /// The directories to copy, by their name in the archive.
    pub sources: BTreeMap<String, Source>,
    /// The directories that objects name and that do not exist.
    missing: Vec<String>,
}

pub struct Source {
    pub path: PathBuf,
    pub excluded: Exclusions,
}

enum Data {
    Directory {
        member: String,
        path: PathBuf,
    },
    Static(PathBuf),
    LeftOut(String),
    Elsewhere(String),
    /// It has none yet, or is giving it up.
    Nothing,
}

struct Machine<'a> {
    snapshot: &'a Snapshot,
    data_dir: &'a Path,
    nodes: Vec<String>,
}

pub fn snapshot_of(objects: &[(String, Value)]) -> Result<Snapshot> {
    let registry = stead_kinds::Registry::with([]);
    let decode = |(kind, value): &(String, Value)| {
        let kind = [VOLUME, SNAPSHOT_CONTENT, CLAIM, NODE, POD].into_iter().find(|known| known == kind)?;
        let key = Key::new(
            kind,
            value["metadata"]["namespace"].as_str().unwrap_or_default(),
            value["metadata"]["name"].as_str()?,
        );
        Object::of_value(key, value, &registry.fields(kind)).ok()
    };
    let objects = objects.iter().map(decode).collect::<Option<Vec<_>>>().context("an object is malformed")?;
    Ok(Snapshot::restored(objects.iter().map(Object::revision).max().unwrap_or(0), objects.into_iter()))
}

impl Inventory {
    /// # Errors
    /// If data is missing that an object says is on this machine.
    pub fn take(snapshot: &Snapshot, data_dir: &Path) -> Result<Inventory> {
        let inventory = Inventory::of_what_is_there(snapshot, data_dir);
        let missing = &inventory.missing;
        ensure!(
            missing.is_empty(),
            "{} volumes are missing: {}; mount their disk, delete their objects, or annotate their claims with {EXCLUDE_FROM_BACKUP}=true",
            missing.len(),
            missing[..missing.len().min(MISSING_SHOWN_MAX)].join(", ")
        );
        if let Some(volume) = inventory.volumes.iter().find(|volume| volume.gap() == Some(Gap::Unreadable)) {
            bail!("{}", volume.left_out.as_deref().unwrap_or_default());
        }
        Ok(inventory)
    }

    /// Lists missing data as left out.
    pub fn of_what_is_there(snapshot: &Snapshot, data_dir: &Path) -> Inventory {
        let machine = Machine { snapshot, data_dir, nodes: workspace::node_names(data_dir) };
        let mut inventory = Inventory::default();
        let mut named = BTreeSet::new();
        for object in [VOLUME, SNAPSHOT_CONTENT].into_iter().flat_map(|kind| snapshot.list(kind, "")) {
            named.insert(directory::name(object));
            inventory.add_object(&machine, object);
        }
        // The policy Retain, and a repair, leave directories without an object.
        let unnamed = |name: String| Volume { name, of: "no object".into(), ..Volume::default() };
        for node in &machine.nodes {
            let mounted = volumes_disk::require(&workspace::volumes_directory(data_dir, node));
            let names = mounted.and_then(|()| workspace::volume_names(data_dir, node)).unwrap_or_else(|error| {
                let all = Volume { of: format!("the volumes of node {node}"), ..unnamed(manifest::member(node, "*")) };
                inventory.leave_out(all, Gap::Unreadable, &error.to_string());
                Vec::new()
            });
            for name in names.into_iter().filter(|name| !named.contains(name)) {
                let member = manifest::member(node, &name);
                let source =
                    Source { path: workspace::volume_path(data_dir, node, &name), excluded: Exclusions::default() };
                inventory.add(unnamed(name), member, source);
            }
        }
        inventory
    }

    fn add_object(&mut self, machine: &Machine, object: &Object) {
        let mut volume =
            Volume { name: directory::name(object), of: manifest::user_of(&object.value()), ..Volume::default() };
        let (member, path) = match machine.data_of(object) {
            Data::Nothing => return,
            Data::LeftOut(why) => return self.leave_out(volume, Gap::ByDesign, &why),
            Data::Elsewhere(why) => return self.leave_out(volume, Gap::Elsewhere, &why),
            Data::Directory { member, path } => (member, path),
            Data::Static(path) => (format!("{STATIC}/{}", volume.name), volume.path.insert(path).clone()),
        };
        // The copy of a data directory can read the disks of its original, but cannot pause their pods.
        let is_foreign =
            volume.path.is_none() && path.parent().is_some_and(|disk| volumes_disk::require(disk).is_err());
        // It says so itself, and must not keep the volumes from being backed up after the loss of a disk.
        if object.key.kind == SNAPSHOT_CONTENT && directory::error(object).is_some() && !path.is_dir() {
            return self.leave_out(volume, Gap::ByDesign, "the snapshot is missing on its node");
        }
        if !path.is_dir() || is_foreign {
            self.missing.push(format!("{} ({})", path.display(), volume.of));
            let why = format!("{} is missing; is its disk mounted?", path.display());
            return self.leave_out(volume, Gap::Unreadable, &why);
        }
        let excluded = machine.claim_of(object).map_or(Ok(Exclusions::default()), |claim| Exclusions::of_claim(claim));
        volume.warning = excluded.clone().err();
        self.add(volume, member, Source { path, excluded: excluded.unwrap_or_default() });
    }

    fn leave_out(&mut self, mut volume: Volume, gap: Gap, why: &str) {
        volume.leave_out(gap, why);
        self.volumes.push(volume);
    }

    /// Finishes the copies with `finish`, and returns the volumes as those have them. `places` has their targets by
    /// member.
    pub fn complete(
        mut self,
        copies: Copies,
        places: &BTreeMap<String, PathBuf>,
        finish: fn(Copies) -> io::Result<BTreeMap<PathBuf, Copied>>,
    ) -> Result<Vec<Volume>> {
        for volume in &mut self.volumes {
            let Some(place) = volume.member.as_ref().map(|member| &places[member]) else { continue };
            match copies.failure(place) {
                Some(why) => volume.leave_out(Gap::Unreadable, why),
                // The claim may have changed its annotation since the copy began.
                None => volume.excluded = copies.exclusions(place),
            }
        }
        let copied = finish(copies)?;
        for volume in &mut self.volumes {
            let copied = volume.member.as_ref().map(|member| copied[&places[member]]).unwrap_or_default();
            volume.files = copied.files;
            volume.bytes = copied.bytes;
        }
        Ok(self.volumes)
    }

    /// Several snapshots may have one directory.
    fn add(&mut self, volume: Volume, member: String, source: Source) {
        if self.sources.insert(member.clone(), source).is_none() {
            self.volumes.push(Volume { member: Some(member), ..volume });
        }
    }
}

impl<'a> Machine<'a> {
    fn data_of(&self, object: &Object) -> Data {
        let claim = self.claim_of(object);
        let spec = &object.value()["spec"];
        let is_directory = match object.key.kind {
            VOLUME => stead_control::is_directory(object),
            _ => object.meta.finalizers.iter().any(|one| one == DIRECTORY_PROVISIONER),
        };
        let path = spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str());
        match (claim, path) {
            (Some(claim), _) if directory::is_excluded_from_backup(claim) => {
                Data::LeftOut(format!("its claim has {EXCLUDE_FROM_BACKUP}"))
            }
            _ if is_directory => self.of_directory(object),
            (Some(claim), Some(path)) => self.of_static(object, claim, Path::new(path)),
            _ if object.key.kind == VOLUME && spec["claimRef"]["uid"].is_null() => Data::Nothing,
            (None, Some(_)) => Data::LeftOut("it is a static volume whose claim was deleted".into()),
            _ => Data::LeftOut(
                match (spec["nfs"]["server"].as_str(), spec["csi"]["driver"].as_str().or(spec["driver"].as_str())) {
                    (Some(server), _) => format!("it is on the NFS server {server}"),
                    (_, Some(driver)) => format!("it belongs to the CSI driver {driver}"),
                    _ => "its kind of storage cannot be copied".into(),
                },
            ),
        }
    }

    fn claim_of(&self, volume: &Object) -> Option<&'a Arc<Object>> {
        let reference = &volume.value()["spec"]["claimRef"];
        let claim = self.snapshot.find(CLAIM, reference["namespace"].as_str()?, reference["name"].as_str()?)?;
        Some(claim).filter(|claim| reference["uid"].as_str().is_none_or(|uid| uid == claim.meta.uid))
    }

    fn of_directory(&self, object: &Object) -> Data {
        let node = stead_node::node_of_directory(object).unwrap_or_default();
        let member = manifest::member(&node, &directory::name(object));
        let path = workspace::volume_path(self.data_dir, &node, &directory::name(object));
        if stead_node::is_being_reclaimed(object) {
            Data::Nothing
        } else if !self.nodes.contains(&node) {
            Data::Elsewhere(format!("it {ELSEWHERE}, node {node}"))
        } else if workspace::thin_path(&path).is_dir() {
            Data::LeftOut(FOR_UPLOAD.into())
        } else if directory::is_made(object) || path.is_dir() {
            Data::Directory { member, path }
        } else {
            Data::Nothing
        }
    }

    fn of_static(&self, volume: &Object, claim: &Object, path: &Path) -> Data {
        let spec = &volume.value()["spec"];
        let real = path.canonicalize();
        let has_data_dir = |real: &Path| {
            let mut disks = named_disks::usable(self.data_dir).into_iter().flat_map(|disk| disk.link().canonicalize());
            self.data_dir.canonicalize().is_ok_and(|own| own.starts_with(real) || real.starts_with(own.join("nodes")))
                || disks.any(|disk| disk.starts_with(real) || real.starts_with(disk))
        };
        let why = match &real {
            _ if !self.is_here(volume, claim) => return Data::Elsewhere(format!("{} {ELSEWHERE}", path.display())),
            _ if spec["volumeMode"] == "Block" => "is a device",
            Ok(real) if !real.is_dir() => "is not a directory",
            Ok(real) if ["/proc", "/sys", "/dev"].iter().any(|kernel| real.starts_with(kernel)) => {
                "belongs to the kernel"
            }
            Ok(real) if has_data_dir(real) => "overlaps with the data directory",
            // The first pod creates it.
            Err(error)
                if error.kind() == io::ErrorKind::NotFound
                    && spec["hostPath"].is_object()
                    && spec["hostPath"]["type"] != "Directory" =>
            {
                "does not exist"
            }
            _ => return Data::Static(path.to_owned()),
        };
        Data::LeftOut(format!("{} {why}", path.display()))
    }

    /// A path that several machines may have is where the pods of its claim are.
    fn is_here(&self, volume: &Object, claim: &Object) -> bool {
        let is_own = |node: &str| self.nodes.iter().any(|own| own == node);
        let reached = self.snapshot.list(NODE, "").filter(|node| stead_control::reaches(volume, node));
        let (own, others): (Vec<_>, Vec<_>) = reached.partition(|node| is_own(&node.key.name));
        let is_user_elsewhere = |pod: &Arc<Object>| {
            pod.field("spec.nodeName").is_some_and(|node| !node.is_empty() && !is_own(node))
                && stead_kinds::pod::references(&pod.view())
                    .iter()
                    .any(|(kind, name)| *kind == CLAIM && **name == *claim.key.name)
        };
        !own.is_empty() && (others.is_empty() || !self.snapshot.list(POD, &claim.key.namespace).any(is_user_elsewhere))
    }
}
