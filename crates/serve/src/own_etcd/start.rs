//! Brings a server's own etcd up to a quorum before the server starts on it, and moves a single server's objects there.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use tokio::runtime::Runtime;

use super::process::founding_flags;
use super::{OwnEtcd, Record, is_in, retire, waiting};
use crate::config::{Config, Options};
use crate::etcd::EtcdOptions;

/// After this time `stead up` returns, and the server waits in the background: the user has yet to start the others.
const QUORUM_WAIT: Duration = Duration::from_secs(6);
/// A single member needs only its disk.
const ALONE_WAIT: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(100);

/// `None` for a cluster that has no such etcd and asks for none. `is_waiting` is called if the quorum takes long.
pub(crate) fn start(
    options: &Options,
    runtime: &Runtime,
    is_waiting: &mut dyn FnMut(&str),
) -> Result<Option<Arc<OwnEtcd>>> {
    let (dir, kept) = (&options.data_dir, Config::read(&options.data_dir)?);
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
            options.node_name.clone().unwrap_or_else(crate::node::host_name)
        };
        crate::node::check_name(&name)?;
        OwnEtcd::create(dir, &Record { name, ..Record::default() })?;
    }
    let etcd = Arc::new(OwnEtcd::open(dir, config.registries())?);
    etcd.program().inspect_err(|_| drop(is_new.then(|| retire(dir))))?;
    etcd.certify(config.listen_address)?;
    if etcd.record().peers.is_empty() {
        ensure!(
            etcd.has_data() || is_single || kept.is_none(),
            "etcd's data is missing; `stead recover --snapshot FILE` restores it"
        );
        runtime.block_on(etcd.run_alone(&[]))?;
    } else if kept.is_some() {
        runtime.block_on(async {
            let mut quorum = std::pin::pin!(etcd.reach_quorum(&config));
            if let Ok(outcome) = tokio::time::timeout(QUORUM_WAIT, &mut quorum).await {
                return outcome;
            }
            let socket = crate::run::bind_admin(dir)?;
            is_waiting(waiting::WHY);
            tokio::select! { outcome = quorum => outcome, outcome = waiting::answer(&etcd, socket) => outcome }
        })?;
    }
    if is_single || dir.join("store").exists() {
        crate::servers::migrate::move_to_etcd(dir, config, &etcd.options())?;
    }
    Ok(Some(etcd))
}

impl OwnEtcd {
    pub(crate) fn name(&self) -> String {
        self.record().name
    }

    pub(super) async fn run_alone(&self, flags: &[String]) -> Result<()> {
        self.run(&[&founding_flags(&self.name())?, flags].concat())?;
        let begun = Instant::now();
        while self.survey(vec![Ipv4Addr::LOCALHOST]).await.is_empty() {
            ensure!(begun.elapsed() < ALONE_WAIT, "etcd does not start; see {}", self.log().display());
            tokio::time::sleep(RETRY).await;
        }
        Ok(())
    }

    /// Asks the others before the own member runs, and again while it waits: they may have gone on without it.
    async fn reach_quorum(&self, config: &Config) -> Result<()> {
        loop {
            let survey = self.survey(self.addresses()).await;
            if let Some(asked) = survey.keys().next() {
                crate::servers::refuse_twin(&*self.client(*asked)?, config).await?;
            }
            let without = survey.iter().find(|(_, members)| members.iter().all(|member| member.name != self.name()));
            if let Some((asked, _)) = without {
                if self.has_data() {
                    self.withdraw()?;
                }
                return self.change(|record| record.peers = vec![*asked]);
            }
            if self.has_data() {
                self.run(&founding_flags(&self.name())?)?;
            }
            if !survey.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}
