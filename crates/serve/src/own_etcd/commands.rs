//! `stead join --server` with its other end, and `stead recover`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use stead_api::{Status, User, Verb};
use stead_etcd::own::{OwnEtcd, Welcome, is_in, refuse_foreign_files};
use stead_json::{Value, json};

use crate::config::Config;
use crate::joined::Invitation;
use crate::{Role, Server, run};

/// The group of the bootstrap tokens that get the keys of etcd, and so of the cluster.
pub const SERVERS_GROUP: &str = "system:bootstrappers:stead:servers";

/// What a further server needs to reach etcd. It reads the rest there.
pub(crate) fn welcome(server: &Server, user: &User, name: &str) -> Result<Value, Status> {
    if !user.groups.iter().any(|group| group == SERVERS_GROUP) {
        return Err(Status::new(
            403,
            "Forbidden",
            "this token is for nodes; `stead token create --server` makes one for servers",
        ));
    }
    let Role::OneOfSeveral { servers, own_etcd: Some(etcd) } = &server.role else {
        return Err(Status::bad_request("servers can join only after `stead up --ha` on the first one"));
    };
    crate::machines::admission::check_name_is_free(&server.plane.head().store.snapshot, name)?;
    let welcome = etcd.welcome(name, *servers.address().ip()).map_err(|error| Status::internal(error.to_string()))?;
    Ok(json!(welcome))
}

/// Prepares a data directory so that its next start is that of a server. One that was a node of this name keeps its volumes and images.
pub fn join(dir: &Path, invitation: &Invitation) -> Result<()> {
    let (_lock, kept) = crate::joined::prepare_directory(dir, invitation)?;
    refuse_foreign_files(dir)?;
    let answer = run::new_runtime()?.block_on(async {
        let (link, _) = crate::joined::sign_in(invitation).await?;
        let answer = link
            .call(Verb::Create, &format!("{}servers/{}", crate::machines::PREFIX, invitation.name), &Value::Null)
            .await;
        answer.context("join with the token")
    })?;
    let welcome: Welcome = stead_json::from_value(answer).context("the server's answer is not understood")?;
    welcome.install(dir, kept.is_some())?;
    for name in ["kubeconfig", crate::config::DESCRIPTION] {
        let _ = fs::remove_file(dir.join(name));
    }
    Ok(())
}

pub(crate) fn open(dir: &Path) -> Result<OwnEtcd> {
    let config = Config::read(dir)?.filter(|config| config.etcd.is_some() && is_in(dir));
    let config = config.with_context(|| format!("{} is no server of a cluster with --ha", dir.display()))?;
    OwnEtcd::open(dir, config.registries())
}

/// Runs the member of the last server for `stead migrate --from-etcd`, until the result is dropped.
pub(crate) fn run_last(dir: &Path) -> Result<OwnEtcd> {
    let etcd = open(dir)?;
    ensure!(!etcd.has_peers(), "take the other servers out first, with `stead leave` on each");
    etcd.certify(None)?;
    run::new_runtime()?.block_on(etcd.run_alone(&[])).map(|()| etcd)
}

/// Refuses a recovery that would split a working cluster.
pub fn check_quorum_is_lost(dir: &Path) -> Result<()> {
    let etcd = open(dir)?;
    match run::new_runtime()?.block_on(etcd.peer_with_quorum()) {
        Some(member) => bail!(
            "etcd has a quorum at {member}; to go back to a snapshot, run `stead down` on the other servers first"
        ),
        None => Ok(()),
    }
}

/// Makes the member of a stopped server the only one, with its own data or that of a snapshot. If it is interrupted, it can be run again.
pub fn recover(dir: &Path, snapshot: Option<&Path>) -> Result<()> {
    let (_lock, etcd) = (run::take_lock(dir)?, open(dir)?);
    run::new_runtime()?.block_on(etcd.recover(snapshot))
}
