//! Where the volume of each claim is and whether it can leave, for `stead status` and `stead volume list`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use jiff::Timestamp;
use serde::Serialize;
use stead_client::Client;
use stead_json::Value;
use stead_kinds::persistentvolume::SHARED_FROM;
use stead_kinds::persistentvolume::directory::{DIRECTORY_ERROR, LAST_BACKUP, RESTORE_COMMAND};
use stead_kinds::persistentvolume::identity::NOTICE;
use stead_kinds::persistentvolume::moves::{FOLLOW_POD, Move, Phase};
use stead_kinds::persistentvolume::replicas::DETAILS;
use stead_kinds::stead::Phase as BackupPhase;
use stead_kinds::stead::set_backup::BackupStatus;
use stead_planner::claims::{Claim, SavedClaim};
use stead_planner::history::History;

const CLAIMS_NAMED_MAX: usize = 10;
const WAITS: &str = "waits for its node";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Volume {
    pub namespace: String,
    pub claim: String,
    pub volume: String,
    /// Only of a directory.
    pub node: Option<String>,
    pub size: String,
    pub used_bytes: Option<u64>,
    pub last_backup: Option<String>,
    pub state: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub safety: Option<stead_safety::Claim>,
    /// Only its creation and its restores.
    #[serde(skip)]
    lifetime: Claim,
    /// Whether it moves or has replicas.
    #[serde(skip)]
    is_notable: bool,
    /// Whether it waits for its node, and its claim does not ask for that.
    #[serde(skip)]
    is_undecided: bool,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

pub fn of_claims(data_dir: &Path) -> Result<Vec<Volume>> {
    let list = |path: &str| Client::new(data_dir).get(&format!("{path}?resourceVersion=0"));
    let (claims, volumes) = (list("/api/v1/persistentvolumeclaims")?, list("/api/v1/persistentvolumes")?);
    // A server of an earlier release does not know them.
    let moves: Vec<Move> =
        items(&list("/apis/stead.local/v1/volumemoves").unwrap_or_default()).map(Move::of_value).collect();
    let by_claim: BTreeMap<_, _> =
        items(&volumes).map(|volume| (volume["spec"]["claimRef"]["uid"].as_str(), volume)).collect();
    Ok(items(&claims)
        .filter_map(|claim| Volume::of(claim, by_claim.get(&claim["metadata"]["uid"].as_str())?, &moves))
        .collect())
}

/// The claims that move, have replicas or are being restored, each with its state.
pub fn notable(data_dir: &Path) -> Result<Vec<(String, String)>> {
    let all = of_claims(data_dir)?.into_iter().filter(|volume| volume.is_notable).take(CLAIMS_NAMED_MAX);
    Ok(all.map(|volume| (format!("{}/{}", volume.namespace, volume.claim), volume.state)).collect())
}

/// By namespace.
pub fn complete_backups(client: Client) -> Result<BTreeMap<String, Vec<BackupStatus>>> {
    let mut all: BTreeMap<String, Vec<BackupStatus>> = BTreeMap::new();
    for backup in client.list::<Value>("/apis/stead.local/v1/setbackups")? {
        let status = BackupStatus::of_value(&backup);
        if status.phase == BackupPhase::Ready {
            let namespace = backup["metadata"]["namespace"].as_str().unwrap_or_default();
            all.entry(namespace.into()).or_default().push(status);
        }
    }
    Ok(all)
}

impl Volume {
    fn of(claim: &Value, volume: &Value, moves: &[Move]) -> Option<Volume> {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let (of_claim, of_volume, name) =
            (&claim["metadata"]["annotations"], &volume["metadata"]["annotations"], text(&volume["metadata"]["name"])?);
        let host =
            &volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"][0];
        let node = text(&of_volume[SHARED_FROM])
            .or(text(host))
            .filter(|_| of_volume["pv.kubernetes.io/provisioned-by"] == "stead.local/directory");
        let moving = moves.iter().find(|one| !one.has_ended() && one.volumes.contains(&name));
        let notable = moving
            .map(|one| match one.phase {
                Phase::Waiting => format!("moves to {}: copied, and waits for its pod's eviction", one.to),
                _ => format!("moves to {}: {} of {} MiB", one.to, one.copied_bytes >> 20, one.total_bytes >> 20),
            })
            .or(text(&of_volume[RESTORE_COMMAND])
                .map(|rest| format!("is being restored; after an interruption, run `{rest}`")))
            .or(text(&of_volume[NOTICE]))
            .or(text(&of_volume[DIRECTORY_ERROR]))
            .or(text(&of_claim[DETAILS]));
        let plain = match of_claim[FOLLOW_POD].as_str().or(of_volume[FOLLOW_POD].as_str()) {
            _ if node.is_none() => "-",
            _ if of_volume[SHARED_FROM].is_string() => "shared",
            Some("true") => "follows its pod",
            _ => WAITS,
        };
        let lifetime =
            Claim { created: stead_api::creation::of(claim), history: History::of(claim), ..Claim::default() };
        let is_given_up = |time: Timestamp| lifetime.history.gives_up(time);
        Some(Volume {
            namespace: text(&claim["metadata"]["namespace"])?,
            claim: text(&claim["metadata"]["name"])?,
            volume: name,
            node,
            size: text(&volume["spec"]["capacity"]["storage"])?,
            used_bytes: None,
            safety: None,
            last_backup: text(&of_volume[LAST_BACKUP]).filter(|time| !time.parse().is_ok_and(is_given_up)),
            lifetime,
            is_notable: notable.is_some(),
            is_undecided: notable.is_none() && plain == WAITS && of_claim[FOLLOW_POD].is_null(),
            state: notable.unwrap_or(plain.into()),
        })
    }

    /// Replaces what the volume would do in a drain, if its node cannot serve it now.
    pub fn note_node(&mut self, nodes: &Value) {
        let Some(name) = self.node.as_deref().filter(|_| !self.is_notable) else { return };
        let is_host = |meta: &Value| meta["name"] == name || meta["labels"]["kubernetes.io/hostname"] == name;
        match items(nodes).find(|node| is_host(&node["metadata"])) {
            None => self.state = "its node is no longer in the cluster".into(),
            Some(node) if !super::condition(node, "Ready") => self.state = "its node is not ready".into(),
            Some(_) => {}
        }
    }

    /// Takes the time of the newest complete SetBackup with this claim, if that is later than the last backup of the
    /// cluster. Backups of an earlier claim with its name, and of data that the claim has given up, do not count.
    pub fn note_backups(&mut self, complete: &BTreeMap<String, Vec<BackupStatus>>) {
        let own = complete.get(&self.namespace).into_iter().flatten();
        let with_claim = own.filter(|one| one.volume_of(&self.claim).is_some());
        let saved = with_claim.filter_map(|one| SavedClaim::in_backup(one, &self.claim));
        let counts = |saved: &SavedClaim| self.lifetime.owns(*saved) && !self.lifetime.gives_up(*saved);
        let newest = saved.filter(counts).max().map(|saved| format!("{:.0}", saved.time));
        self.last_backup = self.last_backup.take().max(newest);
    }
}

/// Names the volumes that a drain has left on a node.
fn line_of_cordoned(all: &[Volume], node: &Value) -> Option<String> {
    let name = node["metadata"]["name"].as_str().filter(|_| node["spec"]["unschedulable"] == true)?;
    let mut left = all.iter().filter(|volume| !volume.is_notable && volume.node.as_deref() == Some(name));
    let claims: Vec<String> =
        left.by_ref().take(CLAIMS_NAMED_MAX).map(|one| format!("{}/{}", one.namespace, one.claim)).collect();
    let more = match left.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!claims.is_empty()).then(|| format!("volumes   on the cordoned node {name}: {}{more}", claims.join(", ")))
}

pub fn status_lines(all: &[Volume], nodes: &Value) -> Vec<String> {
    let has_other_nodes = nodes["items"][1].is_object();
    let notable = all.iter().filter(|volume| volume.is_notable);
    let mut lines: Vec<String> =
        notable.map(|one| format!("volume    {}/{} {}", one.namespace, one.claim, one.state)).collect();
    if has_other_nodes {
        lines.extend(items(nodes).filter_map(|node| line_of_cordoned(all, node)));
    }
    let mut waiting = all.iter().filter(|volume| volume.is_undecided && has_other_nodes);
    if let Some(Volume { namespace, claim, .. }) = waiting.next() {
        let count = 1 + waiting.count();
        lines.push(format!("volumes   {count} would stay on a drained node; to have one follow its pod: kubectl -n {namespace} annotate pvc {claim} {FOLLOW_POD}=true"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use stead_json::json;
    use stead_kinds::persistentvolume::directory::volume_of_existing;

    use super::*;

    #[test]
    fn the_last_backup_of_an_earlier_claim_counts_only_for_one_that_got_its_data() {
        let stored = volume_of_existing("/v".as_ref(), "a", json!({"capacity": {"storage": "1Gi"}}));
        let status = json!({"dataTime": "2027-01-01T00:00:00Z", "volumes": [{"claim": "data"}]});
        let backups = BTreeMap::from([("n".to_owned(), vec![BackupStatus::of_value(&json!({"status": status}))])]);
        for (created, restores, is_shown) in [
            ("2026-12-31T00:00:00Z", "", true),
            ("2027-01-02T00:00:00Z", "", false),
            ("2027-01-02T00:00:00Z", "2027-01-01T00:00:00Z at 2027-01-02T00:00:00Z", true),
        ] {
            let mut claim = json!({"metadata": {"namespace": "n", "name": "data", "creationTimestamp": created}});
            claim["metadata"]["annotations"] = json!({stead_planner::history::RESTORED: restores});
            let mut volume = Volume::of(&claim, &stored, &[]).unwrap();
            volume.note_backups(&backups);
            assert_eq!(volume.last_backup.is_some(), is_shown, "{created} {restores}");
        }
    }

    #[test]
    fn the_state_names_a_node_that_cannot_serve() {
        let claim = json!({"metadata": {"namespace": "n", "name": "data"}});
        let stored = volume_of_existing("/v".as_ref(), "a", json!({"capacity": {"storage": "1Gi"}}));
        for (name, ready, expected) in [
            ("a", "True", WAITS),
            ("a", "Unknown", "its node is not ready"),
            ("b", "True", "its node is no longer in the cluster"),
        ] {
            let node =
                json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": ready}]}});
            let mut volume = Volume::of(&claim, &stored, &[]).unwrap();
            volume.note_node(&json!({"items": [node]}));
            assert_eq!(volume.state, expected);
        }
    }
}
