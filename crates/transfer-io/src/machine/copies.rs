//! A machine's steps towards copies that show one moment. `stead_transfer::moment` has the procedure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use stead_api::{Key, Verb};
use stead_backup_restic::{Access, Backup};
use stead_control::names::{EVENT, VOLUME};
use stead_file_tree::copy::Copies;
use stead_host::CopyPause;
use stead_io::channel::Channel;
use stead_kinds::event::record::NewEvent;
use stead_planner::seen_files::Sight;
use stead_transfer::FailureKind;
use stead_transfer::limits::{FROZEN_MAX, GATES_CLOSED_MAX};
use stead_transfer::manifest::Volume;
use stead_transfer::protocol::{Answer, MemberCopy, Selection};
use stead_transfer::subject::{AUTHOR, request};

use super::backup::Staging;
use super::snapshots::Snapshots;
use crate::{Server, host};

const TIMED_OUT: &str = "another machine takes too long to pause its pods";

/// The fields are dropped in this order: the pods are thawed first, and the reservation ends last.
pub struct Copier<'a> {
    state: State<'a>,
    copies: Copies,
    backup: Option<Staging<'a>>,
    snapshots: Option<Snapshots<'a>>,
    server: &'a dyn Server,
}

#[derive(Default)]
enum State<'a> {
    #[default]
    Running,
    GatesClosed(CopyPause<'a>),
    Frozen(CopyPause<'a>),
    Settled,
}

impl<'a> Copier<'a> {
    pub fn new(server: &'a dyn Server) -> Copier<'a> {
        Copier { state: State::Running, copies: Copies::default(), backup: None, snapshots: None, server }
    }

    /// How long the pods may wait for the next order.
    pub fn pause_timeout(&self) -> Option<Duration> {
        match self.state {
            State::GatesClosed(_) => Some(GATES_CLOSED_MAX),
            State::Frozen(_) => Some(FROZEN_MAX),
            State::Running | State::Settled => None,
        }
    }

    pub fn release(&mut self) {
        self.state = State::Running;
    }

    pub fn reserve_snapshots(&mut self, members: Vec<MemberCopy>) -> Result<()> {
        self.snapshots = Some(Snapshots::reserve(self.server, members)?);
        Ok(())
    }

    pub fn copy(&mut self, selection: Selection) -> Result<()> {
        self.release();
        match selection {
            Selection::Snapshots(members) if self.copies.sources().is_empty() => {
                let reserved =
                    self.snapshots.as_ref().filter(|own| own.members == members).context("they are not reserved")?;
                for member in &members {
                    let host = host(self.server, &member.node)?;
                    if host.identity(&member.from)?.is_some()
                        && let Err(error) = host.require_open(&host.volume_path(&member.from)?)
                    {
                        bail!(FailureKind::Busy.because(error.to_string()));
                    }
                }
                for member in &members {
                    reserved
                        .begin_copy(member, &mut self.copies)
                        .with_context(|| format!("copy volume {}", member.from))?;
                }
            }
            Selection::Snapshots(_) => {}
            Selection::All { objects, destination } => {
                let backup = match &mut self.backup {
                    Some(backup) => backup,
                    none => none.insert(Staging::new(self.server, destination)?),
                };
                backup.select(&objects, &mut self.copies)?;
            }
        }
        Ok(self.copies.catch_up()?)
    }

    pub fn look_at_files(&self) -> Result<BTreeMap<String, Sight>> {
        let mut paths = self.backup.as_ref().map(|backup| backup.sources.clone()).unwrap_or_default();
        for member in self.snapshots.iter().flat_map(|all| &all.members) {
            paths.insert(member.from.clone(), host(self.server, &member.node)?.volume_path(&member.from)?);
        }
        Ok(paths.into_iter().filter_map(|(volume, path)| Some((volume, stead_host::sight_of(&path)?))).collect())
    }

    pub fn close_gates(&mut self) -> Result<()> {
        let hosts = self.server.hosts().values().map(Arc::as_ref);
        self.state = State::GatesClosed(CopyPause::close_gates(hosts, &self.copies.sources())?);
        Ok(())
    }

    pub fn freeze(&mut self) -> Result<()> {
        let State::GatesClosed(mut pause) = std::mem::take(&mut self.state) else {
            bail!(FailureKind::Busy.because(TIMED_OUT));
        };
        pause.freeze()?;
        if let Some(backup) = &mut self.backup {
            pause.during(|| backup.fix_inventory())??;
        }
        self.state = State::Frozen(pause);
        Ok(())
    }

    pub fn settle(&mut self) -> Result<Duration> {
        let State::Frozen(pause) = std::mem::take(&mut self.state) else { bail!(FailureKind::Busy.because(TIMED_OUT)) };
        let paused = pause.settle(&mut self.copies)?;
        self.state = State::Settled;
        if let Some(message) = stead_node::action::long_pause(paused) {
            let of_snapshots = self.snapshots.iter().flat_map(|all| &all.members).map(|member| member.from.as_str());
            for volume in self.backup.iter().flat_map(Staging::copied_volumes).chain(of_snapshots) {
                warn_claim(self.server, volume, &message);
            }
        }
        Ok(paused)
    }

    fn take_settled(&mut self) -> Result<Copies> {
        ensure!(matches!(std::mem::take(&mut self.state), State::Settled), "the copies show no single moment");
        Ok(std::mem::take(&mut self.copies))
    }

    pub fn keep_snapshots(&mut self) -> Result<()> {
        let copies = self.take_settled()?;
        ensure!(self.snapshots.is_some(), "no snapshots are reserved");
        copies.finish()?;
        Ok(())
    }

    pub fn discard_snapshots(&mut self, members: &[MemberCopy]) -> Result<()> {
        self.release();
        self.copies = Copies::default();
        let reserved = &self.snapshots.as_ref().context("no snapshots are reserved")?.members;
        for member in members.iter().filter(|member| reserved.contains(member)) {
            host(self.server, &member.node)?.delete_volume(&member.to)?;
        }
        Ok(())
    }

    pub fn save(&mut self, channel: &Channel, access: &Access, backup: &Backup) -> Result<Vec<Volume>> {
        let copies = self.take_settled()?;
        self.backup.take().context("no backup is copied")?.save(copies, channel, access, backup)
    }

    pub fn stage(&mut self) -> Result<Answer> {
        let copies = self.take_settled()?;
        self.backup.take().context("no backup is copied")?.stage(copies)
    }
}

fn warn_claim(server: &dyn Server, volume: &str, message: &str) {
    let Some(volume) = server.snapshot().find(VOLUME, "", volume).map(|volume| volume.value()) else { return };
    let Some(about) = volume["spec"].get("claimRef").cloned() else { return };
    let key = Key::new(EVENT, about["namespace"].as_str().unwrap_or_default(), "");
    let now = stead_io::clock::now();
    let event = NewEvent { about, r#type: "Warning", reason: "LongPause", message, component: AUTHOR, host: "" };
    let _ = server.write(request(Verb::Create, &key, "", event.body(now.as_nanosecond().unsigned_abs() as u64, now)));
}
