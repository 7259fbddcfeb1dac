//! The jobs that controllers ask for with `Work::Transfer`. Each reads from its object what is left to do, so it can
//! be killed at any step and begin again, also on another server.

pub mod cluster_backup;
mod drill;
mod expiry;
mod group_snapshot;
mod hooks;
mod moves;
pub mod opening;
mod preload;
pub mod repository;
pub mod set_backup;
mod set_restore;

use stead_api::{Key, KindName};
use stead_control::facts::backup::DRILL;
use stead_control::names::{GROUP_CONTENT, REPOSITORY, SET_BACKUP, SET_RESTORE, VOLUME_MOVE};
use stead_kinds::stead::set_backup::BackupSpec;
use stead_kinds::stead::set_restore::RestoreSpec;
use stead_store::Snapshot;

use crate::job::Origin;
use crate::limits::{DRILLS_MAX, GROUPS_MAX, MOVES_MAX, REPOSITORY_JOBS_MAX};
use crate::subject::Subject;
use crate::{Job, refused};

/// The kinds that have jobs. A change of such an object has to wake the jobs.
pub const KINDS: &[KindName] = &[VOLUME_MOVE, GROUP_CONTENT, REPOSITORY, SET_BACKUP, SET_RESTORE];

/// Whether the job of an object may begin beside those of these. Each repository has places of its own, so one that
/// hangs delays no other.
pub fn may_begin<'a>(objects: &Snapshot, key: &Key, running: impl Iterator<Item = &'a Key>) -> bool {
    let most = match key.kind {
        VOLUME_MOVE => MOVES_MAX,
        GROUP_CONTENT => GROUPS_MAX,
        DRILL => DRILLS_MAX,
        _ => REPOSITORY_JOBS_MAX,
    };
    let repository = repository_of(objects, key);
    let of_kind: Vec<&Key> = running.filter(|other| other.kind == key.kind).collect();
    let rivals = of_kind.iter().filter(|other| repository_of(objects, other) == repository);
    rivals.count() < most && !of_kind.contains(&key)
}

fn repository_of(objects: &Snapshot, key: &Key) -> Option<String> {
    match key.kind {
        REPOSITORY => Some(key.name.to_string()),
        SET_BACKUP => BackupSpec::of(objects.get(key)?).ok()?.repository,
        SET_RESTORE => RestoreSpec::of(objects.get(key)?).ok()?.repository,
        _ => None,
    }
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

#[cfg(test)]
mod tests {
    use stead_control::fixture::World;
    use stead_json::json;

    use super::*;

    #[test]
    fn a_repository_that_hangs_takes_no_place_of_another() {
        let mut world = World::of("");
        for (name, repository) in [("a", "hung"), ("b", "hung"), ("c", "hung"), ("d", "sound")] {
            let spec = json!({"statefulSet": name, "repository": repository});
            world.put(SET_BACKUP, json!({"metadata": {"namespace": "shop", "name": name}, "spec": spec}));
        }
        let key = |name| Key::new(SET_BACKUP, "shop", name);
        let running = [key("a"), key("b")];
        assert!(!may_begin(world.store.snapshot(), &key("c"), running.iter()));
        assert!(may_begin(world.store.snapshot(), &key("d"), running.iter()));
    }
}
