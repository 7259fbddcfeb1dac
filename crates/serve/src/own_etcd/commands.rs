//! The steps of `stead recover` that change a stopped server's member of etcd.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;

use anyhow::{Context, Result, bail};
use stead_etcd::OwnEtcd;
use stead_recovery::timeline::Approval;

use crate::config::{Config, open_own_etcd};
use crate::recovery::{given_up, timeline};

/// Refuses a recovery that would split a working cluster.
pub fn check_quorum_is_lost(dir: &Path) -> Result<()> {
    let etcd = open_own_etcd(dir)?;
    match crate::process::new_runtime()?.block_on(etcd.peer_with_quorum()) {
        Some(member) => bail!(
            "etcd has a quorum at {member}; to go back to a snapshot, run `stead down` on the other servers first"
        ),
        None => Ok(()),
    }
}

/// Makes the member of a stopped server the only one, with its own data or that of a snapshot. If it is interrupted, it
/// can be run again.
pub fn recover(dir: &Path, snapshot: Option<&Path>, approval: Approval) -> Result<()> {
    let _lock = crate::process::take_lock(dir)?;
    let etcd = open_own_etcd(dir)?;
    let port = Config::read(dir)?.context("the cluster's settings are missing")?.api_port;
    let servers: Vec<_> = etcd.peers().into_iter().map(|peer| SocketAddrV4::new(peer, port)).collect();
    let note_fork = |revision| timeline::note_fork(dir, revision, servers.clone(), approval);
    let runtime = crate::process::new_runtime()?;
    // A snapshot always gets a new id.
    if approval == Approval::Unconfirmed && snapshot.is_none() && etcd.has_peers() {
        return runtime.block_on(etcd.recover_under_new_id(note_fork)).context(
"this recovery could not give way to servers that still run; if they are off, run `stead recover --yes --lost none`");
    }
    runtime.block_on(etcd.recover(snapshot, note_fork))
}

/// Sets the objects of a stopped server aside, so that its next start joins this member. If it is interrupted, it can
/// be run again.
pub fn rejoin(dir: &Path, member: Ipv4Addr) -> Result<()> {
    let _lock = crate::process::take_lock(dir)?;
    let config = Config::read(dir)?.context("the cluster's settings are missing")?;
    if !stead_etcd::own::is_in(dir) {
        OwnEtcd::create_first(dir, config.node_name(0))?;
    }
    let etcd = OwnEtcd::open(dir, config.registries())?;
    etcd.set_invited(true)?;
    etcd.give_way_to(member)?;
    Config { etcd: Some(etcd.options()), ..config }.save(dir)?;
    given_up::set_store_aside(dir)
}
