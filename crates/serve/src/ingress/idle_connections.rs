//! Keeps the idle connections of one worker without a task, until their clients send again.
//!
//! A waiting task with its timer and its registration takes two kilobytes. A parked connection is a socket in an epoll instance of its own,
//! which the runtime watches as one file.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;

use http::{Request, Response};
use hyper::body::Incoming;
use rustix::event::{Timespec, epoll};
use tokio::io::unix::AsyncFd;
use tokio::net::TcpStream;
use tokio::time::{Instant, interval};

use super::bodies::Answer;
use super::connection::{Idle, serve_until_idle};
use super::socket::Socket;
use super::worker::SWEEP;
use crate::task;

const RESUMED_AT_ONCE: usize = 64;

type Resume = Box<dyn FnOnce(&Rc<IdleConnections>, TcpStream)>;

pub struct IdleConnections {
    epoll: AsyncFd<OwnedFd>,
    /// By the number of the socket.
    parked: RefCell<BTreeMap<u64, IdleConnection>>,
}

struct IdleConnection {
    socket: std::net::TcpStream,
    /// When it is closed.
    deadline: Instant,
    resume: Resume,
}

impl IdleConnections {
    /// Watches parked connections for as long as this thread's runtime lives.
    ///
    /// # Errors
    /// When the process has no free file descriptor.
    #[expect(
        deprecated,
        reason = "its successor is unsafe; an owned descriptor stays what it is, so this one is sound"
    )]
    pub fn start() -> io::Result<Rc<IdleConnections>> {
        let epoll = AsyncFd::new(epoll::create(epoll::CreateFlags::CLOEXEC)?)?;
        let idle_connections = Rc::new(IdleConnections { epoll, parked: RefCell::default() });
        task::spawn_local(Rc::clone(&idle_connections).watch());
        Ok(idle_connections)
    }

    /// Answers each request of a connection without TLS, and parks it whenever it is idle.
    pub fn serve<F: Future<Output = Result<Response<Answer>, Infallible>> + 'static>(
        self: &Rc<Self>,
        stream: TcpStream,
        answer: impl Fn(Request<Incoming>) -> F + Clone + 'static,
    ) {
        let idle_connections = Rc::clone(self);
        task::spawn_local(async move {
            if let Some(Idle { stream: Socket(stream), deadline }) =
                serve_until_idle(Socket(stream), answer.clone()).await
            {
                // If this fails, the connection is closed, which clients expect of an idle one.
                let _ = idle_connections.park(
                    stream,
                    deadline,
                    Box::new(|idle_connections, stream| idle_connections.serve(stream, answer)),
                );
            }
        });
    }

    fn park(&self, stream: TcpStream, deadline: Instant, resume: Resume) -> io::Result<()> {
        let socket = stream.into_std()?;
        let number = socket.as_raw_fd() as u64;
        let flags = epoll::EventFlags::IN | epoll::EventFlags::ONESHOT;
        epoll::add(self.epoll.get_ref(), &socket, epoll::EventData::new_u64(number), flags)?;
        self.parked.borrow_mut().insert(number, IdleConnection { socket, deadline, resume });
        Ok(())
    }

    async fn watch(self: Rc<Self>) {
        let mut sweep = interval(SWEEP);
        loop {
            tokio::select! {
                Ok(mut ready) = self.epoll.readable() => if !self.resume_readable() { ready.clear_ready() },
                now = sweep.tick() => self.parked.borrow_mut().retain(|_, parked| parked.deadline > now),
            }
        }
    }

    /// Returns whether there were any.
    fn resume_readable(self: &Rc<Self>) -> bool {
        let mut room = [const { MaybeUninit::uninit() }; RESUMED_AT_ONCE];
        let Ok((events, _)) = epoll::wait(self.epoll.get_ref(), &mut room, Some(&Timespec::default())) else {
            return true;
        };
        for event in &*events {
            let Some(IdleConnection { socket, resume, .. }) = self.parked.borrow_mut().remove(&event.data.u64()) else {
                continue;
            };
            let _ = epoll::delete(self.epoll.get_ref(), &socket);
            if let Ok(stream) = TcpStream::from_std(socket) {
                resume(self, stream);
            }
        }
        !events.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Waits until this many connections are parked.
    async fn until_parked(idle_connections: &IdleConnections, count: usize) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while idle_connections.parked.borrow().len() != count {
            assert!(Instant::now() < deadline, "{} are parked", idle_connections.parked.borrow().len());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[test]
    fn a_parked_connection_answers_again_and_ends_with_its_client_or_its_time() {
        super::super::worker::new_runtime().unwrap().block_on(async {
            let (idle_connections, listener) =
                (IdleConnections::start().unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
            let answer = |_| async { Ok(Response::new(Answer::text("hello"))) };
            let mut clients = Vec::new();
            for _ in 0..2 * RESUMED_AT_ONCE + 1 {
                clients.push(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
                idle_connections.serve(listener.accept().await.unwrap().0, answer);
            }
            for _ in 0..2 {
                for client in &mut clients {
                    client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
                }
                for client in &mut clients {
                    let mut response = Vec::new();
                    while !response.ends_with(b"hello") {
                        assert_ne!(client.read_buf(&mut response).await.unwrap(), 0);
                    }
                }
                until_parked(&idle_connections, clients.len()).await;
            }
            clients.truncate(1);
            until_parked(&idle_connections, 1).await;
            tokio::time::pause();
            assert_eq!(clients[0].read(&mut [0]).await.unwrap(), 0);
        });
    }
}
