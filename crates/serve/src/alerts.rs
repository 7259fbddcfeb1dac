//! Posts problems that last, and their end, to a webhook, and calls a heartbeat URL.
//!
//! The leader reports the problems of the cluster, and keeps what it has told in a Secret for the next leader. Each
//! server reports those of its own machine, such as a lost quorum, and keeps that and the settings in a file. So it
//! needs no store to report, also while its start waits.
//!
//! Guarantees: a message is retried until it is taken, and sent twice only if the server ends, or its answer is lost,
//! before that is saved. Of a URL only the host is ever shown.

mod ledger;
mod message;
mod reporter;
mod secret;
mod settings;

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Result, anyhow, ensure};
use arc_swap::ArcSwapOption;
use stead_client::routes::alerts::Changes;
use stead_client::routes::problems::Problem;
use stead_io::{clock, task};

pub(crate) use self::reporter::{forget, start};
use self::settings::Settings;
use crate::Server;

/// The rule for a server that takes no writes.
pub(crate) const CANNOT_WRITE: &str = "CannotWrite";

pub(crate) struct Rules {
    pub machine_name: fn(&Server) -> String,
    pub of_machine: fn(&Server) -> Vec<Problem>,
    pub is_site_overdue: fn(&Server) -> bool,
    pub of_cluster: fn(&Arc<Server>) -> Vec<Problem>,
}

/// Why this server's last calls have failed.
#[derive(Default)]
pub struct Deliveries {
    pub(crate) webhook_failure: ArcSwapOption<String>,
    pub(crate) heartbeat_failure: ArcSwapOption<String>,
}

/// Where the cluster reports, for `stead status`.
pub(crate) fn targets(server: &Server) -> Option<String> {
    Settings::parse(&secret::read(server, secret::SETTINGS)).ok()?.targets()
}

/// `stead alerts set`. Settings that the body leaves out stay as they are.
pub(crate) async fn set(server: &Arc<Server>, body: &[u8]) -> Result<String> {
    let given: Changes = serde_json::from_slice(body)?;
    server.role.catch_up().await.map_err(|status| anyhow!(status.message))?;
    let mut all = secret::read(server, secret::SETTINGS);
    let mut changes = BTreeMap::new();
    for (key, value) in given {
        let Some(value) = value else { continue };
        if value == "none" {
            all.remove(&key);
            changes.insert(key, None);
        } else {
            all.insert(key.clone(), value.clone());
            changes.insert(key, Some(value));
        }
    }
    let settings = Settings::parse(&all)?;
    let server = Arc::clone(server);
    task::spawn_blocking(move || secret::write(&server, secret::SETTINGS, &changes)).await??;
    Ok(match settings.targets() {
        Some(targets) => format!("{targets}; `stead alerts test` tries that"),
        None => "the cluster has neither a webhook nor a heartbeat URL".into(),
    })
}

/// `stead alerts test`.
pub(crate) async fn test(server: &Server, machine: String) -> Result<String> {
    // A server without a quorum reports with the settings that it has.
    let _ = server.role.catch_up().await;
    let settings = Settings::parse(&secret::read(server, secret::SETTINGS))?;
    ensure!(settings.targets().is_some(), "there is nothing to test; see `stead alerts set --help`");
    let send = move || {
        let mut lines = Vec::new();
        if let Some(webhook) = &settings.webhook {
            webhook.call(Some(message::test(&settings, &machine, clock::now().as_second())))?;
            lines.push(format!("{webhook} has taken a test message"));
        }
        if let Some(heartbeat) = &settings.heartbeat {
            heartbeat.call(None)?;
            lines.push(format!("{heartbeat} has taken a heartbeat"));
        }
        Ok(lines.join("\n"))
    };
    task::spawn_blocking(send).await?
}
