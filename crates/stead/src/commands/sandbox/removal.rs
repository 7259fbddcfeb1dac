//! Removes sandboxes: their cgroups, their contexts, their files, and the snapshots that they were made of.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use stead_api::Key;
use stead_client::{Client, kubeconfig, profile};
use stead_control::names::SET_BACKUP;
use stead_host::rootless::sealed;

use super::warden::Record;
use super::{OF_DRILL, name_of};
use crate::complain;

/// The file that asks the warden to end.
pub const STOP: &str = "stop";
/// The extension of a file in the place of a sandbox that has gone unasked. It has the reason.
const ENDED: &str = "ended";
/// Killed processes take a moment to leave their cgroups and their files.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY: Duration = Duration::from_millis(20);

pub fn sweep(parent: &Path) -> Result<()> {
    for sandbox in sealed::all(parent).iter().filter(|sandbox| sealed::is_abandoned(sandbox)) {
        if let Ok(directory) = File::open(sandbox)
            && directory.try_lock().is_ok()
        {
            remove(sandbox, &directory)?;
        }
    }
    Ok(())
}

pub fn end(sandbox: &Path) -> Result<()> {
    let Ok(directory) = File::open(sandbox) else { return Ok(()) };
    // On a full disk the warden ends by itself.
    let _ = File::create(sandbox.join(STOP));
    remove(sandbox, &directory)
}

pub fn end_all(parent: &Path) {
    sealed::all(parent).iter().for_each(|sandbox| end_and_tell(sandbox));
}

/// A drill would take the end of its sandbox for its result. It ends with its server, and begins again with the next.
pub fn end_those_of_people(parent: &Path) {
    sealed::all(parent).iter().filter(|one| !name_of(one).starts_with(OF_DRILL)).for_each(|one| end_and_tell(one));
}

fn end_and_tell(sandbox: &Path) {
    match end(sandbox) {
        Ok(()) => complain!("sandbox {} is deleted", name_of(sandbox)),
        Err(error) => complain!("stead: {error:#}"),
    }
}

/// Waits until no other process has the directory.
pub fn remove(sandbox: &Path, directory: &File) -> Result<()> {
    directory.lock()?;
    // Its name may be that of a new sandbox by now.
    if sandbox.metadata().ok().map(|now| now.ino()) != Some(directory.metadata()?.ino()) {
        return Ok(());
    }
    let description = profile::description(sandbox);
    let failure = || format!("remove sandbox {}", name_of(sandbox));
    persist(|| sealed::remove_remains(sandbox, description["id"].as_str())).with_context(failure)?;
    // A service may have no home, so only the files that have got the context count.
    kubeconfig::remove(Some(&sandbox.join("no-kubeconfig")), sandbox, |warning| complain!("stead: {warning}"))?;
    if delete_backup(sandbox).is_err() && sealed::parent_of(sandbox).join("cluster.json").exists() {
        // The record stays for the sweep of the next server.
        return stead_io::tree::remove(sandbox.join("nodes")).or(Ok(()));
    }
    persist(|| stead_io::tree::remove(sandbox)).with_context(failure)
}

fn persist(attempt: impl Fn() -> std::io::Result<()>) -> std::io::Result<()> {
    let begun = Instant::now();
    loop {
        match attempt() {
            Err(error) if begun.elapsed() < EXIT_TIMEOUT && error.kind() != std::io::ErrorKind::PermissionDenied => {
                std::thread::sleep(RETRY)
            }
            outcome => return outcome,
        }
    }
}

pub fn delete_backup(sandbox: &Path) -> Result<()> {
    let Some(Record { namespace, backup: Some(name), .. }) = Record::read(sandbox) else { return Ok(()) };
    Ok(Client::new(sealed::parent_of(sandbox)).delete_object(&Key::new(SET_BACKUP, &namespace, &name))?)
}

pub fn note_end(sandbox: &Path, why: &str) -> Result<()> {
    Ok(fs::write(sandbox.with_extension(ENDED), format!("{why} ({:.0})", stead_io::clock::now()))?)
}

/// Returns whether there was such a note.
pub fn forget_end(sandbox: &Path) -> bool {
    fs::remove_file(sandbox.with_extension(ENDED)).is_ok()
}

/// The name of each sandbox that has gone unasked, with the reason.
pub fn ends(parent: &Path) -> Vec<(String, String)> {
    let files = fs::read_dir(sealed::home(parent)).into_iter().flatten().flatten().map(|entry| entry.path());
    files.filter_map(|file| Some((name_of(&file.with_extension("")).into(), fs::read_to_string(file).ok()?))).collect()
}
