//! A machine's part in a VolumeMove.
//!
//! The target keeps its copies in a hidden directory of the move until the volumes name its node, so the clean-up of a
//! failed move never deletes a volume. That directory outlasts sessions and restarts. A named disk has a
//! directory of the same name for its copies; the lock and the seal are only in the one beside the other volumes.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, BufReader, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::{AtFlags, CWD, StatxFlags};
use stead_control::names::VOLUME;
use stead_file_tree::copy;
use stead_file_tree::copy::Sender;
use stead_io::channel::Channel;
use stead_kinds::persistentvolume::disks::disk_of;
use stead_kinds::persistentvolume::moves::{self, Move, Phase};
use stead_kinds::persistentvolume::{ENFORCE_SIZE, directory};
use stead_node::volume_store::{STAGING_PREFIX, name_of};
use stead_transfer::FailureKind;
use stead_transfer::limits::PHASE_TIMEOUT;
use stead_transfer::protocol::Answer;
use stead_transfer::protocol::moves::{DiskLoad, Identities, Load, MoveOrder, Step, superseding};

use crate::{Server, host};

const FRAME_BYTES: usize = 256 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// This file stands beside copies that lack changes. Copies that an earlier release has staged have neither file.
const UNSEALED: &str = ".unsealed";
/// This file has the identities that sealed copies are to get.
const IDENTITIES: &str = ".identities.json";

pub struct Mover<'a> {
    server: &'a dyn Server,
    channel: &'a Channel,
    senders: Vec<Sender>,
    /// The directory of the copies, locked against other sessions.
    lock: Option<File>,
}

impl<'a> Mover<'a> {
    pub fn new(server: &'a dyn Server, channel: &'a Channel) -> Mover<'a> {
        Mover { server, channel, senders: Vec::new(), lock: None }
    }

    pub fn perform(&mut self, order: &MoveOrder) -> Result<Answer> {
        let state = &self.await_phase(order)?;
        let server = self.server;
        let staging = || -> Result<PathBuf> {
            Ok(host(server, &state.to)?.volume_path(&format!("{STAGING_PREFIX}{}", order.uid))?)
        };
        let mut out = BufWriter::with_capacity(FRAME_BYTES, Frames(self.channel));
        let mut input = BufReader::new(self.channel.data());
        match &order.step {
            Step::Reserve => {
                fs::create_dir_all(staging()?)?;
                self.lock(&staging()?)?;
            }
            Step::Measure => return self.measure(state).map(Answer::Load),
            Step::Expect(load) => return self.expect(state, &staging()?, load).map(Answer::Count),
            Step::SendSurvey => {
                for name in &state.volumes {
                    copy::survey(&self.staged(state, &staging()?, name)?, &mut out)?;
                }
            }
            Step::ReceiveSurvey => {
                for sender in &mut self.senders {
                    sender.resume(&mut input)?;
                }
            }
            Step::Send { is_last } => {
                for sender in &mut self.senders {
                    sender.pass(&mut out, *is_last)?;
                }
            }
            Step::Receive { .. } => {
                for name in &state.volumes {
                    copy::receive(&self.staged(state, &staging()?, name)?, &mut input)?;
                }
            }
            Step::HandOver => return self.hand_over(state).map(Answer::Identities),
            Step::Seal(identities) => seal(&staging()?, identities)?,
            Step::Install => self.install(state, &staging()?)?,
            Step::Identify => return self.identify(state).map(Answer::Identities),
            Step::DeleteSource(newer) => self.delete_source(state, newer)?,
            Step::DeleteCopy => self.delete_staging(state, &staging()?)?,
        }
        Ok(Answer::Done)
    }

    fn poll_again(&self) -> Result<()> {
        std::thread::sleep(POLL_INTERVAL);
        self.channel.require_peer()
    }

    /// This machine may learn of a phase later than the server's job.
    pub fn await_phase(&self, order: &MoveOrder) -> Result<Move> {
        let begin = Instant::now();
        while begin.elapsed() < PHASE_TIMEOUT {
            if let Some(state) = order.admit(&self.server.snapshot()) {
                return Ok(state);
            }
            self.poll_again()?;
        }
        bail!(FailureKind::Transient.because("it does not see the move in that phase"))
    }

    fn lock(&mut self, staging: &Path) -> Result<()> {
        let directory = File::open(staging)?;
        loop {
            match directory.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) => self.poll_again()?,
                Err(TryLockError::Error(error)) => bail!(error),
            }
        }
        self.lock = Some(directory);
        Ok(())
    }

    /// The place of a volume's copy on the target.
    fn staged(&self, state: &Move, staging: &Path, name: &str) -> Result<PathBuf> {
        Ok(host(self.server, &state.to)?.volumes_on(disk_of(name))?.join(name_of(staging)).join(name))
    }

    fn is_rename(&self, state: &Move) -> bool {
        let mount = |node: &str, name: &str| {
            let place = host(self.server, node).ok()?.volume_path(name).ok()?;
            let found = rustix::fs::statx(CWD, place.parent()?, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
            Some((found.stx_mnt_id, found.stx_dev_major, found.stx_dev_minor))
        };
        let is_same = |name: &String| mount(&state.from, name).is_some_and(|from| Some(from) == mount(&state.to, name));
        state.volumes.iter().all(is_same)
    }

    fn measure(&mut self, state: &Move) -> Result<Load> {
        let source = host(self.server, &state.from)?;
        let mut load = Load { is_rename: self.is_rename(state), can_resume: true, ..Load::default() };
        for name in &state.volumes {
            let volume = self.server.snapshot().find(VOLUME, "", name).cloned().context("a volume is gone")?;
            let path = source.volume_path(name)?;
            if volume.meta.annotation(directory::DIRECTORY_MADE) == Some("false") && !path.is_dir() {
                source.make_volume(name)?;
            }
            ensure!(path.is_dir(), "{} is missing; is its disk mounted?", path.display());
            if let Some(identity) = source.identity(name)? {
                load.identities.insert(name.clone(), identity);
            }
            if !load.is_rename {
                let usage = stead_file_tree::usage::usage_of_directory(&path)?;
                let needs_quotas = volume.meta.annotation(ENFORCE_SIZE).is_some();
                load.add(disk_of(name), DiskLoad { bytes: usage.bytes, inodes: usage.inodes, needs_quotas });
                self.senders.push(Sender::new(&path));
            }
        }
        Ok(load)
    }

    /// Returns the bytes that an earlier attempt has left, and 0 only if it has left nothing.
    fn expect(&self, state: &Move, staging: &Path, load: &Load) -> Result<u64> {
        let target = host(self.server, &state.to)?;
        for name in &state.volumes {
            target.require_replaceable(name, load.identities.get(name))?;
        }
        File::create(staging.join(UNSEALED))?;
        self.lock.as_ref().context("the copy is not reserved")?.sync_all()?;
        if load.is_rename {
            return Ok(0);
        }
        let disks: BTreeSet<Option<&str>> = state.volumes.iter().map(|name| disk_of(name)).collect();
        disks.into_iter().map(|disk| self.expect_on(disk, state, staging, load)).sum()
    }

    fn expect_on(&self, disk: Option<&str>, state: &Move, staging: &Path, load: &Load) -> Result<u64> {
        let target = host(self.server, &state.to)?;
        let part = load.on(disk);
        ensure!(!part.needs_quotas || target.can_enforce_sizes(disk), "its file system cannot enforce sizes");
        let mut bytes = 0;
        let mut inodes = 0;
        for name in state.volumes.iter().filter(|name| disk_of(name) == disk) {
            let path = self.staged(state, staging, name)?;
            if path.exists() && !load.can_resume {
                stead_io::tree::remove(&path)?;
            }
            if path.exists() {
                let usage = stead_file_tree::usage::usage_of_directory(&path)?;
                bytes += usage.bytes.max(1);
                inodes += usage.inodes;
            } else {
                fs::create_dir_all(path)?;
            }
        }
        let needed = part.bytes.saturating_sub(bytes).saturating_add(self.promised_to_others(state, disk));
        target.require_room(disk, needed, part.inodes.saturating_sub(inodes))?;
        Ok(bytes)
    }

    /// The bytes that other moves are still to bring to the same disk, at most.
    fn promised_to_others(&self, state: &Move, disk: Option<&str>) -> u64 {
        let mut bytes = 0_u64;
        for other in self.server.snapshot().list(moves::KIND, "").map(|object| Move::of(object)) {
            let is_same_disk = other.to == state.to && other.volumes.iter().any(|name| disk_of(name) == disk);
            if other.phase == Phase::Copying && is_same_disk && other.volumes != state.volumes {
                bytes = bytes.saturating_add(other.total_bytes.saturating_sub(other.copied_bytes));
            }
        }
        bytes
    }

    /// The containers of a pod that was deleted by force may still run.
    pub fn await_containers(&self, state: &Move) -> Result<()> {
        for name in &state.volumes {
            while host(self.server, &state.from)?.has_containers_on(name)? {
                self.poll_again()?;
            }
        }
        Ok(())
    }

    pub fn hand_over(&self, state: &Move) -> Result<Identities> {
        self.await_containers(state)?;
        let mut identities = Identities::new();
        for name in &state.volumes {
            identities.insert(name.clone(), host(self.server, &state.from)?.hand_over(name, &state.to)?);
        }
        Ok(identities)
    }

    /// This can be repeated after a crash.
    fn install(&mut self, state: &Move, staging: &Path) -> Result<()> {
        ensure!(!staging.join(UNSEALED).exists(), FailureKind::Damaged.because("its copy is not complete"));
        let identities: Identities = match fs::read(staging.join(IDENTITIES)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Identities::new(),
            Ok(bytes) if bytes.is_empty() => bail!(FailureKind::Damaged.because("its copy is partly deleted")),
            read => serde_json::from_slice(&read?)?,
        };
        for name in &state.volumes {
            let mut staged = self.staged(state, staging, name)?;
            // The directory on a named disk may outlast the one with the seal.
            let is_leftover = disk_of(name).is_some() && !identities.contains_key(name) && staged.exists();
            ensure!(!is_leftover, FailureKind::Damaged.because("its copy has no seal"));
            if self.is_rename(state) {
                staged = host(self.server, &state.from)?.volume_path(name)?;
            }
            match host(self.server, &state.to)?.install_volume(&staged, name, identities.get(name), &state.from) {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists) => {
                    bail!(FailureKind::Damaged.because(error.to_string()))
                }
                outcome => outcome?,
            }
        }
        self.delete_staging(state, staging)
    }

    fn identify(&self, state: &Move) -> Result<Identities> {
        let mut identities = Identities::new();
        for name in &state.volumes {
            let Some(identity) = host(self.server, &state.to)?.identity(name)? else {
                bail!(FailureKind::Damaged.because(format!("it no longer has volume {name}")));
            };
            identities.insert(name.clone(), identity);
        }
        Ok(identities)
    }

    fn delete_source(&self, state: &Move, newer: &Identities) -> Result<()> {
        let source = host(self.server, &state.from)?;
        for name in &state.volumes {
            if let Some(by) = superseding(&self.server.snapshot(), state, name, source.identity(name)?, newer) {
                source.delete_superseded(name, &by, &state.to)?;
            }
        }
        Ok(())
    }

    /// The node deletes what is left on a disk that is not mounted now, or hangs.
    fn delete_staging(&mut self, state: &Move, staging: &Path) -> Result<()> {
        let places = stead_host::workspace::on_responding_disks(&host(self.server, &state.to)?.volumes_directory());
        for volumes in places.iter().filter(|volumes| volumes.is_dir()) {
            self.delete_directory(&volumes.join(name_of(staging)))?;
        }
        Ok(())
    }

    /// The directory loses its name first, so that no crash leaves half a copy that looks sealed.
    fn delete_directory(&mut self, staging: &Path) -> Result<()> {
        let aside = copy::partial(staging);
        if aside.exists() {
            stead_io::tree::remove(&aside)?;
        }
        if !staging.exists() {
            return Ok(());
        }
        self.lock(staging)?;
        if fs::rename(staging, &aside).is_ok() {
            stead_io::tree::remove(&aside)?;
        } else {
            delete_on_full_disk(staging)?;
        }
        Ok(File::open(staging.parent().unwrap_or(staging))?.sync_all()?)
    }
}

/// Breaks the seal by emptying its file, which needs no room. The files that say so go last.
fn delete_on_full_disk(staging: &Path) -> io::Result<()> {
    for entry in fs::read_dir(staging)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            if staging.join(IDENTITIES).exists() {
                File::create(staging.join(IDENTITIES))?.sync_all()?;
            }
            stead_io::tree::remove(entry.path())?;
        }
    }
    stead_io::tree::remove(staging)
}

fn seal(staging: &Path, identities: &Identities) -> Result<()> {
    let mut file = File::create(staging.join(IDENTITIES))?;
    file.write_all(&serde_json::to_vec(identities)?)?;
    file.sync_all()?;
    fs::remove_file(staging.join(UNSEALED))?;
    Ok(File::open(staging)?.sync_all()?)
}

struct Frames<'a>(&'a Channel);

impl Write for Frames<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send_data(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
