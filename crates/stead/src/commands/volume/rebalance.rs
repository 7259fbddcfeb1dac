//! `stead volume rebalance`: asks for a move of each replica in turn. The server decides whether and where it moves.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use stead_client::{Client, Error, encoded};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::moves::{Move, MoveSpec, Phase};

use super::MOVES;
use crate::tell;

const POLL: Duration = Duration::from_millis(250);

/// The move that is under way goes on if this command is interrupted.
pub fn run(data_dir: &Path, namespace: &str, name: Option<&str>) -> Result<()> {
    let client = Client::new(data_dir);
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets", encoded(namespace));
    let sets = match name {
        Some(name) => vec![client.get(&format!("{path}/{}", encoded(name)))?],
        None => client.list(&path)?,
    };
    let pods = client.get(&format!("/api/v1/namespaces/{}/pods", encoded(namespace)))?;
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
    let client = Client::new(data_dir);
    let object = spec.object(json!({"generateName": "rebalance-"}));
    let made = client.create(MOVES, &object)?;
    let name = made["metadata"]["name"].as_str().context("the move has no name")?;
    let path = format!("{MOVES}/{name}");
    let mut shown = Move::default();
    loop {
        let state = Move::of_value(&client.get(&path)?);
        if state.end_time.is_some() {
            if state.phase == Phase::Skipped {
                match client.delete(&path) {
                    // A skipped move that stays does no harm.
                    Err(Error::Refused(_)) => {}
                    deleted => deleted?,
                }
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
