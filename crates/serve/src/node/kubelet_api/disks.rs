//! Measures each disk of a node, and writes a block to it. A failed disk may answer all else from memory.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use stead_host::{Host, named_disks};

use super::background::Separate;
use super::volume_stats::{Probe, Reading, Space};

/// No named disk has these names.
const OF_VOLUMES: &str = "of the volumes";
const OF_DATA: &str = "of the data directory";

#[derive(Default)]
pub struct Disk {
    space: Option<Space>,
    refusal: Option<String>,
}

pub fn add_to(reading: &mut Reading, measurements: &Separate<Disk>, host: &Host) {
    let mut wanted: BTreeMap<String, Box<dyn FnOnce() -> Disk + Send>> = BTreeMap::new();
    for (name, directory) in [(OF_VOLUMES, host.volumes_directory()), (OF_DATA, host.machine_directory())] {
        wanted.insert(name.into(), Box::new(move || measure(directory.ancestors().find(|path| path.exists()))));
    }
    for disk in named_disks::all(&host.machine_directory()) {
        // One that is not mounted has a finding of its own.
        wanted
            .insert(disk.name.clone(), Box::new(move || measure(disk.require().ok().map(|()| disk.link()).as_deref())));
    }
    for (name, latest) in measurements.latest(wanted) {
        let fill = latest.value.as_ref().and_then(|disk| disk.space).map(Space::fill);
        match name.as_str() {
            OF_VOLUMES => reading.disk = fill,
            OF_DATA => {}
            _ => reading.named_disks.extend(fill.map(|fill| (name.clone(), fill))),
        }
        reading.disk_probes.insert(name, Probe::of(&latest, |disk| disk.refusal.clone()));
    }
}

fn measure(directory: Option<&Path>) -> Disk {
    directory
        .map_or_else(Disk::default, |path| Disk { space: Space::of_disk(path), refusal: refusal_of(path, &[0; 512]) })
}

/// Why a file system takes no writes, unless it is only full. The file has no name, so nothing stays of it.
pub fn refusal_of(directory: &Path, bytes: &[u8]) -> Option<String> {
    let write = || {
        let mut file =
            File::from(rustix::fs::open(directory, OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC, Mode::RUSR)?);
        if bytes.is_empty() { Ok(()) } else { file.write_all(bytes).and_then(|()| file.sync_data()) }
    };
    let error = write().err()?;
    [Errno::ROFS, Errno::IO, Errno::UCLEAN].contains(&Errno::from_io_error(&error)?).then(|| error.to_string())
}
