//! Runs one upgraded connection: a loop that reads, a loop that writes, and the shutdown.
//!
//! Contract: one task per connection. When reading ends (the client disconnects, sends a close frame or invalid data),
//! the outputs fail, and the final frames have [`CLOSE_WAIT`] to be sent. When the writer has sent the final frames,
//! the reader continues to discard data until the client closes the connection or [`CLOSE_WAIT`] is over: if a socket
//! with unread data is closed, the kernel also drops what the client has not read yet. Both end if there is no traffic
//! for [`Options::idle_timeout`].

use crate::outbox::Outbox;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadHalf};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// How long closing a connection may take after the final frames.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

/// The timeouts of a connection.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// A connection without traffic is closed after this time (the kubelet's streamingConnectionIdleTimeout).
    pub idle_timeout: Duration,
    /// How long a client may take to open the streams of its request.
    pub stream_creation_timeout: Duration,
    /// How long the first data for the client stays in the buffer. The handshake sets it for clients that discard early
    /// data.
    pub first_write_delay: Duration,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            idle_timeout: Duration::from_secs(4 * 60 * 60),
            stream_creation_timeout: Duration::from_secs(30),
            first_write_delay: Duration::ZERO,
        }
    }
}

/// Why a connection could not be served.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    #[error("you must specify at least 1 of stdin, stdout, stderr")]
    NoStreams,
    #[error("timed out waiting for client to create streams")]
    StreamsNotCreated,
    #[error("the client is gone")]
    ClientGone,
    #[error("{0}")]
    Protocol(&'static str),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Counts the received bytes, to detect idle connections without a timer for every read.
#[derive(Clone, Default)]
pub(crate) struct BytesRead(Arc<AtomicU64>);

impl BytesRead {
    pub fn add(&self, count: usize) {
        self.0.fetch_add(count as u64, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A running connection. Dropping it closes the connection without final frames.
pub(crate) struct Session {
    pub outbox: Arc<Outbox>,
    gone: watch::Receiver<bool>,
    task: Option<JoinHandle<()>>,
}

/// Resolves when the client is gone or the connection has ended.
#[derive(Clone, Debug)]
pub struct ClientGone(watch::Receiver<bool>);

impl ClientGone {
    /// Waits until written data can no longer reach the client.
    pub async fn wait(&mut self) {
        // If the sender is dropped, the connection's task has ended.
        let _ = self.0.wait_for(|gone| *gone).await;
    }
}

impl Session {
    /// Starts a task that runs `read` on the socket and sends the data in the outbox.
    pub fn start<T, R, F>(socket: T, outbox: Arc<Outbox>, options: &Options, read: R) -> Session
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
        R: FnOnce(ReadHalf<T>, BytesRead) -> F + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let (gone_sender, gone) = watch::channel(false);
        let Options { idle_timeout, first_write_delay, .. } = *options;
        let task_outbox = Arc::clone(&outbox);
        let task = tokio::spawn(async move {
            let count = BytesRead::default();
            tokio::select! {
                () = run(socket, &task_outbox, count.clone(), read, &gone_sender, first_write_delay) => {}
                () = idle(&count, &task_outbox, idle_timeout) => {}
            }
            task_outbox.break_off();
            gone_sender.send_replace(true);
        });
        Session { outbox, gone, task: Some(task) }
    }

    pub fn client_gone(&self) -> ClientGone {
        ClientGone(self.gone.clone())
    }

    /// Waits until the buffered data is sent and the client has closed the connection or is gone.
    pub async fn ended(mut self) {
        if let Some(task) = self.task.take() {
            // The runtime has already reported a panic of the task. To the caller it looks like a disconnected client.
            let _ = task.await;
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.outbox.seal(|_| {});
    }
}

async fn run<T, R, F>(
    socket: T,
    outbox: &Outbox,
    count: BytesRead,
    read: R,
    gone: &watch::Sender<bool>,
    delay: Duration,
) where
    T: AsyncRead + AsyncWrite + Unpin,
    R: FnOnce(ReadHalf<T>, BytesRead) -> F,
    F: Future<Output = ()>,
{
    let (reader, writer) = tokio::io::split(socket);
    let mut reading = std::pin::pin!(read(reader, count));
    let mut writing = std::pin::pin!(async {
        // Even a sleep of zero waits for the timer's next tick.
        if !delay.is_zero() {
            sleep(delay).await;
        }
        outbox.drain(writer).await
    });
    tokio::select! {
        () = &mut reading => {
            gone.send_replace(true);
            outbox.seal(|_| {});
            let _ = timeout(CLOSE_WAIT, writing).await;
        }
        sent = &mut writing => {
            if sent.is_ok() {
                let _ = timeout(CLOSE_WAIT, reading).await;
            }
        }
    }
}

async fn idle(count: &BytesRead, outbox: &Outbox, limit: Duration) {
    let mut seen = (count.get(), outbox.written());
    loop {
        sleep(limit).await;
        let now = (count.get(), outbox.written());
        if now == seen {
            return;
        }
        seen = now;
    }
}

#[cfg(test)]
pub(crate) mod tests {
    /// A small random generator (splitmix64) with a seed.
    pub(crate) struct Random(pub u64);

    impl Random {
        pub fn below(&mut self, limit: usize) -> usize {
            self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
            let mut z = self.0;
            z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
            z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
            ((z ^ (z >> 31)) % limit as u64) as usize
        }
    }
}
