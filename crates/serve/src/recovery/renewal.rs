//! Gives a restored or copied cluster an id of its own, so that it never expires the backups of its original.

use std::path::Path;
use std::time::SystemTime;

use anyhow::{Context, Result};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use stead_control::facts::cluster::{self, ANCESTORS, ID, SUSPENDED_SINCE};
use stead_json::{Value, json};
use stead_transfer::repository::identity::{Identity, of};

use crate::Server;
use crate::config::Config;

/// In the data directory: its [`Home`] at the last start.
const HOME: &str = "home.json";
const ANCESTORS_MAX: usize = 16;

/// What sets a cluster apart from its original.
pub struct Renewal {
    id: String,
    suspended_since: Option<Timestamp>,
}

impl Renewal {
    pub fn new() -> Result<Renewal> {
        let id = format!("{:016x}{:016x}", stead_io::random::number()?, stead_io::random::number()?);
        Ok(Renewal { id, suspended_since: Some(stead_io::clock::now()) })
    }

    pub fn apply(&self, namespace: &mut Value) {
        let Identity { id, mut ancestors, .. } = of(namespace);
        ancestors.insert(0, id);
        ancestors.truncate(ANCESTORS_MAX);
        let annotations = &mut namespace["metadata"]["annotations"];
        annotations[ID] = json!(self.id);
        annotations[ANCESTORS] = json!(ancestors.join(","));
        if let Some(time) = self.suspended_since {
            annotations[SUSPENDED_SINCE] = stead_control::facts::time(time);
        }
    }
}

/// What a copy of the data directory, or of its machine, does not share with the original.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Home {
    /// The id in the settings. A start changes it if it finds the original on this machine.
    local_id: String,
    /// When the data directory was created, if its file system records that.
    created: Option<SystemTime>,
    /// MAC addresses would not do, because a container or a laptop changes them.
    machine_uuid: Option<String>,
    /// The cluster that the last start has served. Its store may be lost when a restore needs to know that.
    #[serde(default)]
    cluster: Option<Identity>,
}

/// The cluster that has last run in a data directory. Earlier releases did not record it.
pub fn last_cluster(dir: &Path) -> Option<Identity> {
    serde_json::from_slice::<Home>(&std::fs::read(dir.join(HOME)).ok()?).ok()?.cluster
}

fn differ<T: PartialEq>(known: Option<T>, found: Option<T>) -> bool {
    known.zip(found).is_some_and(|(known, found)| known != found)
}

/// Has to end before the server's jobs begin. The copy of one of several servers makes no second cluster.
pub(crate) async fn renew_if_copied(server: &Server, config: &Config, dir: &Path) -> Result<()> {
    let file = dir.join(HOME);
    let mut home = Home {
        local_id: config.id.clone(),
        created: dir.metadata()?.created().ok(),
        machine_uuid: std::fs::read_to_string("/sys/class/dmi/id/product_uuid").ok(),
        cluster: None,
    };
    let known = serde_json::from_slice::<Home>(&std::fs::read(&file).unwrap_or_default());
    if config.etcd.is_none()
        && let Ok(known) = known
    {
        if known.local_id != home.local_id {
            renew(server, Renewal::new()?).await?;
        } else if differ(known.created, home.created) || differ(known.machine_uuid.as_ref(), home.machine_uuid.as_ref())
        {
            // It may just have moved, so its backups go on.
            renew(server, Renewal { suspended_since: None, ..Renewal::new()? }).await?;
        }
    }
    home.cluster = server.plane.head().store.snapshot.get(&cluster::key()).map(|namespace| of(&namespace.value()));
    // A server has to start on a full disk.
    if let Err(error) = stead_io::files::write_private(&file, &serde_json::to_vec(&home)?) {
        tracing::warn!("{error:#}");
    }
    Ok(())
}

async fn renew(server: &Server, renewal: Renewal) -> Result<()> {
    let key = cluster::key();
    let Some(mut namespace) = server.plane.head().store.snapshot.get(&key).map(|one| one.value()) else {
        return Ok(());
    };
    renewal.apply(&mut namespace);
    tracing::info!("the data directory is a copy, so the cluster gets a new id, and its earlier backups never expire");
    server
        .annotate_namespace(&key.name, namespace["metadata"]["annotations"].clone())
        .await
        .context("give the copy of a cluster an id of its own")
}

#[cfg(test)]
mod tests {
    use stead_control::facts::cluster::NAME;

    use super::*;

    #[test]
    fn each_restore_gives_a_new_id_and_keeps_the_name() {
        let mut namespace = json!({"metadata": {"uid": "first", "annotations": {NAME: "shop, east"}}});
        Renewal::new().unwrap().apply(&mut namespace);
        let copy = of(&namespace);
        Renewal::new().unwrap().apply(&mut namespace);
        let second = of(&namespace);
        assert_eq!(second.ancestors, [copy.id.as_str(), "first"]);
        assert_eq!(second.name, "shop--east");
        assert!(second.id != copy.id && !second.has_taken_over);
    }
}
