//! Reports to the leader, and holds the addresses that it gives this machine.
//!
//! Without a leader the machine keeps what it has, so that an outage of the control plane stops no traffic. It then
//! gives an address up when another host uses it, or when no neighbour answers any more: a machine that cannot receive
//! would not hear its successor.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use stead_api::Verb;
use stead_host::network::floating::{Addresses, Arp, Heard, Link};
use stead_io::task;
use stead_json::json;
use stead_kinds::site::Site;
use stead_net::floating::claim::{Claim, Packet};
use stead_net::floating::hearing::Hearing;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::chance;
use super::messages::{Answer, Assignment, Report, Use};
use crate::config::Config;
use crate::down::Containers;
use crate::peers::PREFIX;
use crate::peers::routes::ADDRESSES;
use crate::{Role, Server};

const REPORT_EVERY: Duration = Duration::from_millis(250);
/// For machines that are no servers and hold nothing.
const IDLE_REPORT_EVERY: Duration = Duration::from_secs(1);
const ANSWER_WAIT: Duration = Duration::from_secs(1);
const RENEW_EVERY: Duration = Duration::from_secs(1);
const LIFETIME_SECONDS: u32 = 4;
/// For an address that nobody has taken when the process ends and its containers run on.
const RESTART_SECONDS: u32 = 60;
/// Requests in progress end meanwhile. With the move it is less than the second after which a client repeats its first
/// packet.
const DRAIN: Duration = Duration::from_millis(400);
const HANDOVER_MAX: Duration = Duration::from_secs(2);
/// Probing takes up to seven seconds.
const START_WAIT: Duration = Duration::from_secs(10);
/// An address that no machine has held for this long is probed again.
const TAKEOVER_WITHIN: Duration = Duration::from_secs(60);
/// After this time without an answer, a machine no longer knows who holds what.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(2);
/// How long a link may be silent before the neighbours are asked.
const SILENCE_WITH_LEADER: Duration = Duration::from_secs(5);
const SILENCE_WITHOUT_LEADER: Duration = Duration::from_secs(1);
const NEIGHBOURS_ASKED_MAX: usize = 8;

/// An interface on which the machine has claims, or cannot receive.
struct Port {
    arp: Arp,
    hearing: Hearing,
}

struct Holder {
    server: Arc<Server>,
    node: String,
    addresses: Addresses,
    links: Vec<Link>,
    /// By the index of the interface.
    ports: BTreeMap<u32, Port>,
    /// The leader's last answer.
    answer: Answer,
    answered_at: Duration,
    /// When a machine of the cluster was last known to hold each address.
    in_use_at: BTreeMap<Ipv4Addr, Duration>,
    claims: BTreeMap<Ipv4Addr, Claim>,
    held: BTreeSet<Ipv4Addr>,
    renewed_at: Duration,
}

/// On a server this returns when the site's address has a holder, since kubeconfigs name it.
pub fn start(server: &Arc<Server>, config: &Config, runtime: &Handle) {
    let own = Arc::clone(server);
    let config = config.clone();
    let mut stop = server.site.stop.subscribe();
    task::spawn_on(runtime, async move {
        while stop.borrow().is_none() {
            let changed = super::until_changed(&own.plane);
            if let Err(error) = run(&own, &config, &mut stop).await {
                tracing::warn!("hold the site's addresses: {error:#}");
                own.site.holders.send_modify(|all| all.values_mut().for_each(|one| one.state = None));
                sleep(RENEW_EVERY).await;
                continue;
            }
            tokio::select! { () = changed => {}, _ = stop.wait_for(Option::is_some) => {} }
        }
    });
    if let Some(address) = Site::of(&server.plane.head().store.snapshot).address.filter(|_| server.role.is_server()) {
        let mut holders = server.site.holders.subscribe();
        let is_decided = |one: &Assignment| one.is_held() || one.rival().is_some();
        let decided = holders.wait_for(|all| all.get(&address).is_some_and(is_decided));
        runtime.block_on(async { timeout(START_WAIT, decided).await.is_ok() });
    }
}

/// Returns when the site has no floating addresses, or the process stops.
async fn run(server: &Arc<Server>, config: &Config, stop: &mut watch::Receiver<Option<Containers>>) -> Result<()> {
    let is_needed = || Site::of(&server.plane.head().store.snapshot).has_floating_addresses();
    if !is_needed() {
        return Ok(());
    }
    let mut holder = Holder {
        server: Arc::clone(server),
        node: config.node_name(0),
        addresses: Addresses::open()?,
        links: Vec::new(),
        held: BTreeSet::new(),
        ports: BTreeMap::new(),
        answer: Answer::default(),
        answered_at: Duration::ZERO,
        in_use_at: BTreeMap::new(),
        claims: BTreeMap::new(),
        renewed_at: Duration::ZERO,
    };
    while is_needed() || !server.site.holders.borrow().is_empty() {
        holder.links = holder.addresses.links().await?;
        holder.step(true).await?;
        let pause = if config.joined.is_some() && holder.claims.is_empty() { IDLE_REPORT_EVERY } else { REPORT_EVERY };
        let containers = timeout(pause, stop.wait_for(Option::is_some)).await.ok().and_then(|told| *told.ok()?);
        if let Some(containers) = containers {
            return holder.hand_over(&config.id, containers).await;
        }
    }
    Ok(())
}

impl Holder {
    async fn step(&mut self, is_staying: bool) -> Result<()> {
        // The answer has to be newer than the packets, or the machine would defend an address against its successor.
        let now = self.server.admin.started.elapsed();
        let heard = self.receive(now);
        let answer = timeout(ANSWER_WAIT, self.report(is_staying)).await.ok().flatten();
        let has_leader = answer.is_some();
        if let Some(answer) = answer {
            self.take_answer(now, answer);
        }
        self.check_hearing(now, has_leader);
        self.update_claims(now, has_leader).await?;
        let packets = self.advance_claims(now, &heard, has_leader);
        let held = self.claims.iter().filter(|(_, claim)| claim.is_held()).map(|(address, _)| *address).collect();
        if held != self.held || now >= self.renewed_at + RENEW_EVERY {
            self.addresses.hold(&held, &self.links, LIFETIME_SECONDS).await?;
            self.held = held;
            self.renewed_at = now;
        }
        // The announcement of a machine that leaves could overtake that of its successor.
        if is_staying {
            for (address, packet) in packets {
                if let Some(port) = Link::of(address, &self.links).and_then(|link| self.ports.get(&link.index)) {
                    port.arp.send(packet, address);
                }
            }
        }
        self.publish(now);
        Ok(())
    }

    /// The packets about addresses of the interface on which they have arrived.
    fn receive(&mut self, now: Duration) -> Vec<Heard> {
        let mut all = Vec::new();
        for (index, port) in &mut self.ports {
            for heard in port.arp.receive() {
                port.hearing.hear(now);
                let address = if heard.sender.is_unspecified() { heard.target } else { heard.sender };
                if Link::of(address, &self.links).is_some_and(|link| link.index == *index) {
                    all.push(heard);
                }
            }
        }
        all
    }

    fn take_answer(&mut self, now: Duration, answer: Answer) {
        if now > self.answered_at + ANSWER_AGE_MAX || !answer.witnesses.is_subset(&self.answer.witnesses) {
            for claim in self.claims.values_mut() {
                claim.announce_again(now);
            }
        }
        // Addresses stay in use while there is no leader, so the last answer counts until now.
        for (address, assignment) in &self.answer.addresses {
            if assignment.is_held() {
                self.in_use_at.insert(*address, now);
            }
        }
        self.in_use_at.retain(|address, at| {
            let is_ours = |one: &Assignment| one.is_held() || one.rival().is_none();
            now < *at + TAKEOVER_WITHIN && answer.addresses.get(address).is_some_and(is_ours)
        });
        self.answer = answer;
        self.answered_at = now;
    }

    fn check_hearing(&mut self, now: Duration, has_leader: bool) {
        let head = self.server.plane.head();
        let node = head.store.snapshot.find("nodes", "", &self.node);
        let endpoint = node.and_then(|node| crate::peers::remote::endpoint(node));
        let is_single = matches!(self.server.role, Role::Single);
        for link in self.site_links() {
            let Some(port) = self.ports.get_mut(&link.index) else { continue };
            let mut witnesses: Vec<Ipv4Addr> =
                self.answer.witnesses.iter().copied().filter(|other| link.range.contains(*other)).collect();
            let carries_answers = endpoint.is_some_and(|own| *own.ip() == link.address);
            // Silence proves nothing where no other machine is known to listen, and nobody could take over there.
            if (has_leader || is_single) && (carries_answers || witnesses.is_empty()) {
                port.hearing.hear(now);
            }
            if port.hearing.asks(now, if has_leader { SILENCE_WITH_LEADER } else { SILENCE_WITHOUT_LEADER }) {
                witnesses.truncate(NEIGHBOURS_ASKED_MAX / 2);
                if !has_leader {
                    witnesses.extend(link.neighbours().into_iter().filter(|one| !self.answer.witnesses.contains(one)));
                }
                for witness in witnesses.into_iter().take(NEIGHBOURS_ASKED_MAX) {
                    port.arp.request(link.address, witness);
                }
            }
        }
    }

    fn site_links(&self) -> Vec<Link> {
        let has_addresses = |link: &Link| self.answer.addresses.keys().any(|address| link.range.contains(*address));
        self.links.iter().copied().filter(has_addresses).collect()
    }

    fn is_deaf(&self, link: &Link) -> bool {
        self.ports.get(&link.index).is_some_and(|port| port.hearing.is_deaf())
    }

    /// Keeps a claim for each address that the machine was given and can serve.
    async fn update_claims(&mut self, now: Duration, has_leader: bool) -> Result<()> {
        let mut before = std::mem::take(&mut self.claims);
        let mut used = BTreeSet::new();
        for (&address, _) in self.answer.addresses.iter().filter(|(_, one)| one.node == self.node) {
            let Some(link) = Link::of(address, &self.links) else { continue };
            // A leader moves the address by itself, if any other machine can have it.
            if !has_leader && self.is_deaf(&link) {
                if before.contains_key(&address) {
                    tracing::warn!("this machine gives up {address}: it receives nothing on that link");
                }
                continue;
            }
            used.insert(link.index);
            if let Entry::Vacant(place) = self.ports.entry(link.index) {
                place.insert(Port { arp: self.addresses.arp(link).await?, hearing: Hearing::default() });
            }
            let is_probed =
                self.server.site.probed.get().is_some_and(|(own, at)| *own == address && at.elapsed() < START_WAIT);
            let claim = match before.remove(&address) {
                Some(claim) => claim,
                None if !has_leader => Claim::probing(now, chance()),
                None if self.in_use_at.contains_key(&address) => Claim::taken_over(now),
                None if is_probed || self.addresses.has(link, address).await? => Claim::held(now),
                None => Claim::probing(now, chance()),
            };
            self.claims.insert(address, claim);
        }
        used.extend(self.site_links().iter().filter(|link| self.is_deaf(link)).map(|link| link.index));
        self.ports.retain(|index, _| used.contains(index));
        Ok(())
    }

    fn advance_claims(&mut self, now: Duration, heard: &[Heard], has_leader: bool) -> BTreeMap<Ipv4Addr, Packet> {
        let mut packets = BTreeMap::new();
        for one in heard {
            if let Some(claim) = self.claims.get_mut(&one.sender) {
                let was_known = claim.rival().is_some();
                if let Some(defence) = claim.hear_use(now, one.mac, has_leader) {
                    packets.insert(one.sender, defence);
                }
                if !was_known && claim.rival().is_some() {
                    tracing::warn!("the host {} uses the address {}", super::mac_text(one.mac), one.sender);
                }
            } else if one.sender.is_unspecified()
                && let Some(claim) = self.claims.get_mut(&one.target)
            {
                claim.hear_probe(now, one.mac);
            }
        }
        let chance = chance();
        for (address, claim) in &mut self.claims {
            if let Some(packet) = claim.step(now, chance) {
                packets.insert(*address, packet);
            }
        }
        packets
    }

    /// The machine knows its own addresses better than the leader, and those of others only from a recent answer.
    fn publish(&self, now: Duration) {
        let mut all = self.answer.addresses.clone();
        for (address, one) in &mut all {
            if one.node == self.node {
                let hears = Link::of(*address, &self.links).is_some_and(|link| !self.is_deaf(&link));
                one.state = self.claims.get(address).filter(|_| hears).map(use_of);
            } else if now > self.answered_at + ANSWER_AGE_MAX {
                one.state = None;
            }
        }
        self.server.site.holders.send_replace(all);
    }

    async fn report(&self, is_staying: bool) -> Option<Answer> {
        let server = &self.server;
        let usable = self.links.iter().filter(|link| is_staying && !self.is_deaf(link));
        let links = Vec::from_iter(usable.map(|link| link.range.to_string())).join(",");
        let report = Report {
            own: self.site_links().iter().map(|link| link.address).collect(),
            claims: self.claims.iter().map(|(address, claim)| (*address, use_of(claim))).collect(),
        };
        let path = format!("{PREFIX}{ADDRESSES}?links={links}");
        match &server.role {
            Role::Joined(link) => Answer::parse(&link.call(Verb::Create, &path, &json!(report)).await.ok()?),
            Role::OneOfSeveral { servers, .. } if server.plane.is_following() => {
                let user = stead_node::node_user(&self.node);
                let (method, headers, body) = crate::api_client::encode(Verb::Create, &json!(report)).ok()?;
                let answer = servers.call(&user, (&method, &path, headers), body).await.ok()??;
                Answer::parse(&serde_json::from_slice(&answer).ok()?)
            }
            Role::Single | Role::OneOfSeveral { .. } => {
                super::leases::report(server, &self.node, &links, Some(report)).await.ok()
            }
        }
    }

    async fn hand_over(mut self, cluster: &str, containers: Containers) -> Result<()> {
        // Nobody can move an address back while a single server restarts, and its Services go on meanwhile.
        let has_heirs = !matches!(self.server.role, Role::Single);
        let has_to_move = has_heirs && !self.held.is_empty() && !self.server.machines.ways.load().is_empty();
        let _delay = if has_to_move {
            self.addresses
                .delay_new_connections(cluster)
                .await
                .inspect_err(|error| tracing::warn!("let requests end before the addresses move: {error}"))
                .ok()
        } else {
            None
        };
        if has_to_move {
            sleep(DRAIN).await;
            let begun = Instant::now();
            while !self.held.is_empty() && begun.elapsed() < HANDOVER_MAX {
                self.step(false).await?;
                sleep(REPORT_EVERY / 5).await;
            }
        }
        self.held.retain(|_| containers == Containers::Keep);
        Ok(self.addresses.hold(&self.held, &self.links, RESTART_SECONDS).await?)
    }
}

fn use_of(claim: &Claim) -> Use {
    Use { held: claim.is_held(), rival: claim.rival() }
}
