//! A byte stream between threads on two machines: an upgraded connection, with a blocking socket at each end.

use std::os::unix::net::UnixStream;
use std::time::Duration;

use anyhow::{Context, Result};
use http::header::{CONNECTION, UPGRADE};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use stead_api::Status;
use stead_io::client::{Outbound, Peer, whole};
use stead_io::task;

use crate::bodies::Out;

const BUFFER_BYTES: usize = 256 << 10;
const PROTOCOL: &str = "stead";
/// How long a read or a write may wait, unless its caller sets another limit.
const STALL_MAX: Duration = Duration::from_secs(60);

pub async fn open(outbound: &Outbound, peer: &Peer, url: &str) -> Result<UnixStream> {
    open_if_served(outbound, peer, url).await?.with_context(|| format!("{url} answers {}", StatusCode::NOT_FOUND))
}

/// Gives `None` if the other machine lacks the path.
pub async fn open_if_served(outbound: &Outbound, peer: &Peer, url: &str) -> Result<Option<UnixStream>> {
    let request =
        Request::post(url).header(CONNECTION, "Upgrade").header(UPGRADE, PROTOCOL).body(whole(bytes::Bytes::new()))?;
    let answer = outbound.send(peer, request, Some(STALL_MAX)).await?;
    if answer.status() == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    anyhow::ensure!(answer.status() == StatusCode::SWITCHING_PROTOCOLS, "{url} answers {}", answer.status());
    Ok(Some(bridge(hyper::upgrade::on(answer))?))
}

pub fn accept(
    mut parts: Parts,
    work: impl FnOnce(UnixStream) -> Result<()> + Send + 'static,
) -> Result<Response<Out>, Status> {
    let upgrade =
        parts.extensions.remove::<OnUpgrade>().ok_or_else(|| Status::bad_request("Upgrade request required"))?;
    let pipe = bridge(upgrade).map_err(|error| Status::internal(error.to_string()))?;
    task::spawn_blocking(move || work(pipe).inspect_err(|error| tracing::warn!("{}: {error:#}", parts.uri)));
    let response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, PROTOCOL);
    response.body(Out::pieces(Vec::new())).map_err(|error| Status::internal(error.to_string()))
}

fn bridge(upgrade: OnUpgrade) -> std::io::Result<UnixStream> {
    let (near, far) = UnixStream::pair()?;
    near.set_read_timeout(Some(STALL_MAX))?;
    near.set_write_timeout(Some(STALL_MAX))?;
    far.set_nonblocking(true)?;
    let mut far = tokio::net::UnixStream::from_std(far)?;
    task::spawn(async move {
        tokio::io::copy_bidirectional_with_sizes(
            &mut TokioIo::new(upgrade.await.ok()?),
            &mut far,
            BUFFER_BYTES,
            BUFFER_BYTES,
        )
        .await
        .ok()
    });
    Ok(near)
}
