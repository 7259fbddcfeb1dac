//! restic's locks: any number of shared ones, or a single exclusive one for removing data.
//!
//! Guarantees: a task waits for the locks in its way, and ignores only stale ones. [`Lock::confirm`] fails well before
//! others may take the lock for stale.
//! Upstream: the section "Locks" of restic's design document.

use std::io::Write;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jiff::{SignedDuration, Timestamp};
use rustic_core::Id;
use serde::{Deserialize, Serialize};

use crate::backend::{LOCKS, path_in};
use crate::failure::Kind;
use crate::open::Opened;

/// How long a new file may take to show in the listings of others.
pub const SETTLE_TIME: Duration = Duration::from_millis(200);
const STALE_AFTER: SignedDuration = SignedDuration::from_mins(30);
/// The rest of the time is for clocks that differ.
const VALID_FOR: SignedDuration = SignedDuration::from_mins(22);
const REFRESH_AFTER: SignedDuration = SignedDuration::from_mins(5);
const REFRESH_POLL_INTERVAL: Duration = Duration::from_secs(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(10);
const TELL_AFTER: Duration = Duration::from_secs(3);
/// Linux gives the first PID namespace a fixed number.
const MACHINE_NAMESPACE: &str = "pid:[4026531836]";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    Shared,
    Exclusive,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct LockFile {
    pub time: Timestamp,
    pub exclusive: bool,
    pub hostname: String,
    pub username: String,
    pub pid: i32,
    /// The boot and the PID namespace in which `pid` counts. Machines and containers can share a host name.
    #[serde(default)]
    pub stead_scope: Option<String>,
    /// The first `time`, which each refresh replaces.
    #[serde(default)]
    pub stead_taken: Option<Timestamp>,
}

impl LockFile {
    pub fn own(sharing: Sharing) -> LockFile {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let namespace = std::fs::read_link("/proc/self/ns/pid").unwrap_or_default();
        LockFile {
            time: Timestamp::now(),
            exclusive: sharing == Sharing::Exclusive,
            hostname: host_name_in(&namespace),
            username: "stead".into(),
            pid: std::process::id().cast_signed(),
            stead_scope: Some(format!("{} {}", boot.trim(), namespace.display())),
            stead_taken: Some(Timestamp::now()),
        }
    }

    fn is_stale(&self, own: &LockFile) -> bool {
        let is_here = if self.stead_scope.is_some() {
            self.stead_scope == own.stead_scope
        } else {
            self.hostname == own.hostname
        };
        let process = rustix::process::Pid::from_raw(self.pid.max(0));
        let has_ended =
            || process.is_some_and(|pid| rustix::process::test_kill_process(pid) == Err(rustix::io::Errno::SRCH));
        own.time.duration_since(self.time) > STALE_AFTER || is_here && has_ended()
    }
}

/// Under one host name, restic and Stead look up each other's process ids. Across PID namespaces, as without root, they
/// would signal a stranger or take a live lock for stale. With another name only a lock's age counts.
fn host_name_in(namespace: &Path) -> String {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    if namespace == Path::new(MACHINE_NAMESPACE) { name } else { format!("{name} ({})", namespace.display()) }
}

/// Dropping this removes the lock.
pub struct Lock {
    held: Arc<Mutex<Held>>,
    /// Its end stops the thread that refreshes the lock.
    _alive: Sender<()>,
}

struct Held {
    opened: Opened,
    file: LockFile,
    /// `None` once it is released.
    id: Option<Id>,
}

impl Lock {
    pub fn take(opened: &Opened, sharing: Sharing, patience: Duration) -> Result<Lock> {
        if sharing == Sharing::Exclusive {
            // An exclusive lock that cannot be removed would stop all backups for half an hour.
            Lock::try_out(opened)?;
        }
        let begun = Instant::now();
        loop {
            wait_until_free(opened, sharing, patience.saturating_sub(begun.elapsed()))?;
            let lock = Lock::write(opened, sharing)?;
            std::thread::sleep(SETTLE_TIME);
            let survey = Survey::of(opened, sharing, lock.held().id)?;
            if survey.obstacle.is_none() {
                // restic stops even for a stale lock. A bucket that refuses one removal refuses all.
                let _ = survey.stale.iter().try_for_each(|id| opened.backend.remove(&path_in(LOCKS, id)));
                return Ok(lock);
            }
            drop(lock);
            pause_at_random(SETTLE_TIME * 5)?;
        }
    }

    pub fn try_out(opened: &Opened) -> Result<()> {
        Lock::write(opened, Sharing::Shared)?.release()
    }

    fn write(opened: &Opened, sharing: Sharing) -> Result<Lock> {
        // restic tests with SIGHUP whether the process of a lock lives. A task ends with its parent anyway.
        stead_host::ignore_hangups();
        let file = LockFile::own(sharing);
        let id = opened.backend.add(LOCKS, opened.cipher.encode(&file)?)?;
        let held = Arc::new(Mutex::new(Held { opened: opened.clone(), file, id: Some(id) }));
        let (alive, ended) = channel();
        let lock = Lock { held: held.clone(), _alive: alive };
        std::thread::Builder::new().name("lock".into()).spawn(move || {
            while ended.recv_timeout(REFRESH_POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                // The next round tries again, until `confirm` fails.
                let _ = held.lock().unwrap_or_else(PoisonError::into_inner).refresh(Timestamp::now());
            }
        })?;
        Ok(lock)
    }

    fn held(&self) -> std::sync::MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails unless the lock has been in force all the time. Call it before a step that counts on what was read.
    pub fn confirm(&self) -> Result<()> {
        self.held().confirm(Timestamp::now()).map(drop)
    }

    fn release(&self) -> Result<()> {
        let mut held = self.held();
        held.id.take().map_or(Ok(()), |id| held.opened.backend.remove(&path_in(LOCKS, &id)))
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        let _ = self.release();
    }
}

impl Held {
    fn confirm(&self, now: Timestamp) -> Result<Id> {
        let id = self.id.context("its lock is released")?;
        ensure!(now.duration_since(self.file.time) < VALID_FOR, "its lock could not be refreshed in time; try again");
        ensure!(self.opened.backend.list(LOCKS)?.contains_key(&id), "somebody has removed its lock; try again");
        Ok(id)
    }

    fn refresh(&mut self, now: Timestamp) -> Result<()> {
        if now.duration_since(self.file.time) < REFRESH_AFTER {
            return Ok(());
        }
        let old = self.confirm(now)?;
        let file = LockFile { time: now, ..self.file.clone() };
        self.id = Some(self.opened.backend.add(LOCKS, self.opened.cipher.encode(&file)?)?);
        self.file = file;
        self.opened.backend.remove(&path_in(LOCKS, &old))
    }
}

#[derive(Default)]
struct Survey {
    /// A lock that is in the way, in words.
    obstacle: Option<String>,
    /// For how long the oldest of those has been held.
    obstacle_age: Duration,
    stale: Vec<Id>,
}

impl Survey {
    fn of(opened: &Opened, sharing: Sharing, own_id: Option<Id>) -> Result<Survey> {
        let own = LockFile::own(sharing);
        let mut survey = Survey::default();
        // Some of restic's backends leave an empty file when an upload is cut.
        for (id, bytes) in
            opened.backend.read_all(LOCKS)?.iter().filter(|(id, bytes)| Some(**id) != own_id && !bytes.is_empty())
        {
            match opened.cipher.decode::<LockFile>(bytes) {
                Some(other) if other.is_stale(&own) => survey.stale.push(*id),
                Some(LockFile { exclusive, pid, hostname, time, stead_taken, .. }) if exclusive || own.exclusive => {
                    let age = own.time.duration_since(stead_taken.unwrap_or(time)).try_into().unwrap_or_default();
                    survey.obstacle_age = survey.obstacle_age.max(age);
                    survey.obstacle =
                        Some(format!("the lock of process {pid} on {hostname:?}, refreshed at {time:.0}"));
                }
                // Such a file never expires, so it stops only pruning.
                None if own.exclusive => {
                    return Err(Kind::Refused.error(format!("{} is unreadable; remove it", path_in(LOCKS, id))));
                }
                _ => {}
            }
        }
        Ok(survey)
    }
}

/// Writes nothing.
pub fn wait_until_free(opened: &Opened, sharing: Sharing, patience: Duration) -> Result<()> {
    let begun = Instant::now();
    let mut is_told = false;
    while let Survey { obstacle: Some(obstacle), obstacle_age, .. } = Survey::of(opened, sharing, None)? {
        // Each backup ends with a pruning. If each waited behind one long upload, the backups would queue behind them.
        let is_behind_long_task = sharing == Sharing::Exclusive && obstacle_age >= patience;
        if begun.elapsed() >= patience || is_behind_long_task {
            return Err(Kind::Locked.error(format!("gave up waiting for {obstacle}")));
        }
        if begun.elapsed() > TELL_AFTER && !is_told {
            let _ = writeln!(
                std::io::stderr(),
                "stead: waiting for {obstacle}; a dead task's lock expires 30 minutes after that"
            );
            is_told = true;
        }
        pause_at_random((SETTLE_TIME * 2 + begun.elapsed() / 4).min(POLL_INTERVAL_MAX))?;
    }
    Ok(())
}

/// Two tasks that have met must not meet again at each attempt.
pub fn pause_at_random(longest: Duration) -> Result<()> {
    std::thread::sleep(longest * (stead_io::random::number()? % 1000) as u32 / 1000);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Fixture;

    #[test]
    #[ignore = "needs restic"]
    fn only_shared_locks_go_together() {
        let fixture = Fixture::new();
        let take = |sharing| Lock::take(&fixture.opened(), sharing, Duration::ZERO).map_err(|error| Kind::of(&error));
        let shared = [take(Sharing::Shared).unwrap(), take(Sharing::Shared).unwrap()];
        assert_eq!(take(Sharing::Exclusive).err(), Some(Kind::Locked));
        assert!(fixture.restic("prune").unwrap_err().contains("already locked"));
        drop(shared);
        let _exclusive = take(Sharing::Exclusive).unwrap();
        assert_eq!(take(Sharing::Shared).err(), Some(Kind::Locked));
    }

    #[test]
    fn a_lock_counts_only_while_it_is_refreshed_and_present() {
        let fixture = Fixture::new();
        let lock = Lock::take(&fixture.opened(), Sharing::Shared, Duration::ZERO).unwrap();
        let after = |minutes| Timestamp::now() + SignedDuration::from_mins(minutes);
        assert!(lock.held().confirm(after(25)).is_err());
        lock.held().refresh(after(6)).unwrap();
        assert!(lock.held().confirm(after(25)).is_ok());
        assert_eq!(fixture.sh("ls repository/locks | wc -l; rm repository/locks/*"), "1\n");
        assert!(lock.held().refresh(after(12)).is_err() && lock.confirm().is_err());
    }

    #[test]
    fn a_pruning_does_not_wait_behind_a_long_task() {
        let fixture = Fixture::new();
        let opened = fixture.opened();
        let taken = Some(Timestamp::now() - SignedDuration::from_hours(2));
        let long = LockFile { stead_taken: taken, ..LockFile::own(Sharing::Shared) };
        opened.backend.add(LOCKS, opened.cipher.encode(&long).unwrap()).unwrap();
        let refusal = wait_until_free(&opened, Sharing::Exclusive, Duration::from_secs(3600)).unwrap_err();
        assert_eq!(Kind::of(&refusal), Kind::Locked);
    }

    #[test]
    fn locks_are_stale_when_old_or_of_a_dead_process_of_this_machine() {
        let own = LockFile::own(Sharing::Shared);
        let dead = LockFile { pid: i32::MAX, ..own.clone() };
        let of_restic = LockFile { stead_scope: None, ..dead.clone() };
        let of_namesake = LockFile { stead_scope: Some("another boot".into()), ..dead.clone() };
        let old = LockFile { time: own.time - SignedDuration::from_mins(31), ..own.clone() };
        assert_eq!(
            [&own, &dead, &of_restic, &of_namesake, &old].map(|lock| lock.is_stale(&own)),
            [false, true, true, false, true]
        );
    }

    #[test]
    #[ignore = "needs restic"]
    fn restic_unlock_leaves_a_live_task_alone() {
        let fixture = Fixture::new();
        let lock = Lock::take(&fixture.opened(), Sharing::Shared, Duration::ZERO).unwrap();
        let opened = fixture.opened();
        let hostname = host_name_in(Path::new("pid:[7]"));
        let without_root = LockFile { hostname, pid: i32::MAX, ..LockFile::own(Sharing::Shared) };
        let id = opened.backend.add(LOCKS, opened.cipher.encode(&without_root).unwrap()).unwrap();
        fixture.restic("unlock").unwrap();
        lock.confirm().unwrap();
        assert!(opened.backend.list(LOCKS).unwrap().contains_key(&id));
    }
}
