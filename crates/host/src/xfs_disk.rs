//! `--volume-disk`: an XFS for the volumes of a machine, on a device or in a file. Its reflinks keep the pause of a
//! copy short.
//!
//! It is mounted at `volume-disk` in the data directory, and the `volumes` of each node is a link into it. Guarantees:
//! only a blank device without any signature is formatted. Existing volumes are removed only after the copies of all
//! nodes are on disk.

use std::fs::{self, File};
use std::io::{self, Seek};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use rustix::fs::{CWD, FallocateFlags, IFlags, RenameFlags};
use rustix::mount::{MountFlags, UnmountFlags};
use serde::{Deserialize, Serialize};
use stead_api::Quantity;
use stead_file_tree::copy;
use stead_file_tree::room::Room;

use crate::mount::{self, blank, loop_device};
use crate::workspace::{new_uuid, volumes_directory};
use crate::{program, record};

const MOUNT_POINT: &str = "volume-disk";
const IMAGE: &str = "volume-disk.img";
/// Not in the cluster's settings, which a backup takes to other machines.
const RECORD: &str = "volume-disk.json";
/// `mkfs.xfs` refuses less.
const BYTES_MIN: u64 = 300 << 20;
const BTRFS: rustix::fs::FsWord = 0x9123_683e;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Disk {
    Device(PathBuf),
    Bytes(u64),
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    disk: Disk,
    /// Of the file system. The name of a device may change at a boot.
    uuid: String,
    is_formatted: bool,
    /// The data directory that has last started with the device. A copy of the directory has the same record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<PathBuf>,
}

impl FromStr for Disk {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Disk, &'static str> {
        if text.starts_with('/') {
            return Ok(Disk::Device(text.into()));
        }
        let size =
            text.trim().to_uppercase().trim_end_matches('B').replace('I', "i").replace(' ', "").parse::<Quantity>();
        let bytes = size.ok().and_then(|size| u64::try_from(size.value()).ok()).filter(|bytes| *bytes >= BYTES_MIN);
        bytes
            .map(|bytes| Disk::Bytes(bytes.next_multiple_of(1 << 20)))
            .ok_or("that is neither a device such as /dev/sdb, nor a size of 300Mi or more")
    }
}

impl std::fmt::Display for Disk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Disk::Device(path) => path.display().fmt(f),
            Disk::Bytes(bytes) => Quantity::from_bytes(bytes.cast_signed()).fmt(f),
        }
    }
}

pub fn of(data_dir: &Path) -> Option<Disk> {
    Some(read(data_dir).ok()??.disk)
}

fn read(data_dir: &Path) -> io::Result<Option<Record>> {
    record::read(&data_dir.join(RECORD))
}

/// Makes or grows the disk if one is asked for, mounts it, and moves the volumes of these nodes there.
pub fn prepare(data_dir: &Path, asked: Option<&Disk>, nodes: &[String], has_containers: bool) -> io::Result<()> {
    let known = read(data_dir)?;
    if asked.is_none() && !known.as_ref().is_some_and(|known| known.is_formatted) {
        return Ok(());
    }
    let is_in_use = crate::workspace::node_names(data_dir).iter().any(|node| is_linked(data_dir, node));
    // An interrupted move may have taken only some nodes. A start without the flag does not depend on the others.
    let is_optional = is_in_use && asked.is_none();
    let mut unmoved = Vec::new();
    for node in nodes.iter().filter(|node| !is_linked(data_dir, node)) {
        let volumes = volumes_directory(data_dir, node);
        crate::volumes_disk::require(&volumes)?;
        if volumes.is_symlink() || mount::is_mount_point(&volumes)? {
            return Err(io::Error::other(format!("{} is on a disk of its own already", volumes.display())));
        } else if !has_containers || !volumes.exists() {
            unmoved.push(node.as_str());
        } else if !is_optional {
            return Err(io::Error::other("volumes cannot move while containers run; `stead down` stops them"));
        }
    }
    set_up(data_dir, known, asked)?;
    match unmoved.iter().try_for_each(|node| copy_volumes(data_dir, node)) {
        Ok(()) => unmoved.iter().try_for_each(|node| switch_to_copy(data_dir, node))?,
        Err(error) => {
            // The cluster has to be able to start as before.
            unmoved.iter().try_for_each(|node| discard_copy(data_dir, node))?;
            if !is_in_use && record::names_in(&data_dir.join(MOUNT_POINT))?.is_empty() {
                remove(data_dir)?;
                fs::remove_dir(data_dir.join(MOUNT_POINT))?;
            }
            if !is_optional || error.kind() != io::ErrorKind::StorageFull {
                return Err(error);
            }
            tracing::warn!("the volumes of {} stay outside of --volume-disk: {error}", unmoved.join(", "));
        }
    }
    for node in nodes.iter().filter(|node| is_linked(data_dir, node)) {
        record::remove_all(&copy::partial(&volumes_directory(data_dir, node)))?;
    }
    Ok(())
}

/// Makes or grows the disk, and mounts it.
fn set_up(data_dir: &Path, known: Option<Record>, asked: Option<&Disk>) -> io::Result<()> {
    let grown = match (known, asked) {
        (Some(known), Some(asked)) if known.is_formatted => grown(known, asked)?,
        (known, Some(asked)) => {
            make(data_dir, asked, known)?;
            // A kernel without XFS must not keep the next start from working.
            if let Err(error) = mount(data_dir) {
                remove(data_dir)?;
                return Err(error);
            }
            None
        }
        (_, None) => None,
    };
    mount(data_dir)?;
    if let Some(known @ Record { disk: Disk::Bytes(bytes), .. }) = grown {
        allocate(&data_dir.join(IMAGE), bytes)?;
        program::run("losetup --set-capacity", device(data_dir, &known)?)?;
        program::run("xfs_growfs -d", data_dir.join(MOUNT_POINT))?;
        record::write_durably(&data_dir.join(RECORD), &known)?;
    }
    note_owner(data_dir);
    Ok(())
}

/// A cluster has to start and stop on a full disk, too, so a failure is only logged.
fn note_owner(data_dir: &Path) {
    let owner = data_dir.canonicalize().ok();
    if let Ok(Some(known @ Record { disk: Disk::Device(_), .. })) = read(data_dir)
        && known.owner != owner
        && let Err(error) = record::write_durably(&data_dir.join(RECORD), &Record { owner, ..known })
    {
        tracing::warn!("write {RECORD}: {error}");
    }
}

/// Keeps the copy of a data directory from using or wiping the device of its original.
fn require_own(data_dir: &Path, known: &Record, device: &Path) -> io::Result<()> {
    let identity = |path: &Path| path.metadata().ok().map(|meta| (meta.dev(), meta.ino()));
    if let Some(owner) = &known.owner {
        // Its earlier mount may live on in the mount namespace of another program.
        if identity(owner) == identity(data_dir) {
            return Ok(());
        }
        if read(owner)?.is_some_and(|other| other.uuid == known.uuid) {
            return Err(io::Error::other(format!(
                "{} belongs to the cluster in {}; if this one replaces it, remove {RECORD} there",
                device.display(),
                owner.display()
            )));
        }
    }
    match File::options().read(true).custom_flags(libc::O_EXCL).open(device) {
        Ok(_) => Ok(()),
        Err(error) => Err(io::Error::other(format!("{} is in use: {error}", device.display()))),
    }
}

fn grown(known: Record, asked: &Disk) -> io::Result<Option<Record>> {
    match (&known.disk, asked) {
        (own, asked) if own == asked => Ok(None),
        (Disk::Bytes(own), Disk::Bytes(bytes)) if bytes > own => Ok(Some(Record { disk: asked.clone(), ..known })),
        (own, _) => {
            Err(io::Error::other(format!("the volumes are on {own} already; only a size can change, and only grow")))
        }
    }
}

fn make(data_dir: &Path, disk: &Disk, interrupted: Option<Record>) -> io::Result<()> {
    program::find("mkfs.xfs")?;
    let is_resumed = interrupted.as_ref().is_some_and(|known| known.disk == *disk);
    let uuid = interrupted.map_or_else(new_uuid, |known| Ok(known.uuid))?;
    let place = if let Disk::Device(path) = disk { path.clone() } else { data_dir.join(IMAGE) };
    if matches!(disk, Disk::Device(_)) && !fs::metadata(&place).is_ok_and(|meta| meta.file_type().is_block_device()) {
        return Err(io::Error::other(format!("{} is no block device", place.display())));
    }
    let signatures = if place.exists() {
        program::run("wipefs --no-act --noheadings --output TYPE,UUID", &place)?
    } else {
        String::new()
    };
    if let Some(found) = signatures.lines().find(|line| !line.contains(&uuid)).and_then(|line| line.split(' ').next()) {
        return Err(not_empty(&place, found));
    }
    if matches!(disk, Disk::Device(_)) {
        let bytes = File::open(&place)?.seek(io::SeekFrom::End(0))?;
        if bytes < BYTES_MIN {
            return Err(io::Error::other(format!("{} has {}Mi, and XFS needs 300Mi", place.display(), bytes >> 20)));
        }
        if !is_resumed && !blank::is_blank(&place)? {
            return Err(not_empty(&place, "data of an unknown kind"));
        }
    }
    let known = Record { disk: disk.clone(), uuid, is_formatted: false, owner: None };
    record::write_durably(&data_dir.join(RECORD), &known)?;
    if let Disk::Bytes(bytes) = disk {
        record::remove_file(&place).and_then(|()| allocate(&place, *bytes))?;
    }
    // -K: a discard would give the file's blocks back.
    program::run(&format!("mkfs.xfs -q -f -K -s size=4096 -m reflink=1,uuid={}", known.uuid), &place)?;
    record::write_durably(&data_dir.join(RECORD), &Record { is_formatted: true, ..known })
}

fn not_empty(device: &Path, found: &str) -> io::Error {
    let erase = blank::erase_command(device);
    let device = device.display();
    io::Error::other(format!("{device} is not empty: it has {found}; if nothing on it is needed, run `{erase}`"))
}

/// Takes the room of a file that a file system lives in, whose writes must not fail.
pub(crate) fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    let parent = path.parent().unwrap_or(path);
    let had = fs::metadata(path).map_or(0, |meta| meta.len());
    let roomy = Room::of(parent)?.require(bytes.saturating_sub(had), 1);
    roomy.map_err(|error| {
        io::Error::new(error.kind(), error.to_string().replace("the copy", &path.display().to_string()))
    })?;
    let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    // On btrfs the room would last only for the first write of each block. Only an empty file takes this attribute.
    if had == 0 && rustix::fs::fstatfs(&file)?.f_type == BTRFS {
        rustix::fs::ioctl_setflags(
            &file,
            rustix::fs::ioctl_getflags(&file)?.difference(IFlags::COMPRESSED) | IFlags::NOCOW,
        )?;
    }
    rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, bytes)?;
    file.sync_all().and_then(|()| File::open(parent)?.sync_all())
}

fn device(data_dir: &Path, known: &Record) -> io::Result<PathBuf> {
    let Disk::Device(path) = &known.disk else { return loop_device::attach_direct(&data_dir.join(IMAGE)) };
    let is_it = |path: &PathBuf| program::run("blkid -p -o value -s UUID", path).is_ok_and(|uuid| uuid == known.uuid);
    let found = [path.clone(), Path::new("/dev/disk/by-uuid").join(&known.uuid)].into_iter().find(is_it);
    found.ok_or_else(|| {
        io::Error::other(format!("the disk that was {} is not connected (UUID {})", path.display(), known.uuid))
    })
}

/// Lets a command look at the volumes of a cluster that is down. If the disk cannot be mounted, it finds none.
pub fn while_mounted<T>(data_dir: &Path, look: impl FnOnce() -> T) -> T {
    let was_mounted = mount::is_mount_point(&data_dir.join(MOUNT_POINT)).unwrap_or(false);
    if was_mounted || data_dir.canonicalize().and_then(|data_dir| mount(&data_dir)).is_err() {
        return look();
    }
    let seen = look();
    let _ = unmount(data_dir);
    seen
}

/// Mounts the disk if there is one.
pub fn mount(data_dir: &Path) -> io::Result<()> {
    let point = data_dir.join(MOUNT_POINT);
    let Some(known) = read(data_dir)?.filter(|known| known.is_formatted) else { return Ok(()) };
    if mount::is_mount_point(&point)? {
        return Ok(());
    }
    let device = device(data_dir, &known)?;
    if matches!(known.disk, Disk::Device(_)) {
        require_own(data_dir, &known, &device)?;
    }
    fs::create_dir_all(&point)?;
    // The file of a copied data directory has the UUID of the original. A kernel may be built without quotas.
    let with = |options: &std::ffi::CStr| rustix::mount::mount(&device, &point, "xfs", MountFlags::empty(), options);
    with(c"nouuid,prjquota").or_else(|_| with(c"nouuid"))?;
    mount::restrict_to_owner(&point)
}

/// Flushes and unmounts the disk, so that its file can be copied and its device taken out.
///
/// # Errors
/// `ResourceBusy` if it is flushed, but stays mounted because a program uses it.
pub fn unmount(data_dir: &Path) -> io::Result<()> {
    let point = data_dir.join(MOUNT_POINT);
    if read(data_dir)?.is_none() || !mount::is_mount_point(&point)? {
        return Ok(());
    }
    note_owner(data_dir);
    // Unmounting flushes nothing while another mount namespace has the file system.
    let flushed = copy::sync_file_systems([point.clone()]);
    let unmounted = rustix::mount::unmount(&point, UnmountFlags::NOFOLLOW);
    flushed?;
    unmounted?;
    loop_device::detach_below(&data_dir.join(IMAGE))
}

fn link_of(node: &str) -> PathBuf {
    Path::new("../..").join(MOUNT_POINT).join(node)
}

fn is_linked(data_dir: &Path, node: &str) -> bool {
    fs::read_link(volumes_directory(data_dir, node)).is_ok_and(|target| target == link_of(node))
}

/// A link beside the volumes comes first, and marks what is on the disk as a copy that is not in use.
fn copy_volumes(data_dir: &Path, node: &str) -> io::Result<()> {
    let volumes = volumes_directory(data_dir, node);
    let place = data_dir.join(MOUNT_POINT).join(node);
    fs::create_dir_all(&volumes)?;
    discard_copy(data_dir, node)?;
    if place.exists() {
        return Err(io::Error::other(format!("{} has to be a link to {}", volumes.display(), link_of(node).display())));
    }
    std::os::unix::fs::symlink(link_of(node), copy::partial(&volumes))?;
    copy::sync_file_systems([volumes.clone()])?;
    fs::create_dir(&place)?;
    copy::fill(&volumes, &place)?;
    copy::sync_file_systems([place, volumes])
}

fn discard_copy(data_dir: &Path, node: &str) -> io::Result<()> {
    let mark = copy::partial(&volumes_directory(data_dir, node));
    if !mark.is_symlink() {
        return Ok(());
    }
    record::remove_all(&data_dir.join(MOUNT_POINT).join(node))?;
    copy::sync_file_systems([data_dir.join(MOUNT_POINT)])?;
    fs::remove_file(mark)
}

/// The link and the old volumes change places.
fn switch_to_copy(data_dir: &Path, node: &str) -> io::Result<()> {
    let volumes = volumes_directory(data_dir, node);
    let aside = copy::partial(&volumes);
    rustix::fs::renameat_with(CWD, &aside, CWD, &volumes, RenameFlags::EXCHANGE)?;
    copy::sync_file_systems([aside])
}

/// Gives the disk up with all that is on it. A device is empty afterwards, if it is mounted here.
pub fn remove(data_dir: &Path) -> io::Result<()> {
    let Some(known) = read(data_dir)? else { return Ok(()) };
    let point = data_dir.join(MOUNT_POINT);
    let is_mounted = mount::is_mount_point(&point)?;
    if is_mounted {
        // Unmounting the disk would take along what the operator has mounted on it.
        let own = point.canonicalize()?;
        let mut others = mount::mounts_below(&own)?;
        others.retain(|other| *other != own);
        if !others.is_empty() {
            return Err(stead_io::tree::left_mounted(&others));
        }
    }
    mount::unmount(&point)?;
    if is_mounted && matches!(known.disk, Disk::Device(_)) {
        let device = device(data_dir, &known)?;
        program::run("wipefs --all --force", &device)?;
        blank::erase(&device)?;
    }
    loop_device::detach_below(&data_dir.join(IMAGE))?;
    [RECORD, IMAGE].iter().try_for_each(|name| record::remove_file(&data_dir.join(name)))
}

/// Gives the disk up, with the links into it, unless it has a volume. For a restore that has failed.
pub fn remove_if_empty(data_dir: &Path) -> io::Result<()> {
    if read(data_dir)?.is_none() {
        return Ok(());
    }
    mount(data_dir)?;
    let point = data_dir.join(MOUNT_POINT);
    for node in record::names_in(&point)? {
        if !record::names_in(&point.join(node))?.is_empty() {
            return Ok(());
        }
    }
    for node in crate::workspace::node_names(data_dir).iter().filter(|node| is_linked(data_dir, node)) {
        fs::remove_file(volumes_directory(data_dir, node))?;
    }
    remove(data_dir)?;
    if point.exists() { fs::remove_dir(point) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_type_them() {
        for (text, read) in [("50Gi", "50Gi"), ("50 GiB", "50Gi"), ("1g", "954Mi"), ("/dev/sdb", "/dev/sdb")] {
            assert_eq!(text.parse::<Disk>().unwrap().to_string(), read);
        }
        assert!(["50", "sdb", "-1Gi", ""].iter().all(|text| text.parse::<Disk>().is_err()));
    }
}
