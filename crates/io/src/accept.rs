//! Accepts connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::task;

/// How long to wait if the process has no free file descriptors.
pub const OUT_OF_FILES: Duration = Duration::from_millis(100);
/// With fewer, each new client of a busy thread would wait for a round of all its other connections.
const ACCEPTED_IN_A_ROW: u64 = 8;

/// A connection with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Stream for T {}

/// The next connection. Its packets are sent at once.
pub async fn next(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok((stream, address)) => {
                let _ = stream.set_nodelay(true);
                return (stream, address);
            }
            Err(_) => tokio::time::sleep(OUT_OF_FILES).await,
        }
    }
}

/// Serves each connection in a task of this thread. Connections beyond the number of places wait until others have
/// ended.
pub async fn local<F: Future<Output = ()> + 'static>(
    listener: &TcpListener,
    places: &Arc<Semaphore>,
    serve: impl Fn(TcpStream, SocketAddr) -> F,
) {
    let spawn = |stream, address, place| {
        let serving = serve(stream, address);
        task::spawn_local(async move {
            let _place = place;
            serving.await;
        });
    };
    with_places(listener, places, spawn).await;
}

/// Hands each connection to `serve` with its place, which has to be kept as long as the connection.
pub async fn with_places(
    listener: &TcpListener,
    places: &Arc<Semaphore>,
    serve: impl Fn(TcpStream, SocketAddr, OwnedSemaphorePermit),
) {
    for accepted in 1u64.. {
        let Ok(place) = Arc::clone(places).acquire_owned().await else { return };
        let (stream, address) = next(listener).await;
        serve(stream, address, place);
        // If many connections come at once, other threads get their share.
        if accepted % ACCEPTED_IN_A_ROW == 0 {
            tokio::task::yield_now().await;
        }
    }
}
