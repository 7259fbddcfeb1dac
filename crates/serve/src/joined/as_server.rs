//! `stead join --server`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use stead_api::Verb;
use stead_etcd::own::{Welcome, refuse_foreign_files};
use stead_json::Value;

use super::Invitation;

/// Prepares a data directory so that its next start is that of a server. One that was a node of this name keeps its
/// volumes and images.
pub fn join(dir: &Path, invitation: &Invitation) -> Result<()> {
    let (_lock, kept) = super::prepare_directory(dir, invitation)?;
    refuse_foreign_files(dir)?;
    let answer = crate::process::new_runtime()?.block_on(async {
        let (link, _) = super::sign_in(invitation).await?;
        let answer = link
            .call(Verb::Create, &format!("{}servers/{}", crate::peers::PREFIX, invitation.name), &Value::Null)
            .await;
        answer.context("join with the token")
    })?;
    let welcome: Welcome = stead_json::from_value(answer).context("the server's answer is not understood")?;
    welcome.install(dir, kept.is_some())?;
    for name in ["kubeconfig", crate::config::DESCRIPTION] {
        let _ = fs::remove_file(dir.join(name));
    }
    Ok(())
}
