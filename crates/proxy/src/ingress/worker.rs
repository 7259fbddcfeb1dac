//! The state of a proxy's threads: what they share, and what each has for itself.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use http::HeaderValue;
use stead_net::ingress::Table;
use tokio::sync::OwnedSemaphorePermit;

use super::access_log;
use super::client_certificate::{ClientAuthorities, ClientChain};
use super::limits::Limits;
use super::metrics::Metrics;
use super::names::Names;
use super::passwords::Passwords;
use super::pool::Pool;
use crate::Server;

/// How long a client may take for its handshake.
pub const HANDSHAKE: Duration = Duration::from_secs(10);

/// The state that all workers share.
pub struct Shared {
    pub table: ArcSwap<Table>,
    pub limits: Arc<Limits>,
    pub nonces: super::digest::Nonces,
    pub metrics: Arc<Metrics>,
    /// None for Gateways, which have no log and buffer no bodies.
    pub log: Option<std::sync::mpsc::SyncSender<access_log::Batch>>,
    pub directory: Arc<Path>,
    pub client_authorities: ArcSwap<ClientAuthorities>,
    /// `None` in tests.
    pub server: Option<Weak<dyn Server>>,
}

impl Shared {
    pub fn new(server: Option<Weak<dyn Server>>) -> Shared {
        Shared {
            table: ArcSwap::default(),
            limits: Arc::default(),
            nonces: Default::default(),
            metrics: Arc::default(),
            log: None,
            directory: Path::new("").into(),
            client_authorities: ArcSwap::default(),
            server,
        }
    }

    pub fn server(&self) -> Option<Arc<dyn Server>> {
        self.server.as_ref()?.upgrade()
    }
}

/// The table as one thread holds it. Threads that count references to one thing hinder each other, so that each has a
/// count of its own.
pub type OwnTable = Rc<Arc<Table>>;

/// One thread's own.
pub struct Worker {
    pub shared: Arc<Shared>,
    pub pool: Rc<Pool>,
    pub names: Names,
    pub passwords: Passwords,
    pub verdicts: super::auth::Cache,
    pub latencies: super::balance::Latencies,
    pub counts: Arc<super::metrics::Counts>,
    pub log: access_log::Buffer,
    table: RefCell<OwnTable>,
    turn: Cell<usize>,
    random: Cell<u64>,
}

/// Where a connection comes from.
pub struct Peer {
    pub address: SocketAddr,
    /// The same as headers have it.
    pub text: HeaderValue,
    pub is_https: bool,
    pub is_tls12: bool,
    /// The balancer that has told the address in a PROXY header.
    pub proxy: Option<IpAddr>,
    /// The port that the client came to.
    pub port: HeaderValue,
    pub certificates: Option<ClientChain>,
    /// Its place among the connections of the worker, and in their count.
    pub place: Option<(OwnedSemaphorePermit, Arc<()>)>,
}

impl Peer {
    /// A client that has come to this port.
    pub fn new(address: SocketAddr, port: HeaderValue) -> Option<Peer> {
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let text = HeaderValue::from_bytes(address.ip().to_string().as_bytes()).ok()?;
        Some(Peer {
            address,
            text,
            is_https: false,
            port,
            certificates: None,
            place: None,
            is_tls12: false,
            proxy: None,
        })
    }

    pub fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }
}

impl Worker {
    pub fn new(shared: Arc<Shared>, seed: u64) -> Worker {
        let table = RefCell::new(Rc::new(shared.table.load_full()));
        let limits = table.borrow().config.pool;
        Worker {
            pool: Rc::new(Pool::new(limits)),
            counts: shared.metrics.add_worker(),
            log: access_log::Buffer::new(shared.log.clone()),
            shared,
            verdicts: Default::default(),
            latencies: Default::default(),
            names: Names::default(),
            passwords: Passwords::default(),
            table,
            turn: Cell::new(seed as usize),
            random: Cell::new(seed | 1),
        }
    }

    /// The newest table.
    pub fn table(&self) -> OwnTable {
        let newest = self.shared.table.load();
        let mut known = self.table.borrow_mut();
        if !Arc::ptr_eq(&newest, &known) {
            *known = Rc::new(Arc::clone(&newest));
            self.pool.limits.set(newest.config.pool);
        }
        Rc::clone(&known)
    }

    /// Whose turn it is among the pods of a backend.
    pub fn turn(&self) -> usize {
        self.turn.set(self.turn.get().wrapping_add(1));
        self.turn.get()
    }

    /// A number that need not be hard to guess (xorshift64*).
    pub fn random(&self) -> u64 {
        let mut state = self.random.get();
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        self.random.set(state);
        state.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }
}
