//! `stead join --server` with its other end, and `stead recover`.

use std::fs;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use stead_api::{Status, User, Verb};
use stead_io::files;
use stead_json::{Value, json};

use super::process::founding_flags;
use super::{AUTHORITY, OwnEtcd, Record, is_in, program, set_aside};
use crate::config::Config;
use crate::joined::Invitation;
use crate::{Server, run};

/// The group of the bootstrap tokens that get the keys of etcd, and so of the cluster.
pub const SERVERS_GROUP: &str = "system:bootstrappers:stead:servers";
const KEY_FILES: [&str; 2] = ["ca.key", "ca.crt"];

#[derive(Serialize, Deserialize)]
struct Welcome {
    record: Record,
    keys: Vec<String>,
}

/// What a further server needs to reach etcd. It reads the rest there.
pub(crate) fn welcome(server: &Server, user: &User, name: &str) -> Result<Value, Status> {
    if !user.groups.iter().any(|group| group == SERVERS_GROUP) {
        return Err(Status::new(
            403,
            "Forbidden",
            "this token is for nodes; `stead token create --server` makes one for servers",
        ));
    }
    let Some((etcd, servers)) = server.own_etcd.get().zip(server.servers.get()) else {
        return Err(Status::bad_request("servers can join only after `stead up --ha` on the first one"));
    };
    crate::machines::admission::check_name_is_free(&server.plane.head().store.snapshot, name)?;
    let mut record = Record { name: name.into(), ..etcd.record() };
    record.peers.insert(0, *servers.address().ip());
    let keys = KEY_FILES
        .iter()
        .map(|file| fs::read_to_string(etcd.data_dir.join(AUTHORITY).join(file)))
        .collect::<Result<_, _>>();
    Ok(json!(Welcome { record, keys: keys.map_err(|error| Status::internal(error.to_string()))? }))
}

/// Prepares a data directory so that its next start is that of a server. One that was a node of this name keeps its volumes and images.
pub fn join(dir: &Path, invitation: &Invitation) -> Result<()> {
    let (_lock, kept) = crate::joined::prepare_directory(dir, invitation)?;
    super::refuse_foreign_files(dir)?;
    let answer = run::new_runtime()?.block_on(async {
        let (link, _) = crate::joined::sign_in(invitation).await?;
        let answer = link
            .call(Verb::Create, &format!("{}servers/{}", crate::machines::PREFIX, invitation.name), &Value::Null)
            .await;
        answer.context("join with the token")
    })?;
    let Welcome { record, keys } = stead_json::from_value(answer).context("the server's answer is not understood")?;
    super::retire(dir)?;
    if kept.is_some() {
        set_aside(&dir.join("pki"))?;
    }
    files::make_dirs(&dir.join(AUTHORITY), 0o755)?;
    KEY_FILES
        .iter()
        .zip(keys)
        .try_for_each(|(file, text)| files::write_private(&dir.join(AUTHORITY).join(file), text.as_bytes()))?;
    OwnEtcd::create(dir, &record)?;
    ["kubeconfig", crate::config::DESCRIPTION].iter().for_each(|name| drop(fs::remove_file(dir.join(name))));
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
    ensure!(etcd.record().peers.is_empty(), "take the other servers out first, with `stead leave` on each");
    etcd.certify(None)?;
    run::new_runtime()?.block_on(etcd.run_alone(&[])).map(|()| etcd)
}

/// Refuses a recovery that would split a working cluster.
pub fn check_quorum_is_lost(dir: &Path) -> Result<()> {
    let etcd = open(dir)?;
    match run::new_runtime()?.block_on(etcd.survey(etcd.record().peers)).keys().next() {
        Some(member) => bail!(
            "etcd has a quorum at {member}; to go back to a snapshot, run `stead down` on the other servers first"
        ),
        None => Ok(()),
    }
}

/// Makes the member of a stopped server the only one, with its own data or that of a snapshot. If it is interrupted, it can be run again.
pub fn recover(dir: &Path, snapshot: Option<&Path>) -> Result<()> {
    let (_lock, etcd) = (run::take_lock(dir)?, open(dir)?);
    if let Some(snapshot) = snapshot {
        let (restored, mut command) = (etcd.path("restored"), program::command(&etcd.restorer()?));
        let _ = fs::remove_dir_all(&restored);
        command.args(["snapshot", "restore"]).arg(std::path::absolute(snapshot)?).args(founding_flags(&etcd.name())?);
        let done = command.args(["--name", &etcd.name(), "--data-dir"]).arg(&restored).output()?;
        ensure!(
            done.status.success(),
            "restore {}: {}",
            snapshot.display(),
            String::from_utf8_lossy(&done.stderr).lines().last().unwrap_or_default()
        );
        set_aside(&etcd.path("data"))?;
        files::rename(&restored, &etcd.path("data"))?;
    }
    ensure!(
        etcd.has_data(),
        "this server has no data of etcd: use another one, or --snapshot with a file from {}",
        etcd.path("snapshots").display()
    );
    etcd.certify(None)?;
    run::new_runtime()?.block_on(etcd.run_alone(&["--force-new-cluster".into()]))?;
    etcd.change(|record| record.peers.clear())
}

impl OwnEtcd {
    /// Looks for the cluster at this `HOST:PORT`, too.
    pub(crate) fn add_peer(&self, server: &str) -> Result<()> {
        let address = server
            .to_socket_addrs()?
            .find_map(|socket| if let IpAddr::V4(four) = socket.ip() { Some(four) } else { None });
        let address = address.with_context(|| format!("{server} has no IPv4 address"))?;
        self.change(|record| record.peers.insert(0, address))
    }
}
