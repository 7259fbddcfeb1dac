//! Signals: `trap`, and Ctrl-C at a prompt.
//!
//! A signal only leaves a note. The shell looks at the notes between two commands, and while it waits for jobs.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;

use tokio::signal::unix::{SignalKind, signal};

use super::{Flow, Ran, Shell, explain};

pub const INTERRUPT: i32 = 2;
pub const PIPE: i32 = 13;
const HIGHEST: usize = 31;
/// The number under which `trap … EXIT` is kept.
const EXIT: i32 = 0;
const NAMES: [(&str, i32); 14] = [
    ("EXIT", EXIT),
    ("HUP", 1),
    ("INT", INTERRUPT),
    ("QUIT", 3),
    ("ABRT", 6),
    ("KILL", 9),
    ("USR1", 10),
    ("USR2", 12),
    ("PIPE", PIPE),
    ("ALRM", 14),
    ("TERM", 15),
    ("CHLD", 17),
    ("CONT", 18),
    ("STOP", 19),
];

static IS_CAUGHT: [AtomicBool; HIGHEST + 1] = [const { AtomicBool::new(false) }; HIGHEST + 1];
static HAS_COME: [AtomicBool; HIGHEST + 1] = [const { AtomicBool::new(false) }; HIGHEST + 1];
static IS_NEWS: AtomicBool = AtomicBool::new(false);
static INTERRUPTS: AtomicU32 = AtomicU32::new(0);
static LOCK: Mutex<()> = Mutex::new(());
static NEWS: Condvar = Condvar::new();

/// The number of a signal by its name, with or without `SIG`, or by its number.
pub fn number(name: &str) -> Option<i32> {
    let upper = name.to_ascii_uppercase();
    let plain = upper.strip_prefix("SIG").unwrap_or(&upper);
    let named = NAMES.iter().find(|(known, _)| *known == plain).map(|(_, number)| *number);
    named.or_else(|| name.parse().ok().filter(|number| (0..=HIGHEST as i32).contains(number)))
}

pub fn name(number: i32) -> String {
    let known = NAMES.iter().find(|(_, known)| *known == number);
    known.map_or_else(|| number.to_string(), |(name, _)| (*name).to_owned())
}

/// Wakes who waits for jobs.
pub fn tell() {
    let _lock = LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    NEWS.notify_all();
}

/// Waits for a result. `None`: a signal has come first.
pub fn wait_until<T>(result: impl Fn() -> Option<T>) -> Option<T> {
    let mut lock = LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        if let Some(result) = result() {
            return Some(result);
        }
        if IS_NEWS.load(Ordering::Relaxed) {
            return None;
        }
        lock = NEWS.wait(lock).unwrap_or_else(PoisonError::into_inner);
    }
}

/// How often Ctrl-C was pressed.
pub fn interrupts() -> u32 {
    INTERRUPTS.load(Ordering::Relaxed)
}

/// Notes a signal from now on instead of what it does otherwise.
///
/// # Errors
/// It cannot be caught.
pub fn catch(number: i32) -> Result<(), String> {
    let place = usize::try_from(number).ok().filter(|place| *place <= HIGHEST).ok_or("no such signal")?;
    if IS_CAUGHT[place].swap(true, Ordering::Relaxed) {
        return Ok(());
    }
    let (sender, is_ready) = sync_channel(1);
    thread::spawn(move || {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_io().build() {
            Ok(runtime) => runtime,
            Err(error) => return drop(sender.send(Err(explain(&error)))),
        };
        runtime.block_on(async {
            let mut signals = match signal(SignalKind::from_raw(number)) {
                Ok(signals) => signals,
                Err(error) => return drop(sender.send(Err(explain(&error)))),
            };
            let _ = sender.send(Ok(()));
            while signals.recv().await.is_some() {
                note(place);
            }
        });
    });
    is_ready.recv().unwrap_or_else(|_| Err("the signal cannot be caught".into()))
}

fn note(place: usize) {
    HAS_COME[place].store(true, Ordering::Relaxed);
    INTERRUPTS.fetch_add(u32::from(place == INTERRUPT as usize), Ordering::Relaxed);
    IS_NEWS.store(true, Ordering::Relaxed);
    tell();
}

/// Notes a signal that the shell sends to itself, so that the next command comes after its trap. Returns whether it is
/// caught.
pub fn note_own(number: i32) -> bool {
    let place =
        usize::try_from(number).ok().filter(|place| *place <= HIGHEST && IS_CAUGHT[*place].load(Ordering::Relaxed));
    place.map(note).is_some()
}

/// What to do at which signal. Nothing to do means that the signal is ignored.
#[derive(Clone, Debug, Default)]
pub struct Traps(BTreeMap<i32, String>);

impl Traps {
    /// A subshell keeps what is ignored.
    pub fn in_subshell(&self) -> Traps {
        Traps(self.0.iter().filter(|(_, action)| action.is_empty()).map(|(n, a)| (*n, a.clone())).collect())
    }
}

impl Shell {
    /// Does what signals since the last command ask for.
    pub(super) fn follow_signals(&mut self) -> Ran {
        self.check_job()?;
        if self.is_interactive && self.interrupts != interrupts() {
            self.status = 128 + INTERRUPT;
            return Err(Flow::Interrupt);
        }
        // Signals are the process's, and so the first shell's.
        if self.is_subshell || !IS_NEWS.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        for number in 1..=HIGHEST as i32 {
            if !HAS_COME[number as usize].swap(false, Ordering::Relaxed) {
                continue;
            }
            match self.traps.0.get(&number).cloned() {
                Some(action) => self.run_trap(&action)?,
                None if self.is_interactive => {}
                None => {
                    self.status = 128 + number;
                    return Err(Flow::Exit);
                }
            }
        }
        Ok(())
    }

    fn run_trap(&mut self, action: &str) -> Ran {
        let status = self.status;
        self.run_text(action)?;
        self.status = status;
        Ok(())
    }

    /// Does what `trap … EXIT` asks for, once.
    pub(super) fn run_exit_trap(&mut self) {
        if let Some(action) = self.traps.0.remove(&EXIT) {
            let status = self.status;
            if self.run_text(&action) != Err(Flow::Exit) {
                self.status = status;
            }
        }
    }

    /// `trap ACTION SIGNAL…`, `trap - SIGNAL…`, or `trap` alone, which shows all.
    pub(super) fn trap(&mut self, words: &[String]) -> Ran {
        let Some((action, mut names)) = words.split_first() else {
            let quoted = |action: &String| action.replace('\'', "'\\''");
            let all =
                self.traps.0.iter().map(|(number, action)| format!("trap -- '{}' {}\n", quoted(action), name(*number)));
            let all: String = all.collect();
            return self.print(&all);
        };
        let resets = action == "-" || names.is_empty();
        if names.is_empty() {
            names = words;
        }
        for name in names {
            let Some(number) = number(name) else {
                self.complain(&format!("trap: {name}: invalid signal specification"));
                self.status = 1;
                continue;
            };
            if resets {
                self.traps.0.remove(&number);
                continue;
            }
            if number != EXIT {
                let caught = if self.is_subshell { Err("a subshell gets no signals".into()) } else { catch(number) };
                if let Err(why) = caught {
                    self.complain(&format!("trap: {name}: {why}"));
                    self.status = 1;
                    continue;
                }
            }
            self.traps.0.insert(number, action.clone());
        }
        Ok(())
    }
}
