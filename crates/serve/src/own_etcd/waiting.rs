//! Answers `stead status`, `stead reconnect` and `stead down` while a start waits for etcd's quorum.

use std::convert::Infallible;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Result, anyhow};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use stead_etcd::OwnEtcd;
use stead_json::{Value, json};

use crate::bodies::{json_response, refusal};
use crate::down::Containers;

pub const WHY: &str =
    "waiting for etcd's quorum: start the other servers, or run `stead recover` here if they are lost for good";
const CONNECTION_MAX: Duration = Duration::from_secs(5);

/// Ends the process on `stead down`.
pub async fn answer(etcd: &OwnEtcd, data_dir: &Path, socket: tokio::net::UnixListener) -> Result<()> {
    let down = OnceLock::new();
    let respond = |uri: &http::Uri| match (uri.path(), uri.query()) {
        ("/-/status", _) => Ok(
            json!({"waiting": true, "trouble": WHY, "pid": std::process::id(), "service": crate::process::is_service()}),
        ),
        ("/-/reconnect", Some(server)) => etcd.add_peer(server).map(|()| Value::Null),
        ("/-/down", query) => {
            if Containers::of_query(query) != Some(Containers::Keep) {
                tokio::task::block_in_place(|| crate::node::sweep(data_dir))?;
            }
            Ok(json!({"stopped": down.set(()).is_ok()}))
        }
        _ => Err(anyhow!(WHY)),
    };
    while down.get().is_none() {
        let service = service_fn(|request: hyper::Request<hyper::body::Incoming>| {
            let response = respond(request.uri())
                .map_or_else(|why| refusal(http::StatusCode::SERVICE_UNAVAILABLE, &format!("{why:#}")), json_response);
            std::future::ready(Ok::<_, Infallible>(response))
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(socket.accept().await?.0), service);
        let _ = tokio::time::timeout(CONNECTION_MAX, connection).await;
    }
    etcd.stop();
    std::process::exit(0)
}
