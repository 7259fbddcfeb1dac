//! Brings a server's own etcd up to a quorum before the server starts on it, and moves a single server's objects there.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use stead_etcd::EtcdOptions;
use stead_etcd::own::{OwnEtcd, is_in, retire};
use tokio::runtime::Runtime;

use super::waiting::{self, Waiting};
use crate::config::{Config, Options};
use crate::recovery::{dispute, rivals, timeline};

const RIVAL_POLL_EVERY: Duration = Duration::from_secs(1);
/// A majority that has only just formed may have a server that is giving way to this one.
const MAJORITY_STABLE_FOR: Duration = Duration::from_secs(8);

/// `None` for a cluster that has no such etcd and asks for none. `is_waiting` is called if the start has to wait
/// for a quorum, or for a rival to end.
pub(crate) fn start(
    options: &Options,
    runtime: &Runtime,
    is_waiting: &mut dyn FnMut(&str),
) -> Result<Option<Arc<OwnEtcd>>> {
    let dir = &options.data_dir;
    let kept = Config::read(&options.data_dir)?;
    let is_single = kept.as_ref().is_some_and(|kept| kept.etcd.is_none());
    let mut waiting = Waiting::new(dir, is_waiting);
    rivals::refuse_second_cluster(dir)?;
    if is_single {
        retire(dir)?;
        runtime.block_on(waiting.during(None, async |why| {
            while meets_rival(dir, why).await?.is_some() {}
            Ok(())
        }))?;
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
            "etcd's data is missing; `stead recover` finds a snapshot or a backup"
        );
        runtime.block_on(etcd.run_alone(&[]))?;
    }
    if kept.is_some() && !is_single {
        runtime.block_on(waiting.during(Some(&etcd), async |why| {
            let judge = dispute::judge(dir, &config);
            let mut overruled_since = None;
            loop {
                if etcd.has_peers() {
                    etcd.reach_quorum(&judge, async |client| crate::servers::refuse_twin(client, &config).await)
                        .await?;
                }
                if !etcd.has_data() {
                    return timeline::forget(dir);
                }
                // The member runs meanwhile, so servers that were left behind can find it and give way.
                let Some(rival) = meets_rival(dir, why).await? else { return Ok(()) };
                if !rival.prevails_over(dir)? || !rival.can_be_joined(dir, &etcd.name()) {
                    overruled_since = None;
                } else if overruled_since.get_or_insert_with(Instant::now).elapsed() >= MAJORITY_STABLE_FOR {
                    tracing::warn!("nobody has confirmed this server's recovery, so it joins {}", rival.address);
                    etcd.stop();
                    etcd.give_way_to(*rival.address.ip())?;
                }
            }
        }))?;
    }
    if is_single || dir.join("store").exists() {
        crate::servers::migrate::move_to_etcd(dir, config, &etcd.options())?;
    }
    Ok(Some(etcd))
}

async fn meets_rival(dir: &Path, why: &waiting::Reason) -> Result<Option<rivals::Working>> {
    // The servers of a new timeline were asked a moment ago.
    if timeline::is_new(dir) {
        return Ok(None);
    }
    let Some(rival) = rivals::find(dir).await? else { return Ok(None) };
    why.replace(format!("waiting, because {}", rival.objection()));
    tokio::time::sleep(RIVAL_POLL_EVERY).await;
    Ok(Some(rival))
}
