//! A replica of a volume on this machine: two files behind loop devices, the DRBD device on them, and on the primary
//! its ext4.
//!
//! The volume's place among the other volumes is a link into that file system. So copies and backups treat it like a
//! directory, and it is missing, never empty, while it is not mounted. `stead_node::replica` decides what is done.

mod configuration;
mod status;
mod write_through;

use std::fs::{self, File, Permissions};
use std::io::{self, Seek};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use rustix::mount::{MountFlags, UnmountFlags};
use serde::{Deserialize, Serialize};
use stead_file_tree::copy;
use stead_kinds::persistentvolume::replicas::{Replicas, without_secret};
use stead_node::replica::{Act, Device, Link};

pub use self::configuration::Connection;
use crate::mount::{self, loop_device};
use crate::{Host, program, record, volumes_disk, xfs_disk};

const DIRECTORY: &str = ".replicas";
const NOTES: &str = "replica.json";
/// In the file system, whose root has `lost+found`, which `initdb` refuses.
const CONTENTS: &str = "mount/volume";
/// Above the devices that people and LINSTOR number.
const FIRST_MINOR: u32 = 9000;
/// A smaller ext4 has no journal.
const BYTES_MIN: u64 = 32 << 20;

/// Its file is written when the replica is complete.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Notes {
    id: String,
    volume: String,
    number: u16,
    term: u64,
    has_formatted: bool,
}

pub struct Replica<'a> {
    host: &'a Host,
    notes: Notes,
    /// Work that waits while the device is frozen.
    background: Option<JoinHandle<io::Result<()>>>,
    /// Why the last of that has failed.
    failure: Option<String>,
    /// Whether this is a peer whose file system cannot write through.
    lacks_write_through: bool,
    /// The size of the device that the file system is known to fill.
    filled_bytes: u64,
}

/// Fails with what this machine lacks for a new replica.
pub fn check_machine(host: &Host) -> io::Result<()> {
    check_software()?;
    check_file_system(&host.paths.volumes())
}

fn check_file_system(volumes: &Path) -> io::Result<()> {
    let directory = volumes.to_owned();
    let probe = move || volumes_disk::require(&directory).and_then(|()| write_through::is_possible_in(&directory));
    // A disk that is missing, full or hangs has its own message, once a replica is created on it.
    if stead_io::stall::within("the probe for replicas", volumes_disk::STALL_MAX, probe).flatten().unwrap_or(true) {
        return Ok(());
    }
    Err(io::Error::other(
        "the file system of its volumes has no `chattr +S`, so a power cut could lose writes that a replica has \
         acknowledged; put the data directory on ext4, XFS or btrfs, or start it with --volume-disk",
    ))
}

fn check_software() -> io::Result<()> {
    ["drbdadm", "mkfs.ext4"].iter().try_for_each(|name| program::find(name).map(drop))?;
    match fs::read_to_string(status::FILE) {
        Ok(text) => check_version(text.split_whitespace().nth(1).unwrap_or("unknown")),
        Err(_) if program::run("modprobe --dry-run", "drbd").is_err() => Err(io::Error::other(
            "its kernel has no module drbd; install linux-image-amd64 on Debian, or linux-modules-extra on Ubuntu",
        )),
        // The module is loaded only for the first replica, and by then a volume would depend on this machine.
        Err(_) => match program::run("modinfo --field version", "drbd") {
            Ok(version) if !version.trim().is_empty() => check_version(version.trim()),
            _ => Ok(()),
        },
    }
}

/// DRBD 9 has other metadata, and reports no state in `/proc/drbd`.
fn check_version(version: &str) -> io::Result<()> {
    if version.starts_with("8.4.") {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "its module drbd has version {version}, and Stead works only with 8.4; remove the package that has replaced \
         the kernel's own module (drbd-dkms or kmod-drbd) and reboot, or boot a kernel for which `modinfo drbd` shows 8.4"
    )))
}

impl<'a> Replica<'a> {
    pub fn new(host: &'a Host, volume: &str, record: &Replicas) -> Replica<'a> {
        let notes = Notes {
            id: record.id.clone(),
            volume: volume.into(),
            number: record.number,
            term: record.term,
            has_formatted: false,
        };
        Replica::of(host, notes)
    }

    fn of(host: &'a Host, notes: Notes) -> Replica<'a> {
        Replica { host, notes, background: None, failure: None, lacks_write_through: false, filled_bytes: 0 }
    }

    /// Those that the node has files of.
    pub fn all(host: &'a Host) -> Vec<Replica<'a>> {
        let all = fs::read_dir(host.paths.volumes().join(DIRECTORY)).into_iter().flatten().flatten();
        let notes = all.filter_map(|entry| record::read(&entry.path().join(NOTES)).ok().flatten());
        notes.map(|notes| Replica::of(host, notes)).collect()
    }

    pub fn id(&self) -> &str {
        &self.notes.id
    }

    pub fn volume(&self) -> &str {
        &self.notes.volume
    }

    pub fn sync_percent(&self) -> Option<u8> {
        status::sync_percent(&fs::read_to_string(status::FILE).ok().filter(|_| self.is_configured())?, self.minor())
    }

    /// What is wrong although the replica works.
    pub fn trouble(&self, device: &Device) -> Option<&str> {
        if self.lacks_write_through {
            return Some(
                "its file system has no `chattr +S`, so a power cut of both machines can lose the last writes",
            );
        }
        self.failure.as_deref().filter(|_| device.is_mounted)
    }

    fn path(&self, inner: &str) -> PathBuf {
        self.host.paths.volumes().join(DIRECTORY).join(self.id()).join(inner)
    }

    fn place(&self) -> PathBuf {
        self.host.paths.volumes().join(&self.notes.volume)
    }

    fn minor(&self) -> u32 {
        FIRST_MINOR + u32::from(self.notes.number)
    }

    fn device(&self) -> String {
        format!("/dev/drbd{}", self.minor())
    }

    fn drbdadm(&self, words: &str) -> io::Result<()> {
        self.remove_host_names()?;
        match program::run(&format!("drbdadm {words}"), self.resource()) {
            Ok(_) => Ok(()),
            Err(error) => Err(io::Error::new(error.kind(), without_secret(&error.to_string()))),
        }
    }

    fn state(&self) -> Device {
        let text = fs::read_to_string(status::FILE).ok().filter(|_| self.is_configured());
        text.and_then(|text| status::parse(&text, self.minor())).unwrap_or_default()
    }

    pub fn observe(&mut self, record: &Replicas) -> io::Result<Device> {
        volumes_disk::require(&self.host.paths.volumes())?;
        if let Some(ended) = self.background.take_if(|thread| thread.is_finished()) {
            self.failure = ended.join().ok().and_then(Result::err).map(|error| error.to_string());
            if self.failure.is_some() {
                self.filled_bytes = 0;
            }
        }
        let notes: Option<Notes> = record::read(&self.path(NOTES))?;
        self.notes.has_formatted = notes.as_ref().is_some_and(|notes| notes.has_formatted);
        Ok(Device {
            term: notes.map(|notes| notes.term),
            has_formatted: self.notes.has_formatted,
            is_write_through: self.lacks_write_through || write_through::is_on(&self.path("data")),
            is_mounted: mount::is_mount_point(&self.path("mount"))? && self.place().is_symlink(),
            // It costs a read for each pod, and counts only then.
            has_containers: record.handover.is_some() && self.host.has_containers_on(&self.notes.volume)?,
            ..self.state()
        })
    }

    /// `connection` is called only for [`Act::Connect`].
    pub fn perform(
        &mut self,
        act: Act,
        record: &Replicas,
        bytes: u64,
        connection: impl FnOnce() -> io::Result<Connection>,
    ) -> io::Result<()> {
        self.notes.term = record.term;
        match act {
            Act::Unmount | Act::Demote | Act::Mount if self.background.is_some() => Ok(()),
            Act::Create => self.create(bytes),
            Act::NoteTerm => self.write_notes(),
            Act::Start => self.start(bytes),
            Act::Stop => self.stop(),
            Act::Delete => self.delete(),
            Act::WriteThrough | Act::WriteBack => {
                let is_wanted = act == Act::WriteThrough;
                write_through::set(&self.path("data"), is_wanted)?;
                // Earlier releases have created such replicas, and those are still better than none.
                self.lacks_write_through = is_wanted && !write_through::is_on(&self.path("data"));
                Ok(())
            }
            Act::Connect => {
                self.configure(Some(&connection()?))?;
                // The option counts only if both sides have written, and then the record says whose writes were
                // acknowledged.
                self.drbdadm(if record.primary == self.host.config.node {
                    "connect"
                } else {
                    "connect --discard-my-data"
                })
            }
            Act::Disconnect => self.disconnect(),
            Act::Promote => self
                .with_peer_outdated(|| self.drbdadm(if record.is_formatted { "primary" } else { "primary --force" })),
            Act::Demote => self.drbdadm("secondary").and_then(|()| self.unlink()),
            Act::Resume => self.drbdadm("resume-io"),
            Act::Format => self.format(),
            Act::Mount => self.mount().and_then(|()| self.link()),
            Act::Unmount => {
                let point = self.path("mount");
                self.in_background(move || Ok(rustix::mount::unmount(point, UnmountFlags::empty())?))
            }
        }
    }

    fn in_background(&mut self, work: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
        self.background = Some(std::thread::Builder::new().name("replica-disk".into()).spawn(work)?);
        Ok(())
    }

    fn write_notes(&self) -> io::Result<()> {
        record::write_durably(&self.path(NOTES), &self.notes)
    }

    /// Makes or grows the files. The metadata has 36 KiB and a bit for each 4 KiB of data.
    fn allocate(&self, bytes: u64) -> io::Result<()> {
        let data = device_bytes(bytes);
        for (path, bytes) in
            [(self.path("meta"), (data >> 15).next_multiple_of(1 << 20) + (1 << 20)), (self.path("data"), data)]
        {
            if fs::metadata(&path).map_or(0, |meta| meta.len()) < bytes {
                xfs_disk::allocate(&path, bytes)?;
                loop_device::attached(&path)?
                    .iter()
                    .try_for_each(|device| program::run("losetup --set-capacity", device).map(drop))?;
            }
        }
        Ok(())
    }

    fn create(&self, bytes: u64) -> io::Result<()> {
        self.stop()?;
        mount::make_persistent_directory(&self.path("mount"))?;
        self.allocate(bytes)?;
        self.configure(None)?;
        self.drbdadm("create-md --force")?;
        self.write_notes()
    }

    fn start(&self, bytes: u64) -> io::Result<()> {
        // A primary has to start even if it cannot grow.
        let _ = self.allocate(bytes);
        self.configure(None)?;
        ["new-resource", "new-minor", "attach"]
            .iter()
            .try_for_each(|words| self.drbdadm(words))
            .inspect_err(|_| drop(self.stop()))
    }

    /// Without `--force`, DRBD would outdate the peer by itself, and the primary would write on before that is
    /// recorded.
    fn disconnect(&self) -> io::Result<()> {
        self.drbdadm("disconnect --force")
    }

    pub fn stop(&self) -> io::Result<()> {
        // Resuming completes writes that only this machine has. Nobody may be told that they have succeeded.
        for container in self.host.users_of(&[self.place()])?.iter().filter(|_| self.state().is_primary) {
            for pid in self
                .host
                .cgroups
                .processes(&self.host.container_group(container))?
                .into_iter()
                .filter_map(rustix::process::Pid::from_raw)
            {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
            }
        }
        self.flush_to_peer();
        if self.state().link != Link::Off {
            self.disconnect()?;
        }
        if self.state().is_frozen {
            self.drbdadm("resume-io")?;
        }
        mount::unmount(&self.path("mount"))?;
        self.unlink()?;
        if self.is_configured() {
            program::run("drbdsetup down", self.resource())?;
            self.forget_configuration()?;
        }
        loop_device::detach_below(&self.path(""))
    }

    /// After an orderly stop the peer also has what no application has synced. That is given up if the peer is lost
    /// meanwhile.
    fn flush_to_peer(&self) {
        let (point, is_shared) =
            (self.path("mount"), || matches!(self.state(), Device { is_primary: true, link: Link::InSync, .. }));
        let flush = is_shared().then(|| std::thread::spawn(move || copy::sync_file_systems([point])));
        while flush.as_ref().is_some_and(|flush| !flush.is_finished()) && is_shared() {
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }

    /// The notes go first: without them the files are no replica.
    pub fn delete(&self) -> io::Result<()> {
        self.stop()?;
        record::remove_file(&self.path(NOTES))?;
        record::remove_all(&self.path(""))
    }

    /// A clone or a restored volume is a plain directory until now.
    fn format(&mut self) -> io::Result<()> {
        mount::unmount(&self.path("mount"))?;
        // A discard would give the files' blocks back.
        program::run("mkfs.ext4 -q -F -m 0 -b 4096 -E nodiscard", self.device())?;
        self.mount()?;
        let contents = self.path(CONTENTS);
        fs::create_dir(&contents).and_then(|()| fs::set_permissions(&contents, Permissions::from_mode(0o777)))?;
        if self.has_directory() {
            copy::fill(&self.place(), &contents)?;
        }
        copy::sync_file_systems([contents])?;
        self.notes.has_formatted = true;
        self.write_notes()
    }

    pub fn has_directory(&self) -> bool {
        self.place().symlink_metadata().is_ok_and(|meta| meta.is_dir())
    }

    fn mount(&self) -> io::Result<()> {
        if mount::is_mount_point(&self.path("mount"))? {
            return Ok(());
        }
        Ok(rustix::mount::mount(self.device(), self.path("mount"), "ext4", MountFlags::empty(), None)?)
    }

    fn link_target(&self) -> PathBuf {
        Path::new(DIRECTORY).join(self.id()).join(CONTENTS)
    }

    fn link(&self) -> io::Result<()> {
        if self.has_directory() && !self.notes.has_formatted {
            return Err(io::Error::other(format!("the directory {} is in the way", self.place().display())));
        }
        record::remove_all(&self.place()).and_then(|()| symlink(self.link_target(), self.place()))
    }

    fn unlink(&self) -> io::Result<()> {
        if fs::read_link(self.place()).is_ok_and(|target| target == self.link_target()) {
            fs::remove_file(self.place())
        } else {
            Ok(())
        }
    }

    /// One step towards the volume's size: the files of both machines grow first, then the device, then the file
    /// system.
    pub fn grow(&mut self, device: &Device, bytes: u64) -> io::Result<()> {
        if device.disk.is_some() {
            self.allocate(bytes)?;
        }
        if !device.is_mounted || self.background.is_some() || self.filled_bytes >= device_bytes(bytes) {
            return Ok(());
        }
        let (path, resize) = (self.device(), format!("drbdsetup resize {}", self.minor()));
        let size = File::open(&path)?.seek(io::SeekFrom::End(0))?;
        if size >= device_bytes(bytes) {
            self.filled_bytes = size;
            self.in_background(move || program::run("resize2fs", path).map(drop))
        } else if device.link == Link::InSync {
            // The new parts of both files are zeros.
            self.in_background(move || program::run(&resize, "--assume-clean").map(drop))
        } else {
            Ok(())
        }
    }
}

fn device_bytes(requested: u64) -> u64 {
    requested.max(BYTES_MIN).next_multiple_of(1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn a_file_system_that_cannot_write_through_gets_no_replica() {
        let [with, without] = [std::env::current_exe().unwrap().parent().unwrap(), Path::new("/dev/shm")]
            .map(|parent| parent.join(format!("stead-attribute-{}", std::process::id())));
        let outcomes = [with, without].map(|directory| {
            fs::create_dir(&directory).unwrap();
            let outcome = check_file_system(&directory);
            fs::remove_dir(directory).unwrap();
            outcome.map_err(|error| error.to_string().contains("--volume-disk"))
        });
        assert_eq!(outcomes, [Ok(()), Err(true)]);
    }

    #[test]
    fn another_version_is_refused_with_the_remedy() {
        assert!(check_version("8.4.11").is_ok());
        let refusal = check_version("9.2.12").unwrap_err().to_string();
        assert!(refusal.contains("9.2.12") && refusal.contains("drbd-dkms"));
    }
}
