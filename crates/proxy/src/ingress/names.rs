//! Resolves the names of servers that are not pods of a backend, such as those of ExternalName Services.
//!
//! Tenants choose these names, and the proxy runs in the machine's network. So no name leads to an address that is
//! private to the machine.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::Server;

/// How long an address is believed, and how many are remembered.
const FRESH: Duration = Duration::from_secs(5);
const NAMES_MAX: usize = 256;

type Resolved = HashMap<String, (Option<SocketAddr>, Instant)>;

/// The addresses that a worker found lately.
#[derive(Default)]
pub struct Names(RefCell<Resolved>);

impl Names {
    /// None: nobody knows the name, nobody says so in time, or its address is private.
    pub async fn find(
        &self,
        server: Option<&dyn Server>,
        (name, port): &(String, u16),
        within: Duration,
    ) -> Option<SocketAddr> {
        let inside = server.and_then(|server| of_cluster(server, name, *port));
        self.resolve(server, inside.unwrap_or_else(|| format!("{name}:{port}")), within).await
    }

    /// The same for `host:port` as this machine understands it.
    pub async fn resolve(&self, server: Option<&dyn Server>, place: String, within: Duration) -> Option<SocketAddr> {
        let known = self.0.borrow().get(&place).copied();
        if let Some((address, _)) = known.filter(|(_, since)| since.elapsed() < FRESH) {
            return address;
        }
        let is_reserved = |address: &SocketAddr| server.is_some_and(|server| server.is_reserved(*address));
        let addresses = timeout(within, tokio::net::lookup_host(place.clone())).await.ok()?.ok()?;
        let found = addresses
            .filter(|address| !is_private(address.ip()) && !is_reserved(address))
            .min_by_key(SocketAddr::is_ipv6);
        if found.is_none() && known.is_none() {
            tracing::warn!(
                "an Ingress may not reach {place}: the address is private to this machine or to the cluster"
            );
        }
        let mut all = self.0.borrow_mut();
        if all.len() >= NAMES_MAX {
            all.clear();
        }
        all.insert(place, (found, Instant::now()));
        found
    }
}

fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        // Linux connects the unspecified address to loopback.
        any if any.is_loopback() || any.is_unspecified() => true,
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// A ready endpoint of a Service that is named as pods name it, which this machine's resolver does not understand.
pub fn of_cluster(server: &dyn Server, name: &str, port: u16) -> Option<String> {
    static TURN: AtomicUsize = AtomicUsize::new(0);
    let mut labels = name.split('.');
    let (service, namespace, "svc") = (labels.next()?, labels.next()?, labels.next()?) else { return None };
    let (head, turn) = (server.head(), TURN.fetch_add(1, Ordering::Relaxed));
    stead_apiserver::resolve(&head.store.snapshot, namespace, service, port.into(), turn).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn private_addresses_are_refused_in_any_spelling() {
        let find =
            async |host: &str| Names::default().resolve(None, format!("{host}:80"), Duration::from_secs(10)).await;
        for host in
            ["127.0.0.2", "localhost", "0.0.0.0", "[::]", "[::1]", "[::ffff:127.0.0.1]", "169.254.7.7", "[fe80::1]"]
        {
            assert_eq!(find(host).await, None, "{host}");
        }
        assert_eq!(find("192.0.2.1").await, "192.0.2.1:80".parse().ok());
    }
}
