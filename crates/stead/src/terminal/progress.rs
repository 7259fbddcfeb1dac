//! Shows on standard error that a command is at work, once it has taken a second: a bar on a terminal, otherwise a line
//! now and then.

use std::io::{IsTerminal, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

const QUIET: Duration = Duration::from_secs(1);
const FRAME: Duration = Duration::from_millis(100);
const LINE_PAUSE: Duration = Duration::from_secs(5);
const CELLS: usize = 20;

/// Bytes done, and bytes in all if that is known.
#[derive(Default)]
pub struct Progress {
    done: AtomicU64,
    all: AtomicU64,
}

impl Progress {
    pub fn set(&self, done: u64, all: u64) {
        self.done.store(done, Ordering::Relaxed);
        self.all.store(all, Ordering::Relaxed);
    }

    /// The bar and the figures. Without a total, a mark travels along the bar.
    fn draw(&self, elapsed: Duration) -> (String, String) {
        let (done, all, seconds) =
            (self.done.load(Ordering::Relaxed), self.all.load(Ordering::Relaxed), elapsed.as_secs());
        match (done.min(all) * CELLS as u64).checked_div(all) {
            Some(filled) => ("=".repeat(filled as usize), format!("{} of {} MB, {seconds} s", done >> 20, all >> 20)),
            None => (" ".repeat(elapsed.div_duration_f32(FRAME) as usize % CELLS) + "=", format!("{seconds} s")),
        }
    }
}

pub fn during<T>(what: &str, work: impl FnOnce(&Progress) -> T) -> T {
    let (progress, begun) = (&Progress::default(), Instant::now());
    std::thread::scope(|scope| {
        let (_working, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            let (mut out, mut pause) = (std::io::stderr(), QUIET);
            while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                let (bar, figures) = progress.draw(begun.elapsed());
                pause = if out.is_terminal() { FRAME } else { LINE_PAUSE };
                let _ = if out.is_terminal() {
                    write!(out, "\r[{bar:CELLS$}] {figures}: {what:.30}\x1b[K")
                } else {
                    writeln!(out, "{what}: {figures}")
                };
            }
            if pause == FRAME {
                let _ = write!(out, "\r\x1b[K");
            }
        });
        work(progress)
    })
}
