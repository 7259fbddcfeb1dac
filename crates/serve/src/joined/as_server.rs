//! `stead join --server`.

use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use stead_api::Verb;
use stead_etcd::own::refuse_foreign_files;
use stead_json::Value;

use super::{Invitation, returning};
use crate::machines::welcome::Answer;
use crate::peers::PREFIX;
use crate::peers::routes::SERVERS;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Prepares a data directory so that its next start is that of a server. One that was a node of this name keeps its
/// volumes and images.
pub fn join(dir: &Path, invitation: &Invitation) -> Result<()> {
    let (_lock, kept) = super::prepare_directory(dir, invitation)?;
    ensure!(
        !kept.as_ref().is_some_and(returning::is_single_server),
        "a single server comes back as a node: repeat this command without --server. After `stead leave` it can join \
         as a server"
    );
    refuse_foreign_files(dir)?;
    let answer = crate::process::new_runtime()?.block_on(async {
        let (link, _) = super::sign_in(invitation).await?;
        let answer = link.call(Verb::Create, &format!("{PREFIX}{SERVERS}/{}", invitation.name), &Value::Null).await;
        answer.context("join with the token")
    })?;
    let answer: Answer = stead_json::from_value(answer).context("the server's answer is not understood")?;
    // With two links the server may have chosen one that this machine is not on.
    if let Some(endpoint) = answer.endpoint.and_then(|text| text.parse().ok()) {
        TcpStream::connect_timeout(&endpoint, CONNECT_TIMEOUT).with_context(|| {
            format!(
                "the server expects other servers at {endpoint}, which this machine cannot reach; restart the server \
                 with `stead up --listen-address IP` and its address on the common link"
            )
        })?;
    }
    returning::note(dir, kept.as_ref(), &invitation.name)?;
    answer.welcome.install(dir, kept.is_some())?;
    for name in ["kubeconfig", crate::config::DESCRIPTION] {
        let _ = fs::remove_file(dir.join(name));
    }
    Ok(())
}
