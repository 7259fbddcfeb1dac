//! Merges the cluster's context into users' kubeconfigs, renews its certificates there, and removes it.
//!
//! Guarantees: other clusters, users, contexts and settings stay as they are; a file that cannot be parsed is not
//! changed. `place.rs` finds the files, `entries.rs` decides their content, `edit.rs` writes them as their owners,
//! `merged.rs` records which have the context, and `own.rs` reads the cluster's own kubeconfig.

pub mod access;
pub mod edit;
mod entries;
mod lock;
mod merged;
mod own;
pub mod owner;
pub mod place;

use std::path::{Path, PathBuf};

use anyhow::Result;

use self::own::OwnKubeconfig;

/// The result of a merge.
pub struct Merged {
    pub context: String,
    pub server: String,
    pub files: Vec<PathBuf>,
}

/// Merges the context into the file of `--kubeconfig`, or into those that `place::files` finds.
///
/// # Errors
/// When a file cannot be read, parsed or written; it is unchanged then.
pub fn merge(flag: Option<&Path>, data_dir: &Path, mut notify: impl FnMut(String)) -> Result<Merged> {
    let mut own = OwnKubeconfig::read(data_dir)?;
    let server = own.cluster()["cluster"]["server"].as_str().unwrap_or_default().to_owned();
    let mut merged = Merged { context: String::new(), server, files: Vec::new() };
    for file in place::files(flag)? {
        owner::adopt(&file, &own)?;
        tell_apart(&mut own, &file);
        let mut name = String::new();
        let written = edit::edit(&file, |config| {
            name = entries::merge(config, &own);
            true
        })?;
        if let Some(kept) = written.comments {
            notify(format!("the comments of {} are in {} now", file.display(), kept.display()));
        }
        if written.is_closed {
            notify(format!("{} can be read by its owner only now: the cluster's key is in it", file.display()));
        }
        // The first file is the caller's: kubectl reads that one.
        if merged.context.is_empty() {
            merged.context = name;
        }
        merged::remember(data_dir, &file)?;
        merged.files.push(file);
    }
    Ok(merged)
}

/// A cluster's context in a user's kubeconfig.
pub struct UsersContext {
    pub file: PathBuf,
    pub name: String,
    pub is_current: bool,
}

/// The cluster's context in the first file that `stead up` merges it into, if it is there.
pub fn context(data_dir: &Path) -> Option<UsersContext> {
    let mut own = OwnKubeconfig::read(data_dir).ok()?;
    let file = place::files(None).ok()?.into_iter().next()?;
    tell_apart(&mut own, &file);
    let (name, is_current) = entries::context(&edit::look(&file)?, &own)?;
    Some(UsersContext { file, name, is_current })
}

fn tell_apart(own: &mut OwnKubeconfig, file: &Path) {
    own.tell_apart(edit::look(file).as_ref().map(entries::places).unwrap_or_default());
}

/// Copies renewed certificates and a changed port from the data directory's kubeconfig to the files that have the
/// context. What a user changed or removed there stays so.
///
/// # Errors
/// The first file that could not be written; the others are done.
pub fn follow(data_dir: &Path) -> Result<()> {
    let mut own = OwnKubeconfig::read(data_dir)?;
    let mut outcome = Ok(());
    let known = merged::files(data_dir);
    // Versions without this record merged into the default files.
    let likely = place::files(None).unwrap_or_default();
    for file in likely.iter().filter(|file| !known.contains(file)) {
        tell_apart(&mut own, file);
        let _ = edit::edit_existing(file, |config| entries::refresh(config, &own));
    }
    for file in known {
        tell_apart(&mut own, &file);
        // A missing file stays recorded: its owner's home may be mounted again later.
        let mut is_ours = true;
        let edited = edit::edit_existing(&file, |config| {
            is_ours = entries::refresh(config, &own);
            is_ours
        });
        match edited {
            Ok(_) if !is_ours => merged::forget(data_dir, &file),
            Ok(_) => {}
            Err(error) => outcome = outcome.and(Err(error)),
        }
    }
    outcome
}

/// Removes the cluster from every file that it was merged into, also under a name that a user gave it.
///
/// # Errors
/// When the files cannot be found.
pub fn remove(flag: Option<&Path>, data_dir: &Path, mut warn: impl FnMut(String)) -> Result<()> {
    let Ok(mut own) = OwnKubeconfig::read(data_dir) else { return Ok(()) };
    let mut files = place::files(flag)?;
    files.extend(merged::files(data_dir));
    files.sort();
    files.dedup();
    for file in files {
        tell_apart(&mut own, &file);
        let removed = edit::edit_existing(&file, |config| entries::remove(config, &own));
        if let Err(error) = removed {
            // The cluster is deleted all the same.
            warn(format!("the context is still in {}: {error:#}", file.display()));
        }
    }
    Ok(())
}
