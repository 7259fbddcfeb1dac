//! Passes datagrams on. Each client has a socket towards one pod, until it is silent or the pod is gone.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use http::HeaderValue;
use stead_io::task;
use stead_net::proxy::Protocol;
use tokio::net::UdpSocket;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout};

use super::Destination;
use crate::ingress::balance;
use crate::ingress::record::Record;
use crate::ingress::worker::{Peer, Worker};

/// For one port. Then the session that has been silent longest ends.
const SESSIONS_MAX: usize = 4096;
const DATAGRAM_BYTES_MAX: usize = 65_535;

/// Where a port leads at the moment.
pub trait Routes: Send + Sync {
    fn draw(&self, worker: &Worker) -> Option<Destination>;
    fn has(&self, worker: &Worker, pod: SocketAddr) -> bool;
}

struct Session {
    pod: SocketAddr,
    socket: UdpSocket,
    heard: Cell<Instant>,
    record: RefCell<Box<Record>>,
}

/// A session ends with its task, and that ends when this is dropped.
struct Handle(std::rc::Weak<Session>, AbortHandle);

impl Drop for Handle {
    fn drop(&mut self) {
        self.1.abort();
    }
}

/// The port's socket, and one buffer for the replies of all its sessions.
struct Front {
    socket: UdpSocket,
    reply: RefCell<Vec<u8>>,
}

pub async fn serve(worker: &Rc<Worker>, socket: UdpSocket, port: &HeaderValue, routes: &dyn Routes) {
    let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
    let front = Rc::new(Front { socket, reply: RefCell::new(datagram.clone()) });
    let mut sessions: BTreeMap<SocketAddr, Handle> = BTreeMap::new();
    loop {
        let Ok((length, client)) = front.socket.recv_from(&mut datagram).await else { continue };
        let mut session = sessions
            .get(&client)
            .and_then(|handle| handle.0.upgrade())
            .filter(|session| routes.has(worker, session.pod));
        if session.is_none()
            && let Some((new, silence)) = open(worker, client, port, routes).await
        {
            if sessions.len() >= SESSIONS_MAX {
                let oldest =
                    sessions.iter().min_by_key(|(_, handle)| handle.0.upgrade().map(|session| session.heard.get()));
                oldest.map(|(client, _)| *client).and_then(|client| sessions.remove(&client));
            }
            let replies = task::spawn_local(pass_replies(Rc::clone(&new), Rc::clone(&front), client, silence));
            sessions.insert(client, Handle(Rc::downgrade(&new), replies.abort_handle()));
            session = Some(new);
        }
        let Some(session) = session else { continue };
        session.heard.set(Instant::now());
        session.record.borrow_mut().asked.outcome.head_received += length as u64;
        send(&session.socket, &datagram[..length], session.pod);
    }
}

/// A full buffer drops the datagram, as a router would, and holds up no other client.
fn send(socket: &UdpSocket, datagram: &[u8], to: SocketAddr) {
    let _ = rustix::net::sendto(socket, datagram, rustix::net::SendFlags::DONTWAIT, &to);
}

async fn open(
    worker: &Rc<Worker>,
    client: SocketAddr,
    port: &HeaderValue,
    routes: &dyn Routes,
) -> Option<(Rc<Session>, Duration)> {
    let Destination { route, backend } = routes.draw(worker)?;
    let mut record = Record::of_stream(worker, Peer::new(client, port.clone())?, Protocol::Udp, "")?;
    let pod = balance::choose(worker, &route, &backend, &record.asked, &[], Instant::now()).await?.address;
    let socket = UdpSocket::bind(if pod.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await.ok()?;
    socket.connect(pod).await.ok()?;
    (record.asked.outcome.status, record.asked.outcome.pod, record.asked.backend) = (200, Some(pod), Some(backend));
    Some((
        Rc::new(Session { pod, socket, heard: Cell::new(Instant::now()), record: RefCell::new(record) }),
        route.settings.options.read_timeout,
    ))
}

async fn pass_replies(session: Rc<Session>, front: Rc<Front>, client: SocketAddr, silence: Duration) {
    while let Some(left) = silence.checked_sub(session.heard.get().elapsed()) {
        let _ = timeout(left, poll_fn(|cx| session.socket.poll_recv_ready(cx))).await;
        let mut reply = front.reply.borrow_mut();
        if let Ok(length) = session.socket.try_recv(&mut reply) {
            session.heard.set(Instant::now());
            session.record.borrow_mut().asked.outcome.body_sent += length as u64;
            send(&front.socket, &reply[..length], client);
        }
    }
}
