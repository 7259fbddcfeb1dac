//! Warns before the adoption of a volume or an orphan that may lack the data of an earlier claim.

use anyhow::Result;
use jiff::Timestamp;
use stead_api::Key;
use stead_client::Client;
use stead_control::facts::volume::{provisioned_at, trace_of};
use stead_control::facts::volume_start;
use stead_control::names::VOLUME;
use stead_json::Value;
use stead_kinds::statefulset::EMPTIED;
use stead_planner::claims::{Claim, name_of};
use stead_planner::point::{Form, Point};
use stead_planner::replacements::Beginning;
use stead_planner::start::Start;
use stead_planner::target::Target;

use super::adopt::named_claim;
use super::adoption_note::{RECORDS_MAX, query_for};
use super::copies::Data;
use crate::commands::backup::{identity, workspace_with_server};
use crate::commands::backups;
use crate::commands::catalog::entry::Holder;
use crate::commands::catalog::{Query, read_or_mark};
use crate::complain;

pub fn warn(client: Client, volume: &Value) -> Result<()> {
    let name = volume["metadata"]["name"].as_str().unwrap_or_default();
    if let Some(time) = volume["metadata"]["annotations"][EMPTIED].as_str() {
        complain!(
            "stead: {name} started empty at {time}, in the place of a deleted claim's volume, and may lack its data"
        );
        return Ok(());
    }
    let made_at = match volume_start::of(volume) {
        Start::Settled => return Ok(()),
        Start::EmptyAt(time) => time,
        Start::Emptied => {
            complain!("stead: {name} has got data that started empty, and may lack that of a deleted claim");
            return Ok(());
        }
    };
    let claim = named_claim(volume);
    let way_back = if let Some(earlier) = volume_before(client, &claim, name, made_at)? {
        format!("`stead volume adopt {earlier}` brings back an older volume")
    } else if has_backup_before(client, &claim, made_at) {
        format!("`stead backups -n {}` shows the backups from before that", claim.namespace)
    } else {
        return Ok(());
    };
    complain!(
        "stead: {name} started empty at {made_at:.0} in the place of an earlier volume, and may lack its data. If \
         it had stayed empty, {way_back}"
    );
    Ok(())
}

/// How the data of an orphan has started, which only a backup of it can tell. Without one, any older data may be more.
pub fn examine_orphan(client: Client, claim: &Key, orphan: &Data) -> Start {
    let name = &orphan.directory;
    // The adoption reports a repository that does not answer.
    let saved = start_in_backup(client, claim, orphan).ok().flatten();
    let start = saved.unwrap_or_else(|| Start::EmptyAt(emptied_at(client, claim).unwrap_or_else(stead_io::clock::now)));
    let what = match start {
        Start::Settled => return start,
        Start::EmptyAt(time) if !has_backup_before(client, claim, time) => return start,
        Start::EmptyAt(_) if saved.is_none() => format!("no backup has {name}, so it"),
        Start::EmptyAt(_) | Start::Emptied => format!("{name} started empty in the place of an earlier volume, and"),
    };
    complain!("stead: {what} may lack the data that `stead backups -n {}` shows for its claim", claim.namespace);
    start
}

/// When today's claim has started empty, if it has had nothing else. Its data is not what an orphan could lack.
fn emptied_at(client: Client, claim: &Key) -> Option<Timestamp> {
    let own = Claim::alone(&client.object(claim).ok()??);
    own.created.filter(|_| own.beginning == Beginning::Emptied && own.history.is_empty())
}

fn start_in_backup(client: Client, claim: &Key, orphan: &Data) -> Result<Option<Start>> {
    let workspace = workspace_with_server(client.data_dir)?;
    let query = query_for(client, claim, &workspace.directory())?;
    let mut catalog = backups::open(query.clone(), None)?;
    let name = name_of(claim);
    for entry in catalog.entries.iter_mut().filter(|entry| entry.point.form == Form::Backup).take(RECORDS_MAX) {
        read_or_mark(entry, &query)?;
        let directory = match &entry.holder {
            Holder::Snapshots(snapshots) => snapshots.of_claims.get(&name).map(|snapshot| &snapshot.volume),
            _ => entry.saved.as_ref().and_then(|saved| saved.volume_of(&name)).map(|volume| &volume.name),
        };
        if directory == Some(&orphan.directory) {
            return Ok(Some(entry.start_of(&name)));
        }
    }
    Ok(None)
}

fn volume_before(client: Client, claim: &Key, own_name: &str, time: Timestamp) -> Result<Option<String>> {
    let mut earlier = Vec::new();
    for volume in client.objects(VOLUME, "")? {
        let name = volume["metadata"]["name"].as_str().unwrap_or_default();
        // The adoption is about to retain the volume that the claim has now.
        let in_use = provisioned_at(&volume).filter(|_| volume["status"]["phase"] == "Bound");
        if let Some(since) = trace_of(&volume).map(|(_, since)| since).or(in_use).filter(|since| *since < time)
            && name != own_name
            && named_claim(&volume) == *claim
            // A restore may have replaced the data of an old volume.
            && volume_start::of(&volume).may_precede(time)
        {
            earlier.push((since, name.to_owned()));
        }
    }
    Ok(earlier.into_iter().max().map(|(_, name)| name))
}

/// A repository that does not answer must not hold up a rescue. The adoption reports it when it looks for its history.
fn has_backup_before(client: Client, claim: &Key, time: Timestamp) -> bool {
    let name = name_of(claim);
    let own = identity::of_running(client.data_dir).ok();
    let query = Query { target: Target::claim(&name), data_dir: client.data_dir.into(), own, ..Query::default() };
    let is_earlier = |point: &Point| {
        point.form == Form::Backup
            && point.time < time
            && (point.listed.contains_key(&name) || point.held.contains_key(&name))
    };
    backups::open(query, None).is_ok_and(|catalog| catalog.entries.iter().any(|entry| is_earlier(&entry.point)))
}
