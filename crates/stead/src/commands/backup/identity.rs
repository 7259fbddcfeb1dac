//! A cluster's identity: reads it, and lets a restored cluster take over from its original.

use std::path::Path;

use anyhow::{Result, ensure};
use stead_client::Client;
use stead_control::facts::cluster::SUSPENDED_SINCE;
use stead_json::json;
use stead_transfer::repository::identity::{Identity, of};

use crate::tell;

const PATH: &str = "/api/v1/namespaces/kube-system";

pub(crate) fn of_running(data_dir: &Path) -> Result<Identity> {
    Ok(of(&Client::new(data_dir).get(PATH)?))
}

/// `stead backup --take-over`.
pub(crate) fn take_over(data_dir: &Path) -> Result<()> {
    let identity = of_running(data_dir)?;
    ensure!(!identity.ancestors.is_empty(), "this cluster was not restored, so none of its schedules is suspended");
    let patch = json!({"metadata": {"annotations": {SUSPENDED_SINCE: null}}});
    Client::new(data_dir).patch(PATH, &patch)?;
    tell!(
        "cluster {} has taken over from {:.8}, and its schedules run; the original's backups stay until `stead repository forget` removes them",
        identity.label(),
        identity.ancestors[0]
    );
    Ok(())
}
