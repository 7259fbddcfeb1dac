//! `stead disk`. It needs no server, so a new machine can get its disks before a restore or a join.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use stead_api::Quantity;
use stead_backup_format::inventory::{Inventory, snapshot_of};
use stead_cli::flags::{Disks, FoundVolumes};
use stead_client::{Client, rights};
use stead_control::names::{CLAIM, NODE, VOLUME};
use stead_host::named_disks::{self, Choice, NamedDisk};
use stead_host::workspace;
use stead_json::Value;
use stead_kinds::persistentvolume::disks::{Share, quantity};
use stead_kinds::persistentvolume::moves::Move;

use crate::terminal::table::Table;
use crate::{complain, tell};

const BYTES_MIN: u64 = 1 << 20;

pub fn run(command: &Disks) -> Result<()> {
    let (Disks::Add { cluster, .. } | Disks::List { cluster } | Disks::Remove { cluster, .. }) = command;
    let data_dir = &cluster.data_dir;
    rights::check(data_dir)?;
    match command {
        Disks::Add { name, directory, size, volumes, .. } => {
            let choice = volumes.map(|volumes| match volumes {
                FoundVolumes::Use => Choice::Use,
                FoundVolumes::SetAside => Choice::SetAside,
            });
            add(data_dir, name, directory, size.as_deref(), choice)?;
        }
        Disks::List { .. } => list(data_dir)?,
        Disks::Remove { name, keep_data, .. } => {
            let disk = NamedDisk::new(data_dir, name)?;
            if *keep_data {
                disk.release()?;
            } else {
                disk.remove()?;
            }
            tell!("this machine no longer has a disk {name}");
        }
    }
    Ok(())
}

fn parse_size(text: &str) -> Result<u64> {
    let bytes =
        text.trim().trim_end_matches('B').parse::<Quantity>().ok().and_then(|size| size.value().try_into().ok());
    bytes
        .map(|bytes: u64| bytes / BYTES_MIN * BYTES_MIN)
        .filter(|bytes| *bytes > 0)
        .with_context(|| format!("--size {text} is no size of 1Mi or more, such as 500Gi"))
}

fn add(data_dir: &Path, name: &str, directory: &Path, size: Option<&str>, choice: Option<Choice>) -> Result<()> {
    let disk = NamedDisk::new(data_dir, name)?;
    let is_new = disk.directory().is_err();
    let is_successor = is_new && disk.is_remembered();
    if is_new {
        refuse_static_volume(data_dir, directory)?;
    }
    disk.add(directory, size.map(parse_size).transpose()?, choice)?;
    let mut nodes = workspace::node_names(data_dir);
    nodes.sort();
    named_disks::inheritance::take_over(data_dir, &nodes)?;
    if is_new && !disk.contents()?.is_empty() {
        let next = if nodes.is_empty() {
            "to bring their cluster back, run `stead join` or `stead recover --from BACKUP`, and not `stead up`"
        } else if choice == Some(Choice::SetAside) {
            "`stead volume list` shows them as orphans, and `stead recover` restores their claims from a backup"
        } else if choice == Some(Choice::Use) {
            "claims on this machine use them as they are, and `stead volume list` shows them"
        } else {
            "claims on this machine use those that are not outdated, and `stead volume list` shows them"
        };
        let age = disk.last_use().map(|time| format!(" (last in use at {time:.0})")).unwrap_or_default();
        complain!("stead: it has volumes already{age}, which this machine takes over; {next}");
    } else if is_successor {
        complain!(
            "stead: it is empty, and `stead recover` restores lost volumes onto it; to copy the earlier disk, remove this \
             one first, because pods would start on an unfinished copy"
        );
    }
    tell!("disk {name} offers {} to the classes with the parameter `disk: {name}`", quantity(disk.size()?));
    let whole = rustix::fs::statvfs(directory).map(|found| found.f_blocks * found.f_frsize)?;
    if disk.size()? > whole {
        complain!("stead: its file system has only {} MiB, so it can be full before its claims are", whole >> 20);
    }
    let device = directory.metadata()?.dev();
    let shares_it = |path: &Path| path.metadata().is_ok_and(|other| other.dev() == device);
    if shares_it(data_dir) || shares_it(Path::new("/")) {
        complain!(
            "stead: {} is on the file system of / or of the data directory; is the disk mounted?",
            directory.display()
        );
    } else if let Some(other) =
        named_disks::usable(data_dir).iter().find(|one| one.name != name && shares_it(&one.link()))
    {
        complain!("stead: disk {} is on the same file system; divide its room with --size", other.name);
    }
    Ok(())
}

/// Backups leave out a static volume that contains Stead's own. Only a running server knows the volumes.
fn refuse_static_volume(data_dir: &Path, directory: &Path) -> Result<()> {
    let Ok(directory) = directory.canonicalize() else { return Ok(()) };
    let mut objects = Vec::new();
    for kind in [VOLUME, CLAIM, NODE] {
        let Ok(all) = Client::new(data_dir).objects_in(kind, "") else { return Ok(()) };
        objects.extend(all.into_iter().map(|object| (kind.to_owned(), object)));
    }
    for volume in Inventory::of_what_is_there(&snapshot_of(&objects)?, data_dir).volumes {
        let path = volume.path.as_ref().and_then(|path| path.canonicalize().ok());
        ensure!(
            path.is_none_or(|path| !directory.starts_with(path)),
            "{} is in the volume of {}, which backups would then leave out; name a directory beside that volume",
            directory.display(),
            volume.of
        );
    }
    Ok(())
}

fn list(data_dir: &Path) -> Result<()> {
    let volumes = Client::new(data_dir).get("/api/v1/persistentvolumes").ok();
    let mut table = Table::new(&["disk", "directory", "size", "claimed", "free"]);
    for disk in named_disks::all(data_dir) {
        if let Err(error) = disk.require() {
            complain!("stead: {error}");
        }
        let claimed = volumes.as_ref().map(|volumes| claimed(data_dir, &disk, volumes)).transpose()?;
        let free = disk.free_bytes().ok().map(|bytes| bytes / BYTES_MIN * BYTES_MIN);
        let shown = |bytes: Option<u64>| bytes.map_or("-".into(), |bytes| quantity(bytes).to_string());
        let directory = disk.directory()?.display().to_string();
        table.row([disk.name.clone(), directory, shown(disk.size().ok()), shown(claimed), shown(free)]);
    }
    tell!("{}", table.to_string().trim_end());
    Ok(())
}

/// The sum of the sizes of the disk's volumes, and of those that are moving to it.
fn claimed(data_dir: &Path, disk: &NamedDisk, volumes: &Value) -> Result<u64> {
    let nodes = workspace::node_names(data_dir);
    let items = stead_control::facts::list(&volumes["items"]).iter();
    let objects = snapshot_of(&Vec::from_iter(items.map(|one| (VOLUME.into(), one.clone()))))?;
    let moves = Client::new(data_dir).get("/apis/stead.local/v1/volumemoves").unwrap_or_default();
    let moves = stead_control::facts::list(&moves["items"]).iter().map(Move::of_value);
    let coming: Vec<String> =
        moves.filter(|one| !one.has_ended() && nodes.contains(&one.to)).flat_map(|one| one.volumes).collect();
    let mut bytes = 0_u64;
    for volume in objects.list(VOLUME, "") {
        if let Some(share) = Share::of(volume).filter(|share| share.disk == disk.name)
            && (nodes.contains(&share.node) || coming.iter().any(|name| **name == *volume.key.name))
        {
            bytes = bytes.saturating_add(share.bytes);
        }
    }
    Ok(bytes)
}
