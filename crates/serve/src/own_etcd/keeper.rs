//! Carries out the steps of `membership.rs` on a running server, and guards the quorum against the deletion of Nodes.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use stead_api::{Request, Status, Verb};
use stead_io::task;
use stead_json::json;
use stead_kinds::machine::SERVER;

use super::membership::{self, Situation, Step, is_of};
use super::{OwnEtcd, Survey, peer_url};
use crate::Server;
use crate::etcd::administration::EtcdMember;
use crate::servers::Servers;

const AT_REST: Duration = Duration::from_secs(5);
const DURING_CHANGE: Duration = Duration::from_millis(250);
/// etcd takes no change of members until all have been connected for five seconds.
const DEPARTURE_WAIT: Duration = Duration::from_secs(20);

fn server_nodes(server: &Server) -> BTreeMap<String, Ipv4Addr> {
    let head = server.plane.head();
    let nodes = head.store.snapshot.list("nodes", "").filter(|node| node.meta.annotation(SERVER).is_some());
    nodes.filter_map(|node| Some((node.key.name.to_string(), *crate::machines::remote::endpoint(node)?.ip()))).collect()
}

pub(crate) async fn run(etcd: Arc<OwnEtcd>, server: Arc<Server>, servers: Arc<Servers>) {
    task::spawn(super::maintenance::run(Arc::clone(&etcd)));
    let mut nodes = server.plane.changes("nodes");
    loop {
        let (before, outcome) = (server_nodes(&server), etcd.tend(&server, &servers).await);
        etcd.status
            .send_modify(|status| status["trouble"] = json!(outcome.as_ref().err().map(|error| format!("{error:#}"))));
        let pause = if matches!(outcome, Ok(true)) { AT_REST } else { DURING_CHANGE };
        let _ = tokio::time::timeout(pause, nodes.wait_for(|_| server_nodes(&server) != before)).await;
    }
}

impl OwnEtcd {
    fn answers(&self, survey: &Survey, member: &EtcdMember) -> bool {
        let address = if member.name == self.record().name { Some(Ipv4Addr::LOCALHOST) } else { member.address() };
        address.is_some_and(|address| survey.contains_key(&address))
    }

    /// Takes one step. Returns whether all members are as they should be.
    async fn tend(self: &Arc<Self>, server: &Server, servers: &Servers) -> Result<bool> {
        let (name, address) = (self.record().name, *servers.address().ip());
        self.certify(Some(address))?;
        let survey = self.survey(self.addresses()).await;
        // A list without this member wins: its own quorum may be one that was given up as lost.
        let best = survey.iter().min_by_key(|(_, members)| members.iter().any(|member| is_of(member, &name, address)));
        let Some((&asked, members)) = best else {
            self.status.send_modify(|status| status["members"] = json!([]));
            bail!(
                "no quorum: start the other servers, or run `stead recover` here if they are lost for good; etcd's log is {}",
                self.log().display()
            );
        };
        let others = members.iter().filter(|member| !is_of(member, &name, address));
        let peers: Vec<Ipv4Addr> =
            others.filter_map(EtcdMember::address).map(|peer| if peer.is_loopback() { asked } else { peer }).collect();
        let was_complete = peers == self.record().peers;
        self.change(|record| record.peers = peers)?;
        servers.etcd().set_options(self.options());
        let state = |member: &EtcdMember| match (member.is_learner, self.answers(&survey, member)) {
            (true, _) => "learns",
            (false, true) => "votes",
            (false, false) => "does not answer",
        };
        let shown = members.iter().map(|member| json!({"name": member.name, "address": member.address(), "state": state(member), "own": member.name == name}));
        self.status.send_modify(|status| status["members"] = shown.collect());
        // A Node is made before its member, so this shows the Nodes of all that are listed.
        servers.catch_up().await.map_err(|status| anyhow!(status.message))?;
        let (nodes, client) = (server_nodes(server), self.client(asked)?);
        match membership::next(&Situation {
            name: &name,
            address,
            has_data: self.has_data(),
            leads: !server.plane.is_following(),
            members,
            servers: &nodes,
        }) {
            Step::Rest => return Ok(was_complete && members.iter().all(|member| !member.is_learner)),
            Step::Withdraw => {
                self.withdraw()?;
                // Its objects may be of the quorum that was given up.
                if nodes.contains_key(&name) {
                    return Err(crate::run::start_anew());
                }
            }
            Step::AddLearner => {
                self.stop();
                client.add_learner(peer_url(address)).await.context("add this server's member")?
            }
            Step::Start => {
                let entry = |member: &EtcdMember| {
                    format!(
                        "{}={}",
                        if is_of(member, &name, address) { name.clone() } else { member.id.to_string() },
                        member.peer_urls.join(",")
                    )
                };
                let all: Vec<String> = members.iter().map(entry).collect();
                let flags = [
                    "--initial-cluster-state=existing".into(),
                    format!("--initial-cluster={}", all.join(",")),
                    format!("--initial-advertise-peer-urls={}", peer_url(address)),
                ];
                let own = Arc::clone(self);
                task::spawn_blocking(move || own.run(&flags)).await??;
            }
            Step::Promote(id) => client.promote(id).await.context("let this server's member vote")?,
            Step::Move(id) => {
                client.move_member(id, peer_url(address)).await.context("tell etcd this machine's address")?
            }
            Step::Remove(id) => {
                client.remove_member(id).await.context("remove a member")?;
                tracing::info!("etcd's member {id:x} is removed");
            }
        }
        Ok(false)
    }

    /// Before the server stops: waits until the member of a deleted Node is removed, and spares the others an election.
    pub(crate) async fn prepare_stop(&self, server: &Server) {
        if !server_nodes(server).contains_key(&self.record().name) {
            let _ = tokio::time::timeout(DEPARTURE_WAIT, self.status.subscribe().wait_for(|_| !self.has_data())).await;
        }
        self.give_up_lead().await;
    }

    pub(super) async fn give_up_lead(&self) {
        let hand_over = async {
            let client = self.client(Ipv4Addr::LOCALHOST)?;
            let (members, leader) = (client.members().await?, client.member_status().await?.leader);
            let leads = members.iter().any(|member| member.id == leader && member.name == self.record().name);
            let survey = self.survey(if leads { self.record().peers } else { Vec::new() }).await;
            client
                .hand_lead_to(
                    members.iter().find(|member| self.answers(&survey, member)).context("there is no heir")?.id,
                )
                .await
        };
        let _ = tokio::time::timeout(super::ANSWER_WAIT * 2, hand_over).await;
    }
}

/// Refuses the deletion of Nodes without whose members etcd would have no quorum. The result has to live until they are deleted.
pub(crate) async fn guard_quorum(
    server: &Server,
    request: &Request,
) -> Result<Option<tokio::sync::MutexGuard<'static, ()>>, Status> {
    static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let nodes = request.resource().filter(|of| {
        of.plural == "nodes" && of.group.is_empty() && matches!(request.verb, Verb::Delete | Verb::DeleteCollection)
    });
    let Some((etcd, target)) = server.own_etcd.get().zip(nodes) else { return Ok(None) };
    stead_apiserver::authorize_request(&server.plane.head().store.snapshot, request)?;
    let refuse = |why: &str| Status::forbidden("", "nodes", &target.name, why);
    if request.verb == Verb::DeleteCollection {
        return Err(refuse("servers are members of etcd, so delete nodes by their names"));
    }
    let (turn, mut nodes) = (ONE_AT_A_TIME.lock().await, server_nodes(server));
    if nodes.remove(target.name.as_str()).is_none() {
        return Ok(None);
    }
    let survey = etcd.survey(nodes.values().copied().chain([Ipv4Addr::LOCALHOST]).collect()).await;
    let members = survey.values().next().ok_or_else(|| Status::unavailable("etcd has no quorum"))?;
    let staying = members.iter().filter(|member| !member.is_learner && nodes.contains_key(&member.name));
    let staying: Vec<(&str, bool)> = staying.map(|member| (&*member.name, etcd.answers(&survey, member))).collect();
    membership::refusal(&staying).map_or(Ok(Some(turn)), |why| Err(refuse(&why)))
}
