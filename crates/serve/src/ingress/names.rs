//! Resolves the names of servers that are not pods of a backend, such as those of ExternalName Services.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::Server;

/// How long an address is believed, and how many are remembered.
const FRESH: Duration = Duration::from_secs(5);
const NAMES_MAX: usize = 256;

type Resolved = HashMap<(String, u16), (SocketAddr, Instant)>;

/// The addresses that a worker found lately.
#[derive(Default)]
pub struct Names(RefCell<Resolved>);

impl Names {
    /// None: nobody knows the name, or nobody says so in time.
    pub async fn find(
        &self,
        server: Option<&Server>,
        (name, port): &(String, u16),
        within: Duration,
    ) -> Option<SocketAddr> {
        let key = (name.clone(), *port);
        let known = self.0.borrow().get(&key).copied();
        if let Some((address, _)) = known.filter(|(_, since)| since.elapsed() < FRESH) {
            return Some(address);
        }
        let inside = server.and_then(|server| of_cluster(server, name, *port));
        let place = inside.unwrap_or_else(|| format!("{name}:{port}"));
        let found = timeout(within, tokio::net::lookup_host(place)).await.ok()?.ok()?.next()?;
        let mut all = self.0.borrow_mut();
        if all.len() >= NAMES_MAX {
            all.clear();
        }
        all.insert(key, (found, Instant::now()));
        Some(found)
    }
}

/// A ready endpoint of a Service that is named as pods name it, which this machine's resolver does not understand.
pub fn of_cluster(server: &Server, name: &str, port: u16) -> Option<String> {
    static TURN: AtomicUsize = AtomicUsize::new(0);
    let mut labels = name.split('.');
    let (service, namespace, "svc") = (labels.next()?, labels.next()?, labels.next()?) else { return None };
    let (head, turn) = (server.plane.head(), TURN.fetch_add(1, Ordering::Relaxed));
    stead_apiserver::resolve(&head.store.snapshot, namespace, service, port.into(), turn).ok()
}
