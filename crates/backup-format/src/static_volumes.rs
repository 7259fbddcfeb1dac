//! Puts the contents of `local` and `hostPath` volumes back at their paths. A path that has files keeps them: they may
//! be a later state of the backup's.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use jiff::Timestamp;
use stead_backup_restic::Member;
use stead_file_tree::contents;

use crate::archive::name_of;
use crate::manifest::{Manifest, Volume};

/// Within the volume, which may be a disk of its own: its contents until they are complete.
const UNFINISHED: &str = ".stead-restore";

/// The volumes that keep their files, by name.
pub type Kept = BTreeMap<String, KeptFiles>;

#[derive(Clone, Copy)]
pub struct KeptFiles {
    /// When the first of them came, if the backup has files and all of these are younger. They may be unrelated then.
    pub all_new_since: Option<Timestamp>,
}

impl KeptFiles {
    /// `saved_at` is the time of the backup. Archives of earlier releases do not have it.
    pub fn of(oldest: Timestamp, saved: Option<&Volume>, saved_at: Option<Timestamp>) -> KeptFiles {
        let had_files = saved.is_some_and(|volume| volume.files > 0);
        KeptFiles { all_new_since: (had_files && saved_at.is_some_and(|time| time < oldest)).then_some(oldest) }
    }
}

/// Dropping this removes what is not finished.
pub struct StaticVolumes {
    manifest: Manifest,
    /// Learns what happens to each volume.
    notify: fn(std::fmt::Arguments),
    unfinished: Vec<PathBuf>,
    /// The paths that were missing. An empty directory in their place would let pods start without data.
    created: Vec<PathBuf>,
    /// The time of the oldest file of each volume that keeps its files.
    pub oldest_files: BTreeMap<String, Timestamp>,
}

impl StaticVolumes {
    pub fn of(manifest: &Manifest, notify: fn(std::fmt::Arguments)) -> StaticVolumes {
        StaticVolumes {
            manifest: manifest.clone(),
            notify,
            unfinished: Vec::new(),
            created: Vec::new(),
            oldest_files: BTreeMap::new(),
        }
    }

    /// Where to unpack a volume, if at all.
    pub fn place(&mut self, member: &str) -> Result<Option<PathBuf>> {
        let path = self
            .manifest
            .find(name_of(member))
            .and_then(|volume| volume.path.clone())
            .filter(|path| path.is_absolute());
        let path = path.with_context(|| format!("it is damaged: {member} has no path"))?;
        if !path.exists() {
            fs::create_dir_all(&path).with_context(|| format!("make {}", path.display()))?;
            self.created.push(path.clone());
        }
        let place = path.canonicalize()?.join(UNFINISHED);
        // A volume within another is part of that one's copy.
        let covers = |outer: &PathBuf, inner: &PathBuf| outer.parent().is_some_and(|outer| inner.starts_with(outer));
        if self.unfinished.iter().any(|other| covers(other, &place)) {
            return Ok(None);
        }
        for inner in self.unfinished.extract_if(.., |other| covers(&place, other)) {
            stead_io::tree::remove(inner)?;
        }
        let is_data = |entry: &fs::DirEntry| ![UNFINISHED, "lost+found"].iter().any(|name| entry.file_name() == *name);
        match (fs::read_dir(&path)?.flatten().filter(is_data).any(|entry| has_files(&entry)), place.exists()) {
            (true, true) => {
                bail!("a restore into {} was interrupted; empty that directory and try again", path.display())
            }
            (true, false) => {
                require_no_older_state(&path, self.manifest.find(name_of(member)).and_then(|one| one.last_change))?;
                (self.notify)(format_args!(
                    "stead: {} has files and stays as it is; the archive has its copy in {member}",
                    path.display()
                ));
                // With only hidden files left, its data is yet to begin.
                let oldest = contents::oldest_file(&path).unwrap_or_else(stead_io::clock::now);
                self.oldest_files.insert(name_of(member).to_owned(), oldest);
                return Ok(None);
            }
            (false, true) => stead_io::tree::remove(&place)?,
            (false, false) => {}
        }
        self.unfinished.push(place.clone());
        Ok(Some(place))
    }

    /// Places all static volumes of the manifest, for a restore from a repository. Outer ones come first, and cover
    /// those within them.
    pub fn members(&mut self) -> Result<Vec<Member>> {
        let all: BTreeSet<_> =
            self.manifest.volumes.iter().filter_map(|volume| volume.path.clone().zip(volume.member.clone())).collect();
        let member = |(_, name): (PathBuf, String)| Ok(self.place(&name)?.map(|path| Member { name, path }));
        all.into_iter().map(member).filter_map(Result::transpose).collect()
    }

    /// The names of the volumes that get the backup's files.
    pub fn refilled(&self) -> BTreeSet<String> {
        let saved = self.manifest.volumes.iter().filter(|volume| volume.path.is_some() && volume.member.is_some());
        saved.map(|volume| volume.name.clone()).filter(|name| !self.oldest_files.contains_key(name)).collect()
    }

    /// `saved_at` gives the time of a volume's backup.
    pub fn kept(&self, saved_at: impl Fn(&str) -> Option<Timestamp>) -> Kept {
        let judge = |name: &str, oldest| KeptFiles::of(oldest, self.manifest.find(name), saved_at(name));
        self.oldest_files.iter().map(|(name, oldest)| (name.clone(), judge(name, *oldest))).collect()
    }

    pub fn finish(mut self) -> Result<()> {
        self.created.clear();
        // One that fails half way keeps its mark.
        while let Some(place) = self.unfinished.pop() {
            let path = place.parent().unwrap_or(&place);
            for entry in fs::read_dir(path)?
                .flatten()
                .filter(|entry| place.join(entry.file_name()).exists() && !has_files(entry))
            {
                stead_io::tree::remove(entry.path())?;
            }
            stead_file_tree::copy::move_up(&place).with_context(|| format!("fill {}", path.display()))?;
            (self.notify)(format_args!("{} has its files again", path.display()));
        }
        Ok(())
    }
}

impl Drop for StaticVolumes {
    fn drop(&mut self) {
        self.unfinished.iter().for_each(|place| drop(stead_io::tree::remove(place)));
        self.created.iter().rev().for_each(|path| drop(fs::remove_dir(path)));
    }
}

/// Later backups of such files would push out the one that has more.
fn require_no_older_state(path: &Path, saved_change: Option<Timestamp>) -> Result<()> {
    // An archive may keep only whole seconds.
    if let Some((own, saved)) = contents::last_change(path, Timestamp::MAX).zip(saved_change)
        && own.as_second() < saved.as_second()
    {
        bail!(
            "{} has an OLDER state than the backup, as on an old image of its disk: it last changed at {own:.0}, and the \
             backup's files at {saved:.0}. To get the backup's files, move these away. To keep these, run `touch` on one \
             of them. Then run this again",
            path.display()
        );
    }
    Ok(())
}

/// Whether this is anything but a tree of empty directories.
fn has_files(entry: &fs::DirEntry) -> bool {
    let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
    !is_directory
        || !fs::read_dir(entry.path()).is_ok_and(|mut all| all.all(|one| one.is_ok_and(|one| !has_files(&one))))
}
