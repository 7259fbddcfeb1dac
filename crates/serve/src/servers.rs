//! Several servers on one etcd (`stead up --etcd`). `stead_store_etcd` has the protocol; this module has its threads
//! and connections.
//!
//! Every server has all objects in memory and answers reads and watches itself. The leader runs the control plane, and
//! the others forward writes to it (`forward.rs`). `role.rs` switches between the two roles, `session.rs` keeps the
//! lease and knows who leads, `watchdog.rs` notices a lost leader, `fresh.rs` lets reads wait for the newest write, and
//! `settings.rs` shares the cluster's ranges and keys.

mod codec;
pub mod forward;
mod fresh;
mod journal;
pub mod member;
pub mod migrate;
pub mod peer;
mod role;
mod session;
pub mod settings;
mod watchdog;

use std::net::SocketAddrV4;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail};
use stead_api::Status;
use stead_client::routes::status::RunningServer;
use stead_etcd::{Client, OwnEtcd};
use stead_io::client::Outbound;
use stead_io::task;
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::codec::StoreCodec;
use self::fresh::Barrier;
use self::member::Member;
use self::session::Session;
use crate::config::Config;
use crate::plane_parts::PlaneParts;
use crate::plane_thread::PlaneHandle;

/// The size of the values in etcd. A request may have 1.5 MiB, but etcd rewrites the neighbours of a value with it, so
/// that larger ones waste its space.
const PART_BYTES: usize = 128 << 10;
/// How long a start waits for a first leader. A lease of etcd can outlast an election of its own by several seconds.
const LEADER_WAIT: Duration = Duration::from_secs(30);

pub struct Servers {
    etcd: Arc<Client>,
    plane: PlaneHandle,
    /// This server as the others see it.
    own: watch::Sender<Member>,
    session: watch::Sender<Session>,
    barrier: Barrier,
    outbound: Outbound,
    identity: peer::Identity,
    /// The last term whose leader has answered this server, and the last one whose leader has stopped doing so.
    reached_term: AtomicI64,
    dead_term: watch::Sender<i64>,
    is_compaction_refused: AtomicBool,
    codec: StoreCodec,
    is_stopping: watch::Sender<bool>,
    /// Why this server cannot go on.
    fault: watch::Sender<Option<String>>,
}

/// A server that takes part in its cluster. Dropping this ends the plane's thread after its current batch. That thread
/// then gives up the lease, so that another server leads at once, also if this one has failed to start.
pub(crate) struct Membership {
    pub servers: Arc<Servers>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.servers.is_stopping.send_replace(true);
        self.thread.take().map(std::thread::JoinHandle::join);
    }
}

/// Reads the cluster from etcd, and takes part in it. Returns once there is a leader.
pub(crate) fn start(
    config: &Config,
    parts: PlaneParts,
    own_etcd: Option<Arc<OwnEtcd>>,
    runtime: &Handle,
) -> Result<Membership> {
    if parts.dir.join("store").exists() {
        bail!("`stead migrate --to-etcd` was interrupted: run it again");
    }
    let etcd = Client::new(config.etcd.as_ref().context("this cluster is not on etcd")?)?;
    runtime.block_on(refuse_twin(&etcd, config))?;
    let codec = StoreCodec::new(parts.encryption.clone());
    let replica = runtime.block_on(role::load(&etcd, &codec))?;
    let (plane, inbox) = PlaneHandle::new(role::head_of(&replica, config), 0, config.nodes > 0);
    let (barrier, reads) = Barrier::new();
    let servers = Arc::new(Servers {
        etcd,
        plane,
        own: watch::Sender::new(Member::of(config)),
        session: watch::Sender::default(),
        barrier,
        outbound: Outbound::default(),
        identity: peer::Identity::new(&parts.keys.pki)?,
        reached_term: AtomicI64::new(0),
        dead_term: watch::Sender::new(0),
        is_compaction_refused: AtomicBool::new(false),
        codec: codec.fresh(),
        is_stopping: watch::Sender::new(false),
        fault: watch::Sender::new(None),
    });
    servers.plane.set_following(true);
    servers.plane.forward_through(forward::forwarder(&servers, runtime));
    task::spawn_on(runtime, session::keep(Arc::clone(&servers)));
    task::spawn_on(runtime, watchdog::run(Arc::clone(&servers)));
    task::spawn_on(runtime, fresh::serve(Arc::clone(&servers.etcd), reads));
    let role = role::Role {
        servers: Arc::clone(&servers),
        config: config.clone(),
        parts,
        codec,
        own_etcd,
        runtime: runtime.clone(),
    };
    let thread = stead_io::vital_thread::spawn("plane", move || role.run(replica, inbox))?;
    let membership = Membership { servers: Arc::clone(&servers), thread: Some(thread) };
    let is_founded = servers.plane.reached(1);
    runtime.block_on(async { tokio::time::timeout(LEADER_WAIT, is_founded).await }).map_err(|_| {
        anyhow!(
            "no server could begin to lead: {}",
            servers.plane.outage().as_deref().map_or("etcd is slow", String::as_str)
        )
    })?;
    Ok(membership)
}

/// Reads all objects from an etcd in whose cluster this process takes no part.
pub(crate) async fn read_objects(etcd: &Client, config: &Config) -> Result<stead_store::Snapshot> {
    Ok(role::load(etcd, &StoreCodec::new(config.encryption()?)).await?.head().snapshot.clone())
}

/// Refuses to start while a copy of this data directory runs on other hardware.
pub(crate) async fn refuse_twin(etcd: &Client, config: &Config) -> Result<()> {
    let (members, _) = settings::patiently(async || stead_store_etcd::election::members(etcd).await).await?;
    let mut all = members.servers.iter().filter_map(|one| Member::decode(one));
    match all.find(|one| one.id == config.id && one.instance.is_some() && one.instance != config.instance()) {
        Some(twin) => bail!(
            "this disk is a copy of server {}, which runs at {}: join this machine with another --data-dir",
            twin.name,
            twin.address
        ),
        None => Ok(()),
    }
}

impl Servers {
    pub(crate) fn plane(&self) -> &PlaneHandle {
        &self.plane
    }

    /// Waits until this server shows every write that any server has acknowledged.
    ///
    /// # Errors
    /// etcd does not answer, or this server does not catch up in time.
    pub async fn catch_up(&self) -> Result<(), Status> {
        self.barrier.pass(&self.plane).await
    }

    /// Whether this server has lost its connection to etcd, so that it may not see the newest writes.
    pub fn is_cut_off(&self) -> bool {
        self.session.borrow().is_cut_off
    }

    /// Completes when that is so.
    pub fn until_cut_off(&self) -> impl Future<Output = ()> + use<> {
        let mut session = self.session.subscribe();
        async move { drop(session.wait_for(|session| session.is_cut_off).await) }
    }

    /// Tells the other servers at which address pods reach this one.
    pub(crate) fn set_pod_address(&self, address: std::net::Ipv4Addr) {
        self.own.send_modify(|own| own.pod_address = Some(address));
    }

    pub(crate) fn etcd(&self) -> &Client {
        &self.etcd
    }

    pub(crate) fn address(&self) -> SocketAddrV4 {
        self.own.borrow().address
    }

    /// Those of all servers that run.
    pub(crate) fn addresses(&self) -> Vec<SocketAddrV4> {
        self.session.borrow().servers.iter().map(|member| member.address).collect()
    }

    pub(crate) fn set_address(&self, address: SocketAddrV4) {
        self.own.send_modify(|own| own.address = address);
    }

    /// What the operator has to do about an etcd that refuses compactions.
    pub(crate) fn compaction_advice(&self) -> Option<&'static str> {
        let advice = "etcd lets only the role root compact its history, which so grows to the quota unless etcd runs with --auto-compaction-retention=5m; or give the user of --etcd-certfile that role";
        self.is_compaction_refused.load(Ordering::Relaxed).then_some(advice)
    }

    /// Has the leader update the objects that name the CAs.
    pub(crate) fn renewed(&self) {
        self.session.send_modify(|_| {});
    }

    /// The servers for `stead status`.
    pub fn status(&self) -> Vec<RunningServer> {
        let session = self.session.borrow();
        let shown = |member: &Member| {
            let is_leader = session.leader.as_ref().is_some_and(|leader| leader.id == member.id);
            RunningServer { name: member.name.clone(), address: member.address.to_string(), is_leader }
        };
        session.servers.iter().map(shown).collect()
    }

    /// Completes when this server cannot go on, with the reason.
    pub(crate) async fn failed(&self) -> String {
        let mut fault = self.fault.subscribe();
        let fault = fault.wait_for(Option::is_some).await;
        fault.ok().and_then(|fault| fault.clone()).unwrap_or_default()
    }

    /// A leader that has answered before and now refuses connections or is silent is lost, so nobody has to wait for
    /// its lease to expire. One that was never reached may be behind a firewall, and two such servers would depose each
    /// other for ever.
    fn note_loss(&self, term: i64) {
        if self.reached_term.load(Ordering::Relaxed) == term {
            self.dead_term.send_replace(term);
        }
    }
}
