//! `stead volume promote`: chooses the primary of a replicated volume where Stead cannot do so without a loss.

use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use stead_api::Key;
use stead_cli::flags::Promote;
use stead_client::{Client, encoded};
use stead_control::names::CLAIM;
use stead_json::json;
use stead_kinds::machine::FENCED;
use stead_kinds::persistentvolume::replicas::{Promotion, RECORD, Replicas};
use stead_planner::claims::Claim;
use stead_planner::history::RESTORED;

use crate::commands::catalog::notes;
use crate::tell;
use crate::terminal::confirm::Consent;

pub fn run(asked: &Promote) -> Result<()> {
    let data_dir = &asked.cluster.data_dir;
    let client = Client::new(data_dir);
    let node = &asked.node;
    let (namespace, name) = asked.claim.split_once('/').unwrap_or((&asked.namespace, &asked.claim));
    let claims = format!("/api/v1/namespaces/{}/persistentvolumeclaims", encoded(namespace));
    let claim = client.get(&format!("{claims}/{}", encoded(name)))?;
    let volume_name = claim["spec"]["volumeName"].as_str().with_context(|| format!("claim {name} is not bound"))?;
    let path = format!("/api/v1/persistentvolumes/{}", encoded(volume_name));
    let volume = client.get(&path)?;
    // A tenant can write any volumeName into a claim.
    ensure!(volume["spec"]["claimRef"]["uid"] == claim["metadata"]["uid"], "claim {name} is not bound");
    let record = volume["metadata"]["annotations"][RECORD].as_str().and_then(Replicas::parse);
    let record = record.with_context(|| format!("claim {name} has no replicas"))?;
    ensure!(!is_gone(data_dir, node)?, "node {node} does not exist or is lost");

    let promotion = Promotion { node, term: asked.term, is_primary_gone: is_gone(data_dir, &record.primary)? };
    let next = record.promoted(&promotion).map_err(|why| anyhow!("{namespace}/{name}: {why}"))?;
    let loss = format!("gives up, for good, all writes that the replica on {node} lacks");
    ensure!(Consent::of(asked.yes).ask(&format!("This {loss}. Go on?"))?, "this {loss}; add --yes to do it");
    // The question may have been open for long.
    ensure!(
        !promotion.is_primary_gone || is_gone(data_dir, &record.primary)?,
        "node {} is back; nothing was changed",
        record.primary
    );
    let version = &volume["metadata"]["resourceVersion"];
    let patch = json!({"metadata": {"resourceVersion": version, "annotations": {RECORD: next.text()}}});
    // Nobody knows since when this replica lacks writes, so each backup may have some that are now given up.
    let key = Key::new(CLAIM, namespace, name);
    let claim = client.object(&key)?.unwrap_or_default();
    let history = &claim["metadata"]["annotations"][RESTORED];
    notes::add_to_claim(client, &key, notes::change_to(None, None, Claim::alone(&claim).start()))?;
    if let Err(error) = client.patch(&path, &patch) {
        // After any other failure the patch may have been applied.
        if error.code().is_some_and(|code| code < 500) {
            client.patch_object(&key, &json!({"metadata": {"annotations": {RESTORED: history}}}))?;
        }
        return Err(error.into());
    }
    notes::spread(client, None)?;
    tell!("{namespace}/{name} goes on with the replica on {node}; `stead status` shows its state");
    Ok(())
}

/// Whether no pod with a fence can be running on a node.
fn is_gone(data_dir: &Path, name: &str) -> Result<bool> {
    let Some(node) = Client::new(data_dir).find(&format!("/api/v1/nodes/{}", encoded(name)))? else { return Ok(true) };
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    let mut taints = node["spec"]["taints"].as_array().into_iter().flatten();
    Ok(!conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
        && taints.any(|taint| taint["key"] == FENCED || taint["key"] == "node.kubernetes.io/out-of-service"))
}
