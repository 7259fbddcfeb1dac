//! Collects how full the claims and disks of all machines are. The leader warns of claims and lets them grow, as
//! [`stead_safety::fill`] decides.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use stead_api::{Key, Object};
use stead_apiserver::Reply;
use stead_control::names::{CLAIM, POD, VOLUME};
use stead_io::task;
use stead_json::json;
use stead_kinds::persistentvolume::directory::bound_to;
use stead_kinds::persistentvolume::disks::disk_of;
use stead_kinds::persistentvolume::replicas::Replicas;
use stead_safety::fill::{self, Fill, History, Response};
use stead_store::Snapshot;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::Server;
use crate::node::kubelet_api::{self, Probe, Reading};
use crate::node::{events, usage};
use crate::peers::routes::FILLS;

pub const INTERVAL: Duration = Duration::from_secs(30);
/// Somebody who looks gets measurements this often, and waits a moment for them.
const INTERVAL_MIN: Duration = Duration::from_secs(3);
const VIEWER_WAIT: Duration = Duration::from_millis(300);
/// Events last an hour. The history of a claim lasts as long without a measurement, so it outlives its pod's restart.
const MEMORY: Duration = Duration::from_secs(50 * 60);

#[derive(Default)]
pub struct Fills {
    state: Mutex<State>,
    wanted: Notify,
    collected: Notify,
}

#[derive(Default)]
struct State {
    begun: Option<Instant>,
    /// By node.
    disks: BTreeMap<String, Fill>,
    /// By node, and then by their name.
    named_disks: BTreeMap<String, BTreeMap<String, Fill>>,
    /// The percent of each running sync that are done, by claim.
    syncs: BTreeMap<Key, u8>,
    /// By node.
    reports: BTreeMap<String, Report>,
    /// By uid.
    claims: BTreeMap<String, Tracked>,
}

/// What a node has last said of its health.
#[derive(Clone)]
pub struct Report {
    pub received: Timestamp,
    /// How far its clock is ahead at least, or behind.
    pub skew: SignedDuration,
    pub disks: BTreeMap<String, Probe>,
    pub pods: BTreeMap<Key, Probe>,
}

#[derive(Default)]
struct Tracked {
    seen: Option<Instant>,
    history: History,
    /// By reason.
    warned: BTreeMap<&'static str, Instant>,
}

impl Fills {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn refresh(&self) {
        if self.state().begun.is_none_or(|begun| begun.elapsed() >= INTERVAL_MIN) {
            let collected = self.collected.notified();
            self.wanted.notify_one();
            let _ = timeout(VIEWER_WAIT, collected).await;
        }
    }

    pub fn of_claim(&self, claim: &Object) -> Option<Fill> {
        let is_current = |tracked: &&Tracked| tracked.seen.is_some_and(|seen| seen.elapsed() < INTERVAL * 2);
        self.state().claims.get(&claim.meta.uid).filter(is_current).map(|tracked| tracked.history.latest)
    }

    pub fn reports(&self) -> BTreeMap<String, Report> {
        self.state().reports.clone()
    }

    pub fn named_disks(&self) -> BTreeMap<String, BTreeMap<String, Fill>> {
        self.state().named_disks.clone()
    }

    /// By `NAMESPACE/CLAIM`, of one namespace or with "" of all.
    pub fn syncs(&self, namespace: &str) -> BTreeMap<String, u8> {
        let state = self.state();
        let own = state.syncs.iter().filter(|(claim, _)| namespace.is_empty() || *claim.namespace == *namespace);
        own.map(|(claim, percent)| (format!("{}/{}", claim.namespace, claim.name), *percent)).collect()
    }

    pub fn disks(&self) -> BTreeMap<String, Fill> {
        self.state().disks.clone()
    }
}

pub async fn keep(server: Arc<Server>) {
    let fills = &server.fills;
    loop {
        let is_wanted = timeout(INTERVAL, fills.wanted.notified()).await.is_ok();
        if !is_wanted && server.plane.head().store.snapshot.count(CLAIM) == 0 && server.machines.ways.load().is_empty()
        {
            fills.state().reports.clear();
            continue;
        }
        fills.state().begun = Some(Instant::now());
        let asked = stead_io::clock::now();
        let readings = read_all(&server).await;
        let shared = Arc::clone(&server);
        let responses = task::spawn_blocking(move || {
            record_health(&shared, &readings, asked);
            record(&shared, &readings)
        })
        .await;
        fills.collected.notify_waiters();
        for (claim, response) in responses.unwrap_or_default() {
            if !server.plane.is_following() {
                perform(&server, &claim, response).await;
            }
        }
    }
}

async fn read_all(server: &Arc<Server>) -> BTreeMap<String, Reading> {
    let mut nodes: Vec<String> = server.hosts.get().into_iter().flat_map(BTreeMap::keys).cloned().collect();
    nodes.extend(server.machines.ways.load().iter().map(|machine| machine.name.clone()));
    let mut calls = tokio::task::JoinSet::new();
    for node in nodes {
        let server = Arc::clone(server);
        calls.spawn(async move { Some((node.clone(), timeout(INTERVAL, read(server, node)).await.ok()??)) });
    }
    calls.join_all().await.into_iter().flatten().collect()
}

/// `None` for a machine that is out of reach or runs an earlier release.
pub async fn read(server: Arc<Server>, node: String) -> Option<Reading> {
    if server.hosts.get().is_some_and(|hosts| hosts.contains_key(&node)) {
        return task::spawn_blocking(move || kubelet_api::fills(&server, &node)).await.ok()?;
    }
    serde_json::from_slice(&usage::fetch(&server, &node, FILLS).await?).ok()
}

/// A node is believed only about the claims of its own pods.
fn record(server: &Server, readings: &BTreeMap<String, Reading>) -> Vec<(Arc<Object>, Response)> {
    let head = server.plane.head();
    let objects = &head.store.snapshot;
    let now = Some(Instant::now());
    let mut responses = Vec::new();
    for (node, reading) in readings.iter().filter(|(_, reading)| !reading.claims.is_empty()) {
        let pods = objects.indexed(POD, &format!("spec.nodeName={node}"));
        for (claim, volume) in pods.flat_map(|pod| bound_to(&pod.value(), |key| objects.get(key))) {
            let Some(fill) = reading.claims.get(&format!("{}/{}", claim.key.namespace, claim.key.name)) else {
                continue;
            };
            let mut state = server.fills.state();
            // The measurement may be of an earlier claim of that name.
            if claim.meta.created() > Some(fill.time) {
                continue;
            }
            let tracked = state.claims.entry(claim.meta.uid.clone()).or_default();
            if std::mem::replace(&mut tracked.seen, now) == now {
                continue;
            }
            tracked.history.add(*fill);
            let disk = disk_of(&volume.key.name).map_or(reading.disk, |name| reading.named_disks.get(name).copied());
            let disk = disk.filter(|_| kubelet_api::is_plain_directory(volume));
            for response in fill::respond(claim, &tracked.history.latest, disk.map(|disk| disk.capacity_bytes)) {
                responses.push((Arc::clone(claim), response));
            }
        }
    }
    let mut state = server.fills.state();
    state.claims.retain(|_, tracked| tracked.seen.is_some_and(|seen| seen.elapsed() < MEMORY));
    state.disks = readings.iter().filter_map(|(node, reading)| Some((node.clone(), reading.disk?))).collect();
    state.named_disks = readings.iter().map(|(node, reading)| (node.clone(), reading.named_disks.clone())).collect();
    state.syncs = syncs_in(objects, readings);
    responses
}

fn record_health(server: &Server, readings: &BTreeMap<String, Reading>, asked: Timestamp) {
    let objects = &server.plane.head().store.snapshot;
    let received = stead_io::clock::now().max(asked);
    let mut state = server.fills.state();
    for (node, reading) in readings {
        let pods = objects.indexed(POD, &format!("spec.nodeName={node}"));
        let report = Report {
            received,
            skew: reading.time.map(|time| time.duration_since(time.clamp(asked, received))).unwrap_or_default(),
            disks: reading.disk_probes.clone(),
            pods: pods
                .filter_map(|pod| Some((pod.key.clone(), reading.pod_probes.get(&pod.meta.uid)?.clone())))
                .collect(),
        };
        state.reports.insert(node.clone(), report);
    }
    // A node that is not ready has a finding, and its time begins anew when it is back.
    state.reports.retain(|node, _| {
        objects
            .find(stead_control::names::NODE, "", node)
            .is_some_and(|node| stead_control::facts::state::is_node_ready(&node.view()))
    });
}

fn syncs_in(objects: &Snapshot, readings: &BTreeMap<String, Reading>) -> BTreeMap<Key, u8> {
    let mut syncs = BTreeMap::new();
    for (node, reading) in readings {
        for (name, percent) in &reading.syncs {
            if let Some(volume) = objects.find(VOLUME, "", name)
                && Replicas::of(volume).is_some_and(|record| record.is_member(node))
            {
                syncs.extend(stead_control::facts::volume::claim_of(volume).map(|claim| (claim, *percent)));
            }
        }
    }
    syncs
}

async fn perform(server: &Server, claim: &Object, response: Response) {
    let to = match response {
        Response::Warn { reason, message } => return warn(server, claim, reason, &message),
        Response::Grow { to } => to,
    };
    // The owner may have changed the size or the bound meanwhile.
    let patch = json!({"metadata": {"resourceVersion": claim.value()["metadata"]["resourceVersion"]},
        "spec": {"resources": {"requests": {"storage": to}}}});
    match server.plane.call(stead_transfer::subject::patch(&claim.key, "", patch)).await {
        Reply::Failure { status, .. } if status.code == 409 => {}
        Reply::Failure { status, .. } => {
            let message = format!("The claim is filling up, and cannot grow to {to}: {}", status.message);
            warn(server, claim, "CannotGrow", &message);
        }
        _ => tracing::info!("claim {}/{} grows to {to}", claim.key.namespace, claim.key.name),
    }
}

fn warn(server: &Server, claim: &Object, reason: &'static str, message: &str) {
    let mut state = server.fills.state();
    let Some(tracked) = state.claims.get_mut(&claim.meta.uid) else { return };
    if tracked.warned.get(reason).is_none_or(|last| last.elapsed() >= MEMORY) {
        tracked.warned.insert(reason, Instant::now());
        let event = events::warning("volume-monitor", ("v1", "PersistentVolumeClaim"), claim, reason, message);
        server.plane.ask_leader(event, Box::new(drop));
    }
}
