//! The jobs that controllers ask for with `Work::Transfer`. Each reads from its object what is left to do, so it can
//! be killed at any step and begin again, also on another server.

pub mod cluster_backup;
mod drill;
mod expiry;
mod group_snapshot;
mod hooks;
mod moves;
pub mod opening;
mod repository;
pub mod set_backup;
mod set_restore;

use stead_api::{Key, KindName};
use stead_control::facts::backup::DRILL;
use stead_control::names::{GROUP_CONTENT, REPOSITORY, SET_BACKUP, SET_RESTORE, VOLUME_MOVE};

use crate::job::Origin;
use crate::limits::{DRILLS_MAX, GROUPS_MAX, MOVES_MAX, REPOSITORY_JOBS_MAX};
use crate::subject::Subject;
use crate::{Job, refused};

/// The kinds that have jobs. A change of such an object has to wake the jobs.
pub const KINDS: &[KindName] = &[VOLUME_MOVE, GROUP_CONTENT, REPOSITORY, SET_BACKUP, SET_RESTORE];

/// Whether the job of an object may begin beside those of these.
pub fn may_begin<'a>(key: &Key, running: impl Iterator<Item = &'a Key>) -> bool {
    let most = match key.kind {
        VOLUME_MOVE => MOVES_MAX,
        GROUP_CONTENT => GROUPS_MAX,
        DRILL => DRILLS_MAX,
        _ => REPOSITORY_JOBS_MAX,
    };
    let alike: Vec<&Key> = running.filter(|other| other.kind == key.kind).collect();
    alike.len() < most && !alike.contains(&key)
}

pub fn of(origin: Origin, key: Key) -> Job<()> {
    Job::new(origin, async move |context| {
        let kind = if key.kind == DRILL { SET_BACKUP } else { key.kind };
        let Some(object) = context.objects().find(kind, &key.namespace, &key.name).cloned() else { return Ok(()) };
        let object = Subject { context, object }.confirmed().await?;
        let subject = &Subject { context, object };
        match key.kind {
            VOLUME_MOVE => moves::run(subject).await,
            GROUP_CONTENT => group_snapshot::run(subject).await,
            REPOSITORY => repository::run(subject).await,
            SET_BACKUP => set_backup::run(subject).await,
            DRILL => drill::run(subject).await,
            SET_RESTORE => set_restore::run(subject).await,
            kind => Err(refused(format!("{kind} have no job"))),
        }
    })
}
