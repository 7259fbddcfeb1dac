//! Groups of processes for a user who has no cgroup. They can be listed, measured and paused, and have no limits.
//!
//! A group is a directory. Each container has a cgroup namespace of its own, which is pinned there so that its number
//! is not used again. The group's members are the processes in that namespace, and their descendants.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::usage::Usage;
use crate::{mount, record};

/// No container has a dot in its name.
const PIN: &str = "cgroup.namespace";
const FROZEN: &str = "cgroup.frozen";
/// The parent in a `vfork` cannot stop while its child is stopped. So all go on after this time, and it is tried again.
const ATTEMPT: Duration = Duration::from_secs(1);
const ATTEMPTS_MAX: u32 = 5;
const POLL: Duration = Duration::from_millis(1);

/// From `/proc/PID/stat`.
pub struct Process {
    pub pid: i32,
    pub parent: i32,
    pub session: i32,
    is_still: bool,
    /// With those of the children that it has waited for.
    ticks: u64,
    pages: u64,
}

impl Process {
    /// `None` if it has ended, or /proc hides it.
    fn read(directory: &Path) -> io::Result<Option<Process>> {
        match fs::read(directory.join("stat")) {
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESRCH | libc::EPERM)) => Ok(None),
            text => Ok(Process::parse(&String::from_utf8_lossy(&text?))),
        }
    }

    fn parse(text: &str) -> Option<Process> {
        let fields: Vec<&str> = text.rsplit_once(") ")?.1.split(' ').collect();
        Some(Process {
            pid: text.split(' ').next()?.parse().ok()?,
            parent: fields.get(1)?.parse().ok()?,
            session: fields.get(3)?.parse().ok()?,
            is_still: matches!(fields[0], "T" | "t" | "Z" | "X"),
            ticks: fields.get(11..15)?.iter().flat_map(|ticks| ticks.parse::<u64>()).sum(),
            pages: fields.get(21)?.parse().ok()?,
        })
    }

    fn threads(&self) -> impl Iterator<Item = PathBuf> {
        fs::read_dir(format!("/proc/{}/task", self.pid)).into_iter().flatten().flatten().map(|thread| thread.path())
    }

    fn namespace(&self) -> Option<u64> {
        let of = |directory: PathBuf| Some(fs::metadata(directory.join("ns/cgroup")).ok()?.ino());
        // The first thread may have ended before the others.
        of(format!("/proc/{}", self.pid).into()).or_else(|| self.threads().find_map(of))
    }

    fn has_stopped(&self) -> bool {
        self.is_still
            && self.threads().all(|path| Process::read(&path).is_ok_and(|thread| thread.is_none_or(|one| one.is_still)))
    }

    fn signal(&self, signal: Signal) {
        // It may have ended.
        let _ = Pid::from_raw(self.pid).map(|pid| kill_process(pid, signal));
    }
}

pub fn all_processes() -> io::Result<Vec<Process>> {
    let mut all = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        if entry.file_name().as_encoded_bytes()[0].is_ascii_digit() {
            all.extend(Process::read(&entry.path())?);
        }
    }
    Ok(all)
}

/// The group and all below it.
fn tree(group: &Path) -> io::Result<Vec<PathBuf>> {
    let mut all = vec![group.to_owned()];
    for name in record::names_in(group)? {
        all.extend(tree(&group.join(name))?);
    }
    Ok(all)
}

pub fn pin(group: &Path, pid: Pid) -> io::Result<()> {
    remove(group)?;
    fs::create_dir_all(group)?;
    File::create(group.join(PIN))?;
    Ok(rustix::mount::mount_bind(format!("/proc/{}/ns/cgroup", pid.as_raw_nonzero()), group.join(PIN))?)
}

pub fn remove(group: &Path) -> io::Result<()> {
    for directory in tree(group)? {
        mount::unmount(&directory.join(PIN))?;
    }
    record::remove_all(group)
}

/// Parents come before their children.
pub fn members(group: &Path) -> io::Result<Vec<Process>> {
    // They stay open, so that no other container gets their numbers meanwhile.
    let pins: Vec<File> = tree(group)?.iter().flat_map(|directory| File::open(directory.join(PIN))).collect();
    if pins.is_empty() {
        return Ok(Vec::new());
    }
    let namespaces: BTreeSet<u64> = pins.iter().flat_map(File::metadata).map(|pin| pin.ino()).collect();
    let mut rest = all_processes()?;
    let is_inside = |one: &&Process| one.namespace().is_some_and(|namespace| namespaces.contains(&namespace));
    let inside: BTreeSet<i32> = rest.iter().filter(is_inside).map(|one| one.pid).collect();
    let mut found: Vec<Process> =
        rest.extract_if(.., |one| inside.contains(&one.pid) && !inside.contains(&one.parent)).collect();
    let mut visited = 0;
    while let Some(parent) = found.get(visited).map(|one| one.pid) {
        found.extend(rest.extract_if(.., |one| one.parent == parent));
        visited += 1;
    }
    Ok(found)
}

/// Shared memory counts once for each process that maps it.
pub fn usage(group: &Path) -> io::Result<Usage> {
    fs::metadata(group)?;
    let members = members(group)?;
    let ticks: u64 = members.iter().map(|one| one.ticks).sum();
    let bytes = members.iter().map(|one| one.pages).sum::<u64>() * rustix::param::page_size() as u64;
    let cpu = Duration::from_millis(ticks * 1000 / super::usage::TICKS);
    Ok(Usage { cpu, working_set: bytes, memory: bytes, rss: bytes })
}

pub fn is_frozen(group: &Path) -> bool {
    group.join(FROZEN).exists()
}

pub fn stands_still(group: &Path) -> io::Result<bool> {
    Ok(members(group)?.iter().all(Process::has_stopped))
}

/// Parents stop first and go on last, so that a shell does not take its job for suspended.
pub fn freeze(group: &Path) -> io::Result<()> {
    let entrance = File::open(group)?;
    entrance.lock()?;
    for _ in 0..ATTEMPTS_MAX {
        File::create(group.join(FROZEN))?;
        let begun = Instant::now();
        while begun.elapsed() < ATTEMPT {
            let members = members(group)?;
            // The second look finds a child that was born during the first.
            if members.iter().all(Process::has_stopped) && stands_still(group)? {
                return Ok(());
            }
            members.iter().for_each(|one| one.signal(Signal::STOP));
            std::thread::sleep(POLL);
        }
        thaw(group)?;
    }
    Err(io::Error::other("the processes of a container do not stop, and no cgroup is delegated that could freeze them"))
}

pub fn thaw(group: &Path) -> io::Result<()> {
    for directory in tree(group)?.iter().filter(|directory| is_frozen(directory)) {
        members(directory)?.iter().rev().for_each(|one| one.signal(Signal::CONT));
        record::remove_file(&directory.join(FROZEN))?;
    }
    Ok(())
}

/// Starts a process in the group while that is not frozen, and keeps it from freezing meanwhile.
pub fn admit<T>(group: &Path, start: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let entrance = File::open(group)?;
    entrance.lock_shared()?;
    while is_frozen(group) {
        entrance.unlock()?;
        std::thread::sleep(POLL * 20);
        entrance.lock_shared()?;
    }
    let started = start();
    entrance.unlock()?;
    started
}
