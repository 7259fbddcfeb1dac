//! `stead certificates revoke` and `stead certificates rotate`.
//!
//! A rotation has two steps. First the servers sign with a new CA and admit the clients of both, while each machine
//! trades its certificate (`joined/identity.rs`). Then the old CA admits nobody. Guarantee: if it is interrupted, the
//! same command goes on with it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use stead_api::Object;
use stead_client::routes::certificates::LateNodes;
use stead_io::clock;
use stead_json::{Value, json};
use stead_kinds::machine::is_server;
use stead_pki::key_files::{self, KeyState};

use crate::Server;

/// On `kube-system`: changes when machines have to ask for the keys again.
pub const KEY_EPOCH: &str = "stead.local/key-epoch";
/// On a Node: the hash of the CA that has signed the machine's certificate.
pub const SIGNED_BY: &str = "stead.local/signed-by";
const MACHINES_WAIT: Duration = Duration::from_secs(30);
/// rustls follows at most six intermediate certificates.
const BRIDGES_MAX: usize = 5;

static ONE_AT_A_TIME: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub async fn revoke(server: &Server) -> Result<Value> {
    let _turn = ONE_AT_A_TIME.lock().await;
    let mark = format!("{:016x}", stead_io::random::number()?);
    change(server, |_, state| {
        state.administrator = mark;
        Ok(())
    })
    .await
    .map(|_| Value::Null)
}

/// Returns the machines that were left behind.
pub async fn rotate(server: &Server, is_forced: bool) -> Result<LateNodes> {
    let _turn = ONE_AT_A_TIME.lock().await;
    let files = change(server, |files, state| {
        if state.retiring.is_empty() {
            let [old_key, old] = ["ca.key", "ca.crt"].map(|name| files[name].as_str().unwrap_or_default().to_owned());
            let next = stead_pki::authority::successor(&old_key, &old, clock::now())?;
            files["ca.key"] = json!(next.key);
            files["ca.crt"] = json!(next.certificate);
            state.bridges.insert(0, next.bridge);
            state.bridges.truncate(BRIDGES_MAX);
            state.former += &old;
            state.retiring = old;
        }
        Ok(())
    })
    .await?;
    let hash = files["ca.crt"].as_str().and_then(stead_pki::authority::hash);
    let is_late = |node: &&Arc<Object>| !is_server(node) && node.meta.annotation(SIGNED_BY) != hash.as_deref();
    let late = || -> Vec<String> {
        server
            .plane
            .head()
            .store
            .snapshot
            .list("nodes", "")
            .filter(is_late)
            .map(|node| node.key.name.to_string())
            .collect()
    };
    let _ = tokio::time::timeout(MACHINES_WAIT, server.plane.changes("nodes").wait_for(|_| late().is_empty())).await;
    ensure!(
        is_forced || late().is_empty(),
        "the old CA still counts, because these nodes have no new certificate: {}. Start or upgrade them and run this again; after --force they have to join anew",
        late().join(", ")
    );
    change(server, |_, state| {
        state.retiring.clear();
        Ok(())
    })
    .await
    .map(|_| late())
}

/// Returns the new files once all running servers use them.
async fn change(server: &Server, edit: impl FnOnce(&mut Value, &mut KeyState) -> Result<()>) -> Result<Value> {
    let certificates = server.certificates.get().context("the server is starting")?;
    let mut files = key_files::read(&certificates.data_dir.join("pki"))?;
    let mut state = KeyState::of(&files)?;
    edit(&mut files, &mut state)?;
    state.epoch += 1;
    files[key_files::STATE] = json!(serde_json::to_string(&state)?);
    match server.role.servers() {
        Some(servers) => servers.share_keys(&files).await?,
        None => tokio::task::block_in_place(|| certificates.adopt(server, &files))?,
    }
    server
        .annotate_namespace("kube-system", json!({KEY_EPOCH: state.epoch.to_string()}))
        .await
        .context("tell the nodes")?;
    Ok(files)
}
