//! Named disks: a class names one, and its volumes are directories on the disk that has this name on their machine.
//!
//! The name of such a volume or snapshot ends in `-on-DISK`. So its place follows from its name alone, which moves,
//! backups, restores and directories without an object all keep.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use stead_api::{Object, Quantity};

/// On a node: the disks that are mounted, with their sizes, as in `bulk=4Ti,fast=500Gi`.
pub const DISKS: &str = "stead.local/disks";
/// In a data directory, the link to a disk has this before the disk's name. It has the layout of `nodes`.
pub const LINK_PREFIX: &str = "disk.";
const MARKER: &str = "-on-";
const UID_LENGTH: usize = 36;
/// The name of a volume then still fits into a label.
const NAME_LENGTH_MAX: usize = 16;

/// Bytes, by the name of a disk.
pub type Sizes = BTreeMap<String, u64>;

pub fn check_name(disk: &str) -> Result<(), String> {
    if disk.len() <= NAME_LENGTH_MAX && stead_api::names::dns1123_label(disk).is_empty() {
        return Ok(());
    }
    Err(format!("{disk:?} is no name of a disk, which has up to {NAME_LENGTH_MAX} small letters, digits and hyphens"))
}

/// The name of a volume or a snapshot on a disk. `plain` is the one that it would have without.
pub fn name_on(plain: String, disk: Option<&str>) -> String {
    match disk {
        Some(disk) => format!("{plain}{MARKER}{disk}"),
        None => plain,
    }
}

/// The disk of a volume or a snapshot, or of an unfinished copy of one.
pub fn disk_of(name: &str) -> Option<&str> {
    let rest = name.strip_prefix("pvc-").or(name.strip_prefix("snapcontent-"))?;
    let disk = rest.get(UID_LENGTH..)?.strip_prefix(MARKER)?.split('.').next()?;
    check_name(disk).is_ok().then_some(disk)
}

/// The reverse of [`name_on`].
pub fn plain_name(name: &str) -> &str {
    disk_of(name).and_then(|disk| name.strip_suffix(disk)?.strip_suffix(MARKER)).unwrap_or(name)
}

/// The directory that a node has on a disk. `volumes` is `DATA/nodes/NODE/volumes`, which it has without one.
pub fn directory_on(volumes: &Path, disk: Option<&str>) -> PathBuf {
    let Some(disk) = disk else { return volumes.to_owned() };
    let node = volumes.parent().and_then(Path::file_name).unwrap_or_default();
    data_dir_of(volumes).join(format!("{LINK_PREFIX}{disk}")).join(node).join("volumes")
}

pub fn data_dir_of(volumes: &Path) -> &Path {
    volumes.ancestors().nth(3).unwrap_or(volumes)
}

/// Where a node keeps the volume or the snapshot of this name.
pub fn path_of(volumes: &Path, name: &str) -> PathBuf {
    directory_on(volumes, disk_of(name)).join(name)
}

/// The value of [`DISKS`].
pub fn text(sizes: &Sizes) -> String {
    let entry = |(disk, bytes): (&String, &u64)| format!("{disk}={}", quantity(*bytes));
    Vec::from_iter(sizes.iter().map(entry)).join(",")
}

pub fn quantity(bytes: u64) -> Quantity {
    Quantity::from_bytes(bytes.try_into().unwrap_or(i64::MAX))
}

pub fn parse(text: &str) -> Sizes {
    let entry = |entry: &str| {
        let (disk, size) = entry.split_once('=')?;
        Some((disk.to_owned(), size.parse::<Quantity>().ok()?.value().try_into().ok()?))
    };
    text.split(',').filter_map(entry).collect()
}

pub fn of_node(node: &Object) -> Sizes {
    parse(node.meta.annotation(DISKS).unwrap_or_default())
}

/// The room that a volume has on a named disk.
pub struct Share<'a> {
    pub disk: &'a str,
    pub node: String,
    pub bytes: u64,
}

impl Share<'_> {
    pub fn of(volume: &Object) -> Option<Share<'_>> {
        let disk = disk_of(&volume.key.name)?;
        let value = volume.value();
        let node = super::directory::host_terms(&volume.key, &value).pop()?;
        let bytes = Quantity::from_value(&value["spec"]["capacity"]["storage"]).ok()?.value().unsigned_abs();
        Some(Share { disk, node, bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "pvc-0a1b2c3d-0000-4000-8000-0123456789ab";

    #[test]
    fn the_name_of_a_volume_gives_its_place() {
        let volumes = Path::new("/data/nodes/a/volumes");
        let name = name_on(PLAIN.into(), Some("ssd-on-top"));
        assert_eq!(plain_name(&name), PLAIN);
        assert_eq!(path_of(volumes, &name), Path::new("/data/disk.ssd-on-top/a/volumes").join(&name));
        assert_eq!(disk_of(&format!("{name}.partial")), Some("ssd-on-top"));
        for other in [PLAIN, "pvc-data-on-ssd", &format!("{PLAIN}-on-"), &format!("{PLAIN}-on-a/b")] {
            assert_eq!(path_of(volumes, other), volumes.join(other));
        }
    }
}
