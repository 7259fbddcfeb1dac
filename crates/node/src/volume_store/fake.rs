//! The volumes of a fake machine.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Error, ErrorKind, Result};
use std::path::Path;

use stead_kinds::persistentvolume::identity::Identity;

use super::{Arrival, VolumeStore, name_of};
use crate::action::{Action, HostPathKind, VolumeSource};

#[derive(Clone, Debug, Default, PartialEq)]
pub struct FakeVolumes {
    /// The writes that each directory has, by the name of a volume or by `.move-UID/NAME`.
    pub directories: BTreeMap<String, Vec<u64>>,
    pub identities: BTreeMap<String, Identity>,
    pub arrivals: BTreeMap<String, Arrival>,
    /// After so many more steps every step fails, as if the process had died.
    pub steps_left: Option<u32>,
    seed: u64,
    tokens: u64,
}

impl FakeVolumes {
    /// Each machine needs another seed.
    pub fn new(seed: u64) -> FakeVolumes {
        FakeVolumes { seed, ..FakeVolumes::default() }
    }

    /// Does to the directories what the real host does for an action.
    pub(crate) fn apply(&mut self, action: &Action) -> Result<()> {
        match action {
            Action::EnsureVolumes { volumes, .. } => {
                for volume in volumes {
                    match &volume.source {
                        VolumeSource::HostPath { path, kind: HostPathKind::Directory } => {
                            self.contents(path)?;
                        }
                        VolumeSource::Directory { path, .. } | VolumeSource::Disk { path, .. } => {
                            self.require_open(name_of(path))?;
                            self.directories.entry(name_of(path).to_owned()).or_default();
                        }
                        _ => {}
                    }
                }
            }
            Action::FindDirectory { path } => {
                self.contents(path)?;
            }
            Action::DeleteDirectory { path, owner } if self.belongs_to(name_of(path), owner)? => {
                self.remove(name_of(path))?;
                self.identities.remove(name_of(path));
            }
            Action::CopyDirectory { from, to, is_unused } if !self.has_directory(name_of(to))? => {
                self.require_open(name_of(from))?;
                if *is_unused {
                    self.directories.entry(name_of(from).to_owned()).or_default();
                }
                let contents = self.contents(from)?.clone();
                self.directories.insert(name_of(to).to_owned(), contents);
            }
            _ => {}
        }
        Ok(())
    }

    fn contents(&self, path: &Path) -> Result<&Vec<u64>> {
        self.directories.get(name_of(path)).ok_or_else(|| Error::other(format!("{} is missing", path.display())))
    }

    fn step(&mut self) -> Result<()> {
        if let Some(left) = &mut self.steps_left {
            *left = left.checked_sub(1).ok_or(ErrorKind::Interrupted)?;
        }
        Ok(())
    }
}

fn top_of(path: &str) -> &str {
    path.split_once('/').map_or(path, |(top, _)| top)
}

impl VolumeStore for FakeVolumes {
    fn names(&self) -> Result<Vec<String>> {
        let names: BTreeSet<&str> = self.directories.keys().map(|path| top_of(path)).collect();
        Ok(names.into_iter().map(str::to_owned).collect())
    }

    fn has_directory(&self, name: &str) -> Result<bool> {
        Ok(self.directories.contains_key(name))
    }

    fn has_staged(&self, staged: &Path) -> Result<bool> {
        self.has_directory(&staged.to_string_lossy())
    }

    fn read(&self, name: &str) -> Result<Option<Identity>> {
        Ok(self.identities.get(name).cloned())
    }

    fn write(&mut self, name: &str, identity: &Identity) -> Result<()> {
        self.step()?;
        self.identities.insert(name.to_owned(), identity.clone());
        Ok(())
    }

    fn rename(&mut self, staged: &Path, name: &str) -> Result<()> {
        self.step()?;
        let contents = self.directories.remove(&*staged.to_string_lossy()).ok_or(ErrorKind::NotFound)?;
        self.directories.insert(name.to_owned(), contents);
        Ok(())
    }

    fn remove(&mut self, name: &str) -> Result<()> {
        self.step()?;
        self.directories.retain(|path, _| top_of(path) != name);
        Ok(())
    }

    fn arrival(&self, name: &str) -> Result<Option<Arrival>> {
        Ok(self.arrivals.get(name).copied())
    }

    fn forget_arrival(&mut self, name: &str) -> Result<()> {
        self.step()?;
        self.arrivals.remove(name);
        Ok(())
    }

    fn make_orphan(&mut self, name: &str) -> Result<()> {
        let orphan = format!("{name}.old-{}", self.new_token()?);
        self.rename(Path::new(name), &orphan)
    }

    fn new_token(&mut self) -> Result<String> {
        self.tokens += 1;
        Ok(format!("{:x}-{}", self.seed, self.tokens))
    }
}
