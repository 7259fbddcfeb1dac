//! Records a restore on its claim and beside all backups, so that no later one brings back what this one gave up.

use std::path::Path;

use anyhow::Result;
use jiff::Timestamp;
use stead_api::Key;
use stead_backup_format::restore_notes;
use stead_backup_restic::{Access, Run, Task};
use stead_client::Client;
use stead_control::names::CLAIM;
use stead_json::{Value, json};
use stead_kinds::persistentvolume::identity::Record;
use stead_planner::claims::name_of;
use stead_planner::history::{History, Notes, RESTORED, Restore};
use stead_planner::replacements::outdated_answer;
use stead_planner::start::Start;

use super::local;
use crate::commands::backup::identity;
use crate::commands::backup::repository::{self, during};
use crate::complain;

pub const RISK_OF_DAMAGE: &str = "the record of earlier restores is damaged";

/// What a damaged file of notes means for its user.
pub fn warning_of_damage(file: &Path) -> String {
    format!("{} is damaged, so data that you gave up in an earlier restore may count as current", file.display())
}

pub fn in_repository(access: &Access) -> Result<Notes> {
    during("opening the repository", |watcher| access.run(&Task::ReadRestores, watcher))
}

/// The token of the copy that a volume has now.
pub fn token_of(volume: &Value) -> Option<String> {
    Some(Record::of_value(volume)?.identity.token).filter(|token| !token.is_empty())
}

/// The note that a claim gets the data of a time now, or with `None` data that none of its backups has.
pub fn change_to(to: Option<Timestamp>, left: Option<String>, start: Start) -> Restore {
    Restore { to: to.unwrap_or(Timestamp::UNIX_EPOCH), at: stead_io::clock::now(), left, start }
}

pub fn add_to_claim(client: Client, claim: &Key, note: Restore) -> Result<()> {
    let object = client.object(claim)?.unwrap_or_default();
    let mut annotations = json!({});
    for name in outdated_answer(&object, note.start) {
        annotations[*name] = Value::Null;
    }
    annotations[RESTORED] = json!(History::of(&object).with(note).to_string());
    client.patch_object(claim, &json!({"metadata": {"annotations": annotations}}))
}

pub fn extend_history(client: Client, claim: &Key, more: History) -> Result<()> {
    let history = History::of(&client.object(claim)?.unwrap_or_default()).with_all(more);
    client.patch_object(claim, &json!({"metadata": {"annotations": {RESTORED: history.to_string()}}}))
}

/// Tells each place with backups what the claims have recorded. One that fails does not fail the restore.
pub fn spread(client: Client, credentials: Option<&Path>) -> Result<()> {
    let notes = of_claims(client)?;
    if notes.is_empty() {
        return Ok(());
    }
    report("this machine", restore_notes::add_to_data_dir(client.data_dir, &notes));
    add_elsewhere(client.data_dir, credentials, &notes)
}

/// The same after a reset, which leaves no newer backup on the cluster's own disks.
pub fn spread_elsewhere(client: Client) -> Result<()> {
    let notes = of_claims(client)?;
    if notes.is_empty() {
        return Ok(());
    }
    add_elsewhere(client.data_dir, None, &notes)
}

fn of_claims(client: Client) -> Result<Notes> {
    let cluster = identity::of_running(client.data_dir)?.id;
    let mut notes = Notes::new();
    for (key, claim) in local::read(client, "", &[CLAIM])? {
        notes.extend(History::of(&claim).notes(&cluster, &name_of(&key)));
    }
    Ok(notes)
}

fn report(place: &str, outcome: Result<()>) {
    if let Err(error) = outcome {
        complain!("stead: back up now, because {place} still takes the data from before for the newest: {error:#}");
    }
}

fn add_elsewhere(data_dir: &Path, credentials: Option<&Path>, notes: &Notes) -> Result<()> {
    let task = Task::NoteRestores(notes.clone());
    let tell = |access: &Access| during("noting the restore", |watcher| access.run(&task, watcher));
    let repositories = repository::of_cluster(data_dir)?;
    for access in &repositories {
        report(&access.url, tell(access));
    }
    for place in super::other_places(data_dir, &repositories) {
        if Access::is_url(&place) {
            report(&place, repository::open(data_dir, &place, credentials, false).and_then(|opened| tell(&opened.0)));
        } else {
            report(&place, restore_notes::add(Path::new(&place), notes));
        }
    }
    Ok(())
}
