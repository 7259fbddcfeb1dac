//! The snapshots of a group on this machine, and their upload into a repository.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Result, bail};
use stead_backup_restic::{Member, Task};
use stead_file_tree::copy::{Copies, Stamps};
use stead_host::workspace::Workspace;
use stead_io::channel::Channel;
use stead_transfer::FailureKind;
use stead_transfer::protocol::{MemberCopy, SaveSnapshots};

use crate::{Server, host, repository};

/// The names of the snapshots that sessions write. That of a deposed leader may outlast the start of the next one's.
#[derive(Default)]
pub struct Reservations(Mutex<BTreeSet<String>>);

impl Reservations {
    fn names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// No other session writes these snapshots until this is dropped.
pub struct Snapshots<'a> {
    server: &'a dyn Server,
    pub members: Vec<MemberCopy>,
}

impl<'a> Snapshots<'a> {
    pub fn reserve(server: &'a dyn Server, members: Vec<MemberCopy>) -> Result<Snapshots<'a>> {
        let mut reserved = server.transfers().reservations.names();
        if members.iter().any(|member| reserved.contains(&member.to)) {
            bail!(FailureKind::Busy.because("an earlier attempt has not ended"));
        }
        reserved.extend(members.iter().map(|member| member.to.clone()));
        Ok(Snapshots { server, members })
    }

    pub fn keep(&self, copies: Copies) -> Result<()> {
        for MemberCopy { node, to, .. } in &self.members {
            let host = host(self.server, node)?;
            // Without the stamps an upload reads all files.
            let _ = copies.stamps(&host.volume_path(to)?).write(&host.stamps_file(to));
        }
        copies.finish()?;
        Ok(())
    }
}

impl Drop for Snapshots<'_> {
    fn drop(&mut self) {
        let mut reserved = self.server.transfers().reservations.names();
        for member in &self.members {
            reserved.remove(&member.to);
        }
    }
}

/// Returns the bytes of the snapshots.
pub fn upload(server: &dyn Server, channel: &Channel, mut order: SaveSnapshots) -> Result<u64> {
    let host = host(server, &order.node)?;
    let workspace = Workspace::create(server.data_dir())?;
    let mut members = Vec::new();
    for (name, directory) in order.snapshots {
        let path = host.volume_path(&directory)?;
        // Without stamps, or with those of an earlier release, all files count as changed.
        let mut stamps = Stamps::read(&host.stamps_file(&directory)).unwrap_or_default();
        stamps.excluded = order.excluded.remove(&name).unwrap_or_default();
        let file = workspace.directory().join(&directory);
        stamps.write(&file)?;
        members.push(Member { name, path, stamps: Some(file) });
    }
    repository::run(&order.access, &Task::Save { backup: order.backup, members }, &mut |progress| {
        channel.report(progress)
    })
}
