//! The metrics that the dashboards of ingress-nginx read. Each worker counts for itself, and a scrape adds them up.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use stead_io::prometheus::{Labels, Page, labels};
use stead_net::ingress::Table;

use super::record::Outcome;
use super::request::ClientRequest;

const PREFIX: &str = "nginx_ingress_controller";
const CONTROLLER: &[(&str, &str)] = &[
    ("controller_class", "k8s.io/ingress-nginx"),
    ("controller_namespace", "ingress-nginx"),
    ("controller_pod", "stead"),
];
/// Combinations of rule, method and status in one worker.
const SERIES_MAX: usize = 10_000;
const METHODS: [&str; 7] = ["GET", "POST", "PUT", "HEAD", "DELETE", "PATCH", "OPTIONS"];
const SECONDS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
const BYTES: &[f64] = &[1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7];
const HISTOGRAMS: [(&str, &str, &[f64]); 5] = [
    ("request_duration_seconds", "Time from the head of a request to the end of its response", SECONDS),
    ("response_duration_seconds", "Time from asking a pod to the end of the response", SECONDS),
    ("header_duration_seconds", "Time from asking a pod to the head of its response", SECONDS),
    ("request_size", "Bytes of a request", BYTES),
    ("response_size", "Bytes of a response", BYTES),
];

#[derive(Default)]
pub struct Metrics(Mutex<State>);

#[derive(Default)]
struct State {
    workers: Vec<Weak<Counts>>,
    table: Weak<Table>,
    /// How often the rules have changed, and when last.
    changes: u64,
    changed: i64,
}

/// A route, its backend, its canary, a method and a status.
type SeriesKey = (u64, Option<u64>, Option<u64>, &'static str, u16);
type Histograms = [Histogram; HISTOGRAMS.len()];

/// One worker's. Only a scrape competes for the lock.
pub struct Counts {
    series: Mutex<HashMap<SeriesKey, (Labels, Histograms), foldhash::fast::RandomState>>,
    /// Each open connection holds a reference.
    pub connections: Arc<()>,
}

#[derive(Clone, Copy, Default)]
struct Histogram {
    buckets: [u64; SECONDS.len() + 1],
    sum: f64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Counts {
    pub fn add(&self, asked: &ClientRequest) {
        let (Some(route), outcome @ Outcome { transport: None, .. }) = (&asked.route, &asked.outcome) else { return };
        let method = METHODS.into_iter().find(|known| asked.parts.method == *known).unwrap_or("OTHER");
        let (backend, canary, ingress) = (asked.backend.as_ref(), outcome.canary.as_ref(), &route.settings.ingress);
        let (key, mut series) = (
            (route.id, backend.map(|one| one.id), canary.map(|one| one.id), method, outcome.status),
            lock(&self.series),
        );
        if series.len() >= SERIES_MAX && !series.contains_key(&key) {
            return;
        }
        let (_, histograms) = series.entry(key).or_insert_with(|| {
            let labels = labels(CONTROLLER).with(&[
                ("canary", canary.map_or("", |one| &one.label)),
                ("host", &route.host),
                ("ingress", &ingress.name),
                ("method", method),
                ("namespace", &ingress.namespace),
                ("path", &route.path),
                ("service", backend.map_or("", |one| &one.service)),
                ("status", &outcome.status.to_string()),
            ]);
            (labels, Histograms::default())
        });
        let times =
            [Some(outcome.duration), outcome.pod_duration, outcome.head_duration].map(|time| Some(time?.as_secs_f64()));
        let sizes = [outcome.received(), outcome.head_sent + outcome.body_sent].map(|size| Some(size as f64));
        for ((histogram, (_, _, bounds)), value) in
            histograms.iter_mut().zip(HISTOGRAMS).zip(times.into_iter().chain(sizes))
        {
            let Some(value) = value else { continue };
            histogram.buckets[bounds.partition_point(|bound| *bound < value)] += 1;
            histogram.sum += value;
        }
    }
}

impl Metrics {
    pub(crate) fn add_worker(&self) -> Arc<Counts> {
        let (counts, mut state) =
            (Arc::new(Counts { series: Mutex::default(), connections: Arc::default() }), lock(&self.0));
        state.workers.retain(|worker| worker.strong_count() > 0);
        state.workers.push(Arc::downgrade(&counts));
        counts
    }

    /// Forgets the series of rules that are gone.
    pub(crate) fn show(&self, table: &Arc<Table>) {
        let mut state = lock(&self.0);
        if std::mem::replace(&mut state.table, Arc::downgrade(table))
            .upgrade()
            .is_some_and(|before| before.has_rules_of(table))
        {
            return;
        }
        (state.changes, state.changed) = (state.changes + 1, stead_io::clock::now().as_second());
        let routes: BTreeSet<u64> = table.routes().map(|(_, route)| route.id).collect();
        state
            .workers
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|worker| lock(&worker.series).retain(|key, _| routes.contains(&key.0)));
    }

    /// In Prometheus' text format.
    pub fn text(&self) -> String {
        let mut page = Page::default();
        self.write(&mut page);
        page.into_text()
    }

    /// Writes nothing while no Ingress is served.
    pub fn write(&self, out: &mut Page) {
        let state = lock(&self.0);
        let Some(table) = state.table.upgrade() else { return };
        let (mut all, mut connections) = (BTreeMap::<Labels, Histograms>::new(), 0);
        for worker in state.workers.iter().filter_map(Weak::upgrade) {
            connections += Arc::strong_count(&worker.connections) - 1;
            for (labels, own) in lock(&worker.series).values() {
                for (total, own) in all.entry(labels.clone()).or_default().iter_mut().zip(own) {
                    *total = Histogram {
                        buckets: std::array::from_fn(|at| total.buckets[at] + own.buckets[at]),
                        sum: total.sum + own.sum,
                    };
                }
            }
        }
        let name = |rest: &str| format!("{PREFIX}_{rest}");
        out.counter(&name("requests"), "Requests to Ingresses.");
        for (labels, histograms) in &all {
            out.series(labels, histograms[0].buckets.iter().sum::<u64>());
        }
        for (place, (rest, help, bounds)) in HISTOGRAMS.into_iter().enumerate() {
            out.histogram(&name(rest), &format!("{help}."));
            for (labels, histograms) in &all {
                out.buckets(labels, bounds, &histograms[place].buckets, histograms[place].sum);
            }
        }
        let hash = table.routes().fold(0, |all, (_, route)| all ^ route.id);
        out.gauge(&name("config_hash"), "A digest of the hosts and paths.").sample(CONTROLLER, hash >> 16);
        out.counter(&name("success"), "Changes of the rules.").sample(CONTROLLER, state.changes);
        out.gauge(&name("config_last_reload_successful"), "Whether the controller's settings let it serve.");
        out.flag(CONTROLLER, !table.config.defaults.is_closed);
        out.gauge(&name("config_last_reload_successful_timestamp_seconds"), "When the rules have changed last.");
        out.sample(CONTROLLER, state.changed);
        out.gauge(&name("nginx_process_connections"), "Open connections of clients.");
        out.series(&labels(CONTROLLER).with(&[("state", "active")]), connections);
        out.gauge(&name("ssl_expire_time_seconds"), "When a certificate expires.");
        for (host, own) in table.certificates().iter() {
            let Some(end) = expiry(&own.chain) else { continue };
            let of_secret =
                labels(&[("host", host), ("namespace", &own.secret.namespace), ("secret_name", &own.secret.name)]);
            out.series(&labels(CONTROLLER).and(&of_secret), end);
        }
    }
}

fn expiry(chain: &[u8]) -> Option<i64> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(chain).ok()?;
    Some(pem.parse_x509().ok()?.validity().not_after.timestamp())
}
