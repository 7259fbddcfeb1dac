//! The threads of a proxy and its listening sockets. Every thread accepts connections from every socket, so an idle one
//! takes the next.

use std::collections::BTreeMap;
use std::io;
use std::net::{self, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use http::HeaderValue;
use stead_io::task;
use stead_kinds::ingress::config::Connections;
use tokio::net::{TcpStream, UdpSocket};
use tokio::runtime::{LocalOptions, LocalRuntime};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::AbortHandle;

use crate::ingress::worker::{Peer, Shared, Worker};
use crate::streams::udp;

const WORKERS_MAX: usize = 16;

/// Threads beside each worker, for what takes long: names that the machine looks up, and passwords.
const HELPERS_MAX: usize = 8;

const SWEEP: Duration = Duration::from_secs(15);

/// Starts a task for a new connection.
type Accept = dyn Fn(&Rc<Worker>, TcpStream, Peer) + Send + Sync;

pub struct Port {
    /// The port that clients use, and the one that the cluster's rules lead it to.
    public: u16,
    pub bound: u16,
    socket: Listening,
}

enum Listening {
    Tcp(net::TcpListener, Box<Accept>),
    Udp(net::UdpSocket, Arc<dyn udp::Routes>),
}

impl Port {
    pub fn tcp(
        at: (Ipv4Addr, u16),
        public: u16,
        accept: impl Fn(&Rc<Worker>, TcpStream, Peer) + Send + Sync + 'static,
    ) -> Result<Arc<Port>> {
        let socket = net::TcpListener::bind(at).with_context(|| format!("listen on {}:{}", at.0, at.1))?;
        socket.set_nonblocking(true)?;
        Ok(Arc::new(Port {
            public,
            bound: socket.local_addr()?.port(),
            socket: Listening::Tcp(socket, Box::new(accept)),
        }))
    }

    pub fn udp(address: Ipv4Addr, public: u16, routes: impl udp::Routes + 'static) -> Result<Arc<Port>> {
        let socket = net::UdpSocket::bind((address, 0)).with_context(|| format!("listen on {address}"))?;
        socket.set_nonblocking(true)?;
        Ok(Arc::new(Port {
            public,
            bound: socket.local_addr()?.port(),
            socket: Listening::Udp(socket, Arc::new(routes)),
        }))
    }

    async fn serve(&self, worker: &Rc<Worker>, places: &Arc<Semaphore>) -> io::Result<()> {
        let public = HeaderValue::from(self.public);
        match &self.socket {
            Listening::Udp(socket, routes) => {
                udp::serve(worker, UdpSocket::from_std(socket.try_clone()?)?, &public, &**routes).await
            }
            Listening::Tcp(socket, accept) => {
                let serve = |stream: TcpStream, address: SocketAddr, place: OwnedSemaphorePermit| {
                    if let Some(peer) = Peer::new(address, public.clone()) {
                        accept(
                            worker,
                            stream,
                            Peer { place: Some((place, Arc::clone(&worker.counts.connections))), ..peer },
                        );
                    }
                };
                stead_io::accept::with_places(&tokio::net::TcpListener::from_std(socket.try_clone()?)?, places, serve)
                    .await;
            }
        }
        Ok(())
    }
}

/// The threads end when this is dropped, and their connections with them.
pub struct Threads {
    /// None: stop.
    ports: watch::Sender<Option<Vec<Arc<Port>>>>,
    threads: Vec<JoinHandle<()>>,
    limits: Connections,
}

impl Threads {
    pub fn start(name: &str, shared: &Arc<Shared>) -> Result<Threads> {
        let ((ports, told), limits) = (watch::channel(Some(Vec::new())), shared.table.load().config.connections);
        let mut all = Threads { ports, threads: Vec::new(), limits };
        let count = limits.threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
        for number in 0..count.clamp(1, WORKERS_MAX) {
            let (shared, told, seed) = (Arc::clone(shared), told.clone(), stead_io::random::number()?);
            all.threads.push(std::thread::Builder::new().name(name.into()).spawn(move || match new_runtime() {
                Ok(runtime) => {
                    runtime.block_on(run(Rc::new(Worker::new(shared, seed)), told, limits.per_thread, number == 0))
                }
                Err(error) => tracing::error!("a thread of a proxy could not be started: {error}"),
            })?);
        }
        Ok(all)
    }

    pub fn suit(&self, limits: &Connections) -> bool {
        (self.limits.threads, self.limits.per_thread) == (limits.threads, limits.per_thread)
    }

    /// Accepts connections at these sockets alone. Those that are open go on.
    pub fn open<'a>(&self, ports: impl Iterator<Item = &'a Arc<Port>>) {
        self.ports.send_replace(Some(ports.cloned().collect()));
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.ports.send_replace(None);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// The runtime of one worker. A `LocalSet` would put a second queue and a system call between a socket and its task.
fn new_runtime() -> std::io::Result<LocalRuntime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(HELPERS_MAX)
        .build_local(LocalOptions::default())
}

/// One thread has all UDP sessions, because the kernel would hand a client's datagrams to any.
async fn run(worker: Rc<Worker>, mut told: watch::Receiver<Option<Vec<Arc<Port>>>>, connections: usize, has_udp: bool) {
    let (places, mut sweep) = (Arc::new(Semaphore::new(connections)), tokio::time::interval(SWEEP));
    let mut open: BTreeMap<*const Port, (Arc<Port>, AbortHandle)> = BTreeMap::new();
    let mut flushing = pin!(worker.log.keep_flushed());
    loop {
        let Some(wanted) = told.borrow_and_update().clone() else { return };
        let mut before = std::mem::take(&mut open);
        for port in wanted.into_iter().filter(|port| has_udp || matches!(port.socket, Listening::Tcp(..))) {
            let (key, own, worker, places) =
                (Arc::as_ptr(&port), Arc::clone(&port), Rc::clone(&worker), Arc::clone(&places));
            let serve = async move {
                own.serve(&worker, &places)
                    .await
                    .inspect_err(|error| tracing::error!("port {} is not served: {error}", own.public))
            };
            open.insert(key, before.remove(&key).unwrap_or_else(|| (port, task::spawn_local(serve).abort_handle())));
        }
        before.into_values().for_each(|(_, serving)| serving.abort());
        tokio::select! {
            changed = told.changed() => if changed.is_err() { return },
            () = &mut flushing => {}
            _ = sweep.tick() => {
                worker.pool.sweep();
                worker.latencies.sweep();
            }
        }
    }
}
