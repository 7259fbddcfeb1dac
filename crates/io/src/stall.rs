//! Deadlines for work that may hang in the kernel, as on a frozen file system or a mount whose server is off.
//!
//! Progress is processor time, so long work needs no longer deadline: a thread has stalled when it has slept for the
//! whole limit without using one tick of 10 ms. The retries of a hard NFS mount take far less than that.
//!
//! Nothing can interrupt such a thread. Its part counts as stuck until it returns, and further work for that part fails
//! at once. So threads do not pile up, no work overtakes work that was given up, and work resumes when the part does.

use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::FileExt;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread::Builder;
use std::time::Duration;

/// Polls are counted in place of time, so a process that was stopped does not blame its disks.
const POLLS: u32 = 10;
const OWN_STAT: &str = "/proc/thread-self/stat";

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
        stat: OnceLock<Option<File>>,
        stuck: OnceLock<Stuck>,
    }
    require(part)?;
    let shared = Arc::new(Shared::default());
    let of_thread = Arc::clone(&shared);
    let (running, ended) = sync_channel(0);
    let thread = Builder::new().name("may-stall".into()).spawn(move || {
        let _running = running;
        of_thread.stat.get_or_init(|| File::open(OWN_STAT).ok());
        work()
    })?;
    if stalls(&ended, limit, || ticks_asleep(shared.stat.get()?.as_ref()?)) {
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
    let stat = File::open(OWN_STAT)?;
    std::thread::scope(|scope| {
        let (running, ended) = sync_channel(0);
        let watchdog = move || stalls(&ended, limit, || ticks_asleep(&stat)).then(give_up);
        let watchdog = Builder::new().name("stall-watchdog".into()).spawn_scoped(scope, watchdog)?;
        let outcome = work();
        drop(running);
        Ok(matches!(watchdog.join(), Ok(None)).then_some(outcome))
    })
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

/// The processor time of a thread, unless it runs or waits for a processor. See proc_pid_stat(5).
fn ticks_asleep(stat: &File) -> Option<u64> {
    let mut buffer = [0; 512];
    let length = stat.read_at(&mut buffer, 0).ok()?;
    let text = String::from_utf8_lossy(&buffer[..length]);
    let mut fields = text.rsplit_once(") ")?.1.split(' ');
    let state = fields.next()?;
    let user: u64 = fields.nth(10)?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    (state != "R").then_some(user + system)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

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
}
