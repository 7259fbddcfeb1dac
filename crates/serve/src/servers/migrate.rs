//! `stead migrate`: moves a cluster between the store in its data directory and etcd, with its revisions, while its
//! servers are down.
//!
//! Guarantees: at no moment can servers run on both stores. A migration that was interrupted is completed by running it
//! again.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use stead_etcd::{Client, EtcdOptions, OwnEtcd};
use stead_io::files;
use stead_kinds::persistentvolume::SHARED_FROM;
use stead_store_disk::disk::{self, Disk, Restored};
use stead_store_disk::exported;
use stead_store_etcd::etcd::{Condition, Op, Txn};
use stead_store_etcd::{Codec, Etcd, base, election, keys};

use super::PART_BYTES;
use super::codec::StoreCodec;
use super::settings::{self, patiently};
use crate::config::{Config, OwnNode};

/// The value of the leader's key once the cluster has left. It has no lease, so no server can ever lead again.
pub(super) const MOVED: &str = "moved";
pub(super) const HAS_MOVED: &str =
    "`stead migrate --from-etcd` has moved the cluster out of this etcd; `stead join` makes this machine a node of it";
/// What becomes of the store in the data directory.
pub const OLD_STORE: &str = "store.before-etcd";

/// Copies the cluster into an empty etcd. Returns the number of objects.
///
/// # Errors
/// The server runs, the cluster needs something that several servers cannot offer, or etcd has another cluster.
pub fn to_etcd(dir: &Path, given: &EtcdOptions) -> Result<usize> {
    let (config, _lock) = open(dir)?;
    if config.etcd.is_none() {
        stead_etcd::own::retire(dir)?;
    }
    move_to_etcd(dir, config, given)
}

/// The same for a caller that has the lock.
pub(crate) fn move_to_etcd(dir: &Path, mut config: Config, given: &EtcdOptions) -> Result<usize> {
    let store = dir.join("store");
    ensure!(config.joined.is_none(), "this machine is a node of another's cluster: run the command on the server");
    let encryption = config.encryption()?;
    exported::import(dir, encryption.as_ref())?;
    ensure!(store.exists(), "the cluster in {} is on etcd already", dir.display());
    let etcd = given.over(config.etcd.as_ref())?.context("--to-etcd needs --etcd URL")?;
    let client = Client::new(&etcd)?;
    let codec = StoreCodec::new(encryption.clone());
    let is_resumed = config.etcd.replace(etcd).is_some();
    config.check_for_etcd()?;
    if config.nodes > 0 {
        config.own_node = Some(OwnNode { name: config.node_name(0), range: config.node_cidr(0) });
    }
    let (_, Restored { revision, records }) = Disk::open(&store, encryption)?;
    let objects = records.len();
    let (snapshot, _) = codec.restore(revision, records).map_err(|why| anyhow::anyhow!(why))?;
    if let Some(shared) =
        snapshot.list("persistentvolumes", "").find(|volume| volume.meta.annotation(SHARED_FROM).is_some())
    {
        bail!("volume {} is of the class `shared`, which several servers do not have", shared.key.name);
    }
    crate::process::new_runtime()?.block_on(async {
        let everything = Op::Delete { from: keys::PREFIX.into(), to: keys::end_of(keys::PREFIX) };
        let leftovers = Txn {
            conditions: vec![Condition::Value(keys::LEADER.into(), MOVED.into())],
            ..Txn::always(vec![everything])
        };
        patiently(async || client.txn(leftovers.clone()).await).await?;
        if let Some(shared) = settings::read(&client, &codec).await? {
            ensure!(is_resumed, "this etcd has a cluster already");
            return settings::check(dir, Some(&shared));
        }
        let conditions = vec![settings::is_empty()];
        let base =
            patiently(async || base::upload(&*client, &codec, &snapshot, (0, &conditions), PART_BYTES).await).await?;
        let ops = vec![
            settings::put(&codec, &settings::describe(dir, &config)?)?,
            base.put(),
            Op::put(keys::HEAD, revision.to_string()),
        ];
        // First this, so that no server starts on the old store once etcd has the cluster.
        config.save(dir)?;
        let txn = Txn { conditions, ..Txn::always(ops) };
        patiently(async || client.txn(txn.clone()).await).await?;
        settings::check(dir, settings::read(&client, &codec).await?.as_ref())
    })?;
    remove(&dir.join(OLD_STORE))?;
    remove(&disk::witness_path(&store))?;
    files::rename(&store, &dir.join(OLD_STORE))?;
    Ok(objects)
}

/// Makes this server the only one, with a store of its own. Returns the number of objects.
///
/// # Errors
/// A server runs, or etcd cannot be read.
pub fn from_etcd(dir: &Path) -> Result<usize> {
    let (config, _lock) = open(dir)?;
    let _own = stead_etcd::own::is_in(dir).then(|| run_last(dir)).transpose()?;
    let client =
        Client::new(config.etcd.as_ref().with_context(|| format!("the cluster in {} is not on etcd", dir.display()))?)?;
    ensure!(!dir.join("store").exists(), "`stead migrate --to-etcd` was interrupted: run it again first");
    let encryption = config.encryption()?;
    let codec = StoreCodec::new(encryption.clone());
    let replica = crate::process::new_runtime()?.block_on(async {
        settings::check(dir, settings::read(&client, &codec).await?.as_ref())?;
        let (members, _) = patiently(async || election::members(&*client).await).await?;
        let others = members.servers.iter().filter_map(|one| super::member::Member::decode(one));
        if let Some(server) = others.into_iter().find(|server| server.id != config.id) {
            bail!("server {} still runs: stop all servers with `stead down --keep-containers`", server.name);
        }
        // The key of the migration names this data directory, so that no second one can take the cluster, too.
        let taker = format!("{}moved-to", keys::PREFIX);
        let close = Txn {
            conditions: vec![election::holds(members.term), Condition::WrittenAt(taker.clone(), 0)],
            success: vec![Op::put(keys::LEADER, MOVED), Op::put(&taker, config.id.clone()), Op::get(&taker)],
            failure: vec![Op::get(&taker)],
        };
        let outcome = patiently(async || client.txn(close.clone()).await).await?;
        let taken_by = outcome.get(&taker).context("a server has started meanwhile: stop all servers first")?;
        ensure!(taken_by.value == config.id, HAS_MOVED);
        super::role::load(&client, &codec).await
    })?;
    remove(&dir.join(exported::FILE))?;
    let objects = exported::write(dir, &replica.head().snapshot)?;
    // It is the sign that a store has existed, and a new one is refused while it is there. A start would write it
    // again.
    let kubeconfig = fs::read(dir.join("kubeconfig")).ok();
    remove(&dir.join("kubeconfig"))?;
    Config { etcd: None, ..config }.save(dir)?;
    exported::import(dir, encryption.as_ref())?;
    kubeconfig.map(|bytes| files::write_private(&dir.join("kubeconfig"), &bytes)).transpose()?;
    Ok(objects)
}

fn open(dir: &Path) -> Result<(Config, fs::File)> {
    let config = Config::read(dir)?.with_context(|| format!("there is no cluster in {}", dir.display()))?;
    let lock = crate::process::take_lock(dir)
        .map_err(|_| anyhow::anyhow!("stop the server first: `stead down --keep-containers`"))?;
    Ok((config, lock))
}

fn remove(path: &Path) -> Result<()> {
    match if path.is_dir() { stead_io::tree::remove(path) } else { fs::remove_file(path) } {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("remove {}", path.display())),
    }
}

/// Runs the member of the last server for `stead migrate --from-etcd`, until the result is dropped.
fn run_last(dir: &Path) -> Result<OwnEtcd> {
    let etcd = crate::config::open_own_etcd(dir)?;
    ensure!(!etcd.has_peers(), "take the other servers out first, with `stead leave` on each");
    etcd.certify(None)?;
    crate::process::new_runtime()?.block_on(etcd.run_alone(&[])).map(|()| etcd)
}
