//! Blocking gRPC calls to the Unix sockets of the kubelet's plugins.

use std::path::Path;
use std::time::Duration;

use prost::Message;
use tokio::net::UnixStream;

use super::RpcError;
use crate::mount::DirFd;

const AGENT: &str = "kubelet/stead";

pub fn call<R: Message + Default>(
    socket: &Path,
    method: &str,
    request: &impl Message,
    timeout: Duration,
) -> Result<R, RpcError> {
    let exchange = async { super::call(connect(socket).await?, &url(method), AGENT, request).await };
    let late = |_| Err(RpcError { code: "DeadlineExceeded", message: "context deadline exceeded".into() });
    block_on(async { tokio::time::timeout(timeout, exchange).await.unwrap_or_else(late) })
}

/// Calls a method without arguments whose response is a stream.
pub fn follow<R: Message + Default>(socket: &Path, method: &str, each: impl FnMut(R)) -> Result<(), RpcError> {
    block_on(async {
        let response = super::send(connect(socket).await?, &url(method), AGENT, &()).await;
        super::follow(response.map_err(RpcError::unavailable)?, each).await
    })
}

fn url(method: &str) -> String {
    format!("http://localhost/{method}")
}

async fn connect(socket: &Path) -> Result<UnixStream, RpcError> {
    let unreachable = |error| RpcError::unavailable(format!("dial unix {}: {error}", socket.display()));
    // The path may be longer than the address of a socket can be.
    let directory = DirFd::open(socket.parent().unwrap_or(socket)).map_err(unreachable)?;
    let address = Path::new(&directory.path()).join(socket.file_name().unwrap_or_default());
    UnixStream::connect(address).await.map_err(unreachable)
}

fn block_on<T>(work: impl Future<Output = Result<T, RpcError>>) -> Result<T, RpcError> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(RpcError::unavailable)?.block_on(work)
}
