//! Keeps the containers of some volumes as they are while those are copied: none starts, stops, or is paused or
//! unpaused by people. Containers of other volumes neither wait for the copy nor hold it up.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a copy waits for the gate. Further containers of its volumes wait, too, so it gives up soon and retries.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Gate {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The changes of containers that are under way.
    changes: Vec<Arc<Scope>>,
    /// The directories of the copies that have closed the gate, or wait to do so.
    copies: Vec<Arc<[PathBuf]>>,
    /// A pod may have volumes of two copies, so a node has one pause at a time.
    is_closed: bool,
}

/// The volumes that a change concerns.
enum Scope {
    All,
    Paths(Vec<PathBuf>),
}

impl Scope {
    fn touches(&self, directories: &[PathBuf]) -> bool {
        let Scope::Paths(paths) = self else { return true };
        paths.iter().any(|path| directories.iter().any(|directory| path.starts_with(directory)))
    }
}

/// Somebody starts, stops, pauses or unpauses containers.
pub(crate) struct Change<'a> {
    gate: &'a Gate,
    scope: Arc<Scope>,
}

/// No container of these directories changes until this is dropped.
pub(crate) struct Closed<'a> {
    gate: &'a Gate,
    directories: Arc<[PathBuf]>,
}

impl Gate {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until no copy needs any container as it is.
    pub fn enter(&self) -> Change<'_> {
        self.enter_with(Scope::All)
    }

    /// Waits until no copy needs the containers of these paths as they are.
    pub fn enter_for(&self, paths: Vec<PathBuf>) -> Change<'_> {
        self.enter_with(Scope::Paths(paths))
    }

    fn enter_with(&self, scope: Scope) -> Change<'_> {
        let scope = Arc::new(scope);
        let is_copied = |state: &mut State| state.copies.iter().any(|directories| scope.touches(directories));
        let mut state = self.changed.wait_while(self.state(), is_copied).unwrap_or_else(PoisonError::into_inner);
        state.changes.push(Arc::clone(&scope));
        Change { gate: self, scope }
    }

    /// Waits for the changes that concern these directories, and for the pause of another copy.
    ///
    /// # Errors
    /// [`io::ErrorKind::ResourceBusy`] after a timeout.
    pub fn close(&self, directories: &[PathBuf]) -> io::Result<Closed<'_>> {
        self.close_within(directories.into(), CLOSE_TIMEOUT)
    }

    fn close_within(&self, directories: Arc<[PathBuf]>, timeout: Duration) -> io::Result<Closed<'_>> {
        let mut state = self.state();
        state.copies.push(Arc::clone(&directories));
        let is_changing = |state: &State| state.changes.iter().any(|scope| scope.touches(&directories));
        let waited = self.changed.wait_timeout_while(state, timeout, |state| state.is_closed || is_changing(state));
        let (mut state, outcome) = waited.unwrap_or_else(PoisonError::into_inner);
        if !outcome.timed_out() {
            state.is_closed = true;
            return Ok(Closed { gate: self, directories });
        }
        state.copies.retain(|other| !Arc::ptr_eq(other, &directories));
        self.changed.notify_all();
        let why = if is_changing(&state) { "a container takes too long to start" } else { "another copy pauses pods" };
        Err(io::Error::new(io::ErrorKind::ResourceBusy, why))
    }
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        self.gate.state().changes.retain(|other| !Arc::ptr_eq(other, &self.scope));
        self.gate.changed.notify_all();
    }
}

impl Drop for Closed<'_> {
    fn drop(&mut self) {
        let mut state = self.gate.state();
        state.is_closed = false;
        state.copies.retain(|other| !Arc::ptr_eq(other, &self.directories));
        self.gate.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn containers_change_before_or_after_a_copy() {
        let gate = Gate::default();
        let (log, logged) = channel();
        let change = gate.enter();
        std::thread::scope(|scope| {
            for copy in ["first copy", "second copy"] {
                let (log, gate) = (log.clone(), &gate);
                scope.spawn(move || {
                    let closed = gate.close(&["/a".into()]).unwrap();
                    log.send(format!("{copy} begins")).unwrap();
                    let log = log.clone();
                    scope.spawn(move || {
                        let _change = gate.enter();
                        log.send("change".to_owned()).unwrap();
                    });
                    std::thread::yield_now();
                    assert!(gate.state().changes.is_empty());
                    drop(closed);
                });
            }
            log.send("change".to_owned()).unwrap();
            drop(change);
        });
        let lines: Vec<String> = logged.try_iter().collect();
        assert_eq!((lines.len(), lines[0].as_str()), (5, "change"), "{lines:?}");
    }

    #[test]
    fn a_start_that_hangs_holds_up_only_the_copies_of_its_volumes() {
        let gate = Gate::default();
        let close = |path: &str| gate.close_within([path.into()].into(), Duration::from_millis(1));
        let hanging = gate.enter_for(vec!["/volumes/a/inner".into()]);
        assert_eq!(close("/volumes/a").err().unwrap().kind(), io::ErrorKind::ResourceBusy);
        let other = close("/volumes/ab").unwrap();
        drop(gate.enter_for(vec!["/volumes/a".into()]));
        drop(hanging);
        assert!(close("/volumes/a").is_err(), "a node has one pause at a time");
        drop(other);
        assert!(close("/volumes/a").is_ok());
    }
}
