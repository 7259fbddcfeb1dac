//! Limits for each client of an Ingress: requests per second and minute, and requests at once.
//!
//! They hold for all workers together, so that they are behind a lock, which only requests of an Ingress with limits
//! take.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use stead_api::Key;
use stead_kinds::ingress::options;

/// How many clients are remembered. Those that asked for nothing lately are forgotten first.
const CLIENTS_MAX: usize = 1 << 16;

/// An Ingress, and a client's address or the digest of another key.
type Client = (Key, Option<IpAddr>, Option<u64>);

#[derive(Debug, PartialEq, Eq)]
pub enum Excess {
    Rate,
    Connections,
}

#[derive(Default)]
pub struct Limits(Mutex<HashMap<Client, Use>>);

struct Use {
    /// The number of excess requests, for the limit per second and the one per minute.
    excess: [f64; 2],
    at: Instant,
    open: u32,
}

/// A request that counts as open until this is dropped.
pub struct Seat {
    limits: Arc<Limits>,
    client: Client,
}

impl Limits {
    pub fn enter(
        self: &Arc<Limits>,
        ingress: &Key,
        address: IpAddr,
        key: Option<u64>,
        allowed: &options::Limits,
    ) -> Result<Option<Seat>, Excess> {
        if allowed.exempt.iter().any(|range| range.contains(address)) {
            return Ok(None);
        }
        let rates = [allowed.per_second.map(f64::from), allowed.per_minute.map(|limit| f64::from(limit) / 60.0)];
        if rates == [None, None] && allowed.connections.is_none() {
            return Ok(None);
        }
        let (client, now) = ((ingress.clone(), key.is_none().then_some(address), key), Instant::now());
        let mut clients = self.0.lock().unwrap_or_else(|e| e.into_inner());
        if clients.len() >= CLIENTS_MAX {
            clients.retain(|_, client| client.open > 0 || now.duration_since(client.at).as_secs() < 60);
        }
        let known = clients.entry(client.clone()).or_insert(Use { excess: [0.0; 2], at: now, open: 0 });
        if allowed.connections.is_some_and(|most| known.open >= most) {
            return Err(Excess::Connections);
        }
        let passed = now.duration_since(known.at).as_secs_f64();
        let mut excess = known.excess;
        for (excess, (rate, limit)) in excess.iter_mut().zip(rates.iter().zip([allowed.per_second, allowed.per_minute]))
        {
            let (Some(rate), Some(limit)) = (rate, limit) else { continue };
            *excess = (*excess - passed * rate).max(0.0) + 1.0;
            // As nginx: the first is in time, and so many more may come at once.
            if *excess - 1.0 > f64::from(limit) * f64::from(allowed.burst) {
                return Err(Excess::Rate);
            }
        }
        (known.excess, known.at) = (excess, now);
        known.open += 1;
        Ok(Some(Seat { limits: Arc::clone(self), client }))
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut clients = self.limits.0.lock().unwrap_or_else(|e| e.into_inner());
        if let Some(client) = clients.get_mut(&self.client) {
            client.open = client.open.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_has_limits_of_its_own() {
        let limits = Arc::new(Limits::default());
        let key = Key::new("ingresses.networking.k8s.io", "default", "web");
        let allowed = |per_second, connections| options::Limits {
            per_second,
            connections,
            burst: 2,
            ..options::Options::default().limits
        };
        let ask = |last: u8, allowed: &options::Limits| {
            limits.enter(&key, IpAddr::from([192, 0, 2, last]), None, allowed).ok()
        };
        let passed = (0..50).filter(|_| ask(1, &allowed(Some(5), None)).is_some()).count();
        assert!((11..14).contains(&passed), "the first, a burst of twice five, and what time allows: {passed}");
        assert!(ask(2, &allowed(Some(5), None)).is_some());
        let seats: Vec<_> = (0..3).map(|_| ask(3, &allowed(None, Some(2)))).collect();
        assert_eq!(seats.iter().filter(|seat| seat.is_some()).count(), 2);
        drop(seats);
        assert!(ask(3, &allowed(None, Some(2))).is_some());
    }
}
