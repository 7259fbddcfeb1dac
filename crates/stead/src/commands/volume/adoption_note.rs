//! What an adoption adds to the history of a claim, which tells the backups of the chosen data from all others.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, ensure};
use jiff::Timestamp;
use stead_api::Key;
use stead_client::Client;
use stead_control::facts;
use stead_control::facts::volume::retained_since;
use stead_control::facts::volume_start;
use stead_json::{Value, json};
use stead_kinds::persistentvolume::identity::{Record, State};
use stead_planner::claims::{Claim, name_of};
use stead_planner::history::{History, RESTORED, just_before};
use stead_planner::point::Form;
use stead_planner::target::Target;
use stead_transfer::saved::volume_key;

use super::adopt::passed_over;
use super::copies::{Data, Kind};
use crate::commands::backup::{identity, workspace_with_server};
use crate::commands::backups;
use crate::commands::catalog::entry::Holder;
use crate::commands::catalog::{Query, notes, read_or_mark};
use crate::complain;

/// The backups in which an adoption looks for its data.
pub const RECORDS_MAX: usize = 100;

/// Whether a restore of the objects has found that the claim left the recorded copy after they were saved.
fn names_left_copy(volume: &Value) -> bool {
    let Some(Record { identity, given_up, .. }) = Record::of_value(volume) else { return false };
    identity.state != State::Restored && given_up.contains(&identity.token)
}

/// The note for the history of a claim that chooses among the copies of its volume.
pub fn note_of_choice(client: Client, claim: &Key, chosen: &Data, volume: &Value, all: &[Data]) -> Result<History> {
    let own = Claim::alone(&client.object(claim)?.unwrap_or_default());
    let history = &own.history;
    // Earlier releases have noted a copy as left when they restored it on its own node. A later backup disproves that.
    if let Some(left_at) = history.last_with(&chosen.token).filter(|_| chosen.kind == Kind::Claim)
        && last_backup_of(client, claim, chosen, Some(left_at), None).is_some()
    {
        return Ok(history.corrections_for(&chosen.token));
    }
    Ok(note_of_change(&own, chosen, volume, all))
}

/// It is empty if the claim keeps its data.
///
/// The backups since the claim has left this copy have other data. If nobody knows when that was, all of them may.
fn note_of_change(claim: &Claim, chosen: &Data, volume: &Value, all: &[Data]) -> History {
    // Restored objects can name a copy that the claim has left since. Taking the other one then changes nothing.
    let is_record_outdated =
        passed_over(chosen, all).any(|other| other.kind == Kind::Claim && other.is_given_up) || names_left_copy(volume);
    let left_at = claim.history.last_with(&chosen.token);
    let is_present = matches!(chosen.kind, Kind::Claim | Kind::Newer) || is_record_outdated && left_at.is_none();
    if is_present && !chosen.is_given_up {
        return History::default();
    }
    let left = if chosen.kind == Kind::Claim || is_record_outdated {
        passed_over(chosen, all).find(|other| !other.is_given_up).map(|other| other.token.clone())
    } else {
        notes::token_of(volume)
    };
    History::default().with(notes::change_to(left_at, left, claim.start()))
}

/// The history of a claim that is replaced, with the change to this data. A set may make the claim anew without it.
pub fn inherited_history(client: Client, claim: &Key, chosen: &Data, chosen_volume: &Value) -> Result<History> {
    let Some(predecessor) = client.object(claim)? else { return Ok(History::default()) };
    let volume = client.object(&volume_key(&predecessor))?.unwrap_or_default();
    let history = History::of(&predecessor);
    let created = stead_api::creation::of(&predecessor);
    let mut to = history.last_with(&chosen.token).or(time_found_earlier(claim, &history, chosen_volume));
    if to.is_none() {
        // The predecessor is that of restored objects, and the claim has had this data since.
        if names_left_copy(&volume) && !chosen.is_given_up {
            return Ok(history);
        }
        // A claim that began empty has only backups of its own data to give up.
        let before_it = created.and_then(just_before).filter(|_| history.is_empty());
        to = last_backup_of(client, claim, chosen, None, release_of(chosen_volume).or(created)).or(before_it);
    }
    Ok(history.with_creation(created).with(notes::change_to(
        to,
        notes::token_of(&volume),
        volume_start::of(chosen_volume),
    )))
}

/// The time of the data, if an interrupted adoption has found it. An orphan has got a new token since.
fn time_found_earlier(claim: &Key, known: &History, volume: &Value) -> Option<Timestamp> {
    let reference = &volume["spec"]["claimRef"];
    let is_reserved = reference["namespace"] == *claim.namespace && reference["name"] == *claim.name;
    History::of(volume).last_beyond(known).filter(|_| is_reserved).map(|restore| restore.to)
}

/// The end of the second in which a retained volume has lost its claim.
pub fn release_of(volume: &Value) -> Option<Timestamp> {
    retained_since(volume).map(|since| facts::after(since, 1))
}

/// When this data was last backed up, if that was after a time.
///
/// A restore keeps the token of a volume, so the backups that were given up before `released` have other data.
fn last_backup_of(
    client: Client,
    claim: &Key,
    data: &Data,
    after: Option<Timestamp>,
    released: Option<Timestamp>,
) -> Option<Timestamp> {
    search_backups(client, claim, data, after, released).unwrap_or_else(|error| {
        complain!("stead: back up now, because the backups of this data may count as given up: {error:#}");
        None
    })
}

/// The query for the backups of a claim, whose records are read into this directory.
pub fn query_for(client: Client, claim: &Key, workspace: &Path) -> Result<Query> {
    Ok(Query {
        target: Target::claim(&name_of(claim)),
        data_dir: client.data_dir.into(),
        own: Some(identity::of_running(client.data_dir)?),
        scratch: workspace.join(stead_backup_restic::RECORD),
        ..Query::default()
    })
}

fn search_backups(
    client: Client,
    claim: &Key,
    data: &Data,
    after: Option<Timestamp>,
    released: Option<Timestamp>,
) -> Result<Option<Timestamp>> {
    let workspace = workspace_with_server(client.data_dir)?;
    let query = query_for(client, claim, &workspace.directory())?;
    let mut catalog = backups::open(query.clone(), None)?;
    // Local backups record no token. After a backup with the token, a local one has this data too if it is of the same
    // claim or the same volume. An earlier adoption may have given the volume another claim.
    let mut last_local_by_creation = BTreeMap::new();
    let mut last_local_of_volume = None;
    let history = released.map(|end| catalog.histories().during(&name_of(claim), ..end)).unwrap_or_default();
    let counts = |time: Timestamp| Some(time) > after && !history.rejects(time);
    for entry in catalog.entries.iter_mut().filter(|entry| counts(entry.point.time)).take(RECORDS_MAX) {
        read_or_mark(entry, &query)?;
        let created = entry.point.claims.get(&name_of(claim)).and_then(|saved| saved.created);
        if entry.is_local() && entry.point.form == Form::Backup && data.kind == Kind::Retained && !data.is_given_up {
            last_local_by_creation.entry(created).or_insert(entry.point.time);
            if let Holder::Snapshots(snapshots) = &entry.holder
                && snapshots.of_claims.get(&name_of(claim)).is_some_and(|snapshot| snapshot.volume == data.directory)
            {
                last_local_of_volume.get_or_insert(entry.point.time);
            }
        }
        let volume = entry.saved.as_ref().and_then(|saved| saved.objects.get(&volume_key(saved.objects.get(claim)?)));
        if volume.and_then(notes::token_of).as_ref() == Some(&data.token) {
            let last_local = last_local_by_creation.remove(&created).max(last_local_of_volume);
            return Ok(Some(last_local.unwrap_or(entry.point.time)));
        }
    }
    ensure!(catalog.troubles.is_empty(), "{}", catalog.troubles.join("; "));
    Ok(None)
}

/// The controller moves the note from the volume to its claim.
pub fn attach(volume: &mut Value, note: &History) {
    if !note.is_empty() {
        volume["metadata"]["annotations"][RESTORED] = json!(note.to_string());
    }
}

/// A server of an earlier release leaves the note on the volume.
pub fn deliver(client: Client, claim: &Key, note: History) -> Result<()> {
    if note.is_empty() { Ok(()) } else { notes::extend_history(client, claim, note) }
}
