//! Warns before the adoption of a volume that has replaced another one, and may lack its data.

use anyhow::Result;
use jiff::Timestamp;
use stead_api::Key;
use stead_backup_format::restore_notes;
use stead_client::Client;
use stead_control::facts::volume::{made_for_claim_at, retained_since};
use stead_control::names::VOLUME;
use stead_json::Value;
use stead_kinds::statefulset::EMPTIED;
use stead_planner::claims::name_of;
use stead_planner::history::Histories;
use stead_planner::point::{Form, Point};
use stead_planner::target::Target;

use super::adopt::named_claim;
use super::adoption_note::release_of;
use crate::commands::backup::identity;
use crate::commands::backups;
use crate::commands::catalog::Query;
use crate::complain;

pub fn warn(client: Client, volume: &Value) -> Result<()> {
    let name = volume["metadata"]["name"].as_str().unwrap_or_default();
    if let Some(time) = volume["metadata"]["annotations"][EMPTIED].as_str() {
        complain!(
            "stead: {name} started empty at {time}, in the place of a deleted claim's volume, and lacks its data"
        );
        return Ok(());
    }
    // A reinstallation leaves no mark, and neither did earlier releases.
    let Some(made_at) = made_for_claim_at(volume) else { return Ok(()) };
    let claim = named_claim(volume);
    let lifetime = made_at..release_of(volume).unwrap_or(Timestamp::MAX);
    let histories = Histories::default().with_own(&restore_notes::for_advice(client.data_dir));
    if histories.during(&name_of(&claim), lifetime).has_filled(Some(made_at)) {
        return Ok(());
    }
    let way_back = if let Some(earlier) = volume_before(client, &claim, name, made_at)? {
        format!("`stead volume adopt {earlier}` brings back an older volume")
    } else if has_backup_before(client, &claim, made_at) {
        format!("`stead backups -n {}` shows the backups from before that", claim.namespace)
    } else {
        return Ok(());
    };
    complain!(
        "stead: {name} was made at {made_at:.0} in the place of an earlier volume, and may lack its data. If it had \
         stayed empty, {way_back}"
    );
    Ok(())
}

fn volume_before(client: Client, claim: &Key, own_name: &str, time: Timestamp) -> Result<Option<String>> {
    let mut earlier = Vec::new();
    for volume in client.objects(VOLUME, "")? {
        let name = volume["metadata"]["name"].as_str().unwrap_or_default();
        if let Some(since) = retained_since(&volume).filter(|since| *since <= time)
            && name != own_name
            && named_claim(&volume) == *claim
            && volume["metadata"]["annotations"][EMPTIED].is_null()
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
