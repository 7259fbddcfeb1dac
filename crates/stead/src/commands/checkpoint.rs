//! `stead checkpoint` and `stead reset`. A checkpoint is an archive with volumes, kept in the data directory.
//!
//! Guarantees: a reset gives nothing up before the whole checkpoint is unpacked, verified and on disk. After one that
//! was interrupted no server starts until it is repeated. Volumes that the checkpoint has left out, and static ones,
//! stay as they are.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, ensure};
use stead_backup_format::archive::{Archive, name_of};
use stead_backup_format::manifest;
use stead_backup_format::manifest::Manifest;
use stead_backup_format::reset::{UNFINISHED, check_no_reset, unfinished};
use stead_cli::flags::{Checkpoint, Reset};
use stead_client::settings::{Running, Settings};
use stead_client::{Client, profile, rights};
use stead_file_tree::copy::sync_file_systems;
use stead_host::workspace::Workspace;
use stead_host::{LogDirectory, forget_identity, named_disks, volumes_disk, workspace, xfs_disk};
use stead_io::files;
use stead_kinds::persistentvolume::disks;
use stead_planner::history::Restore;
use stead_store_disk::exported;

use super::catalog::notes;
use super::lifecycle;
use super::lifecycle::wait;
use super::restore::objects;
use super::restore::objects::Changes;
use crate::terminal::confirm::Consent;
use crate::{complain, tell};

const DIRECTORY: &str = "checkpoints";
/// More than a server writes while it stops. So watches of before are told to list again.
const REVISIONS_SKIPPED: u64 = 1_000_000;

fn file_of(data_dir: &Path, name: &str) -> PathBuf {
    data_dir.join(DIRECTORY).join(format!("{name}.tar"))
}

/// Returns the revision of the running cluster.
fn check_one_machine(data_dir: &Path) -> Result<u64> {
    let others = Client::new(data_dir).get("/api/v1/nodes?labelSelector=stead.local/joined")?;
    let own = workspace::node_names(data_dir);
    let is_own = |node: &stead_json::Value| own.iter().any(|name| node["metadata"]["name"] == **name);
    let has_replicas = |node: &String| {
        fs::read_dir(workspace::volumes_directory(data_dir, node).join(".replicas"))
            .is_ok_and(|mut all| all.next().is_some())
    };
    let is_alone = stead_control::facts::list(&others["items"]).iter().all(is_own) && !own.iter().any(has_replicas);
    ensure!(
        is_alone && profile::description(data_dir)["etcd"].is_null(),
        "checkpoints are for a cluster on one machine; use `stead backup --to`"
    );
    Ok(others["metadata"]["resourceVersion"].as_str().unwrap_or_default().parse()?)
}

pub fn run(asked: &Checkpoint) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    rights::check(data_dir)?;
    let Some(name) = &asked.name else { return list(data_dir) };
    let file = file_of(data_dir, name);
    check_no_reset(data_dir)?;
    if asked.delete {
        ensure!(file.exists(), "there is no checkpoint {name}");
        return Ok(fs::remove_file(file)?);
    }
    ensure!(!file.exists(), "there is a checkpoint {name}; `stead checkpoint --delete {name}` makes room for another");
    check_one_machine(data_dir)?;
    files::make_dirs(&data_dir.join(DIRECTORY), 0o700)?;
    super::backup::hook_failure::HookFailure::check(&super::backup::write_archive(data_dir, true, &file)?)
}

fn list(data_dir: &Path) -> Result<()> {
    let mut all = Vec::new();
    for entry in fs::read_dir(data_dir.join(DIRECTORY)).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().strip_suffix(".tar").map(str::to_owned);
        let facts = entry.metadata()?;
        let time = jiff::Timestamp::try_from(facts.modified()?)?;
        all.extend(name.map(|name| (time, name, facts.len().div_ceil(1 << 20))));
    }
    all.sort();
    all.iter().for_each(|(time, name, mebibytes)| tell!("{name}\t{time:.0}\t{mebibytes} MiB"));
    Ok(())
}

pub fn reset(asked: &Reset) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let name = &asked.name;
    rights::check(data_dir)?;
    ensure!(file_of(data_dir, name).exists(), "there is no checkpoint {name}; `stead checkpoint` lists them");
    confirm_reset(asked)?;
    let begun = Instant::now();
    let running = Running::of(data_dir).ok();
    let resumed = unfinished(data_dir);
    let revision = resumed
        .as_ref()
        .map_or_else(|| check_one_machine(data_dir).map(|now| now + REVISIONS_SKIPPED), |(_, next)| Ok(*next))?;
    xfs_disk::mount(data_dir)?;
    workspace::sweep(data_dir, &workspace::find(data_dir));
    let unpacked = Unpacked::of(data_dir, name, revision)?;
    if resumed.is_none() {
        lifecycle::stop(data_dir, Some(0))?;
    }
    let lock = fs::File::open(data_dir.join("lock"))?;
    ensure!(lock.try_lock().is_ok(), "the cluster was started again meanwhile; repeat the command");
    files::write_private(&data_dir.join(UNFINISHED), &serde_json::to_vec(&(name, revision))?)?;
    unpacked.put_in_place(data_dir)?;
    files::rename(&data_dir.join(UNFINISHED), &unpacked.workspace.directory().join(UNFINISHED))?;
    fs::File::open(data_dir)?.sync_all()?;
    drop(lock);
    start(data_dir, running)?;
    notes::spread_elsewhere(Client::new(data_dir))?;
    wait::as_asked(data_dir, &asked.wait)?;
    tell!("the cluster is back at {name} ({} ms)", begun.elapsed().as_millis());
    Ok(())
}

fn start(data_dir: &Path, before: Option<Running>) -> Result<()> {
    if before.as_ref().is_some_and(|before| before.is_service) {
        let started = std::process::Command::new("systemctl").args(["restart", &profile::unit(data_dir)]).status()?;
        ensure!(started.success(), "the data is reset, but systemd has not started the cluster");
        return Ok(());
    }
    let none = Settings::new();
    let flags = before.iter().flat_map(|before| before.passing(&none)).map(|(flag, value)| format!("{flag}={value}"));
    let no_node = (profile::description(data_dir)["nodes"] == 0).then(|| "--no-node".into());
    lifecycle::start_with(data_dir, &Vec::from_iter(flags.chain(no_node)))
}

struct Unpacked {
    workspace: Workspace,
    manifest: Manifest,
    /// From the workspace to the data directory.
    moves: Vec<(PathBuf, PathBuf)>,
}

impl Unpacked {
    fn of(data_dir: &Path, name: &str, revision: u64) -> Result<Unpacked> {
        for node in workspace::node_names(data_dir) {
            volumes_disk::require(&workspace::volumes_directory(data_dir, &node))?;
        }
        named_disks::all(data_dir).iter().try_for_each(named_disks::NamedDisk::require)?;
        let workspace = Workspace::create(data_dir)?;
        let record = workspace.directory();
        let mut moves = vec![(record.join(exported::FILE), data_dir.join(exported::FILE))];
        let mut archive = Archive::open(&file_of(data_dir, name), None, Some(&record))?;
        archive.read_volumes(|member| {
            let Some(node) = manifest::node_of(member) else { return Ok(None) };
            let place = workspace.beside_volume(node, name_of(member))?.join(name_of(member));
            moves.push((place.clone(), workspace::volume_path(data_dir, node, name_of(member))));
            Ok(Some(place))
        })?;
        archive.check_volumes()?;
        let then = profile::description(&record);
        let now = profile::description(data_dir);
        let is_same = ["serviceCidr", "podCidr", "ipv6"].iter().all(|range| then[*range] == now[*range]);
        ensure!(
            is_same,
            "the cluster had other address ranges then; `stead restore` makes a new cluster of the checkpoint"
        );
        let restores = restores_of(&archive.contents.manifest);
        let changes = Changes { restart_at: Some(revision), restores, ..Changes::default() };
        objects::adapt(&record.join(exported::FILE), &changes)?;
        sync_file_systems(moves.iter().map(|(from, _)| from.clone()))?;
        Ok(Unpacked { workspace, manifest: archive.contents.manifest, moves })
    }

    /// What is replaced goes into the workspace, and is deleted with it.
    fn put_in_place(&self, data_dir: &Path) -> Result<()> {
        let discard = |path: PathBuf, into: &Path| {
            if path.exists() { fs::rename(path, into.join(workspace::new_uuid()?)) } else { Ok(()) }
        };
        let store = data_dir.join("store");
        for path in [stead_store_disk::disk::witness_path(&store), data_dir.join("kubeconfig"), store] {
            discard(path, &self.workspace.directory())?;
        }
        for node in workspace::node_names(data_dir) {
            let directory = data_dir.join("nodes").join(&node);
            LogDirectory::of_machine().remove_node(&directory)?;
            if directory.join("sandboxes").exists() {
                stead_io::tree::remove(directory.join("sandboxes"))?;
            }
            let volumes = workspace::volumes_directory(data_dir, &node);
            let forget = |name: &str| forget_identity(&disks::directory_on(&volumes, disks::disk_of(name)), name);
            for name in workspace::volume_names(data_dir, &node)? {
                let is_foreign = named_disks::arrivals::is_foreign(data_dir, &node, &name);
                let is_own = workspace::is_generated(&name) && !is_foreign;
                if self.manifest.find(&name).map_or(is_own, |volume| volume.member.is_some()) {
                    discard(disks::path_of(&volumes, &name), &self.workspace.beside_volume(&node, &name)?)?;
                    if self.manifest.find(&name).is_none() {
                        forget(&name)?;
                    }
                }
            }
            // A volume that has moved since the checkpoint has left its identity here, too.
            for volume in self.manifest.volumes.iter().filter(|volume| volume.member.is_some()) {
                named_disks::inheritance::give_up(data_dir, &node, name_of(&volume.name))?;
            }
        }
        self.moves.iter().try_for_each(|(from, to)| fs::rename(from, to))?;
        for volume in self.manifest.volumes.iter().filter(|volume| volume.left_out.is_some() || volume.path.is_some()) {
            complain!(
                "stead: {} ({}) is not reset: {}",
                volume.name,
                volume.of,
                volume.left_out.as_deref().unwrap_or("it is a static volume")
            );
        }
        Ok(sync_file_systems(workspace::all_volumes_directories(data_dir).chain([data_dir.to_owned()]))?)
    }
}

/// The backups since the checkpoint have data that the reset gives up.
fn restores_of(manifest: &Manifest) -> BTreeMap<String, Restore> {
    let to = manifest.time.unwrap_or(jiff::Timestamp::UNIX_EPOCH);
    let restore = Restore::new(to, stead_io::clock::now());
    let replaced = manifest.volumes.iter().filter(|volume| volume.member.is_some() && volume.path.is_none());
    replaced.map(|volume| (volume.name.clone(), restore.clone())).collect()
}

pub fn confirm_reset(asked: &Reset) -> Result<()> {
    let question =
        format!("This deletes all that was written to objects and volumes since the checkpoint {}. Go on?", asked.name);
    ensure!(Consent::of(asked.yes).or_given_by_script().ask(&question)?, "nothing was changed");
    Ok(())
}
