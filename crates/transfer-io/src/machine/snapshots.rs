//! The snapshots of a group on this machine, and their upload into a repository.

use std::time::Duration;

use anyhow::{Result, bail};
use stead_backup_restic::{Source, Task};
use stead_control::names::SNAPSHOT_CONTENT;
use stead_file_tree::copy::Copies;
use stead_host::workspace::{self, thin_path};
use stead_io::channel::Channel;
use stead_transfer::FailureKind;
use stead_transfer::protocol::{MemberCopy, SaveSnapshots};

use super::preload::ledger_of;
use super::reservations::Reservation;
use crate::{Server, host, repository};

/// A joined machine may get an order before the objects that it is about.
const OBJECT_ARRIVES_WITHIN: Duration = Duration::from_secs(600);

/// No other session writes these snapshots until this is dropped.
pub struct Snapshots<'a> {
    server: &'a dyn Server,
    pub members: Vec<MemberCopy>,
    _reservation: Reservation<'a>,
}

impl<'a> Snapshots<'a> {
    pub fn reserve(server: &'a dyn Server, members: Vec<MemberCopy>) -> Result<Snapshots<'a>> {
        let names = members.iter().map(|member| member.to.clone()).collect();
        let Some(reservation) = server.transfers().reservations.take(names, Duration::ZERO) else {
            bail!(FailureKind::Busy.because("an earlier attempt has not ended"));
        };
        Ok(Snapshots { server, members, _reservation: reservation })
    }

    pub fn begin_copy(&self, member: &MemberCopy, copies: &mut Copies) -> Result<()> {
        let host = host(self.server, &member.node)?;
        host.delete_volume(&member.to)?;
        if member.is_unused {
            host.make_volume(&member.from)?;
        }
        let from = host.volume_path(&member.from)?;
        let to = host.volume_path(&member.to)?;
        let Some(upload) = &member.upload else { return Ok(copies.add(&from, &to)?) };
        let ledger = ledger_of(self.server, &member.node, &member.from, &upload.repository)?;
        Ok(copies.add_without(&from, &thin_path(&to), upload.excluded.clone(), Some(ledger))?)
    }
}

/// Returns the bytes of the snapshots.
pub fn upload(server: &dyn Server, channel: &Channel, mut order: SaveSnapshots) -> Result<u64> {
    let host = host(server, &order.node)?;
    let mut members = Vec::new();
    for (name, directory) in order.snapshots {
        let path = host.volume_path(&directory)?;
        let excluded = order.excluded.remove(&name).unwrap_or_default();
        let is_thin = !path.exists();
        members.push(Source { name, path: if is_thin { thin_path(&path) } else { path }, excluded, is_thin });
    }
    repository::run(server, &order.access, &Task::Save { backup: order.backup, members }, &mut |progress| {
        channel.report(progress)
    })
}

/// Removes the thin copies whose objects have gone without a deletion, as in a restore of the store.
pub fn remove_abandoned(server: &dyn Server) {
    for node in server.hosts().keys() {
        for name in workspace::thin_snapshots(server.data_dir(), node) {
            let path = thin_path(&workspace::volume_path(server.data_dir(), node, &name));
            let age = path.metadata().and_then(|meta| meta.modified()).ok().and_then(|time| time.elapsed().ok());
            if age > Some(OBJECT_ARRIVES_WITHIN) && server.snapshot().find(SNAPSHOT_CONTENT, "", &name).is_none() {
                let _ = stead_io::tree::remove(path);
            }
        }
    }
}
