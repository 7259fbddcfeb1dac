//! Keeps one member of etcd for the Node of each server, and guards the quorum against the deletion of Nodes.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use stead_api::{Request, Status, Verb};
use stead_etcd::own::rivals::Judge;
use stead_etcd::own::{OwnEtcd, Progress, maintenance};
use stead_io::task;
use stead_kinds::machine::SERVER;

use crate::Server;
use crate::servers::Servers;

const AT_REST: Duration = Duration::from_secs(5);
const DURING_CHANGE: Duration = Duration::from_millis(250);
/// etcd takes no change of members until all have been connected for five seconds.
const DEPARTURE_WAIT: Duration = Duration::from_secs(20);

fn server_nodes(server: &Server) -> BTreeMap<String, Ipv4Addr> {
    let head = server.plane.head();
    let nodes = head.store.snapshot.list("nodes", "").filter(|node| node.meta.annotation(SERVER).is_some());
    nodes.filter_map(|node| Some((node.key.name.to_string(), *crate::peers::remote::endpoint(node)?.ip()))).collect()
}

pub(crate) async fn run(etcd: Arc<OwnEtcd>, server: Arc<Server>, servers: Arc<Servers>, judge: Judge) {
    task::spawn(maintenance::run(Arc::clone(&etcd)));
    let mut nodes = server.plane.changes("nodes");
    loop {
        let before = server_nodes(&server);
        let outcome = step(&etcd, &server, &servers, &judge).await;
        etcd.status.send_modify(|status| status.trouble = outcome.as_ref().err().map(|error| format!("{error:#}")));
        let pause = if matches!(outcome, Ok(Progress::Settled)) { AT_REST } else { DURING_CHANGE };
        let _ = tokio::time::timeout(pause, nodes.wait_for(|_| server_nodes(&server) != before)).await;
    }
}

async fn step(etcd: &Arc<OwnEtcd>, server: &Server, servers: &Servers, judge: &Judge) -> Result<Progress> {
    let quorum = etcd.find_quorum(*servers.address().ip(), judge).await;
    servers.etcd().set_options(etcd.options());
    let quorum = quorum?;
    // A Node is made before its member, so this shows the Nodes of all that are listed.
    servers.catch_up().await.map_err(|status| anyhow!(status.message))?;
    let nodes = server_nodes(server);
    let progress = etcd.step(&quorum, &nodes, !server.plane.is_following()).await?;
    // This server's objects may be those of the quorum that was given up.
    if progress == Progress::Withdrawn && nodes.contains_key(&etcd.name()) {
        return Err(crate::process::start_anew());
    }
    Ok(progress)
}

/// For a start that finds its Node deleted. If etcd still counted its vote, the others might lose their quorum.
pub(crate) async fn finish_departure(etcd: &Arc<OwnEtcd>, server: &Server, servers: &Servers, judge: &Judge) {
    let departure = async {
        while etcd.has_data() && !server_nodes(server).contains_key(&etcd.name()) {
            let _ = step(etcd, server, servers, judge).await;
            tokio::time::sleep(DURING_CHANGE).await;
        }
    };
    if tokio::time::timeout(DEPARTURE_WAIT, departure).await.is_err() {
        tracing::warn!("etcd may still have this server's member");
    }
}

/// Waits until the member of a deleted Node is removed, and spares the others an election.
pub(crate) async fn prepare_stop(etcd: &OwnEtcd, server: &Server) {
    if !server_nodes(server).contains_key(&etcd.name()) {
        let _ = tokio::time::timeout(DEPARTURE_WAIT, etcd.status.subscribe().wait_for(|_| !etcd.has_data())).await;
        if etcd.has_data() {
            let why = etcd.status.borrow().trouble.clone().unwrap_or_else(|| "no answer in time".into());
            tracing::warn!("etcd may still have this server's member: {why}");
        }
    }
    etcd.give_up_lead().await;
}

/// Refuses the deletion of Nodes without whose members etcd would have no quorum. The result has to live until they are
/// deleted.
pub(crate) async fn guard_quorum(
    server: &Server,
    request: &Request,
) -> Result<Option<tokio::sync::MutexGuard<'static, ()>>, Status> {
    static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let nodes = request.resource().filter(|of| {
        of.plural == "nodes" && of.group.is_empty() && matches!(request.verb, Verb::Delete | Verb::DeleteCollection)
    });
    let Some((etcd, target)) = server.role.own_etcd().zip(nodes) else { return Ok(None) };
    stead_apiserver::authorize_request(&server.plane.head().store.snapshot, request)?;
    let refuse = |why: &str| Status::forbidden("", "nodes", &target.name, why);
    if request.verb == Verb::DeleteCollection {
        return Err(refuse("servers are members of etcd, so delete nodes by their names"));
    }
    let turn = ONE_AT_A_TIME.lock().await;
    let mut nodes = server_nodes(server);
    if nodes.remove(target.name.as_str()).is_none() {
        return Ok(None);
    }
    match etcd.refusal_to_shrink(&nodes).await {
        Ok(None) => Ok(Some(turn)),
        Ok(Some(why)) => Err(refuse(&why)),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}
