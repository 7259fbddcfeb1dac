//! What a start does because its objects may be older than the machines: it begins a roll call, and names volumes that
//! have no object.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result};
use stead_control::names::VOLUME;
use stead_host::Host;
use stead_host::named_disks::inheritance::ORPHAN_INFIX;
use stead_json::json;
use stead_kinds::machine::{AFTER_RESTORE, NODE_LEASES, ROLL_CALL, has_joined, roll_call};
use stead_kinds::persistentvolume::identity::{Identity, State};
use stead_kinds::persistentvolume::moves;

use crate::Server;

/// In the data directory: a revision at which the cluster had all machines that this server has heard of.
const MARK: &str = "machines-known-at";
const NAMES_SHOWN_MAX: usize = 5;

/// Has to end before any node gets objects from this server. `is_imported`: they come from a backup.
pub async fn begin_roll_call(server: &Server, dir: &Path, is_imported: bool) -> Result<()> {
    let snapshot = server.plane.head().store.snapshot.clone();
    let mark = dir.join(MARK);
    let lacks_machines = fs::read_to_string(&mark)
        .is_ok_and(|known| is_imported || known.parse().is_ok_and(|at: u64| at > snapshot.revision()));
    if lacks_machines || snapshot.list("nodes", "").any(|node| has_joined(node)) {
        let is_restored =
            lacks_machines || is_imported || roll_call(&snapshot).is_some_and(|id| id.starts_with(AFTER_RESTORE));
        let id = format!("{}{:016x}", if is_restored { AFTER_RESTORE } else { "" }, stead_io::random::number()?);
        match server
            .annotate_namespace(NODE_LEASES, json!({ROLL_CALL: id}))
            .await
            .context("begin the roll call of the machines")
        {
            // A server has to start on a full disk. No Lease is renewed there either, so no fenced pod starts.
            Err(error) if !is_restored => tracing::warn!("{error:#}"),
            outcome => outcome?,
        }
        if lacks_machines {
            fs::remove_file(&mark)?;
        }
    }
    let known = Mutex::new(BTreeSet::new());
    let runtime = tokio::runtime::Handle::current();
    server.plane.listen(Box::new(move |head, keys| {
        let nodes = keys.iter().filter(|key| key.kind == "nodes").filter_map(|key| head.store.snapshot.get(key));
        for node in nodes.filter(|node| {
            has_joined(node)
                && known
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .insert((node.meta.uid.clone(), crate::peers::remote::endpoint(node)))
        }) {
            let mark = mark.clone();
            let revision = node.revision().to_string();
            runtime.spawn_blocking(move || stead_io::files::write_private(&mark, revision.as_bytes()));
        }
    }));
    Ok(())
}

/// For each node of this machine that has such volumes: its name, and a sentence about them.
pub fn volumes_without_object(server: &Server) -> Vec<(String, String)> {
    let snapshot = &server.plane.head().store.snapshot;
    let describe = |host: &Host, place: &Path| {
        let names = fs::read_dir(place).ok()?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: BTreeSet<String> = names
            .filter(|name| {
                name.starts_with("pvc-")
                    && !name.replace(ORPHAN_INFIX, "").contains('.')
                    && snapshot.find(VOLUME, "", name).is_none()
            })
            .collect();
        // A joined machine does not see the object of a volume that has left it.
        let has_left =
            |name: &str| matches!(host.identity(name), Ok(Some(Identity { state: State::HandedOver { .. }, .. })));
        names.retain(|name| !has_left(name));
        names.first()?;
        // A volume of another name may have adopted it, or it is on its way.
        for text in [VOLUME, moves::KIND]
            .into_iter()
            .flat_map(|kind| snapshot.list(kind, ""))
            .map(|object| object.value().to_string())
        {
            names.retain(|name| !text.contains(name));
        }
        let shown: Vec<&str> = names.iter().take(NAMES_SHOWN_MAX).map(String::as_str).collect();
        let text = format!(
            "{} in {} without a PersistentVolume, as after a restore: {}; the data is kept, and `stead volume adopt` gives it to a claim",
            names.len(),
            place.display(),
            shown.join(", ")
        );
        (!names.is_empty()).then_some(text)
    };
    let mut all = Vec::new();
    for (node, host) in server.hosts.get().into_iter().flatten() {
        let places = stead_host::workspace::on_responding_disks(&host.volumes_directory());
        let texts: Vec<String> = places.iter().filter_map(|place| describe(host, place)).collect();
        if !texts.is_empty() {
            all.push((node.clone(), texts.join("; ")));
        }
    }
    all
}
