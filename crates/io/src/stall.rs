//! Deadlines for work that may hang in the kernel, as on a frozen file system or a mount whose server is off.
//!
//! Progress is processor time, so long work needs no longer deadline: a thread has stalled when it has slept for the
//! whole limit without using one tick of 10 ms, and so have the programs that it has started. The retries of a hard NFS
//! mount take far less than that.
//!
//! Nothing can interrupt such a thread. Its part counts as stuck until it returns, and further work for that part fails
//! at once. So threads do not pile up, no work overtakes work that was given up, and work resumes when the part does.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread::Builder;
use std::time::{Duration, Instant};

/// Polls are counted in place of time, so a process that was stopped does not blame its disks.
const POLLS: u32 = 10;

static STUCK: Mutex<Vec<Weak<str>>> = Mutex::new(Vec::new());

/// A part counts as stuck while this exists. Its name is the subject of the error, as in "disk fast".
pub struct Stuck {
    _part: Arc<str>,
}

impl Stuck {
    pub fn new(part: &str) -> Stuck {
        let part = Arc::from(part);
        stuck().push(Arc::downgrade(&part));
        Stuck { _part: part }
    }
}

fn stuck() -> MutexGuard<'static, Vec<Weak<str>>> {
    let mut all = STUCK.lock().unwrap_or_else(PoisonError::into_inner);
    all.retain(|part| part.strong_count() > 0);
    all
}

/// It has the kind [`ErrorKind::TimedOut`].
pub fn error(part: &str) -> Error {
    Error::new(ErrorKind::TimedOut, format!("{part} does not respond"))
}

/// Fails while the part is stuck.
pub fn require(part: &str) -> Result<()> {
    let is_stuck = stuck().iter().filter_map(Weak::upgrade).any(|other| *other == *part);
    if is_stuck { Err(error(part)) } else { Ok(()) }
}

/// Runs work on another thread, and fails if that stalls. The work then still goes on when the part responds.
pub fn within<T: Send + 'static>(part: &str, limit: Duration, work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    #[derive(Default)]
    struct Shared {
        thread: OnceLock<Option<Thread>>,
        stuck: OnceLock<Stuck>,
    }
    require(part)?;
    let shared = Arc::new(Shared::default());
    let of_thread = Arc::clone(&shared);
    let (running, ended) = sync_channel(0);
    let thread = Builder::new().name("may-stall".into()).spawn(move || {
        let _running = running;
        of_thread.thread.get_or_init(|| Thread::current().ok());
        work()
    })?;
    if stalls(&ended, limit, || shared.thread.get()?.as_ref()?.ticks_asleep()) {
        shared.stuck.get_or_init(|| Stuck::new(part));
        return Err(error(part));
    }
    Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
}

/// Runs work on this thread. If it stalls, another thread calls `give_up`, whose value is kept until the work returns.
/// The outcome is then `None`.
pub fn watch<T, K: Send>(
    limit: Duration,
    work: impl FnOnce() -> T,
    give_up: impl FnOnce() -> K + Send,
) -> Result<Option<T>> {
    let thread = Thread::current()?;
    std::thread::scope(|scope| {
        let (running, ended) = sync_channel(0);
        let watchdog = move || stalls(&ended, limit, || thread.ticks_asleep()).then(give_up);
        let watchdog = Builder::new().name("stall-watchdog".into()).spawn_scoped(scope, watchdog)?;
        let outcome = work();
        drop(running);
        Ok(matches!(watchdog.join(), Ok(None)).then_some(outcome))
    })
}

/// Runs work on this thread to its end. If it stalls, another thread calls `tell`.
pub fn report<T>(limit: Duration, work: impl FnOnce() -> T, tell: impl FnOnce() + Send) -> T {
    let Ok(thread) = Thread::current() else { return work() };
    std::thread::scope(|scope| {
        let (_running, ended) = sync_channel(0);
        let watchdog = move || stalls(&ended, limit, || thread.ticks_asleep()).then(tell);
        // The work has to be done, also without a watchdog.
        let _ = Builder::new().name("stall-watchdog".into()).spawn_scoped(scope, watchdog);
        work()
    })
}

/// Finds out whether a thread of another process hangs on a disk, whatever its other threads do.
pub struct Process {
    id: u32,
    limit: Duration,
    last_poll: Instant,
    /// By the id of each thread that was in an uninterruptible sleep.
    blocked: BTreeMap<String, Blocked>,
}

struct Blocked {
    ticks: u64,
    polls: u32,
}

impl Process {
    pub fn new(id: u32, limit: Duration) -> Process {
        Process { id, limit, last_poll: Instant::now(), blocked: BTreeMap::new() }
    }

    /// Has to be asked regularly.
    pub fn has_stalled(&mut self) -> bool {
        if self.last_poll.elapsed() < self.limit / POLLS {
            return false;
        }
        self.last_poll = Instant::now();
        let before = std::mem::take(&mut self.blocked);
        for task in fs::read_dir(format!("/proc/{}/task", self.id)).into_iter().flatten().flatten() {
            let text = fs::read_to_string(task.path().join("stat")).unwrap_or_default();
            if let Some(Stat { state: "D", ticks }) = Stat::parse(&text) {
                let id = task.file_name().to_string_lossy().into_owned();
                let polls = before.get(&id).filter(|known| known.ticks == ticks).map_or(0, |known| known.polls + 1);
                self.blocked.insert(id, Blocked { ticks, polls });
            }
        }
        self.blocked.values().any(|thread| thread.polls >= POLLS)
    }
}

/// Waits until a thread has stalled, or has dropped its end of the channel.
fn stalls(ended: &Receiver<()>, limit: Duration, ticks_asleep: impl Fn() -> Option<u64>) -> bool {
    let mut last = None;
    let mut idle_polls = 0;
    while ended.recv_timeout(limit / POLLS) == Err(RecvTimeoutError::Timeout) {
        let ticks = ticks_asleep();
        idle_polls = if ticks.is_some() && ticks == last { idle_polls + 1 } else { 0 };
        if idle_polls == POLLS {
            return true;
        }
        last = ticks;
    }
    false
}

/// The files in `/proc` through which one thread watches another.
struct Thread {
    stat: File,
    /// A kernel may lack this one.
    children: Option<File>,
}

impl Thread {
    fn current() -> Result<Thread> {
        Ok(Thread {
            stat: File::open("/proc/thread-self/stat")?,
            children: File::open("/proc/thread-self/children").ok(),
        })
    }

    /// Its processor time with that of its children, unless one of them runs or waits for a processor.
    fn ticks_asleep(&self) -> Option<u64> {
        let mut texts = vec![read_start(&self.stat)?];
        for child in self.children.as_ref().and_then(read_start).unwrap_or_default().split_whitespace() {
            texts.extend(fs::read_to_string(format!("/proc/{child}/stat")));
        }
        texts.iter().map(|text| Stat::parse(text).filter(|stat| stat.state != "R").map(|stat| stat.ticks)).sum()
    }
}

fn read_start(file: &File) -> Option<String> {
    let mut buffer = [0; 512];
    let length = file.read_at(&mut buffer, 0).ok()?;
    Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// See proc_pid_stat(5).
struct Stat<'a> {
    state: &'a str,
    ticks: u64,
}

impl Stat<'_> {
    fn parse(text: &str) -> Option<Stat<'_>> {
        let mut fields = text.rsplit_once(") ")?.1.split(' ');
        let state = fields.next()?;
        let user: u64 = fields.nth(10)?.parse().ok()?;
        let system: u64 = fields.next()?.parse().ok()?;
        Some(Stat { state, ticks: user + system })
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const LIMIT: Duration = Duration::from_millis(50);

    #[test]
    fn a_stuck_part_takes_no_work_until_it_responds() {
        let (thaw, frozen) = sync_channel::<()>(0);
        let stalled = within("disk a", LIMIT, move || frozen.recv());
        assert_eq!(stalled.unwrap_err().to_string(), "disk a does not respond");
        assert!(within("disk a", LIMIT, || 1).is_err());
        assert_eq!(within("disk b", LIMIT * 100, || 2).unwrap(), 2);
        drop(thaw);
        while require("disk a").is_err() {
            std::thread::yield_now();
        }
        assert_eq!(within("disk a", LIMIT * 100, || 3).unwrap(), 3);
    }

    #[test]
    fn only_work_without_progress_is_given_up() {
        let begin = Instant::now();
        let busy = || while begin.elapsed() < LIMIT * 4 {};
        assert_eq!(watch(LIMIT, busy, || ()).unwrap(), Some(()));
        let (thaw, frozen) = sync_channel(0);
        let work = || {
            frozen.recv().unwrap();
            assert!(require("disk c").is_err());
        };
        assert_eq!(watch(LIMIT, work, || (Stuck::new("disk c"), thaw.send(()))).unwrap(), None);
        assert!(require("disk c").is_ok());
    }

    #[test]
    fn a_program_is_reported_only_without_progress() {
        let (thaw, frozen) = sync_channel(0);
        assert_eq!(report(LIMIT, || frozen.recv().unwrap(), || thaw.send(7).unwrap()), 7);
        let busy = || Command::new("bash").args(["-c", "while [ $SECONDS -lt 2 ]; do :; done"]).status().unwrap();
        assert!(report(LIMIT, busy, || panic!("it is at work")).success());
    }

    #[test]
    fn a_process_that_only_sleeps_has_not_stalled() {
        let mut sleeper = Command::new("sleep").arg("0.3").spawn().unwrap();
        let mut process = Process::new(sleeper.id(), LIMIT * 2);
        while sleeper.try_wait().unwrap().is_none() {
            assert!(!process.has_stalled());
        }
    }
}
