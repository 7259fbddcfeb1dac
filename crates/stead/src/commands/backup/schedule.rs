//! `stead backup --to DIR`: archives that are named after their time, again and again, of which the newest are kept.
//!
//! Guarantee: the last archive with files of a volume stays for as long as newer archives have that volume empty or
//! leave it out, and for as long as a claim that has replaced its claim may lack them. That of a deleted claim
//! stays for four weeks, as in a repository, within the bounds of [`Hold`]. The last archive of a lost cluster stays if
//! its successor has got older data.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::path::Path;
use std::thread::sleep;
use std::time::Instant;

use anyhow::{Context, Result};
use jiff::Timestamp;
use stead_backup_format::archive::{ALL_NAMESPACES, Archive, manifest_of};
use stead_backup_format::manifest::Manifest;
use stead_backup_format::schedules;
use stead_cli::flags::Backup;
use stead_client::Client;
use stead_client::profile::quoted;
use stead_control::facts::cluster;
use stead_json::Value;
use stead_planner::claims::{Claims, SavedClaim, key_of};
use stead_planner::history::History;
use stead_planner::replacements::{in_question, is_open_alone};
use stead_planner::retention::MISSING_CLAIM_HOLD;
use stead_transfer::repository::identity;

use super::hook_failure::HookFailure;
use super::repository::ReadOnly;
use super::unlisted;
use crate::commands::catalog::entry::require_no_repository;
use crate::commands::catalog::local::live_claims;
use crate::complain;

const BEGIN: &str = "stead-";
const END: &str = ".tar.gz";

/// # Errors
/// When the first backup cannot be written. Later failures are printed, and the next one is tried in time.
pub fn repeat(asked: &Backup, place: &str, write: impl Fn() -> Result<()>) -> Result<()> {
    let mut begin = Instant::now();
    match record(asked, place, write()) {
        Err(error) if error.is::<HookFailure>() && asked.every.is_some() => complain!("stead: {error}"),
        outcome => outcome?,
    }
    while let Some(every) = asked.every {
        begin += every;
        sleep(begin.saturating_duration_since(Instant::now()));
        if let Err(error) = record(asked, place, write()) {
            complain!("stead: {}", stead_host::error_text(&*error));
        }
    }
    Ok(())
}

fn record(asked: &Backup, place: &str, outcome: Result<()>) -> Result<()> {
    // Nobody counts on a place that has never taken a backup, and is not meant to.
    let is_refused = outcome.as_ref().is_err_and(|error| error.is::<ReadOnly>());
    if is_refused && !schedules::has_succeeded(&asked.cluster.data_dir, place) {
        return outcome;
    }
    let trouble = outcome.as_ref().err().map(|error| stead_host::error_text(&**error));
    let is_written = outcome.as_ref().err().is_none_or(|error| error.is::<HookFailure>());
    let success = is_written.then(Timestamp::now);
    if crate::commands::lifecycle::has_cluster(&asked.cluster.data_dir)
        && let Err(error) = schedules::record(&asked.cluster.data_dir, place, success, trouble)
    {
        complain!("stead: `stead status` will not show this backup: {:#}", stead_client::rights::advise(error));
    }
    outcome
}

pub fn write_and_rotate(asked: &Backup, directory: &Path) -> Result<()> {
    require_no_repository(directory)?;
    fs::create_dir_all(directory).with_context(|| format!("make {}", directory.display()))?;
    // Partial archives of an interrupted run.
    remove(&names(directory, &format!("{END}.partial"))?, directory);
    let name = format!("{BEGIN}{}{END}", Timestamp::now().strftime("%Y%m%dT%H%M%SZ"));
    let newest = super::write_archive(&asked.cluster.data_dir, asked.volumes, &directory.join(&name))?;
    unlisted::note_directory(Client::new(&asked.cluster.data_dir), directory);
    let unrestored = unrestored_archives(Client::new(&asked.cluster.data_dir), directory);
    let Some(keep) = asked.keep else { return HookFailure::check(&newest) };
    let unrestored = unrestored.context("no older archive was removed")?;
    let mut covered: BTreeSet<String> = with_files(&newest).collect();
    let mut has_volumes = newest.has_volumes;
    let live = live_claims(Client::new(&asked.cluster.data_dir), "").context("no older archive was removed")?;
    let mut seen_claims = BTreeSet::new();
    let mut hold = Hold::new(keep.get(), &live);
    // The clock may have been set back, so the new archive need not have the last name.
    for (age, older) in names(directory, END)?.into_iter().filter(|other| *other != name).rev().enumerate() {
        let file = directory.join(&older);
        let manifest = manifest_of(&file).unwrap_or_default();
        let mut only_here: Vec<String> =
            with_files(&manifest).filter(|volume| covered.insert(volume.clone())).collect();
        // A volume that is used again keeps its name for the next claim, so later archives only seem to cover it.
        let earlier = last_of_earlier_claims(&file, &manifest, &live, &mut seen_claims);
        let last_here = Vec::from_iter(BTreeSet::from_iter(earlier.keys().chain(&only_here).cloned()));
        let replaced = replaced_claim(&manifest, &last_here, &live);
        // The status may not know this archive, if it is of an earlier build or of a cluster that was set up anew.
        if let Some(time) = manifest.time.filter(|_| replaced.is_some()) {
            let created = |(volume, claim): (&String, &Value)| {
                Some((manifest.find(volume)?.claim()?.to_owned(), stead_api::creation::of(claim)?))
            };
            unlisted::note_found(&asked.cluster.data_dir, &file, time, earlier.iter().filter_map(created));
        }
        let deleted = deleted_claims(&manifest, &last_here, &live);
        let is_held = hold.takes(&deleted, manifest.time);
        only_here.retain(|volume| !has_volumes || newest.find(volume).is_some());
        has_volumes |= manifest.has_volumes;
        if age + 1 < keep.get() || unrestored.contains(&older) {
            continue;
        }
        if let Some(volume) = only_here.first() {
            complain!("stead: {older} stays: no later archive has files of volume {volume}");
        } else if let Some(claim) = replaced {
            complain!(
                "stead: {older} stays: claim {claim} was made anew since, and may lack its data; see `stead status`"
            );
        } else if is_held {
            complain!("stead: {older} stays for now: it is the last with the earlier data of claim {}", deleted[0]);
        } else if File::open(&file).is_ok_and(|file| matches!(file.try_lock(), Err(TryLockError::WouldBlock))) {
            complain!("stead: {older} stays for now: a restore has it in its plan");
        } else {
            if let Some(claim) = deleted.first() {
                complain!("stead: {older} is removed; it was the last with the deleted claim {claim}");
            }
            unlisted::forget_archive(&asked.cluster.data_dir, &file);
            remove(&[older], directory);
        }
    }
    HookFailure::check(&newest)
}

/// Finds and reports the last archive of each cluster that this one was restored from, if the restore took older data.
/// A recovery does not know a directory that was first used after the backup which it reads.
fn unrestored_archives(client: Client, directory: &Path) -> Result<Vec<String>> {
    let history = History::of(&client.object(&cluster::key())?.unwrap_or_default());
    let mut found = Vec::new();
    if history.is_empty() {
        return Ok(found);
    }
    let mut writers = BTreeSet::new();
    for name in names(directory, END)?.into_iter().rev() {
        let file = directory.join(&name);
        let manifest = manifest_of(&file).unwrap_or_default();
        if !manifest.has_volumes || !manifest.time.is_some_and(|time| history.gives_up(time)) {
            continue;
        }
        // An archive that cannot be read just now must not go for that reason.
        let writer = Archive::open(&file, None, None)
            .ok()
            .and_then(|opened| Some(identity::of(opened.contents.objects.get(&cluster::key())?).id));
        if writer.is_none_or(|id| writers.insert(id)) {
            let place = quoted(&std::path::absolute(&file)?.display().to_string());
            complain!(
                "stead: {name} stays: it is NEWER than the backup that this cluster was restored from. \
                 `stead restore ns/NAMESPACE --from {place}` gives a namespace its data; move or delete the file when \
                 you no longer need it"
            );
            found.push(name);
        }
    }
    Ok(found)
}

/// The claims of the archive that are deleted or replaced, and in no later archive, by the names of their volumes.
///
/// `seen` collects the uid and the creation of each. Only an archive that has some is read beyond its manifest.
fn last_of_earlier_claims(
    file: &Path,
    archive: &Manifest,
    live: &Claims,
    seen: &mut BTreeSet<(String, Option<Timestamp>)>,
) -> BTreeMap<String, Value> {
    let mut claims = BTreeMap::new();
    for volume in archive.volumes.iter().filter(|volume| volume.files > 0) {
        if let Some(name) = volume.claim()
            && (is_deleted(archive, name, live) || live[name].lacks(saved_in(archive)))
        {
            claims.insert(volume.name.clone(), name);
        }
    }
    if claims.is_empty() {
        return BTreeMap::new();
    }
    // An archive that cannot be read just now must not go for that reason.
    let Ok(opened) = Archive::open(file, Some(ALL_NAMESPACES), None) else {
        return claims.into_keys().map(|volume| (volume, Value::Null)).collect();
    };
    let mut last = BTreeMap::new();
    for (volume, name) in claims {
        if let Some(claim) = opened.contents.objects.get(&key_of(name))
            && claim["spec"]["volumeName"] == *volume
            && let Some(uid) = claim["metadata"]["uid"].as_str()
            && seen.insert((uid.to_owned(), stead_api::creation::of(claim)))
        {
            last.insert(volume, claim.clone());
        }
    }
    last
}

/// An archive of an earlier release has no time, and is older than any that has.
fn saved_in(archive: &Manifest) -> SavedClaim {
    SavedClaim { time: archive.time.unwrap_or_default(), created: None }
}

/// Whether a claim of the archive was deleted since, whether or not another has its name now.
fn is_deleted(archive: &Manifest, claim: &str, live: &Claims) -> bool {
    live.get(claim).is_none_or(|claim| archive.time < claim.created)
}

/// A claim whose owner is still asked for the data that one of these volumes has in the archive.
fn replaced_claim<'a>(archive: &'a Manifest, volumes: &[String], live: &Claims) -> Option<&'a str> {
    if volumes.is_empty() {
        return None;
    }
    let saved = saved_in(archive);
    let open = in_question(live, &|claim| live[claim].lacks(saved));
    for name in volumes.iter().filter_map(|volume| archive.find(volume)?.claim()) {
        let Some(claim) = live.get(name).filter(|claim| claim.lacks(saved)) else { continue };
        // A scale-down, as for a rescue, only puts the question off.
        if open.contains(name) || claim.is_spare && is_open_alone(claim, || true) {
            return Some(name);
        }
    }
    None
}

/// The claims of these volumes of the archive that were deleted since.
fn deleted_claims<'a>(archive: &'a Manifest, volumes: &[String], live: &Claims) -> Vec<&'a str> {
    let claims = volumes.iter().filter_map(|volume| archive.find(volume)?.claim());
    claims.filter(|claim| is_deleted(archive, claim, live)).collect()
}

/// Chooses among the last archives of deleted claims, which it has to see from the newest to the oldest.
struct Hold<'a> {
    /// How many archives each claim of today holds of its predecessors.
    keep: usize,
    held: BTreeMap<String, usize>,
    /// What is left of the same number for all other names together, of which there may be no end.
    room: usize,
    live: &'a Claims,
    /// The names in the held archives that no claim has today, so that nobody can be asked which data is right.
    unused_names: BTreeSet<String>,
}

impl<'a> Hold<'a> {
    fn new(keep: usize, live: &'a Claims) -> Hold<'a> {
        Hold { keep, held: BTreeMap::new(), room: keep, live, unused_names: BTreeSet::new() }
    }

    fn takes(&mut self, deleted: &[&str], time: Option<Timestamp>) -> bool {
        let (used, unused): (Vec<&str>, Vec<&str>) = deleted.iter().partition(|claim| self.live.contains_key(**claim));
        let is_recent = time.is_some_and(|time| Timestamp::now().duration_since(time) < MISSING_CLAIM_HOLD);
        // The later claim with that name may have been empty, so its archive must not push this one out.
        let mut is_taken = unused.iter().any(|claim| self.unused_names.contains(*claim));
        if !is_taken && is_recent && !unused.is_empty() && self.room > 0 {
            self.room -= 1;
            is_taken = true;
        }
        for claim in used {
            let count = self.held.entry(claim.to_owned()).or_default();
            *count += 1;
            is_taken |= is_recent && *count <= self.keep;
        }
        if is_taken {
            self.unused_names.extend(unused.into_iter().map(str::to_owned));
        }
        is_taken
    }
}

fn with_files(manifest: &Manifest) -> impl Iterator<Item = String> {
    manifest.volumes.iter().filter(|volume| volume.files > 0).map(|volume| volume.name.clone())
}

/// The archives in the directory, the oldest first. Other files are not ours.
fn names(directory: &Path, end: &str) -> Result<Vec<String>> {
    let is_time = |text: &str| text.len() == 16 && text.ends_with('Z') && text.as_bytes()[8] == b'T';
    let is_ours = |name: &String| name.strip_prefix(BEGIN).and_then(|rest| rest.strip_suffix(end)).is_some_and(is_time);
    let entries = fs::read_dir(directory).with_context(|| format!("read {}", directory.display()))?;
    let mut names: Vec<String> =
        entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).filter(is_ours).collect();
    names.sort();
    Ok(names)
}

fn remove(names: &[String], directory: &Path) {
    for name in names {
        let file = directory.join(name);
        if let Err(error) = fs::remove_file(&file) {
            complain!("remove {}: {error}", file.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_archive_of_a_deleted_claim_pushes_out_one_of_its_predecessor() {
        let recent = Some(Timestamp::now());
        let old = Some(Timestamp::UNIX_EPOCH);
        let live = &Claims::from(["again", "also"].map(|name| (name.into(), Default::default())));
        let mut hold = Hold::new(1, live);
        assert!(hold.takes(&["again"], recent) && !hold.takes(&["again"], recent));
        assert!(hold.takes(&["also"], recent), "each application has its own room");
        assert!(!Hold::new(1, live).takes(&["again"], old));
        assert!(!hold.takes(&[], recent) && !hold.takes(&["old"], old));
        assert!(hold.takes(&["db-0", "db-1"], recent));
        assert!(!hold.takes(&["other"], recent));
        assert!(hold.takes(&["db-1"], recent) && hold.takes(&["db-0"], old));
    }

    #[test]
    fn only_archives_of_backups_are_counted() {
        let directory = std::env::temp_dir().join(format!("stead-schedule-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let first = "stead-20261223T075143Z.tar.gz";
        let second = "stead-20261223T135143Z.tar.gz";
        for name in [second, first, "stead-mine.tar.gz", "other.tar.gz", "stead-20261223T135143Z.tar.gz.partial"] {
            fs::write(directory.join(name), "").unwrap();
        }
        assert_eq!(names(&directory, END).unwrap(), [first, second]);
        assert_eq!(names(&directory, ".tar.gz.partial").unwrap().len(), 1);
        fs::remove_dir_all(directory).unwrap();
    }
}
