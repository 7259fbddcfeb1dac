//! `stead volume list` and `stead volume move`.

mod adopt;
mod adoption_note;
mod adoption_order;
mod companions;
pub(crate) mod copies;
pub(crate) mod dismiss;
mod earlier_data;
pub mod promote;
pub mod rebalance;
pub mod replace_claim;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::time::Instant;

use anyhow::{Result, bail, ensure};
use stead_cli::flags::Volumes;
use stead_client::{Client, Error};
use stead_json::{Value, json};
use stead_kinds::persistentvolume::moves::{Move, MoveSpec, Phase};
use stead_transfer::protocol::{Answer, Order, unexpected};
use stead_transfer_io::session::Session;

use super::backup::repository::during;
use super::status::volumes;
use crate::terminal::table::Table;
use crate::{complain, tell};

const MOVES: &str = "/apis/stead.local/v1/volumemoves";

pub fn run(command: &Volumes) -> Result<()> {
    match command {
        Volumes::List { cluster, copies: true, .. } => {
            tell!("{}", serde_json::to_string_pretty(&copies::of_cluster(&cluster.data_dir)?)?);
            Ok(())
        }
        Volumes::List { cluster, output, .. } => list(&cluster.data_dir, output.is_some()),
        Volumes::Import(_) | Volumes::Export(_) => bail!("this command belongs to the crate `copy`"),
        Volumes::Adopt(asked) => adopt::run(asked),
        Volumes::Dismiss(asked) => dismiss::run(asked),
        Volumes::Promote(asked) => promote::run(asked),
        Volumes::Rebalance { set, namespace, cluster } => rebalance::run(&cluster.data_dir, namespace, set.as_deref()),
        Volumes::Move { claim, to, namespace, cluster } => {
            let (namespace, claim) = claim.split_once('/').unwrap_or((namespace, claim));
            move_claim(&cluster.data_dir, namespace, claim, to)
        }
    }
}

fn list(data_dir: &Path, is_json: bool) -> Result<()> {
    let client = Client::new(data_dir);
    let mut all = volumes::of_claims(data_dir)?;
    // The user may have no right to list nodes.
    if let Ok(nodes) = client.get("/api/v1/nodes?resourceVersion=0") {
        for volume in &mut all {
            volume.note_node(&nodes);
        }
    }
    let mut used = BTreeMap::new();
    for node in all.iter().filter_map(|volume| volume.node.clone()).collect::<BTreeSet<_>>() {
        match measure(data_dir, &node, false) {
            Ok(sizes) => drop(used.insert(node, sizes)),
            Err(error) => complain!("stead: node {node}: {error:#}"),
        }
    }
    let backups = volumes::complete_backups(client)?;
    client.look_into_repositories();
    let subjects = client.safety()?.items;
    let mut answers = BTreeMap::new();
    for subject in &subjects {
        answers.extend(subject.claims.iter().map(|claim| (format!("{}/{}", subject.namespace, claim.name), claim)));
    }
    let mut table = Table::new(&["claim", "node", "size", "used", "last backup", "state"]);
    for volume in &mut all {
        volume.used_bytes = volume.node.as_ref().and_then(|node| used.get(node)?.get(&volume.volume).copied());
        volume.safety = answers.remove(&format!("{}/{}", volume.namespace, volume.claim)).cloned();
        volume.note_backups(&backups);
        let used = volume.used_bytes.map(|bytes| format!("{}Mi", bytes.div_ceil(1 << 20)));
        let [node, used, backup] =
            [volume.node.clone(), used, volume.last_backup.clone()].map(|text| text.unwrap_or("-".into()));
        let cells = [
            format!("{}/{}", volume.namespace, volume.claim),
            node,
            volume.size.clone(),
            used,
            backup,
            volume.state.clone(),
        ];
        table.row(cells.map(|cell| cell.replace(char::is_control, " ")));
    }
    tell!("{}", if is_json { serde_json::to_string_pretty(&all)? } else { table.to_string().trim_end().into() });
    if !is_json {
        copies::show_others(&copies::of_cluster(data_dir)?);
        // Scripts take each line of standard output for a row.
        super::status::safety::lines(&subjects, usize::MAX).iter().for_each(|line| complain!("{line}"));
    }
    Ok(())
}

/// The bytes that each volume of a node takes.
fn measure(data_dir: &Path, node: &str, of_snapshots: bool) -> Result<BTreeMap<String, u64>> {
    let order = Order::Measure { node: node.into(), of_snapshots };
    let answer = during("measuring", |watcher| Session::of_command(data_dir, node)?.call(order, watcher))?;
    let Answer::Sizes(sizes) = answer else { return Err(unexpected().into()) };
    Ok(sizes)
}

/// The move goes on if this command is interrupted.
fn move_claim(data_dir: &Path, namespace: &str, claim: &str, to: &str) -> Result<()> {
    let client = Client::new(data_dir);
    let found = client.get(&format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{claim}"));
    if let Err(error) = found
        && error.code() == Some(404)
    {
        return Err(super::missing::with_namespace(client, error, namespace, claim));
    }
    let spec = MoveSpec { namespace: namespace.into(), claim: claim.into(), to: Some(to.into()), rebalance: false };
    let object = spec.object(json!({"generateName": "move-"}));
    let begin = Instant::now();
    let made = client.create(MOVES, &object)?;
    let name = made["metadata"]["name"].as_str().unwrap_or_default();
    complain!("the move goes on if this command ends; `kubectl delete volumemove {name}` cancels it");
    let state = during(&format!("moving ({name})"), |watcher| {
        // A watch ends after some time.
        loop {
            client.get(&format!("{MOVES}/{name}"))?;
            let watch = match client.open(&format!("{MOVES}?watch=true&fieldSelector=metadata.name%3D{name}")) {
                // The server may be busy or restarting.
                Err(Error::Refused(status)) if status.code == 429 || status.code >= 500 => {
                    std::thread::sleep(std::time::Duration::from_secs(1));
                    continue;
                }
                opened => opened?,
            };
            for line in BufReader::new(watch).lines() {
                let event: Value = serde_json::from_str(&line?)?;
                let state = Move::of_value(&event["object"]);
                watcher(stead_transfer::Progress { done: state.copied_bytes, total: state.total_bytes })?;
                if state.end_time.is_some() {
                    return Ok(state);
                } else if event["type"] == "DELETED" {
                    bail!("the move was cancelled");
                }
            }
        }
    })?;
    ensure!(state.phase == Phase::Moved, "{namespace}/{claim} has not moved: {}", state.message);
    let others = if state.volumes.len() > 1 { ", with the other volumes of its pods," } else { "" };
    tell!("{namespace}/{claim}{others} has moved from {} to {to} in {:.1?}", state.from, begin.elapsed());
    Ok(())
}
