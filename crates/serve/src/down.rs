//! How `stead down` stops the server, and how it gets the result.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::Result;
pub use stead_client::routes::down::Containers;
use tokio::sync::{RwLock, mpsc, oneshot};

use crate::settings::Settings;

/// A request to stop the server.
pub struct Down {
    pub containers: Containers,
    /// Gets the result when everything has stopped, or the error.
    pub done: oneshot::Sender<Result<(), String>>,
    /// Every connection of the administrator holds a read lock. Whoever gets the write lock knows that all responses
    /// were sent.
    pub connections: Arc<RwLock<()>>,
}

pub struct Admin {
    pub started: Instant,
    pub url: String,
    /// Set before it answers.
    pub data_dir: OnceLock<PathBuf>,
    /// What the server goes by; set before it answers.
    pub settings: OnceLock<Settings>,
    pub down: mpsc::Sender<Down>,
    /// See [`Down::connections`].
    pub connections: Arc<RwLock<()>>,
}

/// How long the response to `stead down` may take on a busy machine.
const ANSWERS_LEAVE: Duration = Duration::from_secs(10);

const DATE_CHECK_EVERY: Duration = Duration::from_secs(2);

/// How long other connections can take to end.
const CONNECTIONS_END: Duration = Duration::from_millis(200);

/// Waits for `stead down`, or for a signal, which gives `None`.
pub(crate) async fn told_to_stop(down: &mut mpsc::Receiver<Down>) -> std::io::Result<Option<Down>> {
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    let mut interrupt = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::interrupt())?;
    Ok(tokio::select! {
        down = down.recv() => down,
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        error = follow_date() => return Err(std::io::Error::other(error)),
    })
}

/// Replaces the process when the machine's clock was set. A sandbox would end with its server, and keeps its date.
async fn follow_date() -> anyhow::Error {
    while !stead_io::clock::was_set() || stead_host::rootless::sealed::is_inside() {
        tokio::time::sleep(DATE_CHECK_EVERY).await;
    }
    tracing::warn!("the machine's clock was set, so Stead starts anew with that date; containers run on");
    crate::process::start_anew()
}

/// Answers `stead down` and ends the connections.
pub(crate) fn finish(runtime: tokio::runtime::Runtime, down: Option<Down>, stopped: Result<()>) -> Result<()> {
    if let Some(down) = down {
        let _ = down.done.send(stopped.as_ref().map_err(|error| format!("{error:#}")).copied());
        let answers = async { tokio::time::timeout(ANSWERS_LEAVE, down.connections.write()).await.is_ok() };
        runtime.block_on(answers);
    }
    runtime.shutdown_timeout(CONNECTIONS_END);
    stopped
}
