//! Answers `stead status`, `stead reconnect` and `stead down` while a start waits for etcd's quorum, or for a rival.

use std::cell::RefCell;
use std::convert::Infallible;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Result, anyhow};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use stead_client::routes::{down, network, status};
use stead_etcd::OwnEtcd;
use stead_json::{Value, json};

use crate::bodies::{json_response, refusal};
use crate::down::Containers;

const NO_QUORUM: &str =
    "waiting for etcd's quorum: start the other servers, or run `stead recover` here if they are lost for good";
const CONNECTION_MAX: Duration = Duration::from_secs(5);
/// After this time `stead up` returns, and the server waits in the background: the user has yet to start the others.
const FOREGROUND_MAX: Duration = Duration::from_secs(10);

pub type Reason = RefCell<String>;

pub struct Waiting<'a> {
    data_dir: &'a Path,
    tell_starter: &'a mut dyn FnMut(&str),
}

impl<'a> Waiting<'a> {
    pub fn new(data_dir: &'a Path, tell_starter: &'a mut dyn FnMut(&str)) -> Waiting<'a> {
        Waiting { data_dir, tell_starter }
    }

    /// The work may replace the reason that the commands show.
    pub async fn during(
        &mut self,
        etcd: Option<&OwnEtcd>,
        work: impl AsyncFnOnce(&Reason) -> Result<()>,
    ) -> Result<()> {
        let why = Reason::new(NO_QUORUM.into());
        let mut work = std::pin::pin!(work(&why));
        if let Ok(outcome) = tokio::time::timeout(FOREGROUND_MAX, &mut work).await {
            return outcome;
        }
        let socket = crate::process::bind_admin(self.data_dir)?;
        (self.tell_starter)(&why.borrow());
        tokio::select! { outcome = work => outcome, outcome = answer(etcd, self.data_dir, &why, socket) => outcome }
    }
}

/// Ends the process on `stead down`.
async fn answer(etcd: Option<&OwnEtcd>, data_dir: &Path, why: &Reason, socket: tokio::net::UnixListener) -> Result<()> {
    let down = OnceLock::new();
    let respond = |uri: &http::Uri| match (uri.path(), uri.query()) {
        (status::PATH, _) => Ok(json!(status::Waiting {
            is_waiting: true,
            trouble: why.borrow().clone(),
            pid: std::process::id(),
            is_service: crate::process::is_service(),
        })),
        (network::RECONNECT, Some(server)) => etcd.map_or(Ok(()), |etcd| etcd.add_peer(server)).map(|()| Value::Null),
        (down::PATH, query) => {
            if Containers::of_query(query) != Some(Containers::Keep) {
                tokio::task::block_in_place(|| crate::node::sweep(data_dir))?;
            }
            Ok(json!(down::Stopped { stopped: down.set(()).is_ok() }))
        }
        _ => Err(anyhow!(why.borrow().clone())),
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
    if let Some(etcd) = etcd {
        etcd.stop();
    }
    std::process::exit(0)
}
