//! Finds the quorum, and carries out the steps of `membership.rs` on it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use stead_io::etcd_status::{Member, MemberState};
use stead_io::task;
use stead_store_etcd::Error;

use super::rivals::Judge;
use super::{ANSWER_WAIT, OwnEtcd, Survey, peer_url};
use crate::membership::{self, Situation, Step, is_of};
use crate::{Client, EtcdMember};

/// The members as one with a quorum has listed them.
pub struct Quorum {
    own_address: Ipv4Addr,
    asked: Ipv4Addr,
    members: Vec<EtcdMember>,
    were_all_asked: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Settled,
    Changing,
    /// etcd no longer has the own member, whose data is set aside now.
    Withdrawn,
}

impl OwnEtcd {
    fn answers(&self, survey: &Survey, member: &EtcdMember) -> bool {
        let address = if member.name == self.name() { Some(Ipv4Addr::LOCALHOST) } else { member.address() };
        address.is_some_and(|address| survey.contains_key(&address))
    }

    /// Whether this server has the data of a member that the client's etcd does not list.
    pub async fn is_dropped_by(&self, client: &Client, own_address: Ipv4Addr) -> Result<bool, Error> {
        if !self.has_data() {
            return Ok(false);
        }
        let members = client.members().await.map_err(|error| Error::Unavailable(error.to_string()))?;
        Ok(!members.iter().any(|member| is_of(member, &self.name(), own_address)))
    }

    /// Asks all known members, and updates the record of peers and the status.
    pub async fn find_quorum(&self, own_address: Ipv4Addr, judge: &Judge) -> Result<Quorum> {
        let name = self.name();
        let is_own = |member: &EtcdMember| is_of(member, &name, own_address);
        self.certify(Some(own_address))?;
        let survey = self.judged_survey(judge, is_own).await?;
        // A list without this member wins: its own quorum may be one that was given up as lost.
        let Some((&asked, members)) = survey.iter().min_by_key(|(_, members)| members.iter().any(is_own)) else {
            self.status.send_modify(|status| status.members.clear());
            bail!(
                "no quorum: start the other servers, or run `stead recover` here if they are lost for good; etcd's log is {}",
                self.log().display()
            );
        };
        let mut peers = Vec::new();
        let mut shown = Vec::new();
        for member in members {
            let address = member.address();
            if !is_own(member)
                && let Some(peer) = address
            {
                peers.push(if peer.is_loopback() { asked } else { peer });
            }
            let state = if member.is_learner {
                MemberState::Learner
            } else if self.answers(&survey, member) {
                MemberState::Voter
            } else {
                MemberState::Unreachable
            };
            shown.push(Member { name: member.name.clone(), address, state, is_own: member.name == name });
        }
        let were_all_asked = peers == self.record().peers;
        self.change(|record| record.peers = peers)?;
        self.status.send_modify(|status| status.members = shown);
        Ok(Quorum { own_address, asked, members: members.clone(), were_all_asked })
    }

    /// Takes one step towards a member for each of these servers.
    pub async fn step(
        self: &Arc<Self>,
        quorum: &Quorum,
        servers: &BTreeMap<String, Ipv4Addr>,
        leads: bool,
    ) -> Result<Progress> {
        let name = self.name();
        let address = quorum.own_address;
        let members = &quorum.members;
        let client = self.client(quorum.asked)?;
        let situation = Situation { name: &name, address, has_data: self.has_data(), leads, members, servers };
        match membership::next(&situation) {
            Step::Rest if quorum.were_all_asked && members.iter().all(|member| !member.is_learner) => {
                return Ok(Progress::Settled);
            }
            Step::Rest | Step::AwaitRemoval => {}
            Step::Withdraw => {
                self.withdraw()?;
                return Ok(Progress::Withdrawn);
            }
            Step::AddLearner => {
                self.stop();
                client.add_learner(peer_url(address)).await.context("add this server's member")?;
            }
            Step::Start => {
                let flags = joining_flags(&situation);
                let own = Arc::clone(self);
                task::spawn_blocking(move || own.run(&flags)).await??;
            }
            Step::Promote(id) => client.promote(id).await.context("let this server's member vote")?,
            Step::Move(id) => {
                client.move_member(id, peer_url(address)).await.context("tell etcd this machine's address")?;
            }
            Step::Remove(id) => {
                client.remove_member(id).await.context("remove a member")?;
                tracing::info!("etcd's member {id:x} is removed");
            }
        }
        Ok(Progress::Changing)
    }

    /// Spares the others an election. If that fails, they hold one.
    pub async fn give_up_lead(&self) {
        let _ = tokio::time::timeout(ANSWER_WAIT * 2, self.hand_lead_over()).await;
    }

    async fn hand_lead_over(&self) -> Result<()> {
        let client = self.client(Ipv4Addr::LOCALHOST)?;
        let members = client.members().await?;
        let leader = client.member_status().await?.leader;
        if !members.iter().any(|member| member.id == leader && member.name == self.name()) {
            return Ok(());
        }
        let survey = self.survey(self.record().peers).await;
        let heir = members.iter().find(|member| self.answers(&survey, member)).context("no other member answers")?;
        client.hand_lead_to(heir.id).await
    }

    /// Why etcd could not go on with only these servers. Fails if it has no quorum now.
    pub async fn refusal_to_shrink(&self, staying: &BTreeMap<String, Ipv4Addr>) -> Result<Option<String>> {
        let survey = self.survey(staying.values().copied().chain([Ipv4Addr::LOCALHOST]).collect()).await;
        let members = survey.values().next().context("etcd has no quorum")?;
        let voters = members.iter().filter(|member| !member.is_learner && staying.contains_key(&member.name));
        let voters: Vec<(&str, bool)> = voters.map(|member| (&*member.name, self.answers(&survey, member))).collect();
        Ok(membership::refusal(&voters))
    }
}

fn joining_flags(now: &Situation) -> Vec<String> {
    let mut all = Vec::new();
    for member in now.members {
        let name = if is_of(member, now.name, now.address) { now.name.to_owned() } else { member.id.to_string() };
        all.push(format!("{name}={}", member.peer_urls.join(",")));
    }
    vec![
        "--initial-cluster-state=existing".into(),
        format!("--initial-cluster={}", all.join(",")),
        format!("--initial-advertise-peer-urls={}", peer_url(now.address)),
    ]
}
