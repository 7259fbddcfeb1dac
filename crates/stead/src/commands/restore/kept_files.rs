//! Judges the files that a restore leaves on a volume. They may be a later state of the backup's data, or other data.

use anyhow::{Result, bail, ensure};
use jiff::Timestamp;
use stead_api::creation;
use stead_backup_format::archive::Contents;
use stead_backup_format::static_volumes::{Kept, StaticVolumes};
use stead_client::Client;
use stead_control::facts::volume_start;
use stead_json::Value;
use stead_kinds::persistentvolumeclaim::BIND_COMPLETED;
use stead_planner::claims::{Claim, key_of};
use stead_planner::start::Start;
use stead_transfer::saved::volume_key;

pub const MAY_BE_OTHER: &str = "may not come from the data in the backup";

/// How the files on the static volume of a missing claim have started, if they may not come from those in the backup.
pub fn doubt(client: Client, kept: &Kept, saved: &Value) -> Result<Option<Start>> {
    let key = volume_key(saved);
    let Some(files) = kept.get(&*key.name) else { return Ok(None) };
    let recorded =
        client.object(&key)?.map_or(Start::EmptyAt(stead_io::clock::now()), |volume| volume_start::of(&volume));
    let seen = files.all_new_since.map(Start::EmptyAt);
    Ok(is_other(recorded, saved).then_some(recorded).max(seen))
}

/// Whether a later claim has the volume of the saved one, and other data on it than the backup has.
pub fn has_other_data(backup: &Contents, saved: &Value, live: &Value) -> bool {
    let has_files = backup.manifest.find(&volume_key(saved).name).is_some_and(|volume| volume.files > 0);
    // Only then does it show its start.
    let is_bound = live["metadata"]["annotations"][BIND_COMPLETED].is_string();
    let is_later = live["metadata"]["uid"] != saved["metadata"]["uid"] || creation::of(live) != creation::of(saved);
    let is_successor = is_later && volume_key(live) == volume_key(saved);
    has_files && is_bound && is_successor && is_other(Claim::alone(live).start(), saved)
}

fn is_other(start: Start, saved: &Value) -> bool {
    ![Start::Settled, Claim::alone(saved).start()].contains(&start)
}

/// The names of the claims of these volumes.
pub fn claims_of(backup: &Contents, kept: &Kept) -> Vec<String> {
    let claims = kept.keys().filter_map(|volume| backup.manifest.find(volume)?.claim());
    claims.map(|claim| key_of(claim).name.to_string()).collect()
}

/// Refuses the restore of a cluster, whose claims are the saved ones and so cannot be asked about other data.
pub fn require_no_new_files(
    backup: &Contents,
    statics: &StaticVolumes,
    saved_at: impl Fn(&str) -> Option<Timestamp>,
) -> Result<()> {
    let mut paths = Vec::new();
    let mut times = Vec::new();
    for (name, _) in statics.kept(&saved_at).iter().filter(|(_, files)| files.all_new_since.is_some()) {
        paths.extend(backup.manifest.find(name).and_then(|volume| Some(volume.path.as_ref()?.display().to_string())));
        times.extend(saved_at(name));
    }
    let Some(time) = times.into_iter().min() else { return Ok(()) };
    bail!(
        "nothing was restored, because all files in {} are younger than the backup and {MAY_BE_OTHER}. To get the \
         backup's files, move them away. To keep them, run `touch -d {time:.0} FILE` on one file of each directory. \
         Then run this again",
        paths.join(" and ")
    )
}

/// Fails the restore if these claims have kept their files. `flaw` says what is wrong with those.
pub fn require_none(claims: &[String], flaw: &str) -> Result<()> {
    ensure!(
        claims.is_empty(),
        "the backup's files were NOT restored for claim {}: the volume keeps those that it had, which {flaw}. \
         To get the backup's instead, delete the claim with its workload, move the files out of its directory if the \
         volume is a static one, and restore again",
        claims.join(" and ")
    );
    Ok(())
}
