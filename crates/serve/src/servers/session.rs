//! Keeps this server's lease in etcd, and follows who the other servers are and which of them leads.

use std::sync::Arc;
use std::time::Duration;

use stead_etcd::Watch;
use stead_store_etcd::election::{self, Term};
use stead_store_etcd::etcd::LeaseId;
use stead_store_etcd::{Error, keys};
use tokio::time::{Instant, sleep};

use super::Servers;
use super::member::Member;

/// The shortest lease that etcd grants with its default election timeout. It ends the term of a leader that is cut off
/// from etcd.
const LEASE_SECONDS: i64 = 2;
const RENEW_EVERY: Duration = Duration::from_millis(400);
const RETRY: Duration = Duration::from_millis(50);
/// Longer than an election of etcd takes.
const CUT_OFF_AFTER: Duration = Duration::from_secs(4);

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Session {
    /// `None` until etcd has granted one.
    pub lease: Option<LeaseId>,
    /// Zero while nobody leads.
    pub term: Term,
    pub leader: Option<Member>,
    /// Whether the leader's key says that the cluster has left this etcd.
    pub has_moved: bool,
    /// The etcd revision at which this was read.
    pub read_at: i64,
    /// By name.
    pub servers: Vec<Member>,
    pub is_cut_off: bool,
}

pub(super) async fn keep(servers: Arc<Servers>) {
    let (mut lease, mut heard, mut is_stopping) = (None, Instant::now(), servers.is_stopping.subscribe());
    loop {
        let error = tokio::select! {
            Err(error) = hold(&servers, &mut lease, &mut heard) => error,
            _ = is_stopping.wait_for(|is| *is) => return,
        };
        if error == Error::LeaseExpired {
            lease = None;
        }
        if heard.elapsed() < CUT_OFF_AFTER {
            sleep(RETRY).await;
            continue;
        }
        let why = format!("{error}: {}", super::journal::advice(&error));
        if !servers.session.borrow().is_cut_off {
            tracing::warn!("{why}");
        }
        servers.session.send_if_modified(|session| !std::mem::replace(&mut session.is_cut_off, true));
        servers.plane.set_outage(Some(why));
        sleep(RENEW_EVERY).await;
    }
}

/// Returns only with an error.
async fn hold(servers: &Servers, lease: &mut Option<LeaseId>, heard: &mut Instant) -> Result<(), Error> {
    let etcd = &*servers.etcd;
    let id = match *lease {
        Some(id) => etcd.renew(id).await.map(|()| id)?,
        None => *lease.insert(etcd.grant(LEASE_SECONDS).await?),
    };
    // Known before a key has it, so that a server which stops now revokes it.
    servers.session.send_if_modified(|session| session.lease.replace(id) != Some(id));
    // Beside the other calls, which may wait longer than the lease lasts.
    let renewals = async {
        loop {
            *heard = Instant::now();
            sleep(RENEW_EVERY).await;
            etcd.renew(id).await?;
        }
    };
    tokio::select! {
        error = renewals => error,
        error = follow_members(servers, id) => error,
    }
}

async fn follow_members(servers: &Servers, lease: LeaseId) -> Result<(), Error> {
    let (etcd, mut own, mut watch) = (&*servers.etcd, servers.own.subscribe(), None::<Watch>);
    loop {
        let (members, read_at) = election::members(etcd).await?;
        let mut all: Vec<Member> = members.servers.iter().filter_map(|one| Member::decode(one)).collect();
        all.sort_by(|a, b| (&a.name, a.address).cmp(&(&b.name, b.address)));
        let described = own.borrow_and_update().clone();
        // The key of an earlier process may look the same, but it is bound to that one's lease.
        if watch.is_none() || !all.contains(&described) {
            match election::register(etcd, &described.id, described.encode(), lease).await {
                // The leader's commits report it.
                Err(Error::NoSpace) => {}
                outcome => outcome?,
            }
        }
        let before = servers.session.send_replace(Session {
            lease: Some(lease),
            term: members.term,
            leader: members.leader.as_deref().and_then(Member::decode),
            has_moved: members.leader.is_some_and(|leader| leader == super::migrate::MOVED),
            read_at,
            servers: all,
            is_cut_off: false,
        });
        if before.is_cut_off {
            tracing::info!("etcd answers again");
            servers.plane.set_outage(None);
        }
        let changes = match &mut watch {
            Some(watch) => watch,
            None => watch.insert(etcd.watch(keys::MEMBERS, read_at, true).await?),
        };
        tokio::select! {
            changed = changes.next() => drop(changed?),
            _ = own.changed() => {}
        }
    }
}
