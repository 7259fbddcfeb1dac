//! Notices that the leader's machine is lost, sooner than its lease can expire.
//!
//! A new leader of etcd extends every lease. If the lost machine led etcd too, waiting for the lease would hold up
//! writes for five seconds.
//!
//! A wrong guess costs a change of leader and loses nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Uri};
use stead_io::client::Outbound;
use stead_store_etcd::committed;
use stead_store_etcd::election::Term;
use tokio::time::{Instant, sleep, timeout};

use super::Servers;

const PING_EVERY: Duration = Duration::from_millis(200);
/// With the confirmation, a leader may stall for as long as its lease allows.
const SILENCE_MAX: Duration = Duration::from_millis(1300);
const CONFIRMATION: Duration = Duration::from_millis(300);
/// After the silence, enough for two rounds of an election of etcd.
const ELECTION_MAX: Duration = Duration::from_secs(3);
const RETRY: Duration = Duration::from_millis(20);
const ANSWER_BYTES_MAX: usize = 4096;

/// Watches the leader of each term while this server follows.
pub(super) async fn run(servers: Arc<Servers>) {
    let mut session = servers.session.subscribe();
    loop {
        let (term, leader) = {
            let seen = session.borrow_and_update();
            let other = seen.leader.as_ref().filter(|leader| leader.id != servers.own.borrow().id);
            (seen.term, other.and_then(|leader| format!("https://{}/livez/ping", leader.address).parse().ok()))
        };
        tokio::select! {
            () = watch(&servers, term, leader) => {}
            _ = session.wait_for(|seen| seen.term != term) => {}
        }
    }
}

/// Never returns.
async fn watch(servers: &Servers, term: Term, leader: Option<Uri>) {
    let Some(leader) = leader else { return std::future::pending().await };
    let mut outbound = Outbound::default();
    loop {
        if answers(servers, &outbound, &leader, SILENCE_MAX).await {
            servers.reached_term.store(term, Ordering::Relaxed);
        } else {
            // It may be this server that is cut off. So the silence has to go on after etcd has answered, and on a new
            // connection: the old one waits ever longer before it sends again.
            outbound = Outbound::default();
            if timeout(ELECTION_MAX, until_etcd_answers(servers)).await.is_err() {
                // By now the lease tells more than a server whose network is just coming back.
                servers.reached_term.store(0, Ordering::Relaxed);
            } else if !answers(servers, &outbound, &leader, CONFIRMATION).await {
                servers.note_loss(term);
            }
        }
        sleep(PING_EVERY).await;
    }
}

async fn until_etcd_answers(servers: &Servers) {
    while committed(&*servers.etcd).await.is_err() {
        sleep(RETRY).await;
    }
}

/// Whether the leader answers within a time. A connection that fails is tried again until then.
async fn answers(servers: &Servers, outbound: &Outbound, leader: &Uri, within: Duration) -> bool {
    let (peer, until) = (servers.peer(), Instant::now() + within);
    while let Some(left) = until.checked_duration_since(Instant::now()) {
        let ping = (Method::GET, leader.clone(), HeaderMap::new());
        if outbound.exchange(&peer, ping, Bytes::new(), left, ANSWER_BYTES_MAX).await.is_ok() {
            return true;
        }
        sleep(RETRY).await;
    }
    false
}
