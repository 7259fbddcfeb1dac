//! Keeps a log that hangs from holding up the threads that write to it.
//!
//! A thread waits for its line, so a process that exits has nothing to flush. Once a line is late, nobody waits until
//! the log has caught up.

use std::io::Write;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_millis(500);
/// Further lines are dropped.
const BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    text: Vec<u8>,
    lines_taken: u64,
    lines_written: u64,
    lines_dropped: u64,
    is_late: bool,
}

impl Queue {
    pub fn start(log: impl Write + Send + 'static) -> std::io::Result<Arc<Queue>> {
        let queue = Arc::new(Queue::default());
        let shared = Arc::clone(&queue);
        std::thread::Builder::new().name("log".into()).spawn(move || shared.run(log))?;
        Ok(queue)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn push(&self, line: &[u8]) {
        let mut state = self.state();
        if state.text.len() >= BYTES_MAX {
            state.lines_dropped += 1;
            state.is_late = true;
            return;
        }
        state.text.extend_from_slice(line);
        state.lines_taken += 1;
        let own = state.lines_taken;
        self.changed.notify_all();
        let must_wait = |state: &mut State| !state.is_late && state.lines_written < own;
        let waited = self.changed.wait_timeout_while(state, PATIENCE, must_wait);
        let (mut state, outcome) = waited.unwrap_or_else(PoisonError::into_inner);
        state.is_late |= outcome.timed_out();
    }

    fn run(&self, mut log: impl Write) {
        loop {
            let waited = self.changed.wait_while(self.state(), |state| state.text.is_empty());
            let mut state = waited.unwrap_or_else(PoisonError::into_inner);
            let text = std::mem::take(&mut state.text);
            let dropped = std::mem::take(&mut state.lines_dropped);
            let taken = state.lines_taken;
            drop(state);
            if dropped > 0 {
                // The log is still late, so this thread does not wait for itself.
                tracing::warn!("{dropped} lines of the log were dropped: its disk did not keep up");
            }
            let _ = log.write_all(&text);
            let mut state = self.state();
            state.lines_written = taken;
            state.is_late &= !state.text.is_empty();
            self.changed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn a_log_that_hangs_holds_nobody_up_and_keeps_the_first_lines() {
        let (reader, writer) = std::io::pipe().unwrap();
        let queue = Queue::start(writer).unwrap();
        for number in 0..400 {
            queue.push(format!("{number:10000}\n").as_bytes());
        }
        let taken = queue.state().lines_taken;
        assert!((100..400).contains(&taken), "{taken}");
        for (number, line) in (0..taken).zip(BufReader::new(reader).lines()) {
            assert_eq!(line.unwrap().trim(), number.to_string());
        }
    }
}
