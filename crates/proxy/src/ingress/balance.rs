//! Chooses the backend and the pod of a request.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use stead_kinds::ingress::options::Options;
use stead_net::ingress::{Backend, Endpoint, Route, Table, Ticket, digest, set_cookie};
use tokio::time::Instant;

use super::request::ClientRequest;
use super::variables::filled;
use super::worker::Worker;

/// After this time an old latency counts a third, as in ingress-nginx.
const DECAY: Duration = Duration::from_secs(10);

/// A pod, and the affinity cookie that names it.
pub struct Upstream {
    pub address: SocketAddr,
    pub identity: u64,
    pub cookie: Option<HeaderValue>,
}

/// Moving averages of the seconds that pods take to answer one worker.
#[derive(Default)]
pub struct Latencies(RefCell<BTreeMap<SocketAddr, (f64, Instant)>>);

impl Latencies {
    pub fn add(&self, pod: SocketAddr, time: Duration) {
        let mut all = self.0.borrow_mut();
        let (before, weight) = all.get(&pod).map_or((0.0, 0.0), |(average, since)| (*average, weight(*since)));
        all.insert(pod, (before * weight + time.as_secs_f64() * (1.0 - weight), Instant::now()));
    }

    fn of(&self, pod: &Endpoint) -> f64 {
        self.0.borrow().get(&pod.address).map_or(0.0, |(average, since)| average * weight(*since))
    }

    pub fn sweep(&self) {
        self.0.borrow_mut().retain(|_, (_, since)| since.elapsed() < DECAY * 10);
    }
}

fn weight(since: Instant) -> f64 {
    (-since.elapsed().div_duration_f64(DECAY)).exp()
}

fn ticket(options: &Options, asked: &ClientRequest) -> Option<Ticket> {
    options.affinity.is_on.then(|| Ticket::parse(asked.cookie(&options.affinity.name)?))?
}

/// The canary's backend, if the request is for it.
pub fn canary<'t>(worker: &Worker, table: &'t Table, route: &Route, asked: &ClientRequest) -> Option<&'t Arc<Backend>> {
    let (canary, options) = (route.canary.as_ref()?, &route.settings.options);
    let other = table.backend(canary.goal)?;
    // A client with an affinity cookie stays with the backend that set it.
    match ticket(options, asked).filter(|_| options.affinity.canary_sticky) {
        Some(ticket) if table.backend(route.goal).is_some_and(|main| main.id == ticket.backend) => None,
        Some(ticket) if ticket.backend == other.id => Some(other),
        _ => (canary.is_for(|name| asked.header(name), |name| asked.cookie(name), worker.random())
            && !other.open().is_empty())
        .then_some(other),
    }
}

/// The pod for the next try, after those that have failed. None: there is none, or the tries or their time are used up.
pub async fn choose(
    worker: &Worker,
    route: &Route,
    backend: &Backend,
    asked: &ClientRequest,
    failed: &[u64],
    begun: Instant,
) -> Option<Upstream> {
    let options = &route.settings.options;
    if !failed.is_empty()
        && (failed.len() >= backend.all().count().min(options.tries as usize)
            || options.retries.within.is_some_and(|most| begun.elapsed() >= most))
    {
        return None;
    }
    let address = match (&backend.external, backend.own_address) {
        (Some(place), _) => {
            Box::pin(worker.names.find(worker.shared.server().as_deref(), place, options.connect_timeout)).await?
        }
        (None, Some(address)) if options.balancing.by_service && options.pod.is_none() => address,
        _ => return pod(worker, route, backend, asked, failed),
    };
    Some(Upstream { address, identity: 0, cookie: None })
}

fn pod(worker: &Worker, route: &Route, backend: &Backend, asked: &ClientRequest, failed: &[u64]) -> Option<Upstream> {
    let options @ Options { affinity, balancing, .. } = &route.settings.options;
    let mut cookie = None;
    let endpoint = if let Some(name) = &options.pod {
        backend.of_pod(name, &asked.host()).filter(|endpoint| !failed.contains(&endpoint.identity))?
    } else if affinity.is_on {
        let choice = backend.sticky(affinity, ticket(options, asked), (worker.turn(), worker.random()), failed)?;
        cookie = choice.ticket.and_then(|ticket| {
            let seen = (asked.peer.is_https, asked.header("user-agent").unwrap_or_default());
            set_cookie(affinity, ticket, route.cookie_path(), affinity.expires.map(in_seconds).as_deref(), seen)
                .into_bytes()
                .try_into()
                .ok()
        });
        choice.endpoint
    } else if let Some(key) = balancing.hash_by.as_ref().map(|key| digest(&filled(key, asked))) {
        if balancing.uses_subsets {
            backend.of_subset(key, balancing.subset_size, worker.turn(), failed)?
        } else {
            backend.of_key(key, failed)?
        }
    } else if balancing.by_latency {
        let first = worker.random() as u32 as usize;
        [first, first + 1]
            .into_iter()
            .filter_map(|turn| backend.next(turn, failed))
            .min_by(|a, b| worker.latencies.of(a).total_cmp(&worker.latencies.of(b)))?
    } else {
        backend.next(worker.turn(), failed)?
    };
    Some(Upstream { address: endpoint.address, identity: endpoint.identity, cookie })
}

/// A time from now as cookies have it.
fn in_seconds(seconds: i64) -> String {
    let now = stead_io::clock::now();
    let at = now.checked_add(jiff::SignedDuration::from_secs(seconds)).unwrap_or(now);
    at.strftime("%a, %d-%b-%y %H:%M:%S GMT").to_string()
}
