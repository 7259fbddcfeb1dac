//! What all servers of a cluster share besides its objects: the address ranges, the domain and the keys. The first
//! server writes them to etcd, and each further one copies them into its data directory. They are encrypted if Secrets
//! are.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use stead_etcd::Client;
use stead_json::{Value, json};
use stead_pki::Pki;
use stead_pki::front_proxy::FrontProxy;
use stead_pki::key_files::{self, KeyState};
use stead_store_disk::encryption::Encryption;
use stead_store_etcd::election::{self, Term};
use stead_store_etcd::etcd::{Condition, Op, Outcome, Txn};
use stead_store_etcd::{Codec, Error, Etcd, keys};

use super::codec::StoreCodec;
use super::migrate::{HAS_MOVED, MOVED};
use crate::Server;
use crate::auth::certificates::Certificates;
use crate::config::{Config, Options, OwnNode};

/// The layout of the keys and values in etcd.
const FORMAT: u32 = 1;
/// The file in `pki/` that is never replaced.
const IDENTITY: &str = "sa.key";
/// How long a start waits for etcd.
const PATIENCE: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_millis(100);

/// Repeats calls while etcd is unavailable, for some seconds.
pub(super) async fn patiently<T>(mut call: impl AsyncFnMut() -> Result<T, Error>) -> Result<T> {
    let mut failing_since = None;
    loop {
        match call().await {
            Err(Error::Unavailable(_) | Error::Compacted)
                if failing_since.get_or_insert_with(Instant::now).elapsed() < PATIENCE =>
            {
                tokio::time::sleep(RETRY).await;
            }
            Err(error @ (Error::Unavailable(_) | Error::Refused(_) | Error::NoSpace)) => {
                bail!("{error}: {}", super::journal::advice(&error))
            }
            outcome => return Ok(outcome?),
        }
    }
}

/// Makes the data directory that of a server of the cluster in etcd, which is founded if there is none. Does nothing
/// without etcd.
///
/// # Errors
/// etcd cannot be reached, or its cluster is not the one that the data directory or the flags describe.
pub async fn prepare(options: &Options) -> Result<()> {
    let (dir, kept) = (&options.data_dir, Config::read(&options.data_dir)?);
    let Some(etcd) = options.etcd.over(kept.as_ref().and_then(|kept| kept.etcd.as_ref()))? else {
        ensure!(
            options.node_name.is_none() || kept.is_some_and(|kept| kept.own_node.is_some()),
            "--node-name needs --etcd or --ha"
        );
        return Ok(());
    };
    if kept.as_ref().is_some_and(|kept| kept.etcd.is_none()) {
        bail!("{} has a cluster of its own: `stead migrate --to-etcd` moves it there", dir.display());
    }
    let encryption =
        options.encryption_config.as_ref().or(kept.as_ref().and_then(|kept| kept.encryption_config.as_ref()));
    let codec = StoreCodec::new(encryption.map(|path| Encryption::load(path)).transpose()?.map(Arc::new));
    let client = Client::new(&etcd)?;
    let shared = read(&client, &codec).await?;
    let (members, _) = patiently(async || election::members(&*client).await).await?;
    ensure!(members.leader.is_none_or(|leader| leader != MOVED), HAS_MOVED);
    if kept.is_some() {
        check(dir, shared.as_ref())?;
        let (pki, files) = (dir.join("pki"), &shared.unwrap_or_default()["keys"]);
        return if KeyState::of(files)?.epoch > KeyState::read(&pki)?.epoch {
            key_files::write(&pki, files)
        } else {
            Ok(())
        };
    }
    let proposed = Config { etcd: Some(etcd), ..Config::propose(options)? };
    proposed.check_for_etcd()?;
    let name = options.node_name.clone().unwrap_or_else(crate::process::host_name);
    crate::config::check_name(&name)?;
    let shared = match shared {
        Some(shared) => shared,
        None => found(&client, &codec, dir, &proposed).await?,
    };
    let cluster = Config::of_json(&shared["cluster"]).context("the cluster's settings in etcd are malformed")?;
    let own_node = (cluster.nodes > 0).then(|| OwnNode { name, range: cluster.part_of_pod_range(0) });
    let Config { id, api_port, etcd, nodes, .. } = proposed;
    let config = Config { id, api_port, etcd, own_node, ..cluster };
    // Refuses flags that contradict the cluster before anything is written.
    let config = Config::under_flags(Some(config), &Options { nodes: Some(nodes), ..options.clone() }, &[], "")?;
    key_files::write(&dir.join("pki"), &shared["keys"])?;
    config.save(dir)
}

/// Checks that etcd has the cluster of this data directory.
pub(super) fn check(dir: &Path, shared: Option<&Value>) -> Result<()> {
    let shared = shared
        .context("etcd has no cluster any more: restore etcd from a snapshot, or the cluster from `stead backup`")?;
    let own = fs::read_to_string(dir.join("pki").join(IDENTITY)).context("read the key of the cluster's tokens")?;
    ensure!(shared["keys"][IDENTITY] == *own, "this etcd has another cluster than {}", dir.display());
    Ok(())
}

pub(super) async fn read(etcd: &Client, codec: &StoreCodec) -> Result<Option<Value>> {
    let outcome = patiently(async || etcd.txn(Txn::always(vec![Op::get(keys::SETTINGS)])).await).await?;
    outcome.get(keys::SETTINGS).map(|stored| decode(codec, &stored.value)).transpose()
}

/// Returns the settings that etcd has afterwards, which are another server's if that was faster.
async fn found(etcd: &Client, codec: &StoreCodec, dir: &Path, config: &Config) -> Result<Value> {
    Pki::open(&dir.join("pki"))?;
    FrontProxy::open(&dir.join("pki"))?;
    let ops = vec![put(codec, &describe(dir, config)?)?, Op::put(keys::HEAD, "0")];
    let txn = Txn { conditions: vec![is_empty()], ..Txn::always(ops) };
    patiently(async || etcd.txn(txn.clone()).await).await?;
    read(etcd, codec).await?.context("etcd has lost the cluster's settings")
}

/// Writes the settings again if the CA was renewed or the encryption has another first key.
pub(super) async fn refresh(etcd: &Client, codec: &StoreCodec, dir: &Path, term: Term) -> Result<()> {
    let outcome = etcd.txn(Txn::always(vec![Op::get(keys::SETTINGS)])).await?;
    let codec = codec.fresh();
    let mut shared = decode(&codec, &outcome.get(keys::SETTINGS).context("they are missing")?.value)?;
    let own = key_files::read(&dir.join("pki"))?;
    if (codec.take_outdated() || shared["keys"] != own)
        && KeyState::of(&own)?.epoch >= KeyState::of(&shared["keys"])?.epoch
    {
        shared["keys"] = own;
        etcd.txn(Txn {
            conditions: vec![election::holds(term), is_unchanged(&outcome)],
            ..Txn::always(vec![put(&codec, &shared)?])
        })
        .await?;
    }
    Ok(())
}

/// The condition that etcd has no cluster.
pub(super) fn is_empty() -> Condition {
    Condition::WrittenAt(keys::SETTINGS.into(), 0)
}

pub(super) fn describe(dir: &Path, config: &Config) -> Result<Value> {
    Ok(json!({"format": FORMAT, "cluster": config.shared().to_json(), "keys": key_files::read(&dir.join("pki"))?}))
}

pub(super) fn put(codec: &StoreCodec, shared: &Value) -> Result<Op> {
    let plain = shared.to_string().into_bytes();
    let encrypted = codec.encrypt("secrets", keys::SETTINGS.as_bytes(), &plain).map_err(|why| anyhow!(why))?;
    Ok(Op::put(keys::SETTINGS, encrypted.unwrap_or(plain)))
}

fn decode(codec: &StoreCodec, stored: &[u8]) -> Result<Value> {
    let plain = codec
        .decrypt("secrets", keys::SETTINGS.as_bytes(), stored)
        .map_err(|why| anyhow!("the cluster in etcd {why}"))?;
    let shared: Value =
        serde_json::from_slice(&plain).with_context(|| format!("{} in etcd is not JSON", keys::SETTINGS))?;
    ensure!(
        shared["format"] == FORMAT,
        "etcd has format {}, which this release of Stead does not know",
        shared["format"]
    );
    Ok(shared)
}

fn is_unchanged(read: &Outcome) -> Condition {
    Condition::WrittenAt(keys::SETTINGS.into(), read.get(keys::SETTINGS).map_or(0, |stored| stored.written_at))
}

impl super::Servers {
    async fn settings(&self) -> Result<(Value, Outcome)> {
        let outcome = self.etcd.txn(Txn::always(vec![Op::get(keys::SETTINGS)])).await?;
        Ok((decode(&self.codec, &outcome.get(keys::SETTINGS).context("etcd lacks the settings")?.value)?, outcome))
    }

    /// Replaces the key files, and waits until all running servers use them.
    pub(crate) async fn share_keys(&self, files: &Value) -> Result<()> {
        ensure!(self.session.borrow().servers.iter().all(|one| one.instance.is_some()), "upgrade all servers first");
        let ((mut shared, read), epoch) = (self.settings().await?, KeyState::of(files)?.epoch);
        let is_newer = KeyState::of(&std::mem::replace(&mut shared["keys"], files.clone()))?.epoch < epoch;
        let txn = Txn { conditions: vec![is_unchanged(&read)], ..Txn::always(vec![put(&self.codec, &shared)?]) };
        ensure!(
            is_newer && self.etcd.txn(txn).await?.succeeded,
            "another server has changed the keys meanwhile; run this again"
        );
        let mut session = self.session.subscribe();
        let adopted = session.wait_for(|session| session.servers.iter().all(|one| one.key_epoch >= epoch));
        tokio::time::timeout(PATIENCE, adopted)
            .await
            .map(drop)
            .context("not all servers use the new keys; see their logs")
    }

    /// Takes the keys that any server writes.
    pub(crate) async fn follow_keys(self: Arc<Self>, server: Arc<Server>, certificates: Arc<Certificates>) {
        loop {
            let step = async {
                let (shared, read) = self.settings().await?;
                tokio::task::block_in_place(|| certificates.adopt(&server, &shared["keys"]))
                    .inspect_err(|error| tracing::warn!("take the cluster's keys: {error:#}"))?;
                let epoch = certificates.pki.state().epoch;
                self.own.send_if_modified(|own| std::mem::replace(&mut own.key_epoch, epoch) != epoch);
                anyhow::Ok(self.etcd.watch(keys::SETTINGS, read.revision, false).await?.next().await?)
            };
            if step.await.is_err() {
                tokio::time::sleep(RETRY * 10).await;
            }
        }
    }
}
