//! Copies bytes in both directions of a connection until one side closes it or it is idle for too long.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use stead_io::accept::Stream;
use stead_io::task;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep_until};

use super::limits::Seat;

const BUFFER_BYTES: usize = 16 << 10;

/// Joins the two ends of an upgraded connection in the background.
pub fn join(client: OnUpgrade, pod: OnUpgrade, silence: Duration, seat: Option<Seat>) {
    task::spawn_local(async move {
        let _seat = seat;
        let (Ok(client), Ok(pod)) = tokio::join!(client, pod) else { return };
        carry(TokioIo::new(client), TokioIo::new(pod), silence).await;
    });
}

/// Returns the bytes from the client and from the pod.
pub async fn carry(client: impl Stream, pod: impl Stream, silence: Duration) -> (u64, u64) {
    let heard = Rc::new(Cell::new(Instant::now()));
    let mut client = End { io: client, heard: Rc::clone(&heard), bytes: 0 };
    let mut pod = End { io: pod, heard: Rc::clone(&heard), bytes: 0 };
    let idle = async {
        while heard.get().elapsed() < silence {
            sleep_until(heard.get() + silence).await;
        }
    };
    tokio::select! {
        _ = tokio::io::copy_bidirectional_with_sizes(&mut client, &mut pod, BUFFER_BYTES, BUFFER_BYTES) => {}
        () = idle => {}
    }
    (client.bytes, pod.bytes)
}

/// One end, which notes when it was last heard.
struct End<S> {
    bytes: u64,
    io: S,
    heard: Rc<Cell<Instant>>,
}

impl<S: Stream> AsyncRead for End<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.io).poll_read(cx, buffer);
        if read.is_ready() {
            self.bytes += (buffer.filled().len() - before) as u64;
            self.heard.set(Instant::now());
        }
        read
    }
}

impl<S: Stream> AsyncWrite for End<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
