//! `stead volume rebalance`: asks for a move of each replica in turn. The server decides whether and where it moves.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail};
use stead_client::client;
use stead_client::client::encoded;
use stead_json::{Value, json};
use stead_kinds::persistentvolume::moves::{Move, MoveSpec, Phase};

use crate::tell;

const MOVES: &str = "/apis/stead.local/v1/volumemoves";
const POLL: Duration = Duration::from_millis(250);

/// The move that is under way goes on if this command is interrupted.
pub fn run(data_dir: &Path, namespace: &str, name: Option<&str>) -> Result<()> {
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets", encoded(namespace));
    let sets = match name {
        Some(name) => vec![client::get(data_dir, &format!("{path}/{}", encoded(name)))?],
        None => items(&client::get(data_dir, &path)?["items"]).cloned().collect(),
    };
    let pods = client::get(data_dir, &format!("/api/v1/namespaces/{}/pods", encoded(namespace)))?;
    let mut moved = 0;
    for set in &sets {
        // The highest ordinals go first, because the first replica of many sets is their primary.
        for pod in items(&pods["items"]).rev().filter(|pod| is_owned(pod, set)) {
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            let Some(template) = set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"].as_str() else { continue };
            let spec = MoveSpec {
                namespace: namespace.into(),
                claim: format!("{template}-{name}"),
                to: None,
                rebalance: true,
            };
            let state = carry_out(data_dir, name, &spec)?;
            match state.phase {
                Phase::Moved => {
                    moved += 1;
                    tell!("{name} has moved from {} to {}", state.from, state.to);
                }
                Phase::Skipped => tell!("{name} stays: {}", state.message),
                _ => bail!("{name} has not moved: {}", state.message),
            }
        }
    }
    tell!("replicas moved in namespace {namespace}: {moved}");
    Ok(())
}

fn items(list: &Value) -> impl DoubleEndedIterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn is_owned(pod: &Value, set: &Value) -> bool {
    items(&pod["metadata"]["ownerReferences"]).any(|owner| owner["uid"] == set["metadata"]["uid"])
}

/// Creates a move, prints what it waits for, and returns its last status.
fn carry_out(data_dir: &Path, pod: &str, spec: &MoveSpec) -> Result<Move> {
    let object = spec.object(json!({"generateName": "rebalance-"}));
    let (code, made) = client::request(data_dir, "POST", MOVES, "application/json", &object.to_string())?;
    let Some(name) = made["metadata"]["name"].as_str().filter(|_| code == 201) else {
        bail!("{}", made["message"].as_str().unwrap_or("the server refused"));
    };
    let path = format!("{MOVES}/{name}");
    let mut shown = Move::default();
    loop {
        let state = Move::of_value(&client::get(data_dir, &path)?);
        if state.end_time.is_some() {
            if state.phase == Phase::Skipped {
                client::request(data_dir, "DELETE", &path, "", "")?;
            }
            return Ok(state);
        }
        if state.to != shown.to {
            tell!("{pod} is being copied to {} (volumemove/{name})", state.to);
        }
        if state.message != shown.message && !state.message.is_empty() {
            tell!("{pod} waits: {}", state.message);
        }
        shown = state;
        std::thread::sleep(POLL);
    }
}
