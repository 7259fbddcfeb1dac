//! Where a server keeps its timeline.
//!
//! The objects have it, for all servers. A file mirrors it, because a start needs it before the objects. A command
//! notes a fork in a second file, and the next start adds that to the objects before it serves.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind};
use std::net::SocketAddrV4;
use std::path::Path;

use anyhow::{Context, Result};
use jiff::Timestamp;
use stead_control::names::{LEASE, NAMESPACE, NODE};
use stead_io::files::write_private;
use stead_json::{Value, json};
use stead_kinds::machine::{ENDPOINT, NODE_LEASES, SERVER};
use stead_recovery::timeline::{ANNOTATION, Approval, Fork, Timeline};
use stead_store::Snapshot;
use stead_store_disk::exported;

use crate::Server;

/// In a data directory: the fork that its next start begins. A restore writes it.
pub const NEXT_TIMELINE: &str = "timeline.next.json";
const MIRROR: &str = "timeline.json";

fn read(path: &Path) -> Result<Timeline> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Timeline::default()),
        bytes => serde_json::from_slice(&bytes?).with_context(|| format!("{} is damaged", path.display())),
    }
}

pub(super) fn of_namespace(namespace: &Value) -> Timeline {
    let text = namespace["metadata"]["annotations"][ANNOTATION].as_str().unwrap_or_default();
    serde_json::from_str(text).unwrap_or_default()
}

pub(super) fn of_objects(objects: &Snapshot) -> Timeline {
    objects.find(NAMESPACE, "", NODE_LEASES).map(|namespace| of_namespace(&namespace.value())).unwrap_or_default()
}

/// When a server has last renewed the Lease of its node, which each does every few seconds.
pub(super) fn last_write(objects: &Snapshot) -> Option<Timestamp> {
    let servers = objects.list(NODE, "").filter(|node| node.meta.annotation(SERVER).is_some());
    let leases = servers.filter_map(|node| objects.find(LEASE, NODE_LEASES, &node.key.name));
    leases.filter_map(|lease| lease.value()["spec"]["renewTime"].as_str()?.parse().ok()).max()
}

/// The timeline on which the next start would run.
pub(super) fn of_directory(dir: &Path) -> Result<Timeline> {
    let mut timeline = read(&dir.join(MIRROR))?;
    timeline.extend(&read(&dir.join(NEXT_TIMELINE))?);
    Ok(timeline)
}

/// Whether no server has run on this directory's timeline yet.
pub(crate) fn is_new(dir: &Path) -> bool {
    dir.join(NEXT_TIMELINE).exists()
}

pub(crate) fn note_fork(
    dir: &Path,
    revision: u64,
    former_servers: Vec<SocketAddrV4>,
    approval: Approval,
) -> Result<()> {
    let fork = Fork { time: stead_io::clock::now(), id: stead_io::random::number()? as u32, revision, approval };
    let mut next = read(&dir.join(NEXT_TIMELINE))?;
    // The objects of a snapshot may not know of an earlier fork.
    next.extend(&Timeline { forks: Vec::new(), ..read(&dir.join(MIRROR))? });
    next.extend(&Timeline { forks: vec![fork], former_servers, ..Timeline::default() });
    write_private(&dir.join(NEXT_TIMELINE), &serde_json::to_vec(&next)?)
}

/// Notes a fork if the directory has the objects of a backup, and there are former servers: these, or those that the
/// objects name.
pub fn note_restore(dir: &Path, mut servers: Vec<SocketAddrV4>) -> Result<()> {
    let path = dir.join(exported::FILE);
    if !path.exists() || is_new(dir) {
        return Ok(());
    }
    let mut lines = BufReader::new(File::open(path)?).lines().map_while(Result::ok);
    let head: Value = serde_json::from_str(&lines.next().unwrap_or_default()).unwrap_or_default();
    // The import reports a damaged line.
    for (key, json) in lines.filter_map(|line| exported::object_of(&line).ok()) {
        if key.kind != NODE && key.kind != NAMESPACE {
            continue;
        }
        let object: Value = serde_json::from_slice(&json.unwrap_or_default()).unwrap_or_default();
        let annotations = &object["metadata"]["annotations"];
        if key.kind == NAMESPACE && &*key.name == NODE_LEASES {
            servers.extend(of_namespace(&object).former_servers);
        } else if key.kind == NODE && annotations[SERVER].is_string() {
            servers.extend(annotations[ENDPOINT].as_str().and_then(|text| text.parse::<SocketAddrV4>().ok()));
        }
    }
    if servers.is_empty() {
        Ok(())
    } else {
        note_fork(dir, head["revision"].as_u64().unwrap_or(0), servers, Approval::Confirmed)
    }
}

/// For a server that has set its objects aside.
pub(crate) fn forget(dir: &Path) -> Result<()> {
    for path in [MIRROR, NEXT_TIMELINE].map(|name| dir.join(name)) {
        if path.exists() {
            fs::remove_file(path)?;
        }
    }
    Ok(File::open(dir)?.sync_all()?)
}

/// Writes a noted fork or a pause into the objects, and their timeline into the mirror.
pub(crate) async fn announce(server: &Server, dir: &Path) -> Result<Timeline> {
    let objects = server.plane.head().store.snapshot.clone();
    let mut timeline = of_objects(&objects);
    let has_paused = server.role.own_etcd().is_some()
        && last_write(&objects).is_some_and(|time| timeline.note_start(time, stead_io::clock::now()));
    if is_new(dir) || has_paused {
        timeline.extend(&read(&dir.join(NEXT_TIMELINE))?);
        let annotations = json!({ANNOTATION: serde_json::to_string(&timeline)?});
        match server.annotate_namespace(NODE_LEASES, annotations).await.context("record the timeline") {
            // A server has to start on a full etcd.
            Err(error) if !is_new(dir) => tracing::warn!("{error:#}"),
            outcome => outcome?,
        }
    }
    if timeline != read(&dir.join(MIRROR))? {
        write_private(&dir.join(MIRROR), &serde_json::to_vec(&timeline)?)?;
    }
    if is_new(dir) {
        fs::remove_file(dir.join(NEXT_TIMELINE))?;
        File::open(dir)?.sync_all()?;
    }
    Ok(timeline)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fork_that_was_stored_without_an_approval_counts_as_confirmed() {
        let stored = r#"{"forks":[{"time":"2026-05-01T10:00:00Z","id":7,"revision":9}],"formerServers":[]}"#;
        let timeline = of_namespace(&json!({"metadata": {"annotations": {ANNOTATION: stored}}}));
        assert_eq!(timeline.forks[0].approval, Approval::Confirmed);
    }
}
