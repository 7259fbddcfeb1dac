//! Runs tasks in repositories for jobs, and fills new volumes from backups.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use stead_api::Object;
use stead_backup_format::staging::write_record;
use stead_backup_restic::{Access, CACHE, Kind, Member, RECORD, Run, Task};
use stead_control::facts;
use stead_control::names::{POD, REPOSITORY};
use stead_control::stored_backup::SOURCE_PREFIX;
use stead_host::Host;
use stead_host::workspace::{Workspace, node_names};
use stead_io::channel::Watcher;
use stead_json::Value;
use stead_kinds::persistentvolume::directory::{COPY_FROM_REPOSITORY, COPY_OF, is_made};
use stead_store::Snapshot;
use stead_transfer::FailureKind;
use stead_transfer::job::{self, Record};
use stead_transfer::jobs::opening::access_to;
use stead_transfer::jobs::set_backup::member;
use stead_transfer::layout::Layout;
use stead_transfer::limits::PRUNE_LOCK_TIMEOUT;
use stead_transfer::protocol::{Answer, SetRecord};

use crate::Server;

/// The files in the record of a set's backup.
const SET_BACKUP_FILE: &str = "setbackup.json";
const CONFIGURATION_FILE: &str = "configuration.json";
const OBJECTS_FILE: &str = "objects.json";
pub const LAYOUT_FILE: &str = "layout.json";
const IMAGES_FILE: &str = "images.json";

/// Runs a task, and gives its error the kind that jobs act on.
pub(crate) fn run<T: DeserializeOwned>(
    server: &dyn Server,
    access: &Access,
    task: &Task,
    watcher: Watcher,
) -> Result<T> {
    let access = Access { cache: Some(server.data_dir().join(CACHE)), ..access.clone() };
    access.run(task, watcher).map_err(|error| {
        let kind = match Kind::of(&error) {
            Kind::Transient => FailureKind::Transient,
            Kind::Locked => FailureKind::Busy,
            Kind::Damaged => FailureKind::Damaged,
            Kind::Refused | Kind::NotFound => FailureKind::Refused,
        };
        kind.because(format!("{error:#}")).into()
    })
}

pub(crate) fn perform(server: &dyn Server, access: &Access, task: job::Task, watcher: Watcher) -> Result<Answer> {
    let task = match task {
        job::Task::Open { may_create } => {
            let (access, backups) = run(server, access, &Task::Open { may_create }, watcher)?;
            return Ok(Answer::Opened { access, backups });
        }
        job::Task::Commit { backup, members, record } => {
            let workspace = Workspace::create(server.data_dir())?;
            let objects = stage_record(server, &workspace.directory(), *record)?;
            run::<()>(
                server,
                access,
                &Task::Commit { backup: *backup, record: workspace.directory(), members },
                watcher,
            )?;
            return Ok(Answer::Count(objects as u64));
        }
        job::Task::ReadSetRecord { backup } => return read_set_record(server, access, backup, watcher),
        job::Task::Check { part, parts } => {
            return run(server, access, &Task::Check { part, parts }, watcher).map(Answer::Checked);
        }
        job::Task::Examine => return run(server, access, &Task::Examine, watcher).map(Answer::Checked),
        job::Task::ReadRestores => return run(server, access, &Task::ReadRestores, watcher).map(Answer::Restores),
        job::Task::AwaitPruning => Task::AwaitPruning,
        job::Task::NoteRestores(notes) => Task::NoteRestores(notes),
        job::Task::NoteMachines(note) => Task::NoteMachines(note),
        job::Task::NoteDrill { backup, result, was_checked } => Task::NoteDrill { backup, result, was_checked },
        job::Task::TryLock => Task::TryLock,
        job::Task::Prune { forgotten } => Task::Prune { forgotten, patience: PRUNE_LOCK_TIMEOUT },
    };
    run::<()>(server, access, &task, watcher)?;
    Ok(Answer::Done)
}

/// Returns the number of objects.
fn stage_record(server: &dyn Server, to: &Path, record: Record) -> Result<usize> {
    match record {
        Record::Cluster { objects, mut manifest } => {
            manifest.own_nodes = node_names(server.data_dir());
            manifest.loaded_images = loaded_images(server, objects.list(POD, "").map(|pod| pod.value()));
            manifest.layout = Some(layout(server));
            server.copy_settings(to)?;
            write_record(server.data_dir(), to, &objects, &manifest)
        }
        Record::Set(record) => {
            fs::write(to.join(SET_BACKUP_FILE), record.backup.to_bytes())?;
            stead_io::files::write_private(&to.join(CONFIGURATION_FILE), &record.configuration.to_bytes())?;
            stead_io::files::write_private(&to.join(OBJECTS_FILE), &serde_json::to_vec(&record.objects)?)?;
            let images = loaded_images(server, record.objects.into_iter().map(|(_, object)| object));
            fs::write(to.join(IMAGES_FILE), serde_json::to_vec(&images)?)?;
            fs::write(to.join(LAYOUT_FILE), serde_json::to_vec(&layout(server))?)?;
            Ok(1)
        }
    }
}

pub(crate) fn layout(server: &dyn Server) -> Layout {
    let description = stead_client::profile::description(server.data_dir());
    Layout::of(&description, server.snapshot().list(stead_control::names::NODE, "").map(|node| node.value()))
}

pub(crate) fn loaded_images(server: &dyn Server, pods: impl Iterator<Item = Value>) -> BTreeSet<String> {
    let is_loaded = |image: &str| server.hosts().values().any(|host| host.image_store().has_loaded(image));
    stead_planner::application::loaded_images(pods, &is_loaded)
}

fn read_set_record(server: &dyn Server, access: &Access, backup: String, watcher: Watcher) -> Result<Answer> {
    let workspace = Workspace::create(server.data_dir())?;
    let path = workspace.directory().join(RECORD);
    let members = vec![Member { name: RECORD.into(), path: path.clone() }];
    run::<()>(server, access, &Task::Restore { backup, members }, watcher)?;
    set_record_in(&path).map(Answer::SetRecord)
}

/// Reads the directory into which a record was restored.
pub fn set_record_in(record: &Path) -> Result<SetRecord> {
    // The backups of earlier releases lack all files but the first.
    let read = |file: &str| match fs::read(record.join(file)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(b"[]".to_vec()),
        read => read,
    };
    Ok(SetRecord {
        backup: serde_json::from_slice(&fs::read(record.join(SET_BACKUP_FILE))?)?,
        configuration: serde_json::from_slice(&read(CONFIGURATION_FILE)?)?,
        objects: serde_json::from_slice(&read(OBJECTS_FILE)?)?,
        loaded_images: serde_json::from_slice(&read(IMAGES_FILE)?)?,
    })
}

/// The repository and the backup that a new volume is still to be filled from.
fn source_of(volume: &Object) -> Option<(&str, &str)> {
    volume.meta.annotation(COPY_FROM_REPOSITORY).filter(|_| !is_made(volume))?.split_once('/')
}

/// Needs the objects of a server.
pub fn access_for_volume(snapshot: &Snapshot, volume: &Object) -> Result<Access> {
    let (name, _) = source_of(volume).context("the volume waits for no backup")?;
    let repository =
        snapshot.find(REPOSITORY, "", name).with_context(|| format!("backuprepository {name:?} not found"))?;
    let mut access = access_to(snapshot, repository)?;
    let value = volume.value();
    let namespace = value["spec"]["claimRef"]["namespace"].as_str().unwrap_or_default();
    access.checks_room_first = facts::backup::home_of(snapshot, namespace) != namespace;
    Ok(access)
}

pub fn fill_volume(server: &dyn Server, host: &Host, access: &Access, volume: &Object, to: &Path) -> Result<()> {
    let claim = volume.meta.annotation(COPY_OF).and_then(|source| source.strip_prefix(SOURCE_PREFIX));
    let ((_, backup), claim) = source_of(volume).zip(claim).context("the volume names no backup")?;
    let mut require_wanted = |_| {
        ensure!(
            server.snapshot().get(&volume.key).is_some_and(|now| !now.meta.is_deleting()),
            "the volume was deleted"
        );
        Ok(())
    };
    let restore = |place: &Path| {
        let members = vec![Member { name: member(claim), path: place.into() }];
        run(server, access, &Task::Restore { backup: backup.into(), members }, &mut require_wanted)
            .map_err(std::io::Error::other)
    };
    Ok(host.fill_directory(to, restore)?)
}
