//! Copies the histories of all claims into the data directory, where they outlive the store.
//!
//! The command that restores a claim or chooses a copy does so too, but it may be killed or run on another server.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stead_api::Key;
use stead_backup_format::restore_notes;
use stead_control::facts::cluster;
use stead_control::names::CLAIM;
use stead_planner::history::{RESTORED, notes_in};
use stead_store::Snapshot;
use stead_transfer::repository::identity;
use tokio::sync::Notify;

use crate::Server;

const RETRY_AFTER: Duration = Duration::from_secs(10);

pub async fn keep(server: Arc<Server>, data_dir: PathBuf) {
    let changed = Arc::new(Notify::new());
    let sender = Arc::clone(&changed);
    server.plane.listen(Box::new(move |head, keys| {
        if keys.iter().any(|key| has_history(&head.store.snapshot, key)) {
            sender.notify_one();
        }
    }));
    // The next write would replace it, but none may come.
    let _ = tokio::task::block_in_place(|| restore_notes::remove_unfinished(&data_dir));
    loop {
        let objects = server.plane.head().store.snapshot.clone();
        let written = tokio::task::block_in_place(|| write(&objects, &data_dir));
        drop(objects);
        if let Err(error) = written {
            tracing::warn!("the data directory lacks the latest restores of claims: {error:#}");
            tokio::time::sleep(RETRY_AFTER).await;
        } else {
            changed.notified().await;
        }
    }
}

fn has_history(objects: &Snapshot, key: &Key) -> bool {
    key.kind == CLAIM && objects.get(key).is_some_and(|claim| claim.meta.annotation(RESTORED).is_some())
}

fn write(objects: &Snapshot, data_dir: &Path) -> anyhow::Result<()> {
    let Some(namespace) = objects.get(&cluster::key()) else { return Ok(()) };
    let notes = notes_in(objects, &identity::of(&namespace.value()).id);
    if notes.is_empty() { Ok(()) } else { restore_notes::add_to_data_dir(data_dir, &notes) }
}
