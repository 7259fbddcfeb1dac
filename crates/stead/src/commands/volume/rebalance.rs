//! `stead volume rebalance`: asks for a move of each replica in turn. The server decides whether and where it moves.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use stead_client::{Client, Error};
use stead_control::names::POD;
use stead_json::json;
use stead_kinds::persistentvolume::moves::{Move, MoveSpec, Phase};
use stead_planner::claims::{Claim, claims_in, key_of, part_of};
use stead_planner::selection::{controller, uses_claim};
use stead_planner::target::{SET, Target};

use super::MOVES;
use crate::commands::protect::application_objects;
use crate::commands::restore::arguments;
use crate::tell;

const POLL: Duration = Duration::from_millis(250);

/// The move that is under way goes on if this command is interrupted.
pub fn run(data_dir: &Path, namespace: &str, name: Option<&str>) -> Result<()> {
    let target = match name {
        Some(name) => arguments::target(name, Some(namespace), data_dir)?,
        None => Target::namespace(namespace),
    };
    let objects = application_objects(Client::new(data_dir), &target)?;
    let mut claims = part_of(&claims_in(&objects), &target);
    claims.retain(|_, claim| claim.application.kind == SET || !claim.application.has_built_in_kind());
    let exists = objects.values().any(|object| Target::of(object) == target);
    ensure!(target.is_wide() || exists, "{} does not exist", target.arguments());
    let mut moved = 0;
    // The highest ordinals go first, because the first replica of many sets is their primary.
    for (key, pod) in objects.iter().rev().filter(|(key, _)| key.kind == POD) {
        let name = &*key.name;
        let is_own = |claim: &Claim| controller(pod).is_some_and(|owner| owner["name"] == *claim.application.name);
        let own = claims.iter().find(|(name, claim)| is_own(claim) && uses_claim(pod, &key_of(name).name));
        let Some((claim, _)) = own else { continue };
        let claim = key_of(claim).name.to_string();
        let spec = MoveSpec { namespace: namespace.into(), claim, to: None, rebalance: true };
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
    tell!("replicas moved in namespace {namespace}: {moved}");
    Ok(())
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
