//! Keeps the replicas of this machine: a thread for each asks `stead_node::replica` for the next step, and takes it.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use stead_api::{Key, Object};
use stead_control::names::{NODE, VOLUME};
use stead_host::Host;
use stead_host::drbd::{self, Connection, Replica};
use stead_json::json;
use stead_kinds::machine::has_joined;
use stead_kinds::persistentvolume::directory::is_made;
use stead_kinds::persistentvolume::replicas::{self, DRBD, PeerState, READY, Replicas, Report};
use stead_node::replica::{self, Act, Step};

use crate::Server;

const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Before a step is repeated that has failed or has changed nothing.
const RETRY: Duration = Duration::from_secs(1);
/// Somebody may install DRBD.
const CHECK_EVERY: Duration = Duration::from_secs(30);

/// Dropping this ends the threads. The devices stay as they are.
pub struct Keeper {
    server: Arc<dyn Server>,
    /// Only one node of a machine has replicas.
    node: String,
    is_stopping: Arc<AtomicBool>,
    /// By the id of the record.
    threads: BTreeMap<String, JoinHandle<()>>,
    checked: Option<(Instant, String)>,
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.threads.values().for_each(|thread| thread.thread().unpark());
        std::mem::take(&mut self.threads).into_values().for_each(|thread| drop(thread.join()));
    }
}

impl Keeper {
    pub fn new(server: Arc<dyn Server>, node: String) -> Keeper {
        Keeper { server, node, is_stopping: Arc::default(), threads: BTreeMap::new(), checked: None }
    }

    /// To be called when a replicated volume or a machine has changed, and after the time that this returns.
    pub fn update(&mut self) -> Duration {
        let (snapshot, Some(host)) = (self.server.snapshot(), self.server.hosts().get(&self.node).cloned()) else {
            return Duration::MAX;
        };
        self.threads.retain(|_, thread| !thread.is_finished());
        self.threads.values().for_each(|thread| thread.thread().unpark());
        let records = snapshot.list(VOLUME, "").filter_map(|volume| Some((volume.key.clone(), Replicas::of(volume)?)));
        for (volume, record) in records.filter(|(_, record)| record.involves(&self.node)) {
            if !self.threads.contains_key(&record.id) {
                let tender =
                    Tender { server: Arc::clone(&self.server), node: self.node.clone(), volume, id: record.id.clone() };
                let host = Arc::clone(&host);
                let is_stopping = Arc::clone(&self.is_stopping);
                let id = record.id.clone();
                let thread = std::thread::Builder::new()
                    .name("replica".into())
                    .spawn(move || tender.run(&host, &record, &is_stopping));
                self.threads.extend(thread.ok().map(|thread| (id, thread)));
            }
        }
        // Their volumes are gone, or were restored from a backup. The files stay.
        for replica in Replica::all(&host).iter().filter(|replica| !self.threads.contains_key(replica.id())) {
            // A record that cannot be read allows no failover either, so the device may go on as it is.
            if snapshot.find(VOLUME, "", replica.volume()).is_some_and(|volume| replicas::damage(volume).is_some()) {
                continue;
            }
            replica.stop().unwrap_or_else(|error| tracing::warn!("stop the replica {}: {error}", replica.id()));
        }
        let has_others = snapshot.list(NODE, "").any(|node| has_joined(node));
        if has_others && let Some(node) = snapshot.find(NODE, "", &self.node) {
            self.announce(&host, node);
        }
        if has_others || !self.threads.is_empty() { CHECK_EVERY } else { Duration::MAX }
    }

    fn announce(&mut self, host: &Host, node: &Object) {
        self.checked.take_if(|(at, _)| at.elapsed() >= CHECK_EVERY);
        let check =
            || (Instant::now(), drbd::check_machine(host).map_or_else(|lack| lack.to_string(), |()| READY.into()));
        let (_, text) = self.checked.get_or_insert_with(check);
        if node.meta.annotation(DRBD) != Some(text) {
            let server = Arc::clone(&self.server);
            let patch =
                stead_transfer::subject::patch(&node.key, "", json!({"metadata": {"annotations": {DRBD: text}}}));
            // Neither the replicas nor the end of the process wait for a server that is out of reach.
            let _ = std::thread::Builder::new().spawn(move || server.write(patch));
        }
    }
}

struct Tender {
    server: Arc<dyn Server>,
    node: String,
    volume: Key,
    id: String,
}

impl Tender {
    fn current(&self) -> Option<(Arc<Object>, Replicas)> {
        let volume = self.server.snapshot().get(&self.volume)?.clone();
        let record = Replicas::of(&volume).filter(|record| record.id == self.id && record.involves(&self.node))?;
        Some((volume, record))
    }

    fn run(&self, host: &Host, first: &Replicas, is_stopping: &AtomicBool) {
        let mut replica = Replica::new(host, &self.volume.name, first);
        let mut last = Step::Rest;
        while let Some((volume, record)) = self.current().filter(|_| !is_stopping.load(Ordering::Relaxed)) {
            let outcome = self.step(host, &mut replica, &volume, &record);
            let trouble = outcome.as_ref().err().map(|error| format!("{:.500}", format!("{error:#}")));
            if let (Err(_) | Ok(Step::Rest), Some((volume, record))) = (&outcome, self.current())
                && record.troubles.get(&self.node) != trouble.as_ref()
            {
                trouble.iter().for_each(|why| tracing::warn!("the replica of {}: {why}", self.volume.name));
                self.report(&volume, &record, Report::Trouble(trouble));
            }
            match &outcome {
                Ok(Step::Rest | Step::Report(_)) => std::thread::park_timeout(LOOK_EVERY),
                Ok(step) if *step != last => {}
                Ok(_) => std::thread::sleep(LOOK_EVERY),
                Err(_) => std::thread::sleep(RETRY),
            }
            last = outcome.unwrap_or(Step::Rest);
        }
    }

    /// Returns whether the server has recorded it. If not, the next step is decided anew.
    fn report(&self, volume: &Object, record: &Replicas, report: Report) -> bool {
        let patch = |next: Replicas| {
            stead_transfer::subject::patch(&volume.key, "", stead_node::feed::replicas_patch(volume, &next))
        };
        record.after(&self.node, report).is_some_and(|next| self.server.write(patch(next)).is_ok())
    }

    fn step(&self, host: &Host, replica: &mut Replica, volume: &Object, record: &Replicas) -> Result<Step> {
        let device = replica.observe(record)?;
        let bytes = stead_control::facts::matching::capacity(volume).value().unsigned_abs();
        let step = replica::next(record, &self.node, &device);
        match &step {
            Step::Rest => replica.grow(&device, bytes)?,
            Step::Refuse(why) => bail!("{why}"),
            Step::Report(report) => drop(self.report(volume, record, report.clone())),
            Step::ActAlone(Act::Format) if is_made(volume) && !replica.has_directory() => {
                bail!("the directory with the volume's data is missing")
            }
            Step::ActAlone(_) if !self.report(volume, record, Report::Peer(PeerState::Outdated)) => {}
            Step::Act(act) | Step::ActAlone(act) => {
                if *act == Act::Create {
                    drbd::check_machine(host)?;
                }
                tracing::info!("the replica of {}: {act:?}", self.volume.name);
                replica.perform(*act, record, bytes, || {
                    self.connection(record).map_err(|error| std::io::Error::other(format!("{error:#}")))
                })?;
            }
        }
        match replica.trouble(&device) {
            Some(why) if step == Step::Rest => bail!("{why}"),
            _ => Ok(step),
        }
    }

    fn connection(&self, record: &Replicas) -> Result<Connection> {
        let other = record.peer.as_ref().filter(|_| record.primary == self.node).unwrap_or(&record.primary);
        let peer = self.server.address_of(other).with_context(|| format!("node {other} has no address"))?;
        let routed = || -> Result<Ipv4Addr> {
            // This sends nothing; it only asks the routing table.
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            socket.connect((peer, 1))?;
            let IpAddr::V4(own) = socket.local_addr()?.ip() else { bail!("this machine has no IPv4 address") };
            Ok(own)
        };
        let own = self.server.address_of(&self.node).map_or_else(routed, Ok)?;
        Ok(Connection { own, peer, secret: self.server.replica_secret(&self.volume.name, record.term)? })
    }
}
