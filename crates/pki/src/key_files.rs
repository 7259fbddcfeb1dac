//! The files in `pki/` that all servers of a cluster share. They are replaced together, also across a crash.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use stead_io::files::{make_dirs, write_private};
use stead_json::{Value, json};

const REQUIRED: [&str; 5] = ["ca.key", "ca.crt", "sa.key", "front-proxy/ca.key", "front-proxy/ca.crt"];
/// Missing until the first revocation or rotation.
pub const STATE: &str = "state.json";
/// All files as one, until each is written.
const PENDING: &str = "pending.json";

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyState {
    /// Counts the changes. Servers take the keys with the higher one.
    pub epoch: u64,
    /// The organizational unit of the administrator's certificates that are not revoked.
    pub administrator: String,
    /// The CA's certificate as signed by the one before, and so on. With these a client that has an earlier CA still
    /// trusts the server.
    pub bridges: Vec<String>,
    /// The earlier CAs, by which the cluster is found in kubeconfigs.
    pub former: String,
    /// During a rotation: the CA whose clients are still admitted.
    pub retiring: String,
}

impl KeyState {
    pub fn of(files: &Value) -> Result<KeyState> {
        serde_json::from_str(files[STATE].as_str().unwrap_or("{}")).context("understand pki/state.json")
    }

    pub fn read(pki: &Path) -> Result<KeyState> {
        KeyState::of(&json!({STATE: read_if_there(&pki.join(STATE))?}))
    }
}

fn read_if_there(path: &Path) -> Result<Option<String>> {
    if !path.exists() {
        return Ok(None);
    }
    fs::read_to_string(path).map(Some).with_context(|| format!("read {}", path.display()))
}

/// Returns the text of each file by its name.
pub fn read(pki: &Path) -> Result<Value> {
    let names = REQUIRED.into_iter().chain(pki.join(STATE).exists().then_some(STATE));
    names
        .map(|name| Ok((name, json!(fs::read_to_string(pki.join(name)).with_context(|| format!("read pki/{name}"))?))))
        .collect()
}

pub fn write(pki: &Path, files: &Value) -> Result<()> {
    if let Some(name) = REQUIRED.iter().find(|name| !files[**name].is_string()) {
        bail!("the cluster's keys lack {name}");
    }
    make_dirs(&pki.join("front-proxy"), 0o755)?;
    write_private(&pki.join(PENDING), files.to_string().as_bytes())?;
    finish_writing(pki)
}

pub fn finish_writing(pki: &Path) -> Result<()> {
    let Some(text) = read_if_there(&pki.join(PENDING))? else { return Ok(()) };
    let files: Value = serde_json::from_str(&text).context("understand pki/pending.json")?;
    for (name, text) in REQUIRED.into_iter().chain([STATE]).filter_map(|name| Some((name, files[name].as_str()?))) {
        write_private(&pki.join(name), text.as_bytes())?;
    }
    Ok(fs::remove_file(pki.join(PENDING))?)
}
