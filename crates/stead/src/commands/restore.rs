//! `stead restore`: makes a data directory of a backup. `restore/application.rs` and `restore/part.rs` bring back
//! parts.
//!
//! Guarantees: each volume is unpacked on the disk where it will stay. Nothing gets its place before the whole archive
//! is verified and on disk. Nothing that exists is overwritten.

pub mod accounts;
pub mod addresses;
mod apart;
mod application;
pub mod arguments;
pub mod claim_data;
mod claims;
mod coordination;
pub mod creation;
pub mod directories;
pub(crate) mod extract;
pub mod in_place;
mod kept_files;
pub(crate) mod objects;
mod owner_status;
mod owners;
pub mod part;
mod placement;
mod read_only;
pub mod refill;
mod renaming;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use stead_backup_format::archive::{ALL_NAMESPACES, Archive, Contents, name_of};
use stead_backup_format::manifest;
use stead_backup_format::manifest::Manifest;
use stead_backup_format::restore_notes::{self, Stored};
use stead_backup_format::staging::KEYS;
use stead_backup_format::static_volumes::StaticVolumes;
use stead_backup_restic::{Member, RECORD};
use stead_cli::flags::Restore;
use stead_client::profile::DATA_DIR;
use stead_host::named_disks::inheritance::Remains;
use stead_host::named_disks::{arrivals, inheritance};
use stead_host::workspace::Workspace;
use stead_host::xfs_disk::Disk;
use stead_host::{named_disks, workspace, xfs_disk};
use stead_io::files;
use stead_json::Value;
use stead_kinds::persistentvolume::directory;
use stead_planner::claims::{claims_in, key_of};
use stead_planner::copies::{Arrival, SavedCopy};
use stead_planner::history::Histories;
use stead_planner::target::Target;
use stead_serve::recovery::timeline::NEXT_TIMELINE;
use stead_store_disk::exported;

use self::objects::Changes;
use self::placement::Move;
use super::backup::repository::url_in;
use super::catalog::assembly::Assembly;
use super::catalog::{Catalog, Query, notes};
use super::lifecycle::{UNFINISHED_RESTORE, data_disk};
use crate::complain;

/// The field manager of all that a restore creates.
pub const MANAGER: &str = "stead-restore";

/// Moved last: with it the directory is a cluster's.
const SETTINGS: &str = "cluster.json";
/// `nodes/NODE/volumes`, each of which may be a mount point.
const MOUNT_DEPTH: usize = 3;

/// Gets the directory with the objects and keys of the backup, and fails if they would make a second cluster.
pub type Guard<'a> = &'a dyn Fn(&Path) -> Result<()>;

/// # Errors
/// When the data directory is in use, or the archive is damaged. Nothing is left of it then.
pub fn run(mut asked: Restore, guard: Guard) -> Result<()> {
    let Restore { selector, into_namespace, claim, volume_disk, before, from, .. } = &asked;
    if let Some(text) = arguments::resembles_target(&asked.file) {
        let has_others = [selector, into_namespace, claim, volume_disk].iter().any(|flag| flag.is_some())
            || asked.machines_lost
            || asked.keep_volumes;
        ensure!(!has_others, "these flags need an archive or a repository in place of {text}");
        let target = arguments::target(text, asked.namespace.as_deref(), &asked.cluster.data_dir)?;
        ensure!(
            target.has_built_in_kind() || stead_client::Client::new(&asked.cluster.data_dir).is_up(),
            "{text} is no file, and no cluster is up that could have such an application"
        );
        return application::run(&asked, target);
    }
    ensure!(
        before.is_none()
            && from.is_none()
            && !(asked.dry_run || asked.no_undo)
            && (!asked.yes || into_namespace.is_some()),
        "--before, --from, --dry-run, --no-undo and --yes are for an application such as sts/db or ns/shop; name its kind, too"
    );
    arguments::resolve(&mut asked.file, &asked.cluster.data_dir);
    from_place(&asked, None, guard)
}

/// `stead recover` has chosen the backups already.
pub fn from_place(asked: &Restore, chosen: Option<&Catalog>, guard: Guard) -> Result<()> {
    let needs_url =
        asked.backup.is_some() || asked.of_cluster.is_some() || asked.credentials.is_some() || asked.machines_lost;
    ensure!(
        !needs_url || url_in(&asked.file).is_some(),
        "these flags are for a repository: s3://BUCKET/PATH or local:/DIRECTORY"
    );
    // The parser does not ask for a flag that conflicts with one that is given.
    let is_for_claim = asked.claim.is_some() || asked.into_claim.is_some() || asked.overwrite;
    let is_for_part = is_for_claim || asked.selector.is_some() || asked.into_namespace.is_some();
    ensure!(!is_for_part || asked.namespace.is_some(), "these flags are for a part of a backup, and need --namespace");
    if asked.keep_volumes {
        return replace_objects(asked, guard);
    } else if let Some(namespace) = &asked.namespace {
        return match &asked.claim {
            Some(claim) => refill::run(asked, namespace, claim),
            None => part::restore(asked, namespace),
        };
    }
    let data_dir = &asked.cluster.data_dir;
    let name = asked.cluster.data_dir.display();
    if data_dir.join(SETTINGS).exists() {
        for disk in named_disks::usable(data_dir) {
            let disk = disk.name;
            complain!(
                "stead: `stead delete` would erase the volumes on disk {disk}; `stead disk remove {disk} --keep-data` releases them"
            );
        }
        bail!(
            "{name} has a cluster; name another directory with --data-dir, or replace only its objects with --keep-volumes"
        );
    }
    if let Some(remark) = data_disk::remark_on_missing_disk(data_dir).filter(|_| !asked.is_for_recovery) {
        complain!("stead: {remark}");
    }
    let parse = |text: &String| text.parse::<Disk>().map_err(|why| anyhow!("--volume-disk {text}: {why}"));
    let disk = asked.volume_disk.as_ref().map(parse).transpose()?;
    fs::create_dir_all(data_dir).with_context(|| format!("make {name}"))?;
    // Another restore must not take the disk of this one for a leftover.
    let turn = fs::File::open(data_dir)?;
    ensure!(turn.try_lock().is_ok(), "another restore into {name} is under way");
    remove_leftovers(data_dir)?;
    ensure!(is_unused(data_dir, MOUNT_DEPTH), "{name} is not empty; name another directory with --data-dir");
    fs::File::create(data_dir.join(UNFINISHED_RESTORE))?;
    // If its files cannot be removed now, the mark stays for the next restore or `stead delete`.
    let (backup, completeness) =
        unpack(asked, chosen, disk.as_ref(), guard).inspect_err(|_| drop(remove_unfinished(data_dir)))?;
    let _ = fs::remove_file(data_dir.join(UNFINISHED_RESTORE));
    super::backup::unlisted::note_origin(data_dir, &backup, &asked.file);
    backup.manifest.volumes.iter().filter(|volume| volume.is_notable()).for_each(|volume| complain!("stead: {volume}"));
    if !backup.manifest.has_volumes && backup.objects.keys().any(|key| key.kind == stead_control::names::VOLUME) {
        complain!(
            "stead: the backup was made without --volumes: pods wait until the directories of their volumes are back"
        );
    }
    let flag = if *data_dir == Path::new(DATA_DIR) { String::new() } else { format!(" --data-dir {name}") };
    if !asked.is_for_recovery {
        complain!("{name} has the cluster; start it with `stead up{flag}`");
    }
    completeness
}

/// Removes what the restore of a cluster has left when it was killed.
pub fn give_up(data_dir: &Path) -> Result<()> {
    let name = data_dir.display();
    let turn = fs::File::open(data_dir)?;
    ensure!(turn.try_lock().is_ok(), "a restore into {name} is under way, so nothing is deleted");
    remove_unfinished(data_dir)?;
    crate::tell!("the files of the unfinished restore into {name} are removed");
    Ok(())
}

fn remove_unfinished(data_dir: &Path) -> Result<()> {
    remove_leftovers(data_dir)?;
    remove_empty_directories(data_dir);
    Ok(fs::remove_file(data_dir.join(UNFINISHED_RESTORE))?)
}

/// Whether a directory has nothing but empty directories, down to a depth.
fn is_unused(directory: &Path, depth: usize) -> bool {
    let is_empty = |entry: fs::DirEntry| {
        entry.file_name() == "lost+found"
            || entry.file_name() == UNFINISHED_RESTORE
            || depth == MOUNT_DEPTH && named_disks::is_own_file(&entry.path())
            || depth > 0 && is_unused(&entry.path(), depth - 1)
    };
    fs::read_dir(directory).is_ok_and(|mut entries| entries.all(|entry| entry.is_ok_and(is_empty)))
}

/// Removes what a restore has made before it failed or was killed.
fn remove_leftovers(data_dir: &Path) -> Result<()> {
    let data_dir = &data_dir.canonicalize()?;
    xfs_disk::mount(data_dir)?;
    let workspaces = workspace::find(data_dir);
    for name in &workspaces {
        placement::take_back(data_dir, &data_dir.join(name))?;
    }
    workspace::sweep(data_dir, &workspaces);
    Ok(xfs_disk::remove_if_empty(data_dir)?)
}

fn remove_empty_directories(data_dir: &Path) {
    for node in workspace::node_names(data_dir) {
        for directory in workspace::volumes_directory(data_dir, &node).ancestors().take(MOUNT_DEPTH) {
            let _ = fs::remove_dir(directory);
        }
    }
}

/// What has been read, and is not yet in its place.
struct Unpacked<'a> {
    data_dir: &'a Path,
    workspace: Workspace,
    moves: Vec<Move>,
    changes: Changes,
    /// The identity of each volume in the backup.
    identities: BTreeMap<String, SavedCopy>,
    /// The pod of each volume whose data the backup has.
    groups: BTreeMap<String, String>,
}

impl Unpacked<'_> {
    fn note_identities(&mut self, backup: &Contents, time_of: impl Fn(&str) -> Option<jiff::Timestamp>) {
        for (key, volume) in backup.objects.iter().filter(|(key, _)| key.kind == stead_control::names::VOLUME) {
            let saved = SavedCopy { identity: objects::saved_identity(volume), time: time_of(&key.name) };
            self.identities.insert(key.name.to_string(), saved);
        }
        for (name, claim) in claims_in(&backup.objects) {
            let volume = claims::volume_key(&backup.objects[&key_of(&name)]).name.to_string();
            if backup.manifest.find(&volume).is_some_and(|saved| saved.member.is_some() && saved.path.is_none()) {
                self.groups.insert(volume, claim.group);
            }
        }
    }

    /// Whether a named disk still has the volume, while another one of its pod has to come from the backup.
    fn survives_alone(&self, name: &str) -> Result<bool> {
        let survives = |name: &str| {
            self.identities.get(name).map_or(Ok(false), |saved| inheritance::survives(self.data_dir, name, saved))
        };
        if survives(name)? {
            for (other, group) in &self.groups {
                if self.groups.get(name) == Some(group) && !survives(other)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// `None` if a named disk has outlived its machine and still has the volume.
    fn place(&mut self, node: &str, name: &str) -> Result<Option<PathBuf>> {
        ensure!(Path::new(name).file_name().is_some(), "it is damaged: {name:?} is no name of a volume");
        ensure!(directory::is_name(node), "it is damaged: {node:?} is no name of a node");
        xfs_disk::prepare(&self.data_dir.canonicalize()?, None, &[node.into()], false).context("--volume-disk")?;
        let place = self.workspace.beside_volume(node, name)?.join(name);
        let last = std::path::absolute(workspace::volume_path(self.data_dir, node, name))?;
        self.changes.places.insert(name.into(), last.clone());
        if self.survives_alone(name)? {
            inheritance::set_aside(self.data_dir, node, name)?;
            complain!(
                "stead: {name} goes back to the backup with the other volumes of its pod; the copy on its disk is kept as an orphan"
            );
        }
        let saved = self.identities.get(name);
        let remains = inheritance::recover(self.data_dir, node, name, saved)?;
        if remains == Remains::SetAside {
            complain!(
                "stead: the backup of {name} is used, because the copy on its disk may be outdated; that is kept as an orphan"
            );
        } else if remains == Remains::Usable {
            if arrivals::of(self.data_dir, name)? == Some(Arrival::Contested) {
                complain!(
                    "stead: {name} is still on its disk, but may be older than the backup, so its pods wait until you choose; `stead status` has the commands"
                );
            } else if saved.is_some() {
                complain!("stead: {name} is still on its disk and may be newer than the backup, so it stays as it is");
            }
            return Ok(None);
        }
        self.moves.push(Move { from: place.clone(), to: last });
        Ok(Some(place))
    }

    /// The volumes of other machines stay there, where they are newer, unless those are lost.
    fn fetch(&mut self, assembly: &Assembly, are_machines_lost: bool) -> Result<StaticVolumes> {
        let Manifest { own_nodes, volumes, .. } = &assembly.contents.manifest;
        let heir = own_nodes.iter().min().filter(|_| are_machines_lost);
        let mut members = Vec::new();
        let mut statics = Vec::new();
        let mut others = BTreeSet::new();
        for (volume, (member, home)) in
            volumes.iter().filter_map(|volume| Some((volume, volume.member.as_ref().zip(volume.home())?)))
        {
            match (own_nodes.iter().find(|own| *own == home).or(heir), &volume.path) {
                (None, _) => drop(others.insert(home)),
                (Some(node), None) => {
                    let place = self.place(node, &volume.name)?;
                    members.extend(place.map(|path| (&volume.name, Member { name: member.clone(), path })));
                }
                (Some(_), Some(path)) => {
                    self.changes.places.insert(volume.name.clone(), path.clone());
                    statics.push(volume.clone());
                }
            }
        }
        if !others.is_empty() && !self.changes.takes_over {
            let nodes = Vec::from_iter(others).join(", ");
            complain!(
                "stead: the volumes of {nodes} are expected on those machines; --machines-lost restores them onto this one"
            );
        }
        self.changes.heir = heir.cloned();
        let homes = volumes.iter().filter_map(|volume| volume.home()).map(str::to_owned);
        self.changes.other_homes = homes.filter(|home| !own_nodes.contains(home)).collect();
        let mut statics = StaticVolumes::of(&Manifest::new(true, statics), crate::terminal::out::complaint);
        for member in statics.members()? {
            let volume = volumes.iter().find(|volume| volume.member.as_ref() == Some(&member.name));
            members.extend(volume.map(|volume| (&volume.name, member)));
        }
        assembly.read(members).map(|()| statics)
    }
}

/// Also returns whether the backup had all that it should have.
fn unpack(
    asked: &Restore,
    chosen: Option<&Catalog>,
    disk: Option<&Disk>,
    guard: Guard,
) -> Result<(Contents, Result<()>)> {
    let data_dir = &asked.cluster.data_dir;
    xfs_disk::prepare(&data_dir.canonicalize()?, disk, &[], false).context("--volume-disk")?;
    let mut unpacked = Unpacked {
        data_dir,
        workspace: Workspace::create(data_dir)?,
        moves: Vec::new(),
        identities: BTreeMap::new(),
        groups: BTreeMap::new(),
        changes: Changes { is_new_machine: true, takes_over: asked.is_for_recovery, ..Changes::default() },
    };
    let record = unpacked.workspace.directory().join(RECORD);
    let open = |url: &str| Catalog::of_repository(Query::of(asked, Target::default(), &record), url);
    let opened = if chosen.is_none() { url_in(&asked.file).map(open).transpose()? } else { None };
    let (statics, completeness, contents) = if let Some(catalog) = chosen.or(opened.as_ref()) {
        let base = catalog.require_base(&asked.file.to_string_lossy())?;
        let assembly = catalog.assemble();
        if chosen.is_none() {
            assembly.announce();
        }
        base.holder.unpack_record(&record)?;
        guard(&record)?;
        objects::replace(&record.join(exported::FILE), &assembly.contents.objects)?;
        unpacked.changes.predecessor = Some(catalog.cluster.clone()).filter(|cluster| !cluster.id.is_empty());
        unpacked.changes.histories = catalog.histories();
        unpacked.changes.known_until = assembly.known_until();
        let time_of = |volume: &str| Some(assembly.origins.get(volume).unwrap_or(&base).point.time);
        unpacked.note_identities(&assembly.contents, time_of);
        let statics = unpacked.fetch(&assembly, asked.machines_lost)?;
        kept_files::require_no_new_files(&assembly.contents, &statics, time_of)?;
        (statics, Ok(()), assembly.contents)
    } else {
        fs::create_dir(&record)?;
        let mut archive = Archive::open(&asked.file, Some(ALL_NAMESPACES), Some(&record))?;
        let mut statics = StaticVolumes::of(&archive.contents.manifest, crate::terminal::out::complaint);
        unpacked.changes.known_until = archive.contents.manifest.time;
        unpacked.note_identities(&archive.contents, |_| archive.contents.manifest.time);
        archive.read_volumes(|member| match manifest::node_of(member) {
            Some(_) if name_of(member) == "lost+found" => Ok(None),
            Some(node) => unpacked.place(node, name_of(member)),
            None => statics.place(member),
        })?;
        guard(&record)?;
        kept_files::require_no_new_files(&archive.contents, &statics, |_| archive.contents.manifest.time)?;
        (statics, archive.check_volumes(), archive.contents)
    };
    ensure!(record.join(SETTINGS).exists(), "this is no archive of `stead backup`: it has no {SETTINGS}");
    let placed = unpacked.changes.places.keys().filter(|name| !statics.oldest_files.contains_key(*name));
    unpacked.changes.refilled = placed.cloned().chain(statics.refilled()).collect();
    objects::adapt(&record.join(exported::FILE), &unpacked.changes)?;
    statics.finish()?;
    let mut moves = unpacked.moves;
    let of_record = |name: &str| Move { from: record.join(name), to: data_dir.join(name) };
    moves.extend([KEYS, exported::FILE].map(of_record));
    if record.join(NEXT_TIMELINE).exists() {
        moves.push(of_record(NEXT_TIMELINE));
    }
    placement::finish(data_dir, unpacked.workspace, &moves)?;
    Ok((contents, completeness))
}

/// `--keep-volumes`: makes a stopped server a single one with the objects of a backup. If it is interrupted, it can be
/// run again.
fn replace_objects(asked: &Restore, guard: Guard) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let name = asked.cluster.data_dir.display();
    let settings = fs::read(data_dir.join(SETTINGS))
        .with_context(|| format!("{name} has no cluster; restore without --keep-volumes"))?;
    let (mut settings, lock): (Value, _) = (serde_json::from_slice(&settings)?, fs::File::open(data_dir.join("lock"))?);
    ensure!(settings["joined"].is_null(), "this machine is a node of another's cluster: run the command on the server");
    ensure!(lock.try_lock().is_ok(), "stop all servers first, with `stead down`");
    let workspace = Workspace::create(data_dir)?;
    let record = workspace.directory().join(RECORD);
    // It may have been restored once already since this backup, and has then written later backups under another id.
    let predecessor = stead_serve::recovery::renewal::last_cluster(data_dir);
    let mut histories = Histories::default();
    match url_in(&asked.file) {
        Some(url) => {
            let catalog = Catalog::of_repository(Query::of(asked, Target::default(), &record), url)?;
            histories = catalog.histories();
            let base = catalog.require_base(url)?;
            complain!("restoring {} ({:.0}) of cluster {}", base.point.name, base.point.time, catalog.cluster.label());
            base.holder.unpack_record(&record)?;
            // A machine that finds no Node of its own stops its pods.
            let clusters = Vec::from_iter(predecessor.iter().chain([&catalog.cluster]));
            if let Some(note) = catalog.machines_after(base.point.time, &clusters)
                && let Some(mut saved) = base.saved.clone()
            {
                note.add_to(&mut saved.objects, &saved.manifest.own_nodes);
                objects::replace(&record.join(exported::FILE), &saved.objects)?;
            }
        }
        None => {
            fs::create_dir(&record)?;
            Archive::open(&asked.file, None, Some(&record))?.read_volumes(|_| Ok(None))?;
        }
    }
    let token_key = |directory: &Path| fs::read(directory.join(KEYS).join("sa.key"));
    ensure!(
        token_key(&record)? == token_key(data_dir)?,
        "the backup is of another cluster, whose objects do not name these volumes"
    );
    guard(&record)?;
    match restore_notes::read(data_dir)? {
        Stored::Notes(notes) => histories = histories.with_own(&notes),
        // Its user has agreed to a plan that names the damage.
        Stored::Damaged(_) if asked.is_for_recovery => {}
        Stored::Damaged(file) => bail!(
            "{}; nothing was changed. To go on all the same, remove that file and run this again",
            notes::warning_of_damage(&file)
        ),
    }
    let changes = Changes { histories, predecessor, takes_over: asked.is_for_recovery, ..Changes::default() };
    objects::adapt(&record.join(exported::FILE), &changes)?;
    files::rename(&record.join(exported::FILE), &data_dir.join(exported::FILE))?;
    let store = data_dir.join("store");
    let mut names =
        (jiff::Timestamp::now().as_second()..).map(|second| data_dir.join(format!("store.replaced-{second}")));
    let aside = names.find(|path| !path.exists()).unwrap_or_default();
    // Either file would tell the next start that a store is missing by accident.
    let _ = fs::remove_file(stead_store_disk::disk::witness_path(&store));
    let _ = fs::remove_file(data_dir.join("kubeconfig"));
    if store.exists() {
        files::rename(&store, &aside)?;
        complain!("the old store is in {}", aside.display());
    }
    settings["etcd"] = Value::Null;
    files::write_private(&data_dir.join(SETTINGS), &serde_json::to_vec_pretty(&settings)?)?;
    complain!("{name} has the objects of the backup, as a single server, and its volumes as they were");
    Ok(())
}
