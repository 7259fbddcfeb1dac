//! Tells the server of the claims in a backup that it cannot list, so that the status notices if one is made anew.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;
use jiff::Timestamp;
use stead_backup_format::archive::Contents;
use stead_backup_format::archived_claims;
use stead_backup_format::manifest::Manifest;
use stead_backup_format::schedules::DIRECTORIES_MAX;
use stead_client::Client;
use stead_client::profile::quoted;
use stead_control::facts::cluster;
use stead_control::names::CLAIM;
use stead_json::json;
use stead_planner::claims::{key_of, name_of};
use stead_planner::traces::ArchivedClaim;

use crate::commands::catalog::entry::{Entry, Holder};
use crate::commands::catalog::{Catalog, local};
use crate::complain;

pub fn note_archive(client: Client, manifest: &Manifest, file: &Path) {
    // Only its user knows where an archive in a pipe ends up.
    let path = file.canonicalize().ok().filter(|path| path.is_file() && file != Path::new("-"));
    let place = path.map_or("ARCHIVE".into(), |path| path.display().to_string());
    note(client, manifest, manifest.time.unwrap_or_else(Timestamp::now), &place);
}

/// Notes a directory of archives among the objects, so that a recovery from another place looks there too.
pub fn note_directory(client: Client, directory: &Path) {
    let add = || {
        let place = std::path::absolute(directory)?.display().to_string();
        let mut all = cluster::archive_directories(&client.object(&cluster::key())?.unwrap_or_default());
        if all.contains(&place) {
            return Ok(());
        }
        all.insert(0, place);
        all.truncate(DIRECTORIES_MAX);
        let annotations = json!({cluster::ARCHIVE_DIRECTORIES: serde_json::to_string(&all)?});
        client.patch_object(&cluster::key(), &json!({"metadata": {"annotations": annotations}}))
    };
    if let Err(error) = add() {
        complain!("stead: a recovery from a repository will not look into {}: {error:#}", directory.display());
    }
}

/// Notes an older archive. `claims` has the creation of each, by `NAMESPACE/NAME`.
pub fn note_found(data_dir: &Path, file: &Path, time: Timestamp, claims: impl Iterator<Item = (String, Timestamp)>) {
    let add = || {
        let place = quoted(&file.canonicalize()?.display().to_string());
        let noted = claims.map(|(name, created)| (name, ArchivedClaim { created, time, place: place.clone() }));
        archived_claims::add(data_dir, noted.collect())
    };
    if let Err(error) = add() {
        complain!("stead: `stead status` may not name the earlier data in {}: {error:#}", file.display());
    }
}

/// Notes the archive that a new data directory was restored from.
pub fn note_origin(data_dir: &Path, backup: &Contents, file: &Path) {
    let Some((time, path)) = backup.manifest.time.zip(file.canonicalize().ok().filter(|path| path.is_file())) else {
        return;
    };
    let place = quoted(&path.display().to_string());
    let mut claims = BTreeMap::new();
    for name in backup.manifest.volumes.iter().filter(|volume| volume.files > 0).filter_map(|volume| volume.claim()) {
        if let Some(created) = backup.objects.get(&key_of(name)).and_then(stead_api::creation::of) {
            claims.insert(name.to_owned(), ArchivedClaim { created, time, place: place.clone() });
        }
    }
    if let Err(error) = archived_claims::begin(data_dir, claims) {
        complain!("stead: later restores may not name {place}: {error:#}");
    }
}

/// Notes the archives that a recovery has read, because the lost data directory had the notes of them.
pub fn note_catalog(data_dir: &Path, catalog: &Catalog) {
    for Entry { holder, point, .. } in &catalog.entries {
        if let Holder::Archive(file) = holder {
            let claims = point.held.keys().filter_map(|name| Some((name.clone(), point.claims.get(name)?.created?)));
            note_found(data_dir, file, point.time, claims);
        }
    }
}

/// Call this before the archive is removed, so that no advice names it.
pub fn forget_archive(data_dir: &Path, file: &Path) {
    let Ok(path) = file.canonicalize() else { return };
    if let Err(error) = archived_claims::forget(data_dir, &quoted(&path.display().to_string())) {
        complain!("stead: `stead status` may still name {}: {error:#}", file.display());
    }
}

/// The backup is written, so a failure here must not fail it.
pub fn note(client: Client, manifest: &Manifest, time: Timestamp, place: &str) {
    if let Err(error) = try_to_note(client, manifest, time, place) {
        complain!("stead: `stead status` may not notice when a claim of this backup is made anew: {error:#}");
    }
}

fn try_to_note(client: Client, manifest: &Manifest, time: Timestamp, place: &str) -> Result<()> {
    let with_files = manifest.volumes.iter().filter(|volume| volume.files > 0);
    let saved = BTreeSet::from_iter(with_files.filter_map(|volume| volume.claim()));
    if saved.is_empty() {
        return Ok(());
    }
    let mut claims = BTreeMap::new();
    for (key, claim) in local::read(client, "", &[CLAIM])? {
        let name = name_of(&key);
        if let Some(created) = stead_api::creation::of(&claim).filter(|created| *created <= time)
            && saved.contains(name.as_str())
        {
            claims.insert(name, ArchivedClaim { created, time, place: quoted(place) });
        }
    }
    archived_claims::add(client.data_dir, claims)
}
