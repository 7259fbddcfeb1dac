//! Brings a server's own etcd up to a quorum before the server starts on it, and moves a single server's objects there.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use stead_etcd::EtcdOptions;
use stead_etcd::own::{OwnEtcd, is_in, retire};
use tokio::runtime::Runtime;

use super::waiting;
use crate::config::{Config, Options};

/// After this time `stead up` returns, and the server waits in the background: the user has yet to start the others.
const QUORUM_WAIT: Duration = Duration::from_secs(6);

/// `None` for a cluster that has no such etcd and asks for none. `is_waiting` is called if the quorum takes long.
pub(crate) fn start(
    options: &Options,
    runtime: &Runtime,
    is_waiting: &mut dyn FnMut(&str),
) -> Result<Option<Arc<OwnEtcd>>> {
    let dir = &options.data_dir;
    let kept = Config::read(&options.data_dir)?;
    let is_single = kept.as_ref().is_some_and(|kept| kept.etcd.is_none());
    if is_single {
        retire(dir)?;
    }
    if !options.is_ha && !is_in(dir) {
        return Ok(None);
    }
    ensure!(
        options.etcd == EtcdOptions::default() && (is_in(dir) || is_single || kept.is_none()),
        "a cluster has either --ha or an etcd of its user; `stead migrate --from-etcd` leads out of both"
    );
    let config = Config::under_flags(kept.clone(), options, &[], "")?;
    ensure!(config.nodes > 0, "--ha needs a node");
    config.check_for_etcd()?;
    let is_new = !is_in(dir);
    if is_new {
        let name = if is_single {
            config.node_name(0)
        } else {
            options.node_name.clone().unwrap_or_else(crate::process::host_name)
        };
        crate::config::check_name(&name)?;
        OwnEtcd::create_first(dir, name)?;
    }
    let etcd = Arc::new(OwnEtcd::open(dir, config.registries())?);
    if let Err(error) = etcd.program() {
        if is_new {
            let _ = retire(dir);
        }
        return Err(error);
    }
    etcd.certify(config.listen_address)?;
    if !etcd.has_peers() {
        ensure!(
            etcd.has_data() || is_single || kept.is_none(),
            "etcd's data is missing; `stead recover --snapshot FILE` restores it"
        );
        runtime.block_on(etcd.run_alone(&[]))?;
    } else if kept.is_some() {
        runtime.block_on(async {
            let mut quorum =
                std::pin::pin!(etcd.reach_quorum(async |client| crate::servers::refuse_twin(client, &config).await));
            if let Ok(outcome) = tokio::time::timeout(QUORUM_WAIT, &mut quorum).await {
                return outcome;
            }
            let socket = crate::process::bind_admin(dir)?;
            is_waiting(waiting::WHY);
            tokio::select! { outcome = quorum => outcome, outcome = waiting::answer(&etcd, dir, socket) => outcome }
        })?;
    }
    if is_single || dir.join("store").exists() {
        crate::servers::migrate::move_to_etcd(dir, config, &etcd.options())?;
    }
    Ok(Some(etcd))
}
