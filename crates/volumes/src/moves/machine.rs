//! A machine's part in a VolumeMove.
//!
//! Guarantees: each order is carried out only in its phase, as this machine sees the move, so a late order of a deposed server does
//! nothing. The copy has a hidden name until the volumes name this node, so the clean-up of a failed move never deletes a volume.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::fs::{AtFlags, CWD, StatxFlags};
use serde::{Deserialize, Serialize};
use stead_control::names::{VOLUME, VOLUME_MOVE};
use stead_host::copy::{self, Sender};
use stead_host::room::Room;
use stead_io::channel::{Channel, Frame};
use stead_kinds::persistentvolume::moves::{Move, Phase};
use stead_kinds::persistentvolume::{ENFORCE_SIZE, directory};

use super::LOOK_EVERY;
use crate::{Server, host};

const FRAME_BYTES: usize = 256 << 10;
/// For this machine to learn what the server knows.
const NEWS_WAIT: Duration = Duration::from_secs(20);

#[derive(Serialize, Deserialize)]
pub enum Order {
    /// Gives the [`Load`], or none if a rename will do.
    Measure,
    Expect(Load),
    Send {
        is_last: bool,
    },
    Receive {
        is_last: bool,
    },
    /// The containers of a pod that was deleted by force may still run.
    AwaitStop,
    Install,
    CleanUp,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Load {
    pub bytes: u64,
    inodes: u64,
    needs_quotas: bool,
}

struct Machine<'a> {
    server: &'a dyn Server,
    channel: &'a Channel,
    name: &'a str,
    uid: &'a str,
    senders: Vec<Sender>,
    /// The directory of the copies, locked against an earlier session that still writes.
    lock: Option<File>,
}

pub fn serve(server: &dyn Server, channel: &Channel, name: &str, uid: &str) -> Result<()> {
    let mut machine = Machine { server, channel, name, uid, senders: Vec::new(), lock: None };
    while let Ok(frame) = channel.frame() {
        // The rest of a pass that has failed.
        if matches!(frame, Frame::Data(_)) {
            continue;
        }
        match frame.message()? {
            Order::Measure => channel.answer(machine.measure()),
            Order::Expect(load) => channel.answer(machine.expect(&load)),
            Order::Send { is_last } => channel.answer(machine.send(is_last)),
            Order::Receive { is_last } => channel.answer(machine.receive(is_last)),
            Order::AwaitStop => channel.answer(machine.await_stop()),
            Order::Install => channel.answer(machine.install()),
            Order::CleanUp => channel.answer(machine.clean_up()),
        }?;
    }
    Ok(())
}

impl Machine<'_> {
    fn state_in(&self, phases: std::ops::RangeInclusive<Phase>) -> Result<Move> {
        let begin = Instant::now();
        loop {
            let state = self
                .server
                .snapshot()
                .find(VOLUME_MOVE, "", self.name)
                .filter(|one| one.meta.uid == self.uid)
                .map(|one| Move::of(one));
            if let Some(state) = state.filter(|state| phases.contains(&state.phase)) {
                return Ok(state);
            }
            self.channel.require_peer()?;
            ensure!(begin.elapsed() < NEWS_WAIT, "it does not see the move in that phase");
            std::thread::sleep(LOOK_EVERY);
        }
    }

    fn copies(&self, state: &Move) -> Result<PathBuf> {
        Ok(host(self.server, &state.to)?.volume_path(&format!(".move-{}", self.uid))?)
    }

    fn is_rename(&self, state: &Move) -> bool {
        let mount = |node: &str| {
            let place = host(self.server, node).ok()?.volume_path(self.uid).ok()?;
            let found = rustix::fs::statx(CWD, place.parent()?, AtFlags::empty(), StatxFlags::MNT_ID).ok()?;
            Some((found.stx_mnt_id, found.stx_dev_major, found.stx_dev_minor))
        };
        mount(&state.from).is_some_and(|source| Some(source) == mount(&state.to))
    }

    fn require_free_names(&self, state: &Move) -> Result<()> {
        for name in &state.volumes {
            let path = host(self.server, &state.to)?.volume_path(name)?;
            ensure!(
                path.symlink_metadata().is_err(),
                "{} exists already; remove it if it is an old copy",
                path.display()
            );
        }
        Ok(())
    }

    fn measure(&mut self) -> Result<Option<Load>> {
        let (state, mut load) = (self.state_in(Phase::Copying..=Phase::Copying)?, Load::default());
        let (source, is_rename) = (host(self.server, &state.from)?, self.is_rename(&state));
        for name in &state.volumes {
            let (volume, path) = (
                self.server.snapshot().find(VOLUME, "", name).cloned().context("a volume is gone")?,
                source.volume_path(name)?,
            );
            if volume.meta.annotation(directory::DIRECTORY_MADE) == Some("false") {
                source.make_volume(name)?;
            }
            ensure!(path.is_dir(), "{} is missing; is its disk mounted?", path.display());
            if !is_rename {
                let usage = stead_host::usage_of_directory(&path)?;
                (load.bytes, load.inodes) = (load.bytes + usage.bytes, load.inodes + usage.inodes);
                load.needs_quotas |= volume.meta.annotation(ENFORCE_SIZE).is_some();
                self.senders.push(Sender::new(&path));
            }
        }
        if is_rename { self.require_free_names(&state).map(|()| None) } else { Ok(Some(load)) }
    }

    fn expect(&mut self, load: &Load) -> Result<()> {
        let copies = self.copies(&self.state_in(Phase::Copying..=Phase::Copying)?)?;
        fs::create_dir_all(&copies)?;
        self.lock.insert(File::open(&copies)?).lock()?;
        let state = self.state_in(Phase::Copying..=Phase::Copying)?;
        self.require_free_names(&state)?;
        ensure!(
            !load.needs_quotas || host(self.server, &state.to)?.can_enforce_sizes(),
            "its file system cannot enforce sizes"
        );
        for path in state.volumes.iter().map(|name| copies.join(name)) {
            let _ = fs::remove_dir_all(&path);
            fs::create_dir(path)?;
        }
        Ok(Room::of(&copies)?.require(load.bytes, load.inodes)?)
    }

    fn send(&mut self, is_last: bool) -> Result<()> {
        let mut out = BufWriter::with_capacity(FRAME_BYTES, Frames(self.channel));
        Ok(self.senders.iter_mut().try_for_each(|sender| sender.pass(&mut out, is_last))?)
    }

    fn receive(&self, is_last: bool) -> Result<()> {
        let state = self.state_in(if is_last { Phase::Finishing } else { Phase::Copying }..=Phase::Finishing)?;
        let (copies, mut input) = (self.copies(&state)?, BufReader::new(self.channel.data()));
        Ok(state.volumes.iter().try_for_each(|name| copy::receive(&copies.join(name), &mut input))?)
    }

    fn await_stop(&self) -> Result<()> {
        let state = self.state_in(Phase::Finishing..=Phase::Finishing)?;
        for name in &state.volumes {
            while host(self.server, &state.from)?.has_containers_on(name)? {
                self.channel.require_peer()?;
                std::thread::sleep(LOOK_EVERY * 10);
            }
        }
        Ok(())
    }

    /// Can be repeated after a crash.
    fn install(&self) -> Result<()> {
        let state = self.state_in(Phase::Switching..=Phase::Switching)?;
        let copies = self.copies(&state)?;
        for name in &state.volumes {
            let from = if self.is_rename(&state) {
                host(self.server, &state.from)?.volume_path(name)?
            } else {
                copies.join(name)
            };
            let to = host(self.server, &state.to)?.volume_path(name)?;
            if from.exists() || !to.is_dir() {
                fs::rename(&from, &to).with_context(|| format!("rename {}", from.display()))?;
            }
            File::open(to.join(".."))?.sync_all()?;
        }
        let _ = fs::remove_dir(&copies);
        Ok(File::open(copies.parent().unwrap_or(&copies))?.sync_all()?)
    }

    fn clean_up(&self) -> Result<()> {
        let state = self.state_in(Phase::Moved..=Phase::Failed)?;
        if state.phase == Phase::Failed {
            let Ok(lock) = File::open(self.copies(&state)?) else { return Ok(()) };
            lock.lock()?;
            fs::remove_dir_all(self.copies(&state)?)?;
            return Ok(rustix::fs::syncfs(lock)?);
        }
        for name in &state.volumes {
            let node =
                self.server.snapshot().find(VOLUME, "", name).and_then(|volume| stead_node::node_of_directory(volume));
            if node.as_ref() != Some(&state.from) {
                host(self.server, &state.from)?.delete_volume(name)?;
            }
        }
        Ok(())
    }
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
