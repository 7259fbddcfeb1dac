//! The server's part of `stead backup`: puts all that a backup has into a workspace, which the command archives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use stead_backup_format::staging::write_record;
use stead_client::routes::backup::Prepared;
use stead_host::workspace::Workspace;
use stead_transfer::jobs::cluster_backup::{Archive, stage_archive};
use stead_transfer::manifest::Manifest;
use stead_transfer::moment::Moment;
use stead_transfer::protocol::Destination;

use crate::{Server, runner};

pub struct ArchiveRequest {
    pub workspace: Workspace,
    pub has_volumes: bool,
    /// The first commands expect the volumes in the workspace's own directory, and remove that themselves.
    pub is_in_one_directory: bool,
}

pub fn prepare(server: &Arc<dyn Server>, request: ArchiveRequest) -> Result<Prepared> {
    let ArchiveRequest { workspace, has_volumes, is_in_one_directory } = request;
    let Archive { moment, manifest, places } = if has_volumes {
        let destination = Destination::Archive { workspace: workspace.name().into(), is_in_one_directory };
        runner::run_for_command(
            server,
            async move |context| stage_archive(context, destination).await,
            &mut |_| Ok(()),
        )?
    } else {
        let moment = Moment { time: stead_io::clock::now(), objects: server.snapshot(), paused: Duration::ZERO };
        Archive { moment, manifest: Manifest::new(false, Vec::new()), places: BTreeMap::new() }
    };
    let pods = moment.objects.list(stead_control::names::POD, "").map(|pod| pod.value());
    let loaded_images = crate::repository::loaded_images(&**server, pods);
    let manifest = Manifest {
        time: Some(moment.time),
        loaded_images,
        layout: Some(crate::repository::layout(&**server)),
        ..manifest
    };
    let directory = workspace.directory();
    let objects = write_record(server.data_dir(), &directory, &moment.objects, &manifest)?;
    server.copy_settings(&directory)?;
    if is_in_one_directory {
        workspace.hand_over();
    }
    let members = manifest.volumes.iter().filter_map(|volume| volume.member.as_ref());
    let staged: Vec<_> = members.map(|member| (member.clone(), places[member].clone())).collect();
    Ok(Prepared {
        directory,
        objects,
        volumes: staged.len(),
        staged: Some(staged),
        volume_bytes: manifest.volumes.iter().map(|volume| volume.bytes).sum(),
        paused_milliseconds: moment.paused.as_millis() as u64,
        revision: moment.objects.revision(),
    })
}
