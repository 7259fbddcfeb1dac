//! Carries out the orders of one session on this machine.

mod backup;
mod copies;
mod moves;
mod preload;
mod reservations;
mod restore;
mod snapshots;
mod version1;

use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use stead_control::names::REPOSITORY;
use stead_io::channel::{Channel, Frame, Progress};
use stead_io::stall::{self, Stuck};
use stead_transfer::jobs::{cluster_backup, opening};
use stead_transfer::protocol::{Answer, LiveVolumes, Order};

use self::copies::Copier;
use self::moves::Mover;
pub(crate) use self::reservations::Reservations;
use self::restore::Restorer;
use crate::session::{Route, failure_of, greet};
use crate::{Server, host, refill, runner};

/// How long an order may wait for a disk. The sync of a file system shows no progress, and may have gigabytes to write.
const STALL_MAX: Duration = Duration::from_secs(600);

pub fn serve_session(server: &Arc<dyn Server>, route: Route, socket: UnixStream) -> Result<()> {
    let channel = match route {
        Route::Transfers => Channel::new(socket)?,
        Route::Version1 => return version1::serve(server, &Channel::new(socket)?),
        Route::Version1Group => return version1::serve_group(&**server, socket),
    };
    greet(&channel)?;
    let mut machine = Machine::new(server, &channel);
    while let Ok(frame) = machine.next_order() {
        let outcome = frame.message().and_then(|order| machine.perform_with_deadline(order));
        channel.send(&outcome.map_err(|error| failure_of(&error)))?;
    }
    Ok(())
}

struct Machine<'a> {
    server: &'a Arc<dyn Server>,
    channel: &'a Channel,
    copier: Copier<'a>,
    mover: Mover<'a>,
    restorer: Restorer<'a>,
    /// The disks that this session works on, for [`stall`].
    part: String,
}

impl<'a> Machine<'a> {
    fn new(server: &'a Arc<dyn Server>, channel: &'a Channel) -> Machine<'a> {
        Machine {
            server,
            channel,
            copier: Copier::new(&**server),
            mover: Mover::new(&**server, channel),
            restorer: Restorer::new(&**server, channel),
            part: "a disk with volumes".into(),
        }
    }

    /// Ends a pause if no order comes in time.
    fn next_order(&mut self) -> Result<Frame> {
        self.channel.meter().set(Progress::default());
        loop {
            let frame = match self.copier.pause_timeout() {
                Some(timeout) => self.channel.frame_within(timeout)?,
                None => Some(self.channel.frame()?),
            };
            match frame {
                None => self.copier.release(),
                // This is the rest of a stream whose reader has failed.
                Some(Frame::Data(_)) => {}
                Some(message) => return Ok(message),
            }
        }
    }

    /// If an order stalls, its job gets a failure and the session ends. Until the disk responds, orders for the same
    /// volumes fail at once.
    fn perform_with_deadline(&mut self, order: Order) -> Result<Answer> {
        match &order {
            Order::ReserveSnapshots(members) => self.part = disk_of(members.iter().map(|member| &member.from)),
            Order::Move(order) => self.work_on(format!("a disk of move {}", order.name))?,
            Order::CheckRefill(refill) | Order::Refill { refill, .. } => {
                self.work_on(format!("the disk of {}", refill.volume))?;
            }
            Order::Install { name, .. }
            | Order::FetchSnapshot { directory: name, .. }
            | Order::FetchNothing { directory: name, .. } => {
                self.work_on(format!("the disk of {name}"))?;
            }
            Order::Copy(_) | Order::DiscardSnapshots(_) | Order::Measure { .. } => stall::require(&self.part)?,
            Order::LookAtFiles
            | Order::CloseGates
            | Order::Freeze
            | Order::Settle
            | Order::KeepSnapshots
            | Order::Stage => {}
            // These wait for other processes and machines, whose progress this thread does not show.
            _ => return self.perform(order),
        }
        self.with_deadline(|machine| machine.perform(order))
    }

    fn with_deadline<T>(&mut self, work: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let part = self.part.clone();
        let close = self.channel.closer();
        let give_up = || {
            let stuck = Stuck::new(&part);
            close(Err::<Answer, _>(failure_of(&stall::error(&part).into())));
            stuck
        };
        stall::watch(STALL_MAX, || work(self), give_up)?.ok_or_else(|| stall::error(&part))?
    }

    fn work_on(&mut self, part: String) -> Result<()> {
        self.part = part;
        Ok(stall::require(&self.part)?)
    }

    fn perform(&mut self, order: Order) -> Result<Answer> {
        let server = &**self.server;
        match order {
            Order::Preload { access, volumes } => {
                if let LiveVolumes::OfNode { excluded, .. } = &volumes {
                    self.part = disk_of(excluded.keys());
                }
                stall::require(&self.part)?;
                let found = self.with_deadline(|_| preload::prepare(server, &access, volumes))?;
                preload::run(server, self.channel, &access, found)?;
            }
            Order::Copy(selection) => self.copier.copy(selection)?,
            Order::LookAtFiles => return self.copier.look_at_files().map(Answer::Sights),
            Order::CloseGates => self.copier.close_gates()?,
            Order::Freeze => self.copier.freeze()?,
            Order::Settle => return self.copier.settle().map(Answer::Paused),
            Order::Release => self.copier.release(),
            Order::ReserveSnapshots(members) => self.copier.reserve_snapshots(members)?,
            Order::KeepSnapshots => self.copier.keep_snapshots()?,
            Order::DiscardSnapshots(members) => self.copier.discard_snapshots(&members)?,
            Order::Save { access, backup } => {
                return self.copier.save(self.channel, &access, &backup).map(Answer::Volumes);
            }
            Order::Stage => return self.copier.stage(),
            Order::SaveSnapshots(order) => return snapshots::upload(server, self.channel, order).map(Answer::Count),
            Order::Move(order) => return self.mover.perform(&order),
            Order::Drill(order) => {
                return crate::drill::run(server.data_dir(), &order, self.channel).map(Answer::Drilled);
            }
            Order::Repositories => {
                let objects = server.snapshot();
                let all = objects.list(REPOSITORY, "").filter_map(|one| opening::access_to(&objects, one).ok());
                return Ok(Answer::Repositories(all.collect()));
            }
            Order::BackUpCluster { access, retention } => {
                let made = runner::run_for_command(
                    self.server,
                    async move |context| cluster_backup::on_command(context, &access, retention).await,
                    &mut |progress| self.channel.report(progress),
                )?;
                return Ok(Answer::BackedUp(Box::new(made)));
            }
            Order::ReserveVolumes(names) => self.restorer.reserve(names)?,
            Order::Fetch(order) => return self.restorer.fetch(order),
            Order::Install { node, name } => self.restorer.install(&node, &name)?,
            Order::CheckRefill(order) => refill::check(&order, host(server, &order.node)?, &server.snapshot())?,
            Order::Refill { refill, workspace } => self.restorer.refill(&refill, workspace.as_deref())?,
            Order::FetchSnapshot { holder, snapshot, node, directory } => {
                self.restorer.copy(&host(server, &holder)?.volume_path(&snapshot)?, &node, &directory)?;
            }
            Order::FetchNothing { node, directory } => self.restorer.make_empty(&node, &directory)?,
            Order::SendSnapshot { node, snapshot } => {
                let host = host(server, &node)?;
                host.volume_path(&snapshot)?;
                host.send_directory(&snapshot, self.channel)?;
            }
            Order::FetchImage(image) => server.fetch_image(&image)?,
            Order::Measure { node, of_snapshots } => return measure(server, &node, of_snapshots).map(Answer::Sizes),
        }
        Ok(Answer::Done)
    }
}

fn disk_of<'a>(volumes: impl Iterator<Item = &'a String>) -> String {
    format!("the disk of {}", Vec::from_iter(volumes.map(String::as_str)).join(" or "))
}

/// The bytes that each directory of a node takes.
fn measure(server: &dyn Server, node: &str, of_snapshots: bool) -> Result<BTreeMap<String, u64>> {
    let host = host(server, node)?;
    let mut sizes = BTreeMap::new();
    for name in stead_host::workspace::volume_names(server.data_dir(), node)? {
        if name.starts_with("snapcontent-") == of_snapshots
            && let Ok(path) = host.volume_path(&name).and_then(std::fs::canonicalize)
            && let Ok(usage) = stead_file_tree::usage::usage_of_directory(&path)
        {
            sizes.insert(name, usage.bytes);
        }
    }
    Ok(sizes)
}
