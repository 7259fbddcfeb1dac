//! Stops the processes of a cgroup where they are, and lets them go on.
//!
//! Only the kernel remembers which containers are paused, so no record can disagree with it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{Cgroups, imitation, is_gone};

/// How long the kernel may take until every process stands still. One that waits for a dead disk does not.
const FREEZE_WAIT: Duration = Duration::from_secs(5);
const LOOK_PAUSE: Duration = Duration::from_millis(2);

/// The files of a cgroup version: where to write what, and where the kernel tells that it is so.
struct Files {
    switch: &'static str,
    frozen: &'static str,
    thawed: &'static str,
    told: &'static str,
    told_frozen: &'static str,
}

const V1: Files =
    Files { switch: "freezer.state", frozen: "FROZEN", thawed: "THAWED", told: "freezer.state", told_frozen: "FROZEN" };
const V2: Files =
    Files { switch: "cgroup.freeze", frozen: "1", thawed: "0", told: "cgroup.events", told_frozen: "frozen 1" };

impl Cgroups {
    fn freezer(&self, group: &str) -> Option<(PathBuf, Files)> {
        Some((self.controller_dir("freezer", group)?, if self.is_v2 { V2 } else { V1 }))
    }

    /// Whether somebody has frozen this cgroup.
    pub fn is_frozen(&self, group: &str) -> bool {
        if let Some(group) = self.imitation(group) {
            return imitation::is_frozen(&group);
        }
        self.freezer(group).is_some_and(|(dir, files)| is_frozen(&dir, &files))
    }

    /// Freezes a cgroup and returns when all of its processes stand still. One that is gone has none.
    pub fn freeze(&self, group: &str) -> io::Result<()> {
        let freezer = self.freezer(group);
        let (dir, files) =
            freezer.ok_or_else(|| io::Error::other("this machine has no freezer: mount its cgroup controller"))?;
        let outcome = if self.are_imitated { imitation::freeze(&dir) } else { freeze(group, &dir, &files) };
        match outcome {
            Err(error) if is_gone(&error) => Ok(()),
            outcome => outcome,
        }
    }

    /// Lets the processes of a cgroup and of those below it go on. Frozen ones follow no signal, and on v1 they do not
    /// even die.
    pub fn thaw(&self, group: &str) -> io::Result<()> {
        match self.freezer(group) {
            Some((dir, _)) if self.are_imitated => imitation::thaw(&dir),
            Some((dir, files)) => thaw(&dir, &files),
            None => Ok(()),
        }
    }
}

fn freeze(group: &str, dir: &Path, files: &Files) -> io::Result<()> {
    let until = Instant::now() + FREEZE_WAIT;
    loop {
        // On v1, a process that came meanwhile takes another request.
        fs::write(dir.join(files.switch), files.frozen)?;
        if fs::read_to_string(dir.join(files.told))?.lines().any(|line| line == files.told_frozen) {
            return Ok(());
        }
        if Instant::now() > until {
            fs::write(dir.join(files.switch), files.thawed)?;
            return Err(io::Error::other(format!("the processes of cgroup {group} do not stand still")));
        }
        std::thread::sleep(LOOK_PAUSE);
    }
}

fn is_frozen(dir: &Path, files: &Files) -> bool {
    fs::read_to_string(dir.join(files.switch))
        .is_ok_and(|state| !state.trim().is_empty() && state.trim() != files.thawed)
}

fn thaw(dir: &Path, files: &Files) -> io::Result<()> {
    if is_frozen(dir, files) {
        match fs::write(dir.join(files.switch), files.thawed) {
            Err(error) if !is_gone(&error) => return Err(error),
            _ => {}
        }
    }
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            thaw(&entry.path(), files)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// cgroup v2 as the kernel documents it (cgroup-v2.rst), with plain files.
    #[test]
    fn a_cgroup_of_version_2_is_frozen_and_thawed_with_those_below() {
        let root = std::env::temp_dir().join(format!("stead-freezer-{}", std::process::id()));
        fs::create_dir_all(root.join("pod/main")).unwrap();
        for (file, text) in [("cgroup.freeze", "0\n"), ("cgroup.events", "populated 1\nfrozen 1\n")] {
            fs::write(root.join("pod/main").join(file), text).unwrap();
        }
        let groups = Cgroups { are_imitated: false, is_v2: true, roots: vec![root.clone()] };
        assert!(!groups.is_frozen("/pod/main") && !groups.is_frozen("/pod"));
        groups.freeze("/pod/main").unwrap();
        assert!(groups.is_frozen("/pod/main"));
        groups.thaw("/pod").unwrap();
        assert!(!groups.is_frozen("/pod/main"));
        groups.thaw("/gone").unwrap();
        fs::remove_dir_all(root).unwrap();
    }
}
