//! Finds the panic of each failed test in the output of a test program.
//!
//! A failed test prints its cluster's logs too, so a CI service that shortens the output can cut out the cause.

use std::collections::BTreeMap;

const LINES_MAX: usize = 12;
const LINE_CHARS_MAX: usize = 400;
/// How the first line after a panic's message can begin.
const AFTER_PANIC: [&str; 4] = ["stack backtrace:", "note: run with", "--- the cluster", "failures:"];

#[derive(Default)]
pub struct Panics {
    /// The test whose output is being read.
    test: String,
    is_in_panic: bool,
    first_of_test: BTreeMap<String, Vec<String>>,
}

impl Panics {
    pub fn read(&mut self, line: &str) {
        if let Some(test) = line.strip_prefix("---- ").and_then(|rest| rest.strip_suffix(" stdout ----")) {
            self.test = test.to_owned();
            self.is_in_panic = false;
        } else if line.starts_with("thread '") && line.contains(" panicked at ") {
            self.is_in_panic = !self.first_of_test.contains_key(&self.test);
        } else if line.is_empty() {
            return;
        } else if AFTER_PANIC.iter().any(|start| line.starts_with(start)) {
            self.is_in_panic = false;
        }
        if self.is_in_panic {
            let lines = self.first_of_test.entry(self.test.clone()).or_default();
            lines.push(line.chars().take(LINE_CHARS_MAX).collect());
            self.is_in_panic = lines.len() < LINES_MAX;
        }
    }

    /// The first lines of the test's first panic.
    pub fn take(&mut self, test: &str) -> Vec<String> {
        self.first_of_test.remove(test).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_test_keeps_the_beginning_of_its_first_panic() {
        let output = format!(
            "---- one stdout ----\nprogress\n\nthread 'one' (7) panicked at a.rs:1:2:\nno leader\nstack backtrace:\n   \
             0: unwind\nthread 'one' (7) panicked at a.rs:9:2:\nfailed: a part\n\
             ---- two stdout ----\nthread '<unnamed>' (9) panicked at b.rs:3:4:\n{}",
            "more\n".repeat(100)
        );
        let mut panics = Panics::default();
        output.lines().for_each(|line| panics.read(line));
        assert_eq!(panics.take("one"), ["thread 'one' (7) panicked at a.rs:1:2:", "no leader"]);
        assert_eq!(panics.take("two").len(), LINES_MAX);
        assert!(panics.take("three").is_empty());
    }
}
