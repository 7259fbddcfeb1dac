//! The trace of a run: the last messages as text, and a hash of all messages, by which two runs of a seed are compared.

use std::collections::VecDeque;

use jiff::Timestamp;

/// The number of messages in a failure report.
pub const LAST_MAX: usize = 40;

pub struct Trace {
    start: Timestamp,
    last: VecDeque<String>,
    hash: u64,
    pub count: u64,
    /// Whether to print every message.
    pub is_loud: bool,
}

impl Trace {
    pub fn starting_at(start: Timestamp) -> Trace {
        Trace { start, last: VecDeque::new(), hash: 0, count: 0, is_loud: false }
    }

    pub fn say(&mut self, now: Timestamp, text: &str) {
        let line = format!("{:>12.6}s  {text}", now.duration_since(self.start).as_secs_f64());
        self.hash = stead_api::digest((self.hash, &line));
        self.count += 1;
        if self.is_loud {
            println!("{line}");
        }
        if self.last.len() == LAST_MAX {
            self.last.pop_front();
        }
        self.last.push_back(line);
    }

    pub fn hash(&self) -> u64 {
        self.hash
    }

    pub fn last(&self) -> String {
        self.last.iter().map(|line| format!("  {line}\n")).collect()
    }
}
