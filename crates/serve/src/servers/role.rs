//! The plane's thread of a server on etcd: it follows the log, and runs the control plane for as long as it leads.
//!
//! Guarantees: both roles continue from the published head, which has committed batches only. So watches go on across a
//! change of role, and what a deposed leader had decided but not committed is dropped with its plane.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use stead_apiserver::{Bootstrap, Head, Issuer};
use stead_etcd::{Client, OwnEtcd};
use stead_io::{clock, task};
use stead_kinds::Registry;
use stead_plane::Plane;
use stead_store_etcd::election::{self, Term};
use stead_store_etcd::etcd::EtcdRevision;
use stead_store_etcd::{Error, Replica, keys};
use tokio::runtime::Handle;

use super::Servers;
use super::codec::StoreCodec;
use super::journal::{EtcdJournal, advice};
use super::session::Session;
use crate::config::Config;
use crate::plane_parts::PlaneParts;
use crate::plane_thread::memory::Memory;
use crate::plane_thread::{self, Inbox};

const RETRY: Duration = Duration::from_millis(100);
/// How often a follower drops old events, and refuses requests that reached the queue while it was being deposed.
const TIDY_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Role {
    pub servers: Arc<Servers>,
    pub config: Config,
    pub parts: PlaneParts,
    pub codec: StoreCodec,
    pub own_etcd: Option<Arc<OwnEtcd>>,
    pub runtime: Handle,
}

/// Reads the whole store from etcd.
pub(super) async fn load(etcd: &Client, codec: &StoreCodec) -> Result<Replica> {
    let mut replica = Replica::new(Default::default(), Arc::new(Registry::with([])));
    super::settings::patiently(async || replica.catch_up(etcd, codec).await)
        .await
        .context("read the cluster from etcd")?;
    replica.take_changed();
    Ok(replica)
}

pub(super) fn head_of(replica: &Replica, config: &Config) -> Head {
    Head {
        store: replica.head().clone(),
        registry: Arc::clone(replica.registry()),
        issuer: Issuer::of_domain(&config.domain),
    }
}

impl Role {
    pub fn run(self, mut replica: Replica, mut inbox: Inbox) {
        let servers = &self.servers;
        loop {
            let term = match self.runtime.block_on(self.follow_until_elected(&mut replica, &mut inbox)) {
                Ok(Some(term)) => term,
                Ok(None) => break,
                Err(why) => {
                    servers.fault.send_replace(Some(why));
                    break;
                }
            };
            tracing::info!("this server leads, from revision {}", replica.revision());
            self.lead(term, replica, &mut inbox);
            tracing::info!("this server no longer leads");
            let head = servers.plane.head();
            replica = Replica::new(head.store.clone(), Arc::clone(&head.registry));
        }
        let lease = servers.session.borrow().lease;
        if let Some(lease) = lease {
            // Otherwise it expires.
            let _ = self.runtime.block_on(servers.etcd.revoke(lease));
        }
    }

    /// Returns `None` when the server stops. The error is why it cannot go on.
    async fn follow_until_elected(&self, replica: &mut Replica, inbox: &mut Inbox) -> Result<Option<Term>, String> {
        let (mut is_stopping, mut session) = (self.servers.is_stopping.subscribe(), self.servers.session.subscribe());
        loop {
            let outcome = tokio::select! {
                biased;
                _ = is_stopping.wait_for(|is| *is) => return Ok(None),
                _ = session.wait_for(|session| session.has_moved) => return Err(super::migrate::HAS_MOVED.into()),
                outcome = self.follow(replica, inbox) => outcome,
            };
            match outcome {
                Ok(term) => return Ok(Some(term)),
                Err(error @ (Error::Corrupt(_) | Error::WentBack)) => return Err(error.to_string()),
                Err(error @ (Error::NoSpace | Error::Refused(_))) => {
                    self.servers.plane.set_outage(Some(format!("{error}: {}", advice(&error))));
                }
                // The session reports it if it lasts.
                Err(_) => {}
            }
            inbox.refuse_all(&plane_thread::not_leading());
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Applies the log until this server has won an election and has caught up after it.
    async fn follow(&self, replica: &mut Replica, inbox: &mut Inbox) -> Result<Term, Error> {
        let (servers, etcd) = (&self.servers, &*self.servers.etcd);
        let (mut session, mut dead_term) = (servers.session.subscribe(), servers.dead_term.subscribe());
        let (mut memory, mut tidy) = (Memory::new(self.config.nodes > 0), tokio::time::interval(TIDY_EVERY));
        let read_at = self.catch_up_in_own_timeline(replica).await?;
        self.publish(replica);
        let mut log = etcd.watch(keys::LOG, read_at, false).await?;
        loop {
            let (seen, own) = (session.borrow_and_update().clone(), servers.own.borrow().clone());
            // A key with this server's id is from an earlier term or an earlier process.
            let is_vacant = seen.term == 0
                || seen.term == *dead_term.borrow_and_update()
                || seen.leader.as_ref().is_some_and(|leader| leader.id == own.id);
            if let Some(lease) = seen.lease.filter(|_| is_vacant)
                && let Some(term) = election::campaign(etcd, seen.term, own.encode(), lease).await?
            {
                replica.catch_up(etcd, &self.codec).await?;
                self.publish(replica);
                return Ok(term);
            }
            if !seen.is_cut_off && !is_vacant {
                servers.plane.set_outage(None);
            }
            loop {
                tokio::select! {
                    written = log.next() => {
                        replica.apply(&self.codec, &written?)?;
                        self.publish(replica);
                    }
                    _ = tidy.tick() => {
                        let room = memory.room();
                        replica.trim_history(clock::now(), memory.history_bytes(&room));
                        inbox.refuse_all(&plane_thread::not_leading());
                    }
                    _ = session.changed() => break,
                    _ = dead_term.changed() => break,
                }
            }
        }
    }

    /// A new connection may lead to a member that was recovered without this server. Its log has the same revisions
    /// for other writes, so nothing of it may be published on top of this server's objects.
    async fn catch_up_in_own_timeline(&self, replica: &mut Replica) -> Result<EtcdRevision, Error> {
        let etcd = &*self.servers.etcd;
        let is_dropped = match &self.own_etcd {
            Some(own) => own.is_dropped_by(etcd, *self.servers.address().ip()).await?,
            None => false,
        };
        let outcome = replica.catch_up(etcd, &self.codec).await;
        // An orderly removal deletes the Node before its member.
        let name = self.config.node_name(0);
        let has_node = replica.head().snapshot.list("nodes", "").any(|node| *node.key.name == name);
        if is_dropped && has_node && !matches!(outcome, Err(Error::Unavailable(_))) {
            return Err(Error::WentBack);
        }
        outcome
    }

    fn publish(&self, replica: &mut Replica) {
        let changed = replica.take_changed();
        if replica.revision() != self.servers.plane.head().store.snapshot.revision() {
            self.servers.plane.mirror(head_of(replica, &self.config), &changed);
        }
    }

    /// Runs the control plane until the term ends or the server stops.
    fn lead(&self, term: Term, replica: Replica, inbox: &mut Inbox) {
        let (servers, parts) = (&self.servers, &self.parts);
        if let Err(error) =
            self.runtime.block_on(super::settings::refresh(&servers.etcd, &self.codec, &parts.dir, term))
        {
            tracing::warn!("update the cluster's settings in etcd: {error:#}");
        }
        let journal = EtcdJournal::new(servers, &self.runtime, &self.codec, term, &replica);
        let seed = stead_io::random::number().unwrap_or(term.unsigned_abs());
        let head = head_of(&replica, &self.config);
        drop(replica);
        let mut plane = Plane::taking_over(seed, crate::plane_parts::cluster(&self.config, &parts.keys.pki), head);
        let first = plane.bootstrap(clock::now(), &facts(&self.config, parts, &servers.session.borrow()));
        inbox.refuse_all(&plane_thread::not_leading());
        servers.plane.set_outage(None);
        servers.plane.set_following(false);
        let minder = task::spawn_on(&self.runtime, mind(Arc::clone(servers), self.config.clone(), parts.clone(), term));
        let (keys, runs_pods) = (parts.keys.clone(), self.config.nodes > 0);
        plane_thread::lead(
            plane_thread::Start { plane, first, journal: Box::new(journal), keys, runs_pods },
            inbox,
            &servers.plane,
        );
        minder.abort();
        inbox.refuse_all(&plane_thread::not_leading());
    }
}

/// Tells the plane which servers there are, and stops it when its term has ended.
async fn mind(servers: Arc<Servers>, config: Config, parts: PlaneParts, term: Term) {
    let (mut session, mut is_stopping) = (servers.session.subscribe(), servers.is_stopping.subscribe());
    loop {
        let seen = session.borrow_and_update().clone();
        if seen.read_at >= term && seen.term != term || *is_stopping.borrow_and_update() {
            break;
        }
        let (plane, cluster, facts) = (
            servers.plane.clone(),
            crate::plane_parts::cluster(&config, &parts.keys.pki),
            facts(&config, &parts, &seen),
        );
        let _ = task::spawn_blocking(move || plane.renewed(cluster, facts)).await;
        tokio::select! {
            _ = session.changed() => {}
            _ = is_stopping.changed() => {}
        }
    }
    let _ = task::spawn_blocking(move || servers.plane.stop()).await;
}

/// The Service `kubernetes` leads to all servers that have the leader's port, since its endpoints share one.
fn facts(config: &Config, parts: &PlaneParts, session: &Session) -> Bootstrap {
    let alike = session.servers.iter().filter(|server| server.address.port() == config.api_port);
    let listening = session.servers.iter().filter_map(|server| server.listen_address);
    let mut addresses = alike.filter_map(|server| server.pod_address);
    Bootstrap {
        api_address: addresses.next().unwrap_or(Ipv4Addr::LOCALHOST),
        more_api_addresses: addresses.collect(),
        listen_addresses: BTreeSet::from_iter(listening.chain(config.public_listen_address())).into_iter().collect(),
        ..crate::plane_parts::facts(config, &parts.front_proxy)
    }
}
