//! The objects that a recovery goes by: those of the running cluster, of a stopped server or of a backup.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use stead_api::{Key, Object};
use stead_backup_format::inventory::snapshot_of;
use stead_backup_restic::{Access, Identity};
use stead_client::Client;
use stead_control::facts::ordinal::ordinal_in;
use stead_control::facts::volume::{claim_of, is_bound};
use stead_control::facts::{cluster, list};
use stead_control::names::{CLAIM, NAMESPACE, NODE, REPOSITORY, SECRET, STATEFUL_SET, VOLUME};
use stead_host::named_disks::inheritance::ORPHAN_INFIX;
use stead_json::Value;
use stead_kinds::persistentvolume::replicas::Replicas;
use stead_kinds::persistentvolume::{SHARED_FROM, directory};
use stead_planner::claims::{Claims, KINDS, claims_in, key_of, name_of};
use stead_planner::history::History;
use stead_recovery::findings::{Orphan, Volume, VolumeKind};
use stead_store::Snapshot;
use stead_transfer::jobs::opening::access_to;
use stead_transfer::repository::identity;

use crate::commands::backup::identity::of_running;
use crate::commands::backup::repository;
use crate::commands::volume::copies::Kind;
use crate::commands::volume::{copies, dismiss};

const REPORT_TIMEOUT: Duration = Duration::from_secs(75);
const POLL_EVERY: Duration = Duration::from_millis(200);

pub struct StaticVolume {
    pub name: String,
    pub claim: String,
    pub path: PathBuf,
}

#[derive(Default)]
pub struct Objects {
    /// It has at least the nodes and the volumes.
    pub snapshot: Snapshot,
    pub(super) is_live: bool,
    pub(super) sets: Vec<Value>,
    pub(super) repositories: Vec<Access>,
    pub(super) identity: Option<Identity>,
}

impl Objects {
    pub fn of_running(data_dir: &Path) -> Result<Objects> {
        let client = Client::new(data_dir);
        let mut values = Vec::new();
        for kind in [NODE, VOLUME, CLAIM] {
            values.extend(client.objects(kind, "")?.into_iter().map(|value| (kind.to_owned(), value)));
        }
        Ok(Objects {
            snapshot: snapshot_of(&values)?,
            is_live: true,
            sets: client.objects(STATEFUL_SET, "")?,
            repositories: repository::of_cluster(data_dir)?,
            identity: Some(of_running(data_dir)?),
        })
    }

    pub fn of_snapshot(snapshot: Snapshot) -> Objects {
        Objects {
            is_live: false,
            sets: snapshot.list(STATEFUL_SET, "").map(|set| set.value()).collect(),
            repositories: snapshot.list(REPOSITORY, "").filter_map(|one| access_to(&snapshot, one).ok()).collect(),
            identity: snapshot.get(&cluster::key()).map(|namespace| identity::of(&namespace.value())),
            snapshot,
        }
    }

    /// Those of a backup that tell its machines, its volumes and its repositories.
    pub fn of_backup(all: &stead_planner::selection::Objects) -> Objects {
        let registry = stead_kinds::Registry::with([]);
        let wanted = all.iter().filter(|(key, _)| [NODE, VOLUME, NAMESPACE, REPOSITORY, SECRET].contains(&key.kind));
        let objects: Vec<Object> = wanted
            .filter_map(|(key, value)| Object::of_value(key.clone(), value, &registry.fields(key.kind)).ok())
            .collect();
        Objects::of_snapshot(Snapshot::restored(
            objects.iter().map(Object::revision).max().unwrap_or(0),
            objects.into_iter(),
        ))
    }

    pub fn claims(&self) -> Claims {
        claims_in(&stead_planner::application::in_namespace(&self.snapshot, "", KINDS))
    }

    /// A line for each restore that holds up pods.
    pub fn pending_restores(&self) -> Vec<String> {
        let volumes = self.snapshot.list(VOLUME, "");
        let commands =
            BTreeSet::from_iter(volumes.filter_map(|volume| volume.meta.annotation(directory::RESTORE_COMMAND)));
        let advice = |command| format!("new pods wait for a restore; if that was interrupted, run `{command}`");
        commands.into_iter().map(advice).collect()
    }

    /// The volumes of claims that are on one machine's disk.
    pub fn volumes(&self) -> Vec<Volume> {
        self.snapshot.list(VOLUME, "").filter_map(|volume| self.describe(volume)).collect()
    }

    /// The bound `local` and `hostPath` volumes that Stead has not provisioned. No node reports on their directories.
    pub fn static_volumes(&self) -> Vec<StaticVolume> {
        let mut all = Vec::new();
        for volume in self.snapshot.list(VOLUME, "").filter(|one| is_bound(one) && !stead_control::is_directory(one)) {
            let spec = &volume.value()["spec"];
            let path = spec["local"]["path"].as_str().or(spec["hostPath"]["path"].as_str());
            if let Some((path, claim)) = path.zip(claim_of(volume)) {
                all.push(StaticVolume { name: volume.key.name.to_string(), claim: name_of(&claim), path: path.into() });
            }
        }
        all
    }

    fn describe(&self, volume: &Object) -> Option<Volume> {
        let value = volume.value();
        let is_on_disk = value["spec"]["hostPath"].is_object() || value["spec"]["local"].is_object();
        let claim = claim_of(volume).filter(|_| is_on_disk && value["status"]["phase"] == "Bound")?;
        let kind = if let Some(record) = Replicas::of(volume) {
            VolumeKind::Replicated { is_in_sync: record.is_in_sync(), peer: record.peer }
        } else if !stead_control::is_directory(volume) || volume.meta.annotation(SHARED_FROM).is_some() {
            VolumeKind::Static
        } else {
            self.policy_for(&claim.namespace, &claim.name).map_or(VolumeKind::Directory, VolumeKind::Replaced)
        };
        Some(Volume {
            name: volume.key.name.to_string(),
            disk: stead_kinds::persistentvolume::disks::disk_of(&volume.key.name).map(str::to_owned),
            claim: format!("{}/{}", claim.namespace, claim.name),
            node: stead_node::node_of_directory(volume)?,
            kind,
            is_missing: directory::is_made(volume) && directory::error(volume).is_some(),
            is_claim_deleted: self.snapshot.get(&claim).is_some_and(|claim| claim.meta.is_deleting()),
            ..Volume::default()
        })
    }

    fn policy_for(&self, namespace: &str, claim: &str) -> Option<String> {
        for set in self.sets.iter().filter(|set| set["metadata"]["namespace"] == namespace) {
            for template in list(&set["spec"]["volumeClaimTemplates"]) {
                let prefix =
                    format!("{}-{}", template["metadata"]["name"].as_str()?, set["metadata"]["name"].as_str()?);
                if ordinal_in(&prefix, claim).is_some() {
                    let policy = set["metadata"]["annotations"]["stead.local/lost-volume"].as_str()?;
                    return (policy != "Wait").then(|| policy.to_owned());
                }
            }
        }
        None
    }
}

fn is_dismissed(client: Client, copy: &copies::Data) -> Result<bool> {
    let volume = client.object(&Key::new(VOLUME, "", &copy.directory))?.unwrap_or_default();
    Ok(dismiss::tokens_in(&volume).get(&copy.node) == Some(&copy.token))
}

/// Whether an orphan is known not to be the present data of its claim: it was set aside, or the claim has left it.
fn is_rejected(client: Client, claim: &str, orphan: &copies::Data) -> Result<bool> {
    let history = History::of(&client.object(&key_of(claim))?.unwrap_or_default());
    Ok(orphan.is_given_up || orphan.directory.contains(ORPHAN_INFIX) || history.last_with(&orphan.token).is_some())
}

/// Asks these machines of the running cluster for further directories of the volumes. Returns those that have told.
pub fn find_copies(data_dir: &Path, nodes: &[&str], volumes: &mut [Volume]) -> Result<Vec<String>> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let listing = copies::of_nodes(data_dir, |node| nodes.contains(&node))?;
    for data in listing.data {
        if data.kind == Kind::Orphan
            && let Some(volume) = volumes.iter_mut().find(|volume| data.of.as_ref() == Some(&volume.claim))
            && !is_rejected(Client::new(data_dir), &volume.claim, &data)?
        {
            volume.orphan = Some(Orphan { node: data.node, directory: data.directory });
            continue;
        }
        let Some(volume) = volumes.iter_mut().find(|volume| volume.name == data.directory) else { continue };
        match data.kind {
            Kind::Newer if !is_dismissed(Client::new(data_dir), &data)? => volume.moved_to = Some(data.node),
            Kind::Stale | Kind::Diverged | Kind::Newer => volume.copy_on = Some(data.node),
            Kind::Claim if data.is_confirmed => volume.is_missing = false,
            Kind::Claim if volume.kind != VolumeKind::Static && listing.nodes.contains(&data.node) => {
                volume.is_missing = is_reported_missing(Client::new(data_dir), &volume.name, deadline)?;
            }
            _ => {}
        }
    }
    Ok(listing.nodes)
}

/// A node compares its disk with the objects once a minute.
fn is_reported_missing(client: Client, name: &str, deadline: Instant) -> Result<bool> {
    loop {
        let volume = client.object(&Key::new(VOLUME, "", name))?.unwrap_or_default();
        let annotations = &volume["metadata"]["annotations"];
        let is_made = annotations[directory::DIRECTORY_MADE] == "true";
        let is_reported = annotations[directory::DIRECTORY_ERROR].is_string();
        if !is_made || is_reported || Instant::now() >= deadline {
            return Ok(is_made && is_reported);
        }
        std::thread::sleep(POLL_EVERY);
    }
}
