//! Asks the servers that a restore or a recovery has left behind whether they run the cluster, too (OneCluster).
//!
//! Only an answer with a certificate of the cluster's CA counts, so another host at such an address stops nothing.

use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use stead_client::routes::status::{self, RunningServer, Status};
use stead_io::addresses::is_local;
use stead_io::client::{Outbound, Peer};
use stead_io::tls_client::{ClientIdentity, Trust};
use stead_json::Value;
use stead_kinds::machine::NODE_LEASES;
use stead_pki::Pki;
use stead_recovery::timeline::{Majority, RIVAL_TIMEOUT, Timeline};

use super::timeline;
use crate::Server;

const USER: &str = "stead:recovery";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
const ANSWER_BYTES_MAX: usize = 4 << 20;
const POLL_EVERY: Duration = Duration::from_secs(5);

/// A server of this cluster that has a quorum.
pub(crate) struct Working {
    pub address: SocketAddrV4,
    pub timeline: Timeline,
    /// It is empty if the CA was rotated since these keys were saved.
    pub status: Status,
}

impl Working {
    /// Whether the server of this directory and name could become a member of its etcd.
    pub fn can_be_joined(&self, dir: &Path, name: &str) -> bool {
        let is_namesake = |other: &RunningServer| {
            let address = other.address.parse::<SocketAddrV4>().ok();
            other.name == *name && address.is_some_and(|address| !is_local((*address.ip()).into()))
        };
        self.status.etcd.is_some()
            && dir.join("pki/etcd").exists()
            && !self.status.servers.iter().flatten().any(is_namesake)
    }

    pub fn prevails_over(&self, dir: &Path) -> Result<bool> {
        Ok(self.timeline.prevails_over(&timeline::of_directory(dir)?, Majority::Runs))
    }

    pub fn objection(&self) -> String {
        format!(
            "the server at {} runs this cluster without this machine, which would become a second one; `stead recover` \
             says whether it can join, and `stead down` on its servers gives it up. `stead join` there then brings \
             those machines back with their volumes",
            self.address
        )
    }
}

async fn get(peer: &Peer, server: SocketAddrV4, path: &str) -> Option<Value> {
    let request = (http::Method::GET, format!("https://{server}{path}").parse().ok()?, http::HeaderMap::new());
    let outbound = Outbound::default();
    let answer = outbound.exchange(peer, request, bytes::Bytes::new(), ANSWER_TIMEOUT, ANSWER_BYTES_MAX).await;
    let (code, _, body) = answer.ok()?;
    code.is_success().then(|| serde_json::from_slice(&body).unwrap_or_default())
}

async fn ask(peer: Peer, address: SocketAddrV4) -> Option<Working> {
    let anonymous = Peer { identity: None, ..peer.clone() };
    get(&anonymous, address, "/readyz").await?;
    let Some(status) = get(&peer, address, status::PATH).await else {
        // It refuses these keys, unless it has just stopped.
        get(&anonymous, address, "/readyz").await?;
        return Some(Working { address, timeline: Timeline::default(), status: Status::default() });
    };
    // A server answers this only with a quorum.
    let namespace = get(&peer, address, &format!("/api/v1/namespaces/{NODE_LEASES}")).await?;
    Some(Working { address, timeline: timeline::of_namespace(&namespace), status: Status::of(&status) })
}

/// `dir` has the keys of the cluster.
pub(super) async fn working(dir: &Path, servers: &[SocketAddrV4]) -> Result<Vec<Working>> {
    if servers.is_empty() {
        return Ok(Vec::new());
    }
    let pki = Pki::open(&dir.join("pki"))?;
    let own = pki.bridged(pki.client(USER, &["system:masters"], stead_io::clock::now())?);
    let trusted = format!("{}{}", pki.ca_pem(), pki.state().former);
    let peer = Peer {
        identity: Some(Arc::new(ClientIdentity { certificate: own.certificate, key: own.key })),
        server_name: Some("kubernetes".into()),
        ..Peer::of_url(Trust::bundle(trusted.as_bytes()))
    };
    let mut calls = tokio::task::JoinSet::new();
    for server in servers {
        calls.spawn(ask(peer.clone(), *server));
    }
    let mut all: Vec<Working> = calls.join_all().await.into_iter().flatten().collect();
    all.sort_by_key(|server| server.address);
    Ok(all)
}

/// A former server that works on another timeline than this directory's.
pub(crate) async fn find(dir: &Path) -> Result<Option<Working>> {
    let own = timeline::of_directory(dir)?;
    Ok(working(dir, &own.former_servers).await?.into_iter().find(|server| !own.is_same(&server.timeline)))
}

/// Fails if the directory has restored or recovered objects on which no server has run yet, and a rival works.
///
/// It comes before the start of etcd, to which that rival would give way.
pub fn refuse_second_cluster(dir: &Path) -> Result<()> {
    timeline::note_restore(dir, Vec::new())?;
    if timeline::is_new(dir)
        && let Some(rival) = crate::process::new_runtime()?.block_on(find(dir))?
    {
        bail!(rival.objection());
    }
    Ok(())
}

/// Restarts the server for a rival that does not give way. The new start then waits, without writes or addresses.
pub(crate) async fn watch(server: Arc<Server>, dir: PathBuf, own: Timeline) {
    let mut seen_since = None;
    while !own.former_servers.is_empty() {
        tokio::time::sleep(POLL_EVERY).await;
        let running = running_servers(&server);
        let mut asked = own.former_servers.clone();
        asked.retain(|address| !running.contains(address));
        let others = working(&dir, &asked).await.unwrap_or_default();
        let Some(rival) = others.iter().find(|other| own.stands_by_for(&other.timeline, &running)) else {
            seen_since = None;
            continue;
        };
        if seen_since.get_or_insert_with(Instant::now).elapsed() >= RIVAL_TIMEOUT {
            tracing::warn!("{}", rival.objection());
            server.site.hand_over(crate::down::Containers::Stop { within: None }).await;
            if let Some(etcd) = server.role.own_etcd() {
                etcd.stop();
            }
            tracing::error!("restart: {:#}", crate::process::start_anew());
            std::process::exit(1);
        }
    }
}

fn running_servers(server: &Server) -> Vec<SocketAddrV4> {
    if let Some(servers) = server.role.servers() {
        return servers.addresses();
    }
    let head = server.plane.head();
    let names = server.hosts.get().into_iter().flat_map(|hosts| hosts.keys());
    names.filter_map(|name| crate::peers::remote::endpoint(head.store.snapshot.find("nodes", "", name)?)).collect()
}
