//! What ran, what did not, and why.

use std::fmt;

use anyhow::{Result, ensure};

use super::groups::ALL;

#[derive(Default)]
pub struct Row {
    pub name: String,
    pub passed: usize,
    pub failed: Vec<Failure>,
    /// Why the group, or a part of it, does not run.
    pub obstacles: Vec<String>,
}

pub struct Failure {
    test: String,
    /// The first lines of its panic or its error.
    cause: Vec<String>,
}

pub enum Outcome {
    Passed,
    Failed { cause: Vec<String> },
}

impl Outcome {
    pub fn of(step: &Result<()>) -> Outcome {
        match step {
            Ok(()) => Outcome::Passed,
            Err(error) => Outcome::Failed { cause: vec![format!("{error:#}")] },
        }
    }
}

impl Row {
    pub fn new(name: &str) -> Row {
        Row { name: name.to_owned(), ..Row::default() }
    }

    pub fn count(&mut self, test: &str, outcome: Outcome) {
        match outcome {
            Outcome::Passed => self.passed += 1,
            Outcome::Failed { cause } => self.failed.push(Failure { test: test.to_owned(), cause }),
        }
    }
}

/// The first rows are those of [`ALL`], in its order.
pub struct Table {
    pub rows: Vec<Row>,
    /// For each group, what it lacks itself.
    obstacles: Vec<Option<String>>,
}

impl Table {
    pub fn new(obstacles: Vec<Option<String>>) -> Table {
        let rows = ALL.iter().zip(&obstacles);
        let rows = rows.map(|(group, why)| Row { obstacles: Vec::from_iter(why.clone()), ..Row::new(group.name) });
        Table { rows: rows.collect(), obstacles }
    }

    pub fn row_of(&mut self, test: &str) -> &mut Row {
        &mut self.rows[ALL.iter().rposition(|group| group.has(test)).expect("a group names each suite")]
    }

    /// Whether a test can run. If not, its row says why.
    pub fn admit(&mut self, test: &str) -> bool {
        let mut of_its_groups = ALL.iter().zip(&self.obstacles).filter(|(group, _)| group.has(test));
        let Some(why) = of_its_groups.find_map(|(_, why)| why.clone()) else { return true };
        let row = self.row_of(test);
        if !row.obstacles.contains(&why) {
            row.obstacles.push(why);
        }
        false
    }

    pub fn verdict(&self, must_run_all: bool) -> Result<()> {
        ensure!(self.rows.iter().all(|row| row.failed.is_empty()), "tests have failed");
        let has_run_all = self.rows.iter().all(|row| row.obstacles.is_empty() && row.passed > 0);
        ensure!(has_run_all || !must_run_all, "in CI, every group has to run");
        Ok(())
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:34}{:>6}{:>8}  not run", "group", "passed", "failed")?;
        for row in &self.rows {
            let part = if row.passed > 0 && !row.obstacles.is_empty() { "a part " } else { "" };
            let line =
                format!("{:34}{:6}{:8}  {part}{}", row.name, row.passed, row.failed.len(), row.obstacles.join("; "));
            writeln!(f, "{}", line.trim_end())?;
        }
        let failed: Vec<&Failure> = self.rows.iter().flat_map(|row| &row.failed).collect();
        for Failure { test, cause } in &failed {
            writeln!(f, "FAILED {test}")?;
            for line in cause {
                writeln!(f, "    {line}")?;
            }
        }
        write!(f, "{} passed, {} failed", self.rows.iter().map(|row| row.passed).sum::<usize>(), failed.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_cannot_run_is_named_and_fails_only_in_ci() {
        let obstacles = ALL.iter().map(|group| (group.name == "several servers").then(|| "needs etcd".to_owned()));
        let mut table = Table::new(obstacles.collect());
        table.rows.iter_mut().for_each(|row| row.count("some", Outcome::Passed));
        assert!(table.admit("system::drills::one") && !table.admit("system::repositories::one"));
        let shown = table.to_string();
        assert!(shown.lines().any(|line| line.starts_with("disks") && line.ends_with("a part needs etcd")), "{shown}");
        assert!(table.verdict(false).is_ok() && table.verdict(true).is_err());
        table.row_of("system::drills::one").count("one", Outcome::Failed { cause: vec!["no leader".into()] });
        assert!(table.to_string().contains("FAILED one\n    no leader\n"));
        assert!(table.verdict(false).is_err());
    }
}
