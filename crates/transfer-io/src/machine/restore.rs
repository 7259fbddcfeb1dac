//! A machine's part in `stead restore`. What it has fetched and not installed is removed when the session ends.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use stead_backup_format::static_volumes::StaticVolumes;
use stead_backup_restic::{Member, Task};
use stead_file_tree::copy::Copies;
use stead_host::CopyPause;
use stead_host::workspace::Workspace;
use stead_io::channel::Channel;
use stead_transfer::FailureKind;
use stead_transfer::manifest::Manifest;
use stead_transfer::protocol::{Answer, Fetch, Refill};

use super::reservations::Reservation;
use crate::{Server, host, refill, repository};

/// A script may run a restore again as soon as it has killed it.
const KILLED_SESSION_ENDS_WITHIN: Duration = Duration::from_secs(3);

pub struct Restorer<'a> {
    server: &'a dyn Server,
    channel: &'a Channel,
    workspace: Option<Workspace>,
    reservations: Vec<Reservation<'a>>,
}

impl<'a> Restorer<'a> {
    pub fn new(server: &'a dyn Server, channel: &'a Channel) -> Restorer<'a> {
        Restorer { server, channel, workspace: None, reservations: Vec::new() }
    }

    pub fn reserve(&mut self, volumes: Vec<String>) -> Result<()> {
        let Some(reservation) = self.server.transfers().reservations.take(volumes, KILLED_SESSION_ENDS_WITHIN) else {
            bail!(FailureKind::Busy.because(
                "another restore is under way, perhaps on another server; one that is suspended or cut off gives way after 30 s"
            ));
        };
        self.reservations.push(reservation);
        Ok(())
    }

    fn workspace(&mut self) -> Result<&Workspace> {
        match &mut self.workspace {
            Some(workspace) => Ok(workspace),
            none => Ok(none.insert(Workspace::create(self.server.data_dir())?)),
        }
    }

    pub fn fetch(&mut self, order: Fetch) -> Result<Answer> {
        let mut members = Vec::new();
        for (name, directory) in order.directories {
            host(self.server, &order.node)?.volume_path(&directory)?;
            let path = self.workspace()?.beside_volume(&order.node, &directory)?.join(directory);
            members.push(Member { name, path });
        }
        let statics = Manifest::new(true, order.statics);
        let mut places = StaticVolumes::of(&statics, |note| tracing::info!("{note}"));
        members.extend(places.members()?);
        let task = Task::Restore { backup: order.backup, members };
        repository::run::<()>(self.server, &order.access, &task, &mut |progress| self.channel.report(progress))?;
        let answer = if order.reports_kept { Answer::Kept(places.oldest_files.clone()) } else { Answer::Done };
        places.finish()?;
        Ok(answer)
    }

    pub fn copy(&mut self, snapshot: &Path, node: &str, directory: &str) -> Result<()> {
        host(self.server, node)?.volume_path(directory)?;
        let mut copies = Copies::default();
        copies.add(snapshot, &self.workspace()?.beside_volume(node, directory)?.join(directory))?;
        copies.catch_up()?;
        CopyPause::begin([], &copies.sources())?.settle(&mut copies)?;
        // If it was deleted meanwhile, files may be missing.
        snapshot.metadata()?;
        copies.finish()?;
        Ok(())
    }

    /// It has the mode of a new volume.
    pub fn make_empty(&mut self, node: &str, directory: &str) -> Result<()> {
        host(self.server, node)?.volume_path(directory)?;
        let path = self.workspace()?.beside_volume(node, directory)?.join(directory);
        fs::create_dir(&path)?;
        Ok(fs::set_permissions(path, Permissions::from_mode(0o777))?)
    }

    pub fn install(&mut self, node: &str, name: &str) -> Result<()> {
        let to = host(self.server, node)?.volume_path(name)?;
        Ok(stead_host::install_restored(&self.workspace()?.beside_volume(node, name)?.join(name), &to)?)
    }

    pub fn refill(&mut self, refill: &Refill, workspace: Option<&str>) -> Result<()> {
        if let Some(name) = workspace {
            self.workspace = Some(Workspace::join(self.server.data_dir(), name)?);
        }
        let host = host(self.server, &refill.node)?;
        let fresh = self.workspace()?.beside_volume(&refill.node, &refill.volume)?.join(&refill.volume);
        refill::perform(refill, host, &fresh, || self.server.snapshot())
    }
}
